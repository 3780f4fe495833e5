"""Standing rules look for the other orders that a credit may pay. An index that failed is built again."""

from alembic import op

revision = "0119"
down_revision = "0118"

_INDEXES = {
    "payments_quoted_idx": """payments (translate(reference_key, '/?:().,''+-', ''))
        WHERE (num_nonnulls(funded_at, cancelled_at, provider) = 0 AND state = 'received') IS TRUE""",
    "payments_ended_idx": """payments (buyer_id, coalesce(funded_at, cancelled_at))
        WHERE coalesce(funded_at, cancelled_at) IS NOT NULL AND provider IS NULL""",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
