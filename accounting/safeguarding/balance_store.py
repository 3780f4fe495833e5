"""
Ledger balances at the end of a bank day, in minor units; credit balances are positive.

They are added up from the postings. The relay's login writes the rollup, and could hide a shortfall there.
"""

from collections import Counter, defaultdict
from typing import Final, NamedTuple

from sqlalchemy import Connection, text

from accounting.safeguarding.cutoff_store import (
    BOOKED_LATER,
    CROSSING,
    MIDNIGHT,
    POSTINGS,
    Cutoff,
    counted_sql,
)
from infra.postgres.lookups import FENCE
from ledger.accounts import AccountKind


class Balances(NamedTuple):
    # By shop and ledger account.
    by_shop: dict[str, Counter[str]]
    # Cash that names no operating account.
    unnamed_minor: int


def read_balances(connection: Connection, cutoff: Cutoff) -> Balances:
    """
    Return each shop's ledger accounts.

    A released sale of 200.00 at 10 % gives `available` 180.00, `fees` 20.00 and `bank_cash` -200.00.
    """
    by_shop: dict[str, Counter[str]] = defaultdict(Counter)
    unnamed_minor = 0
    for shop_id, cash_account, debit, credit, total in connection.execute(text(_TOTALS), cutoff):
        for account, change_minor in ((debit, -int(total)), (credit, int(total))):
            by_shop[shop_id][account] += change_minor
            if account == AccountKind.BANK_CASH and cash_account is None:
                unnamed_minor -= change_minor
    return Balances(by_shop, unnamed_minor)


def read_suspense(connection: Connection, cutoff: Cutoff) -> int:
    """
    Return what is owed to unknown payers: each credit in suspense, less its own reversals and returns.

    A credit of 50.00 of which 20.00 were recalled counts as 30.00. An unrelated debit takes nothing off.
    """
    return int(connection.execute(text(_SUSPENSE), cutoff).scalar_one())


def read_in_transit(connection: Connection, cutoff: Cutoff) -> Counter[str]:
    """
    Return how far each shop's `clearing` may be negative only because midnight divides a settlement.

    A settlement's cash counts on the bank's day, and its lines when they are booked. If a provider deducts a
    refund of 30.00 on Monday, and that line is booked on Tuesday, 30.00 are in transit on Monday.
    """
    return Counter(
        {
            shop_id: int(in_transit_minor)
            for shop_id, in_transit_minor in connection.execute(text(_IN_TRANSIT), cutoff)
        }
    )


# The two parts of `counted_sql` are summed separately, so that PostgreSQL can sum the ledger in parallel.
_TOTALS: Final = " UNION ALL ".join(
    f"""
    SELECT shop_id, account, debit, credit, sum(amount_minor) FROM ({postings}) AS p
    GROUP BY shop_id, account, debit, credit
    """
    for postings in (f"{POSTINGS} AND booked_at < {MIDNIGHT}", CROSSING)
)
_SUSPENSE: Final = f"""
    WITH of_credits AS MATERIALIZED (
        SELECT match_id AS cause_id, credit_id FROM bank_credits
        WHERE match_id IS NOT NULL AND currency = :currency
        UNION ALL
        SELECT debit_id, credit_id FROM bank_debits WHERE credit_id IS NOT NULL AND currency = :currency
        UNION ALL
        SELECT return_id, credit_id FROM credit_returns WHERE refund_key IS NULL AND currency = :currency
    )
    SELECT coalesce(sum(minor), 0) FROM (
        SELECT coalesce(credit_id, cause_id) AS entry_id,
               sum(CASE credit WHEN 'suspense' THEN amount_minor ELSE -amount_minor END) AS minor
        FROM ({counted_sql(POSTINGS)}) AS p LEFT JOIN of_credits USING (cause_id)
        WHERE 'suspense' IN (debit, credit)
        GROUP BY coalesce(credit_id, cause_id)
    ) AS entries
    -- A debit that was booked as a cost, and matched to a refund later, has left suspense twice until then.
    WHERE minor > 0 AND NOT EXISTS (
        SELECT FROM bank_debits WHERE debit_id = entry_id AND booked_as = 'transfer' {FENCE})
"""
_IN_TRANSIT: Final = f"""
    SELECT shop_id, sum(amount_minor) FROM (
        SELECT shop_id, amount_minor FROM ({BOOKED_LATER}) AS p
        WHERE kind IN ('card_unfunded', 'card_refund_settled', 'card_surplus_returned', 'line_claimed')
        UNION ALL
        SELECT shop_id, -amount_minor FROM ({CROSSING}) AS p
        WHERE kind = 'settlement_received' AND booked_at < {MIDNIGHT}
    ) AS later
    GROUP BY shop_id
"""
