"""Reserved."""

revision = "0116"
down_revision = "0115"


def upgrade() -> None:
    pass
