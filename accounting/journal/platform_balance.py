"""
SQL for a shop's platform balance: the payable part of its fees and recovered money.

To pay out the balance or charge a shortage to it, lock it first and then read it.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, func, select, text

from accounting.facts import (
    is_funded_sql,
    is_open_hold_sql,
    is_unfunded_sql,
    left_of_hold_sql,
    left_of_refund_sql,
    owes_money_sql,
)
from accounting.journal.card_refunds import reimbursed_sql
from accounting.journal.debts import fee_to_return_sql, over_netted_sql, unrecovered_sql
from infra.postgres.advisory_locks import lock_names
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from infra.postgres.tables import receivables, shop_cost_limits
from ledger.cards.undivided import ExposedShare, find_covered_minor
from ledger.ids import ShopId
from ledger.platform_balance import CostLimits, PlatformBalance

# The rows of `balance_lines` that add up to the chargebacks deducted from holds and refunds.
IS_DEDUCTED_CHARGEBACK: Final = """account = 'received' AND kind IN (
    'held_taken_back', 'refund_taken_back', 'held_restored', 'refund_restored',
    'part_released', 'part_fee_taken')"""
# For each order whose loss waits for its sellers' names: that loss, its held money, and its released shares.
_UNDIVIDED: Final = f"""
    SELECT json_agg(json_build_array(
               p.payment_id, least(p.undivided_minor, p.missing_minor - p.shared_minor), shares.held,
               shares.released) ORDER BY p.payment_id)
    FROM (SELECT payment_id, shop_id, currency, missing_minor, shared_minor, undivided_minor FROM payments
          WHERE missing_minor > shared_minor {FENCE}) AS p
    CROSS JOIN LATERAL (
        SELECT coalesce(sum({left_of_hold_sql("h")}) FILTER (WHERE {is_open_hold_sql("h")}), 0) AS held,
               json_agg(json_build_array(h.seller_id, {unrecovered_sql("h")}, {fee_to_return_sql("h")}, (
                   SELECT coalesce(max(available_minor), 0) FROM available_balances AS b
                   WHERE (b.shop_id, b.seller_id, b.currency) = (h.shop_id, h.seller_id, h.currency)
               )) ORDER BY h.seller_id) FILTER (WHERE h.state = 'released') AS released
        FROM holds AS h WHERE h.payment_id = p.payment_id
    ) AS shares
    WHERE (p.shop_id, p.currency) = (:shop, :currency) AND p.undivided_minor > 0
"""
_PLATFORM_BALANCE: Final = f"""
    WITH balances AS (
        SELECT coalesce(sum(net_minor) FILTER (WHERE account = 'fees'), 0) AS fees,
               coalesce(sum(net_minor) FILTER (WHERE account = 'recovered'), 0) AS recovered,
               coalesce(-sum(net_minor) FILTER (WHERE account = 'receivable'), 0) AS owed,
               coalesce(-sum(net_minor) FILTER (WHERE account = 'provider_reserve'), 0) AS reserve,
               greatest(-sum(net_minor) FILTER (WHERE account = 'clearing'), 0) AS overdrawn,
               coalesce(-sum(net_minor) FILTER (WHERE account = 'incoming'), 0) AS incoming,
               -- The sum of `taken_parts`, once a transaction has written both.
               coalesce(sum(net_minor) FILTER (WHERE {IS_DEDUCTED_CHARGEBACK}), 0) AS posted_off,
               -- These are rare, and finding them is costly.
               bool_or(kind = 'shortage_refunded') AS has_netted,
               bool_or(kind = 'card_refund_reimbursed') AS has_reimbursed
        FROM balance_lines WHERE (shop_id, currency) = (:shop, :currency)
    ),
    protected AS (
        SELECT coalesce(sum({left_of_hold_sql("h")}), 0) AS minor
        FROM {{holds}} AS h {{payment_of_hold}}
        WHERE (h.shop_id, h.currency) = (:shop, :currency) AND (h.state = 'held' OR h.state = 'frozen')
          AND {is_unfunded_sql("p")}
    ),
    -- A newly received order has no holds yet.
    received AS (
        SELECT coalesce(sum(p.amount_minor), 0) AS minor FROM {{payments}} AS p
        WHERE (p.shop_id, p.currency) = (:shop, :currency) AND p.state = 'received'
          AND {is_unfunded_sql("p")} AND p.received_at > statement_timestamp() - interval '1 hour'
          AND NOT EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id)
    ),
    going_back AS (
        SELECT coalesce(sum({left_of_refund_sql("r")}), 0) AS minor
        FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id
        WHERE (r.shop_id, r.currency) = (:shop, :currency) AND r.state NOT IN ('settled', 'rejected')
          AND {owes_money_sql("r")} AND {is_unfunded_sql("p")}
    ),
    off AS (
        SELECT coalesce(sum(t.amount_minor), 0) AS minor
        FROM taken_parts AS t JOIN payments AS p ON p.payment_id = t.payment_id
        WHERE (p.shop_id, p.currency) = (:shop, :currency) AND t.returned_at IS NULL
    ),
    charged_back AS (
        SELECT coalesce(sum(amount_minor + fee_minor), 0) AS minor FROM claims
        WHERE (shop_id, currency) = (:shop, :currency) AND cause = 'chargeback'
          AND returned_at IS NULL
    )
    SELECT fees, recovered, owed, reserve, overdrawn,
           incoming - protected.minor - received.minor - going_back.minor - {{off}} AS lost,
           {{charged_back}} AS charged_back, ({_UNDIVIDED}) AS undivided,
           CASE WHEN has_netted THEN {{over_netted}} ELSE 0 END AS over_netted,
           {{unbooked}} AS unbooked, CASE WHEN has_reimbursed THEN {{reimbursed}} ELSE 0 END AS reimbursed
    FROM balances, protected, received, going_back
