"""Reserved."""

revision = "0114"
down_revision = "0113"


def upgrade() -> None:
    pass
