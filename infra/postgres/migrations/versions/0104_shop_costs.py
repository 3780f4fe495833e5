"""What shops may advance and credit to sellers, the advanced part of a debt, and sellers' credits."""

from alembic import op

revision = "0104"
down_revision = "0103"

_STATEMENTS = (
    """
    CREATE TABLE shop_cost_limits (
        shop_id text NOT NULL,
        currency text NOT NULL,
        refund_advance_minor bigint NOT NULL DEFAULT 0,
        credit_limit_minor bigint NOT NULL DEFAULT 0,
        CONSTRAINT shop_cost_limits_pkey PRIMARY KEY (shop_id, currency),
        CONSTRAINT shop_cost_limits_amounts_check
            CHECK (refund_advance_minor >= 0 AND credit_limit_minor >= 0)
    )
    """,
    """
    CREATE TRIGGER shop_cost_limits_logged AFTER INSERT OR UPDATE OR DELETE ON shop_cost_limits
    FOR EACH ROW EXECUTE FUNCTION log_safeguard_change('{shop_id,currency}', '{}')
    """,
    """
    CREATE TABLE seller_credits (
        credit_key uuid NOT NULL,
        shop_id text NOT NULL,
        credit_id text NOT NULL,
        seller_id text NOT NULL,
        amount_minor bigint NOT NULL,
        currency text NOT NULL,
        reason text NOT NULL,
        event_id text,
        counted_on date,
        credited_at timestamptz NOT NULL,
        CONSTRAINT seller_credits_pkey PRIMARY KEY (credit_key),
        CONSTRAINT seller_credits_amount_check CHECK (amount_minor BETWEEN 1 AND 1000000000000000),
        CONSTRAINT seller_credits_origin_check CHECK ((event_id IS NULL) = (counted_on IS NULL))
    )
    """,
    "CREATE INDEX seller_credits_shop_id_counted_on_idx ON seller_credits (shop_id, counted_on)",
    "ALTER TABLE receivables ADD COLUMN advanced_minor bigint NOT NULL DEFAULT 0",
)


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.execute(statement)
