"""Reserved."""

revision = "0101"
down_revision = "0100"


def upgrade() -> None:
    pass
