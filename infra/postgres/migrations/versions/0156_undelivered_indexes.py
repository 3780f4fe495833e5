"""Validate the checks of required deliveries and index the undelivered holds, without blocking writes."""

from alembic import op

revision = "0156"
down_revision = "0155"

_AWAITS_DELIVERY = "state = 'held' AND requires_delivery IS TRUE AND delivered_at IS NULL"
_INDEXES = {
    "holds_undelivered_idx": f"(release_at) WHERE {_AWAITS_DELIVERY} AND missed_deadline IS NULL",
    "holds_overdue_delivery_idx": f"(missed_deadline) WHERE {_AWAITS_DELIVERY} AND missed_deadline IS NOT NULL",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for check in ("release_at", "period_from_funding", "never_undelivered"):
            op.execute(f"ALTER TABLE holds VALIDATE CONSTRAINT holds_{check}_check")
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON holds {definition}")
