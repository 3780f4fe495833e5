"""
The clawbacks that were booked after a bank day, of money that had been released by its end.

A sale of 200.00 at 10 % is recalled on Monday, after its seller has withdrawn 50.00. Tuesday morning's
clawback has `amount` 180.00, `gross` 200.00 and `taken` 130.00, and Monday's `withdrawable` is 130.00.
"""

from typing import Any, Final

from sqlalchemy import Connection, Row, text

from accounting.safeguarding.cutoff_store import LATER_ENTRIES, MIDNIGHT, POSTINGS, SIDES, Cutoff, counted_sql
from accounting.safeguarding.decisions import Clawback
from accounting.safeguarding.order_store import settlement_lines_sql
from infra.postgres.lookups import FENCE


def find_later_clawbacks(connection: Connection, cutoff: Cutoff) -> list[Clawback]:
    """Return them in the order of their booking. Only those of recalls and chargebacks count."""
    return [_as_clawback(row) for row in connection.execute(text(_CLAWBACKS), cutoff)]


def _as_clawback(row: Row[*tuple[Any, ...]]) -> Clawback:
    (
        shop_id,
        seller_id,
        payment_id,
        hold_id,
        made_at,
        amount_minor,
        gross_minor,
        taken_minor,
        withdrawable_minor,
        deducted_minor,
    ) = row
    return Clawback(
        shop_id=shop_id,
        seller_id=seller_id,
        payment_id=payment_id,
        hold_id=hold_id,
        made_at=made_at,
        amount_minor=amount_minor,
        gross_minor=gross_minor,
        taken_minor=taken_minor,
        withdrawable_minor=int(withdrawable_minor),
        deducted_minor=int(deducted_minor),
    )


_OF_SELLERS: Final = f"""
    SELECT of_seller.* FROM (SELECT DISTINCT shop_id, seller_id FROM clawbacks) AS s CROSS JOIN LATERAL (
        {POSTINGS} AND (shop_id, seller_id) = (s.shop_id, s.seller_id)
            AND (debit = 'available' OR credit = 'available') {FENCE}
    ) AS of_seller
"""
# A provider's deduction leaves the bank on its settlement's day, before its line is booked.
_DEDUCTED: Final = f"""
    SELECT greatest(0, -sum(l.gross_minor)) {settlement_lines_sql("clawbacks.payment_id")}
      AND l.state = 'applied' AND NOT l.is_for_shop AND l.kind <> 'reserve' AND l.changed_at >= {MIDNIGHT}
      AND s.booked_at < {MIDNIGHT} AND s.entry_id NOT IN (TABLE later_entries)
"""
_CLAWBACKS: Final = f"""
    WITH clawbacks AS MATERIALIZED (
        SELECT c.claim_id, c.shop_id, c.seller_id, h.payment_id, c.hold_id, c.made_at, c.amount_minor,
               c.fee_minor, c.taken_minor
        FROM claims AS c JOIN holds AS h USING (hold_id)
        WHERE c.currency = :currency AND c.cause = 'chargeback'
          AND c.made_at >= {MIDNIGHT} AND h.released_at < {MIDNIGHT}
    ),
    withdrawable AS MATERIALIZED (
        SELECT shop_id, seller_id, sum(minor) AS minor
        FROM ({counted_sql(_OF_SELLERS)}) AS p CROSS JOIN {SIDES}
        WHERE side.account = 'available' GROUP BY shop_id, seller_id
    ),
    later_entries AS MATERIALIZED ({LATER_ENTRIES})
    SELECT shop_id, seller_id, payment_id, hold_id, made_at, amount_minor, amount_minor + fee_minor,
           taken_minor, coalesce(withdrawable.minor, 0), ({_DEDUCTED})
    FROM clawbacks LEFT JOIN withdrawable USING (shop_id, seller_id)
    ORDER BY made_at, claim_id
"""
