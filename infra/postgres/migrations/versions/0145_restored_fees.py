"""Restored fees. Written by `make migration`."""

from alembic import op

revision = "0145"
down_revision = "0144"

_STATEMENTS = [
    """
CREATE OR REPLACE FUNCTION changes_after_release(of_shop text, since timestamptz, until timestamptz)
RETURNS TABLE (
    seller_id text, currency text, at timestamptz, cause_id uuid, kind text, order_id text,
    fees bigint, refunds bigint, clawbacks bigint
)
LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT seller_id, currency, at, cause_id, kind, order_id, fees,
           CASE WHEN is_refund THEN minor ELSE 0 END, CASE WHEN is_refund THEN 0 ELSE minor END
    FROM (
        SELECT seller_id, currency, at, claim_id AS cause_id, kind,
               coalesce(order_id, (SELECT order_id FROM holds WHERE hold_id = c.hold_id)) AS order_id,
               cause = 'refund' OR is_provider_refund AS is_refund,
               sign * (amount_minor + fee_minor) AS minor,
               CASE sign WHEN 1 THEN -fee_minor ELSE coalesce(restored_fee_minor, fee_minor) END AS fees
        FROM claims AS c, LATERAL (VALUES (made_at, 1, 'claimed'), (returned_at, -1, 'claim_reversed')) AS step (at, sign, kind)
        WHERE shop_id = of_shop AND (made_at >= since AND made_at < until OR returned_at >= since AND returned_at < until)
        UNION ALL
        SELECT seller_id, currency, returned_at, part_id, 'released', order_id,
               (SELECT origin <> 'chargeback' FROM hold_deductions(t.hold_id) WHERE part_id = t.part_id),
               -t.amount_minor, t.amount_minor - released_minor
        FROM taken_parts AS t,
        LATERAL (SELECT shop_id, seller_id, currency, order_id FROM holds WHERE hold_id = t.hold_id OFFSET 0) AS h
        WHERE released_minor IS NOT NULL AND returned_at >= since AND returned_at < until AND shop_id = of_shop
    ) AS changes
    WHERE at >= since AND at < until
$$;
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
