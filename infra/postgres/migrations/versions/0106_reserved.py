"""Reserved."""

revision = "0106"
down_revision = "0105"


def upgrade() -> None:
    pass
