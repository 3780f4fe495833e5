"""Reserved."""

revision = "0095"
down_revision = "0094"


def upgrade() -> None:
    pass
