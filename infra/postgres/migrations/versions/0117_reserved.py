"""Reserved."""

revision = "0117"
down_revision = "0116"


def upgrade() -> None:
    pass
