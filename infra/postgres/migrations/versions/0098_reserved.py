"""Reserved."""

revision = "0098"
down_revision = "0097"


def upgrade() -> None:
    pass
