"""When a stored statement begins, and refused files that operators have dismissed."""

from alembic import op

revision = "0160"
down_revision = "0159"


def upgrade() -> None:
    # In the bank's time zone; null if the statement does not say.
    op.execute("ALTER TABLE connector.statements ADD COLUMN starts_at timestamp")
    op.execute("""
        ALTER TABLE connector.received_files DROP CONSTRAINT received_files_state_check,
            ADD CONSTRAINT received_files_state_check
            CHECK (state IN ('read', 'refused', 'retry', 'dismissed')) NOT VALID
    """)
