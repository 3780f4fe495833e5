"""Payment files that operators take to their online banking."""

revision = "0150"
down_revision = "0149"


def upgrade() -> None:
    pass
