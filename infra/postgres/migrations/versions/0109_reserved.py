"""Reserved."""

revision = "0109"
down_revision = "0108"


def upgrade() -> None:
    pass
