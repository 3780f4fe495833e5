"""Bank files that operators add from their online banking."""

revision = "0151"
down_revision = "0150"


def upgrade() -> None:
    pass
