"""Reserved."""

revision = "0113"
down_revision = "0112"


def upgrade() -> None:
    pass
