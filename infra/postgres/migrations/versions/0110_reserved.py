"""Reserved."""

revision = "0110"
down_revision = "0109"


def upgrade() -> None:
    pass
