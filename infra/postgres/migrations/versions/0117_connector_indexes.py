"""The connector's loops find open and new rows by index. An index that failed half-way is built again."""

from alembic import op

revision = "0117"
down_revision = "0116"

_INDEXES = {
    "payment_files_created_idx": "payment_files (created_at)",
    "payment_files_open_idx": """payment_files (created_at)
        WHERE stage <> 'handed_over' OR upload_stage NOT IN ('submitted', 'cancelled', 'discarded')
           OR resolution IS NOT NULL OR answer = 'held'""",
    "transfers_pending_idx": "transfers (message_id) WHERE state = 'pending'",
    "received_files_open_idx": """received_files (received_at)
        WHERE state <> 'read' OR has_unmatched_rejection""",
    "received_files_time_idx": "received_files (received_at)",
    "statements_day_idx": "statements (last_day)",
    "statements_file_idx": "statements (file)",
    "statements_waiting_idx": "statements (first_day) WHERE awaits_pages",
    "extracts_days_idx": "extracts USING gin (days) WITH (fastupdate = off)",
    "lines_file_idx": "lines (file)",
    # A ciphertext begins with its version and key id.
    "lines_payer_key_idx": "lines (substr(payer, 1, 9))",
    "breakdowns_key_idx": "breakdowns (substr(entry, 1, 9))",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS connector.{name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON connector.{definition}")
