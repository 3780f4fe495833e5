"""Reserved."""

revision = "0107"
down_revision = "0106"


def upgrade() -> None:
    pass
