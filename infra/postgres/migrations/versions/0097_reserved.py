"""Reserved."""

revision = "0097"
down_revision = "0096"


def upgrade() -> None:
    pass
