"""Reserved."""

revision = "0104"
down_revision = "0103"


def upgrade() -> None:
    pass
