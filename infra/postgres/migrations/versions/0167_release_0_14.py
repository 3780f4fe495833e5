"""The first revision that only release 0.14 knows. `Gate.RELEASE_0_14` names it; no table changes."""

revision = "0167"
down_revision = "0166"


def upgrade() -> None:
    pass
