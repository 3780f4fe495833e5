"""Reserved."""

revision = "0102"
down_revision = "0101"


def upgrade() -> None:
    pass
