"""Reserved."""

revision = "0105"
down_revision = "0104"


def upgrade() -> None:
    pass
