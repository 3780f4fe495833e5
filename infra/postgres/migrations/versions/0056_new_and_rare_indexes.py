"""
Indexes by which sweep and short audit find what is new and what is rare, built while workers write.

Payments get a B-tree in the place of their block range index, which knew nothing of all that came since the
last vacuum; it serves the statements of older code as well. A statement that fails half-way leaves an index
that is not valid; it is dropped and built again.
"""

from alembic import op

revision = "0056"
down_revision = "0055"

_INDEXES = {
    "payments_arrival_idx": "payments (received_at)",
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
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS payments_received_at_idx")
