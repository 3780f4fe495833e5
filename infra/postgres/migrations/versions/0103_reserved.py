"""Reserved."""

revision = "0103"
down_revision = "0102"


def upgrade() -> None:
    pass