"""
_OVER_NETTED: Final = f"""(
    SELECT coalesce(sum(greatest({over_netted_sql("p")}, 0)), 0)
    FROM (SELECT DISTINCT payment_id FROM bank_debits WHERE payment_id IS NOT NULL) AS d
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = d.payment_id {FENCE}) AS p
    WHERE (p.shop_id, p.currency) = (:shop, :currency) AND {is_funded_sql("p")}
)"""
# The provider has kept this money, and the shop bears it unless operators find its order.
_UNBOOKED: Final = f"""(
    SELECT coalesce(sum(CASE WHEN l.is_fee_open THEN greatest(l.fee_minor, 0) ELSE 0 END - l.gross_minor), 0)
    FROM providers AS v JOIN settlements AS s USING (provider)
    CROSS JOIN LATERAL (
        SELECT * FROM settlement_lines
        WHERE settlement_key = s.settlement_key AND (state <> 'applied' OR is_fee_open) {FENCE}
    ) AS l
    WHERE (v.shop_id, s.currency) = (:shop, :currency) AND l.gross_minor < 0
      AND (l.state = 'review' OR l.state = 'waiting' AND l.is_for_shop)
)"""
# A shop may have made a manually settled refund at its provider too. The amount is withheld for as long as a
# report may take to show a refund, and then while a reported line awaits its bank entry. Once operators have
# that line, it is `unbooked` or booked instead.
_REIMBURSED: Final = f"""(
    SELECT coalesce(sum(greatest(manual.minor - lines.decided, 0)), 0)
    FROM (
        SELECT r.payment_id, sum({reimbursed_sql("r", "part")}) AS minor, max(r.ended_at) AS settled_at
        FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
        WHERE (r.shop_id, r.currency) = (:shop, :currency) AND r.attempt > 0 GROUP BY r.payment_id
    ) AS manual
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = manual.payment_id {FENCE}) AS p
    CROSS JOIN LATERAL (
        SELECT coalesce(-sum(l.gross_minor) FILTER (WHERE l.state = 'review' OR l.is_for_shop), 0) AS decided,
               bool_or(l.state = 'waiting' AND NOT EXISTS (
                   SELECT FROM settlements AS s JOIN settlements AS other USING (provider, settlement_id)
                   WHERE s.settlement_key = l.settlement_key AND other.settlement_key <> s.settlement_key
                     AND other.booked_at IS NOT NULL)) AS is_reported
        FROM settlement_lines AS l
        WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference) AND l.kind = 'refund'
    ) AS lines
    WHERE p.provider IS NOT NULL
      AND (manual.settled_at > statement_timestamp() - interval '14 days' OR lines.is_reported)
)"""
_PARTS: Final = {
    "holds": "holds",
    "payment_of_hold": "JOIN payments AS p ON p.payment_id = h.payment_id",
    "payments": "payments",
    "off": "(SELECT minor FROM off)",
    "charged_back": "(SELECT minor FROM charged_back)",
    "over_netted": _OVER_NETTED,
    "unbooked": "0",
    "reimbursed": "0",
}
_BY_PAYMENT: Final = {"payment_id": "CAST(:payments AS uuid[])"}
_LOOKUPS: Final = {
    "holds": f"({lookup_sql('holds', '*', _BY_PAYMENT)})",
    "payment_of_hold": f", LATERAL (SELECT * FROM payments WHERE payment_id = h.payment_id {FENCE}) AS p",
    "payments": f"({lookup_sql('payments', '*', _BY_PAYMENT)})",
}
_OF_ALL_ORDERS: Final = _PLATFORM_BALANCE.format_map(
    _PARTS | {"unbooked": _UNBOOKED, "reimbursed": _REIMBURSED}
)
_OF_SOME_ORDERS: Final = _PLATFORM_BALANCE.format_map(_PARTS | _LOOKUPS)
_OF_DEFICIT: Final = _PLATFORM_BALANCE.format_map(
    _PARTS | {"off": "posted_off", "charged_back": "0", "over_netted": "0"}
)


def find_platform_balance(
    connection: Connection, shop_id: ShopId, currency: str, *, among: Collection[UUID] | None = None
) -> PlatformBalance:
    """
    Return a shop's platform balance, read in one statement and so from one snapshot.

    `lost` is money paid out or made withdrawable from payments without a bank credit: under `announced`, or
    after a chargeback. Other parties' money covers it meanwhile. A partial chargeback already deducted from a
    hold or a refund is not counted again, nor an undivided card loss as far as its sellers' money covers it.

    This reads all of the shop's open holds. With `among` it reads only those of these distinct payments, and
    counts every other unfunded order as lost. It then reads no settlement lines either, so use only
    `cover_minor`, which is a lower bound.
    """
    statement = _OF_ALL_ORDERS if among is None else _OF_SOME_ORDERS
    values = {"shop": shop_id, "currency": currency, "payments": uuid_array(among or ())}
    return _read_balance(connection, statement, values)


def find_deficit(connection: Connection, shop_id: ShopId, currency: str) -> int:
    """Return a shop's `PlatformBalance.deficit_minor`, without reading past chargebacks and settlements."""
    return _read_balance(connection, _OF_DEFICIT, {"shop": shop_id, "currency": currency}).deficit_minor


