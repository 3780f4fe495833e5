"""Reserved."""

revision = "0100"
down_revision = "0099"


def upgrade() -> None:
    pass
