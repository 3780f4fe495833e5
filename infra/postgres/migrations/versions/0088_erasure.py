"""Erased sellers, deleted archive files, and until when a bank entry's personal data may be needed."""

from alembic import op

revision = "0088"
down_revision = "0087"

# A refund that the bank has paid may still come back, and is then sent to the payer again.
_MAY_COME_BACK = "interval '90 days'"

# The payer's account and the text of an entry are needed until `needed_until`: while it is in suspense, while
# its order can be refunded, and while a refund or return is unfinished. The parts of a split entry have the
# name of the whole, which is the only one that the bank knows. The bank connector may read this view.
_ENTRY_NEEDS = f"""
    CREATE VIEW entry_needs AS
    WITH credits AS NOT MATERIALIZED (
        SELECT bank_id, statement_line, part_of, greatest(
            c.received_at,
            CASE WHEN c.surplus_minor > 0
                      OR (c.payment_id IS NULL AND c.taken_back_at IS NULL AND c.booked_as IS NULL)
                      OR (c.payment_id IS NOT NULL
                          AND NOT EXISTS (SELECT FROM holds AS h WHERE h.payment_id = c.payment_id))
                 THEN CAST('infinity' AS timestamptz) END,
            (SELECT max(CASE WHEN h.state IN ('held', 'frozen') THEN 'infinity'
                             ELSE h.released_at + make_interval(
                                 secs => CAST(coalesce(h.refund_days, 0) AS bigint) * h.day_seconds) END)
             FROM holds AS h WHERE h.payment_id = c.payment_id),
            (SELECT max(CASE WHEN r.state = 'settled' OR (r.state = 'failed' AND r.open_minor = 0)
                             THEN coalesce(r.ended_at, r.touched_at) + {_MAY_COME_BACK} ELSE 'infinity' END)
             FROM payments AS p JOIN refunds AS r ON (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
             WHERE p.payment_id = c.payment_id AND r.state NOT IN ('rejected', 'cancelled')),
            (SELECT max(CASE WHEN r.state IN ('settled', 'failed', 'returned')
                             THEN coalesce(r.ended_at, r.touched_at) + {_MAY_COME_BACK} ELSE 'infinity' END)
             FROM credit_returns AS r WHERE r.credit_id = c.credit_id)) AS needed_until
        FROM bank_credits AS c
    ), debits AS NOT MATERIALIZED (
        SELECT bank_id, statement_line, part_of,
               CASE WHEN credit_id IS NULL AND booked_as IS NULL THEN 'infinity' ELSE received_at END
                   AS needed_until
        FROM bank_debits
    )
    SELECT bank_id, statement_line, true AS is_credit, needed_until FROM credits WHERE part_of IS NULL
    UNION ALL
    SELECT bank_id, part_of, true, needed_until FROM credits WHERE part_of IS NOT NULL
    UNION ALL
    SELECT bank_id, statement_line, false, needed_until FROM debits WHERE part_of IS NULL
    UNION ALL
    SELECT bank_id, part_of, false, needed_until FROM debits WHERE part_of IS NOT NULL
"""


def upgrade() -> None:
    op.execute("ALTER TABLE sellers ADD COLUMN erased_at timestamptz")
    op.execute("ALTER TABLE destinations ADD COLUMN erased_at timestamptz")
    op.execute("""
        ALTER TABLE archives
            ADD COLUMN deleted_at timestamptz, ADD COLUMN deletion_kid text,
            ADD COLUMN deletion_signature bytea
    """)
    op.execute(_ENTRY_NEEDS)