def _read_balance(connection: Connection, statement: str, values: Mapping[str, object]) -> PlatformBalance:
    row = connection.execute(text(statement), values).one()
    return PlatformBalance(
        fees_minor=int(row.fees),
        recovered_minor=int(row.recovered),
        charged_back_minor=int(row.charged_back),
        owed_minor=int(row.owed),
        lost_minor=int(row.lost) - _sum_covered(row.undivided or ()),
        reserve_minor=int(row.reserve),
        overdrawn_minor=int(row.overdrawn),
        over_netted_minor=int(row.over_netted),
        unbooked_minor=int(row.unbooked),
        reimbursed_minor=int(row.reimbursed),
    )


def _sum_covered(orders: Iterable[Sequence[Any]]) -> int:
    """Return what sellers' held and withdrawable money covers of the rows of `_UNDIVIDED`."""
    held_cover_minor = 0
    beyond_holds: dict[UUID, int] = {}
    shares: list[ExposedShare] = []
    for key, undivided_minor, held_minor, released in orders:
        payment_id = UUID(key)
        held_cover_minor += min(undivided_minor, held_minor)
        beyond_holds[payment_id] = max(0, undivided_minor - held_minor)
        shares += (ExposedShare(payment_id, *share) for share in released or ())
    return held_cover_minor + find_covered_minor(beyond_holds, shares)


def lock_platform_balance(connection: Connection, shop_id: ShopId, currency: str) -> None:
    """Lock a shop's platform balance, so that two transactions cannot spend the same money."""
    lock_names(connection, "own money", [f"{shop_id} {currency}"])


def find_cost_limits(connection: Connection, shop_id: ShopId, currency: str) -> CostLimits:
    query = select(*shop_cost_limits.c["refund_advance_minor", "credit_limit_minor"])
    row = connection.execute(query.filter_by(shop_id=shop_id, currency=currency)).first()
    return CostLimits() if row is None else CostLimits(**row._asdict())


def find_advance_headroom(connection: Connection, shop_id: ShopId, currency: str) -> int:
    """Return how much more a shop may advance for refunds, in minor units. Lock its balance first."""
    limit_minor = find_cost_limits(connection, shop_id, currency).refund_advance_minor
    if not limit_minor:
        return 0
    query = select(func.sum(receivables.c.advanced_minor)).filter_by(shop_id=shop_id, currency=currency)
    return max(0, limit_minor - int(connection.scalar(query) or 0))
