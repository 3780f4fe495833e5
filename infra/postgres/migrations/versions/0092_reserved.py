"""Reserved."""

revision = "0092"
down_revision = "0091"


def upgrade() -> None:
    pass
