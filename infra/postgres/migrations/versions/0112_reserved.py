"""Reserved."""

revision = "0112"
down_revision = "0111"


def upgrade() -> None:
    pass
