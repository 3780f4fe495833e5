"""Reserved."""

revision = "0108"
down_revision = "0107"


def upgrade() -> None:
    pass
