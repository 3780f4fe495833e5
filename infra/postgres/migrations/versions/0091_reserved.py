"""Reserved."""

revision = "0091"
down_revision = "0090"


def upgrade() -> None:
    pass
