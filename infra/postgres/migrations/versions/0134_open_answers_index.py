"""An index of undecided password attempts by their answers, for a replay."""

from alembic import op

revision = "0134"
down_revision = "0133"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS password_attempts_open_answers_idx")
        op.execute("""
            CREATE INDEX CONCURRENTLY password_attempts_open_answers_idx ON password_attempts (answer_id)
            WHERE state IN ('waiting', 'counted')
        """)
