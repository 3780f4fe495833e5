"""
Indexes by which a short audit finds what is new and what is rare, built while workers write.

The usual order adds a row to none of them. A statement that fails half-way leaves an index that is not valid;
it is dropped and built again.
"""

from alembic import op

revision = "0056"
down_revision = "0055"

_INDEXES = {
    "inbox_received_at_idx": "inbox USING brin (received_at) WITH (autosummarize = on)",
    "postings_rare_idx": (
        "postings (kind) WHERE kind IN ('credit_came_again', 'credit_sent_back', 'difference_returned',"
        " 'own_money_in', 'own_money_out', 'return_cost_borne', 'shortage_borne', 'shortage_returned')"
    ),
    "payments_short_idx": "payments (shop_id) WHERE short_minor <> 0",
    "events_pending_idx": "events (shop_id) WHERE type = 'withdrawal.pending'",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
