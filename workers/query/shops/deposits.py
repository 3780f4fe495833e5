"""Shops whose providers' settlements or assigned losses wait for a deposit, and how much each must pay in."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.cards.order_store import find_orders
from accounting.facts import is_unfunded_sql, left_of_hold_sql
from accounting.journal.platform_balance import find_platform_balance
from accounting.reconciliation.settlement_store import IS_OPEN_LINE
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from workers.payment.settlements.decisions import sum_excess
from workers.payment.settlements.store import find_open_lines

# What the open lines of matched settlements take from each shop that has one which is not in review.
_COSTS: Final = f"""
    SELECT v.shop_id, s.currency, min(s.counted_at) AS since, sum(fee + cost) AS from_fees,
           array_agg(l.line_key) FILTER (WHERE l.state = 'waiting' AND l.gross_minor < 0) AS deductions,
           -- Funding an order that is already released frees more than its fee.
           sum(cost + reserve + CASE WHEN fee > 0 AND l.kind = 'payment' AND EXISTS (
               SELECT FROM payments AS p JOIN holds AS h USING (payment_id)
               WHERE (p.provider, p.provider_reference) = (l.provider, l.order_reference)
                 AND p.state = 'received' AND p.provider IS NOT NULL AND {is_unfunded_sql("p")}
                 AND h.state = 'released' AND {left_of_hold_sql("h")} >= fee
               {FENCE}) THEN 0 ELSE fee END) AS from_cash
    FROM (
        SELECT *, state = 'review' AND NOT is_for_shop AS in_review FROM settlement_lines
        WHERE {IS_OPEN_LINE} AND (state <> 'review' OR is_for_shop OR gross_minor < 0)
    ) AS l
    JOIN settlements AS s USING (settlement_key) JOIN providers AS v ON v.provider = s.provider
    CROSS JOIN LATERAL (
        SELECT CASE WHEN l.is_fee_open THEN l.fee_minor ELSE 0 END AS fee,
               -- The shop covers a deduction in review until operators decide who bears it.
               CASE WHEN l.in_review OR l.state <> 'applied' AND l.is_for_shop AND l.kind <> 'reserve'
                    THEN -l.gross_minor ELSE 0 END AS cost,
               CASE WHEN l.state <> 'applied' AND l.kind = 'reserve' THEN -l.gross_minor ELSE 0 END AS reserve
    ) AS taken
    WHERE s.counted_at IS NOT NULL
    GROUP BY v.shop_id, s.currency HAVING NOT bool_and(l.in_review) ORDER BY since
"""
_OF_LOSSES: Final = """
    SELECT shop_id, currency, min(since) AS since, sum(minor) AS minor FROM (
        SELECT shop_id, order_id, min(waits_since) AS since, max(cover_minor) AS minor FROM losses
        WHERE waits_since IS NOT NULL AND cover_minor IS NOT NULL GROUP BY shop_id, order_id
    ) AS waiting JOIN payments USING (shop_id, order_id)
    GROUP BY shop_id, currency
"""


@dataclass(frozen=True, slots=True)
class MissingDeposit:
    """The deposit, in minor units, that is enough for all of a shop's waiting lines."""

    shop: ShopId
    currency: str
    amount: int
    since: datetime


def find_missing_deposits(connection: Connection) -> list[MissingDeposit]:
    """
    Return the shops whose platform balance does not cover their providers' fees and reserves, oldest first.

    With 1.50 EUR in its fee balance and three waiting lines with a fee of 2.00 EUR each, a shop lacks
    4.50 EUR. Commission that it earns meanwhile lowers the amount.
    """
    missing = []
    for row in connection.execute(text(_COSTS)).all():
        excess = _find_excess(connection, row.shop_id, row.currency, row.deductions) if row.deductions else 0
        from_fees = row.from_fees + excess
        from_cash = row.from_cash + excess
        if max(from_fees, from_cash) <= 0:
            continue
        balance = find_platform_balance(connection, row.shop_id, row.currency)
        needs = ((from_fees, balance.fees_minor), (from_cash, balance.cover_minor))
        amount = max(int(needed) - there for needed, there in needs if needed > 0)
        if amount > 0:
            missing.append(MissingDeposit(row.shop_id, row.currency, amount, row.since))
    return _with_losses(connection, missing)


def _with_losses(connection: Connection, of_lines: list[MissingDeposit]) -> list[MissingDeposit]:
    """Add what assigned losses wait for. Waiting lines use up the balance first."""
    missing = {(deposit.shop, deposit.currency): deposit for deposit in of_lines}
    for row in connection.execute(text(_OF_LOSSES)).all():
        amount = int(row.minor)
        since = row.since
        if lines := missing.get((row.shop_id, row.currency)):
            amount += lines.amount
            since = min(since, lines.since)
        else:
            balance = find_platform_balance(connection, row.shop_id, row.currency)
            amount -= min(balance.fees_minor, balance.left_minor)
        if amount > 0:
            missing[row.shop_id, row.currency] = MissingDeposit(row.shop_id, row.currency, amount, since)
    return sorted(missing.values(), key=lambda deposit: deposit.since)


def _find_excess(connection: Connection, shop_id: ShopId, currency: str, line_keys: Sequence[UUID]) -> int:
    """Return what the orders of these waiting lines will cost the shop beyond their fees; minor units."""
    lines = find_open_lines(connection, shop_id, currency, for_lines=line_keys)
    orders = find_orders(connection, {line.payment_id for line in lines if line.payment_id})
    return sum_excess(lines, orders)
