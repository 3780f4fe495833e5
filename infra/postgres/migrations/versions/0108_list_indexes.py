"""The indexes of the HTTP API's lists. One that failed half-way is built again."""

from alembic import op

revision = "0108"
down_revision = "0107"

_INDEXES = {
    "holds_by_state_idx": "holds (shop_id, state, held_at, payment_id)",
    "holds_by_seller_idx": "holds (shop_id, seller_id, held_at, payment_id)",
    "payments_rejected_by_time_idx": "payments (shop_id, received_at, payment_id) WHERE state = 'rejected'",
    "withdrawals_by_state_idx": "withdrawals (shop_id, state, requested_at, payout_id)",
    "withdrawals_by_seller_idx": "withdrawals (shop_id, seller_id, requested_at, payout_id)",
    "refunds_by_state_idx": "refunds (shop_id, state, requested_at, refund_key)",
    "disputes_by_state_idx": "disputes (shop_id, state, opened_at, dispute_key)",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
