"""
Drop the function with which the audit of releases up to 0.12 writes its checkpoints.

The checkpoints stay, at most about a hundred: the newest can be when an audit last passed.
"""

from alembic import op

revision = "0166"
down_revision = "0165"


def upgrade() -> None:
    op.execute("DROP FUNCTION note_proven")
    op.execute(f"UPDATE deployment SET oldest_code = '{revision}'")
