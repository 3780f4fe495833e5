"""Indexes for what the audit looks up once for each row. An index that failed half-way is built again."""

from alembic import op

revision = "0116"
down_revision = "0115"

_INDEXES = {
    **{
        f"operator_actions_{key}_idx": f"operator_actions ((details ->> '{key}'))"
        for key in ("claim_id", "credit_id", "payout_id", "refund_key")
    },
    "operator_actions_terms_idx": "operator_actions (subject, acted_at) WHERE action = 'shop_terms_changed'",
    "password_attempts_changes_idx": """password_attempts (shop_id, seller_id, decided_at)
        WHERE state = 'accepted' AND purpose <> 'withdrawal'""",
    "password_resets_of_seller_idx": "password_resets (shop_id, seller_id)",
    "seller_freezes_of_seller_idx": "seller_freezes (shop_id, seller_id)",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
