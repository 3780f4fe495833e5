"""Indexes of the card losses that are known and not taken from sellers yet, which the holdback includes."""

from alembic import op

revision = "0170"
down_revision = "0169"

_INDEXES = {
    "card_notices_recent_idx": "card_notices (provider, received_at)",
    "settlement_lines_unbooked_idx": "settlement_lines (provider) WHERE state <> 'applied' AND gross_minor < 0",
    "payments_undivided_idx": "payments (provider) WHERE missing_minor > shared_minor",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
