"""Shops' standing rules for incoming transfers. An index that failed half-way is built again."""

from alembic import op

revision = "0110"
down_revision = "0109"

_STATEMENTS = (
    """
    ALTER TABLE shops ADD COLUMN IF NOT EXISTS accept_overpayments boolean NOT NULL DEFAULT false,
    ADD COLUMN IF NOT EXISTS return_after_days smallint NOT NULL DEFAULT 0,
    ADD COLUMN IF NOT EXISTS unpaid_days smallint NOT NULL DEFAULT 0
    """,
    "ALTER TABLE shop_cost_limits ADD COLUMN IF NOT EXISTS return_limit_minor bigint NOT NULL DEFAULT 0",
)
_INDEXES = {
    "credit_returns_rule_idx": "credit_returns (rule_shop_id, created_at) WHERE rule_shop_id IS NOT NULL",
    "payments_unpaid_idx": """payments (shop_id, buyer_id)
        WHERE coalesce(funded_at, cancelled_at) IS NULL AND provider IS NULL AND state = 'received'""",
}


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
