"""Reserved."""

revision = "0115"
down_revision = "0114"


def upgrade() -> None:
    pass
