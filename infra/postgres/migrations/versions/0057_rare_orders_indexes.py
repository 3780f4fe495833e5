"""
Indexes by which `holdfast order list` finds rejected and refunded orders, built while workers write.

A statement that fails half-way leaves an index that is not valid; it is dropped and built again.
"""

from alembic import op

revision = "0057"
down_revision = "0056"

_INDEXES = {
    "payments_rejected_idx": "payments (shop_id) WHERE state = 'rejected'",
    "holds_refunded_idx": "holds (shop_id) WHERE state = 'refunded'",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
