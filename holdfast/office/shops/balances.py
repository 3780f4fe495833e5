"""Reports on a shop: its balances, what remains after it closes, and releases without a bank credit."""

from collections import Counter, defaultdict
from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection, func, literal_column, select, text

from accounting.actions.store import is_agreed_sql
from accounting.facts import is_unfunded_sql, left_of_hold_sql
from infra.postgres.tables import disputes, seller_payouts, shop_payouts, shop_tolerances, shops, transfers
from ledger.ids import OrderId, SellerId, ShopId
from workers.payout.transfers.store import shop_payout_state_sql


def read_shop_balances(connection: Connection, shop_id: ShopId) -> dict[str, Counter[str]]:
    """Return credits minus debits by currency and account, over all of a shop's sellers; minor units."""
    query = """SELECT currency, account, sum(net_minor) FROM balance_lines WHERE shop_id = :shop
               GROUP BY 1, 2 ORDER BY 1"""
    found: dict[str, Counter[str]] = defaultdict(Counter)
    for currency, account, net in connection.execute(text(query), {"shop": shop_id}):
        found[currency][account] = int(net)
    return dict(found)


def find_tolerances(connection: Connection, shop_id: ShopId) -> dict[str, int]:
    """Return the largest underpayment that a shop accepts automatically, in minor units by currency."""
    c = shop_tolerances.c
    query = select(c.currency, c.tolerance_minor).where(c.shop_id == shop_id).order_by(c.currency)
    return dict(connection.execute(query).all())


@dataclass(frozen=True, slots=True)
class CostLimits:
    """A shop's limits in one currency, and what it has `advanced` for refunds; minor units."""

    currency: str
    refund_advance: int
    credit_limit: int
    return_limit: int
    advanced: int


def find_shop_cost_limits(connection: Connection, shop_id: ShopId) -> list[CostLimits]:
    """Return a shop's limits on advances, credits and returns by currency, with its outstanding advances."""
    query = """
        SELECT currency, refund_advance_minor AS refund_advance, credit_limit_minor AS credit_limit,
               return_limit_minor AS return_limit,
               (SELECT CAST(coalesce(sum(advanced_minor), 0) AS bigint) FROM receivables AS r
                WHERE (r.shop_id, r.currency) = (l.shop_id, l.currency)) AS advanced
        FROM shop_cost_limits AS l WHERE shop_id = :shop ORDER BY currency
    """
    return [CostLimits(**row) for row in connection.execute(text(query), {"shop": shop_id}).mappings()]


@dataclass(frozen=True, slots=True)
class PlatformPayout:
    """A payout of a shop's platform balance; `state` is its transfer's, once it has one."""

    reference: str
    source: str
    amount_minor: int
    currency: str
    proposed_at: datetime
    state: str
    end_to_end_id: str | None


def find_latest_payouts(connection: Connection, shop_id: ShopId, *, limit: int) -> list[PlatformPayout]:
    """Return payouts of a shop's platform balance, latest first."""
    c = shop_payouts.c
    state = func.coalesce(transfers.c.state, literal_column(shop_payout_state_sql("shop_payouts"))).label(
        "state"
    )
    query = (
        select(
            c.reference, c.source, c.amount_minor, c.currency, c.proposed_at, state, transfers.c.end_to_end_id
        )
        .outerjoin_from(shop_payouts, transfers, transfers.c.payout_id == c.payout_id)
        .where(c.shop_id == shop_id)
    )
    rows = connection.execute(query.order_by(c.proposed_at.desc()).limit(limit))
    return [PlatformPayout(**row) for row in rows.mappings()]


def find_open_disputes(connection: Connection, shop_id: ShopId) -> list[str]:
    """Return the open disputes; their holds stay frozen until they are resolved."""
    open_ = select(disputes.c.dispute_id).filter_by(state="open", shop_id=shop_id)
    return list(connection.scalars(open_.order_by(disputes.c.opened_at)))


@dataclass(frozen=True, slots=True)
class ProposedPayout:
    """A proposed payout to a seller, as `holdfast shop remaining SHOP --json` prints it; minor units."""

    seller: SellerId
    currency: str
    amount: int
    destination_id: str
    not_before: datetime
    proposed_by: str


def find_proposed_payouts(connection: Connection, shop_id: ShopId) -> list[ProposedPayout]:
    """Return the proposed payouts to a shop's sellers, each with its earliest approval time."""
    c = seller_payouts.c
    proposed = select(
        c.seller_id.label("seller"),
        c.currency,
        c.amount_minor.label("amount"),
        c.destination_id,
        c.not_before,
        c.proposed_by,
    ).filter_by(shop_id=shop_id, state="proposed")
    agreed = is_agreed_sql(
        "'seller payout propose'",
        shop="seller_payouts.shop_id",
        seller="seller_payouts.seller_id",
        destination="seller_payouts.destination_id",
    )
    rows = connection.execute(proposed.where(text(agreed)).order_by(c.not_before, c.payout_id))
    return [ProposedPayout(**row) for row in rows.mappings()]


def find_closing_shops(connection: Connection) -> list[ShopId]:
    closing = select(shops.c.shop_id).where(shops.c.closing_since.is_not(None))
    return list(connection.scalars(closing.order_by(shops.c.shop_id)))


@dataclass(frozen=True, slots=True)
class Exposure:
    """A shop's exposure limit in one currency, if it set one, and the held money that waits; minor units."""

    currency: str
    bound: int | None
    waiting: int


def find_exposure(connection: Connection, shop_id: ShopId) -> list[Exposure]:
    """Return a shop's exposure limits and the held amounts waiting for headroom, by currency."""
    return [
        Exposure(**row)
        for row in connection.execute(
            text(f"""
                SELECT coalesce(b.currency, w.currency) AS currency, b.bound_minor AS bound,
                       coalesce(w.waiting, 0) AS waiting
                FROM (SELECT * FROM exposure_bounds WHERE shop_id = :shop) AS b
                FULL JOIN (
                    SELECT currency, CAST(sum({left_of_hold_sql("holds")}) AS bigint) AS waiting
                    FROM holds WHERE awaits_room AND state = 'held' AND shop_id = :shop GROUP BY currency
                ) AS w ON w.currency = b.currency
                ORDER BY 1
            """),
            {"shop": shop_id},
        ).mappings()
    ]


@dataclass(frozen=True, slots=True)
class UnbackedHold:
    """A hold released without a credit, as `holdfast shop exposure SHOP --json` prints it; minor units."""

    order_id: OrderId
    seller: SellerId
    currency: str
    amount: int
    released_at: datetime
    charged_back: bool


def find_unbacked_holds(connection: Connection, shop_id: ShopId, *, limit: int) -> list[UnbackedHold]:
    """Return a shop's released holds that have no credit, oldest first."""
    return [
        UnbackedHold(**row)
        for row in connection.execute(
            text(f"""
                SELECT h.order_id, h.seller_id AS seller, h.currency,
                       {left_of_hold_sql("h")} AS amount, h.released_at,
                       p.charged_back_at IS NOT NULL AS charged_back
                FROM holds AS h JOIN payments AS p ON p.payment_id = h.payment_id
                WHERE h.is_unbacked AND h.shop_id = :shop AND {is_unfunded_sql("p")}
                ORDER BY h.released_at, h.hold_id LIMIT :limit
            """),
            {"shop": shop_id, "limit": limit},
        ).mappings()
    ]
