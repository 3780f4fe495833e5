"""Reserved."""

revision = "0111"
down_revision = "0110"


def upgrade() -> None:
    pass
