"""Reserved."""

revision = "0099"
down_revision = "0098"


def upgrade() -> None:
    pass
