"""Indexes that let scans, reports and pages skip finished history. A half-built one is built again."""

from alembic import op

revision = "0122"
down_revision = "0121"

_INDEXES = {
    "bank_credits_confirming_idx": (
        "bank_credits (end_to_end_id) WHERE booked_as IN ('transfer', 'transfer_return')"
    ),
    "bank_debits_confirming_idx": (
        "bank_debits (end_to_end_id) WHERE booked_as IN ('transfer', 'transfer_return')"
    ),
    "bank_statements_by_day_idx": "bank_statements (last_day)",
    "bank_statements_of_account_idx": "bank_statements (bank_id, account_key, last_day)",
    "bank_statements_received_at_idx": "bank_statements (received_at)",
    "bank_statements_statement_id_idx": "bank_statements (statement_id)",
    "claims_made_at_idx": "claims (shop_id, made_at)",
    "claims_returned_at_idx": "claims (shop_id, returned_at) WHERE returned_at IS NOT NULL",
    "day_records_day_idx": "day_records (day)",
    "disputes_opened_at_idx": "disputes (opened_at)",
    "holds_released_at_idx": "holds (shop_id, released_at) WHERE released_at IS NOT NULL",
    "payments_awaited_idx": (
        "payments (shop_id, provider, received_at)"
        " WHERE coalesce(funded_at, charged_back_at, cancelled_at) IS NULL AND state = 'received'"
    ),
    "payments_paid_idx": (
        "payments (shop_id, coalesce(funded_at, charged_back_at))"
        " WHERE coalesce(funded_at, charged_back_at) IS NOT NULL"
    ),
    "postings_by_seller_idx": "postings (shop_id, seller_id, booked_at) WHERE length(seller_id) > 0",
    "recorded_messages_failed_idx": "recorded_messages (first_seen_at) WHERE kind <> 'quarantine'",
    "refund_parts_hold_id_idx": "refund_parts (hold_id)",
    "refund_parts_seller_id_idx": "refund_parts (seller_id)",
    "refunds_failed_idx": "refunds (touched_at) WHERE state = 'failed'",
    "refunds_of_payment_idx": "refunds (payment_id)",
    "refunds_owing_idx": (
        "refunds (shop_id) WHERE state NOT IN ('settled', 'rejected') AND coalesce(open_minor, 1) > 0"
    ),
    "settlement_lines_cancelled_at_idx": "settlement_lines (changed_at) WHERE cancels_out",
    "settlements_received_at_idx": "settlements (received_at)",
    "settlements_settlement_id_idx": "settlements (settlement_id)",
    "taken_parts_taken_at_idx": "taken_parts (taken_at)",
    "transfers_unpaid_idx": "transfers (state) WHERE state IN ('failed', 'returned')",
    "withdrawals_requested_at_idx": "withdrawals (requested_at)",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
