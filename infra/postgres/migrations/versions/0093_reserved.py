"""Reserved."""

revision = "0093"
down_revision = "0092"


def upgrade() -> None:
    pass
