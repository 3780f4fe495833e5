"""
The clawbacks that were booked after a bank day, of money that had been released by its end.

A sale of 200.00 at 10 % is recalled on Monday, after its seller has withdrawn 50.00. Tuesday morning's
clawback has `amount` 180.00, `gross` 200.00 and `taken` 130.00, and Monday's `withdrawable` is 130.00.

A card loss that waited for its sellers' names counts against their held-back money instead, also once it is
divided, so that the day's figures stay.
"""

from collections import defaultdict
from typing import Any, Final

from sqlalchemy import Connection, Row, text

from accounting.facts import left_of_hold_sql
from accounting.safeguarding.cutoff_store import LATER_ENTRIES, MIDNIGHT, POSTINGS, SIDES, Cutoff, counted_sql
from accounting.safeguarding.decisions import Clawback
from accounting.safeguarding.order_store import settlement_lines_sql
from infra.postgres.lookups import FENCE
from ledger.cards.undivided import ExposedShare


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


def find_exposed_shares(connection: Connection, cutoff: Cutoff) -> dict[str, list[ExposedShare]]:
    """Return, by shop, the shares that were released by the day's end, of the orders whose loss waited."""
    shares: dict[str, list[ExposedShare]] = defaultdict(list)
    for shop_id, *share in connection.execute(text(_EXPOSED_SHARES), cutoff):
        shares[shop_id].append(ExposedShare(*share))
    return shares


def _withdrawable_sql(sellers: str) -> str:
    """Return SQL for the balances, at the day's end, of the sellers in a table."""
    postings = f"""
        SELECT of_seller.* FROM (SELECT DISTINCT shop_id, seller_id FROM {sellers}) AS s CROSS JOIN LATERAL (
            {POSTINGS} AND (shop_id, seller_id) = (s.shop_id, s.seller_id)
                AND (debit = 'available' OR credit = 'available') {FENCE}
        ) AS of_seller
    """
    return f"""
        SELECT shop_id, seller_id, CAST(sum(minor) AS bigint) AS minor
        FROM ({counted_sql(postings)}) AS p CROSS JOIN {SIDES}
        WHERE side.account = 'available' GROUP BY shop_id, seller_id
    """


# A deduction is booked, and begins to wait, up to some days after the bank's day.
_WAITED: Final = f"""
    SELECT payment_id FROM unnamed_losses
    WHERE waited_since < {MIDNIGHT} + interval '7 days'
      AND (waited_until IS NULL OR waited_until >= {MIDNIGHT})
"""
_EXPOSED_SHARES: Final = f"""
    WITH shares AS MATERIALIZED (
        SELECT h.shop_id, h.payment_id, h.seller_id,
               CAST({left_of_hold_sql("h")} - h.fee_minor - clawed.minor AS bigint) AS seller_minor,
               CAST(greatest(h.fee_minor - clawed.fee_minor, 0) AS bigint) AS fee_minor
        FROM ({_WAITED}) AS waited
        CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = waited.payment_id {FENCE}) AS h
        CROSS JOIN LATERAL (
            SELECT coalesce(sum(amount_minor), 0) AS minor, coalesce(sum(fee_minor), 0) AS fee_minor
            FROM claims
            WHERE hold_id = h.hold_id AND made_at < {MIDNIGHT} AND (returned_at < {MIDNIGHT}) IS NOT TRUE
        ) AS clawed
        WHERE h.currency = :currency AND h.released_at < {MIDNIGHT}
    )
    SELECT shop_id, payment_id, seller_id, seller_minor, fee_minor, coalesce(withdrawable.minor, 0)
    FROM shares LEFT JOIN ({_withdrawable_sql("shares")}) AS withdrawable USING (shop_id, seller_id)
    ORDER BY payment_id, seller_id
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
          AND h.payment_id NOT IN ({_WAITED})
    ),
    withdrawable AS MATERIALIZED ({_withdrawable_sql("clawbacks")}),
    later_entries AS MATERIALIZED ({LATER_ENTRIES})
    SELECT shop_id, seller_id, payment_id, hold_id, made_at, amount_minor, amount_minor + fee_minor,
           taken_minor, coalesce(withdrawable.minor, 0), ({_DEDUCTED})
    FROM clawbacks LEFT JOIN withdrawable USING (shop_id, seller_id)
    ORDER BY made_at, claim_id
"""
