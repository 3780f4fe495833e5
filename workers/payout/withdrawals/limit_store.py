"""SQL for withdrawal limits and the usage that counts towards them."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Any, Final

from sqlalchemy import Connection, Row, delete, func, select, text
from sqlalchemy.dialects.postgresql import insert

from accounting.actions.store import call
from accounting.journal.postings import SellerCurrency, key_arrays
from infra.postgres.advisory_locks import lock_names
from infra.postgres.tables import withdrawal_limits
from ledger.accounts import NO_SELLER
from ledger.ids import SellerId, ShopId
from ledger.postings import MAX_AMOUNT_MINOR
from workers.business_keys import ShopCurrency
from workers.payout.withdrawals.decisions import Limits, Usage, plan_amount
from workers.payout.withdrawals.terms_store import find_conditions


@dataclass(frozen=True, slots=True)
class Spending:
    """The limits that apply to some sellers and their shops, and their current usage."""

    of_sellers: Mapping[SellerCurrency, Limits]
    of_shops: Mapping[ShopCurrency, Limits]
    used_by_sellers: Mapping[SellerCurrency, Usage]
    used_by_shops: Mapping[ShopCurrency, Usage]


def lock_spending(connection: Connection, keys: Iterable[SellerCurrency], *, now: datetime) -> Spending:
    """
    Read the limits and usage of sellers and shops; call `lock_sellers` first.

    Shops with their own limit are locked in key order until the transaction ends, which serialises the
    counting. The lock is advisory, because locking the limit's row would need the privilege to update it.
    Days are UTC days. A withdrawal awaiting review counts only once it is approved.
    """
    ordered = sorted(set(keys))
    of_shops = find_shop_limits(connection, ordered)
    if of_shops:
        # Usage is read afterwards in separate statements, so it includes the previous lock holder's writes.
        lock_names(
            connection, "withdrawal limits", (f"{shop_id} {currency}" for shop_id, currency in of_shops)
        )
    return _read_spending(connection, ordered, of_shops, now)


def plan_withdrawals(
    connection: Connection, keys: Iterable[SellerCurrency], *, now: datetime
) -> dict[SellerCurrency, int]:
    """
    Return what a scheduled payout takes now from each balance without manual review, in minor units.

    That is the available balance less the holdback, within the seller's limits. A shop's own limits go to
    its sellers in the order of `keys`. Balances that allow less than the minimum, or that wait for a fresh
    day's limits, are omitted. Nothing is locked, so the withdrawals must still be decided.
    """
    conditions = find_conditions(connection, keys, now=now)
    ordered = [*conditions]
    available = read_available(connection, ordered)
    spending = _read_spending(connection, ordered, find_shop_limits(connection, ordered), now)
    used_by_shops = dict(spending.used_by_shops)
    planned: dict[SellerCurrency, int] = {}
    for key, applying in conditions.items():
        shop = (key.shop_id, key.currency)
        of_seller = spending.of_sellers.get(key, Limits())
        used_by_shop = used_by_shops.get(shop, Usage())
        amount_minor = min(applying.withdrawable(available.get(key, 0)), MAX_AMOUNT_MINOR)
        limited_by = [
            (of_seller, spending.used_by_sellers.get(key, Usage())),
            (spending.of_shops.get(shop, Limits()), used_by_shop),
        ]
        amount_minor = plan_amount(amount_minor, limited_by)
        if amount_minor >= max(applying.minimum_minor, 1):
            planned[key] = amount_minor
            used_by_shops[shop] = used_by_shop.with_one_more(amount_minor)
    return planned


def read_available(connection: Connection, keys: Sequence[SellerCurrency]) -> dict[SellerCurrency, int]:
    """Return available balances in minor units, without locks."""
    return {
        SellerCurrency(row.shop_id, row.seller_id, row.currency): int(row.available_minor)
        for row in connection.execute(
            text("""
                SELECT shop_id, seller_id, currency, available_minor
                FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]))
                     AS given(shop_id, seller_id, currency)
                JOIN available_balances USING (shop_id, seller_id, currency)
            """),
            key_arrays(keys),
        )
    }


def _read_spending(
    connection: Connection,
    keys: Sequence[SellerCurrency],
    of_shops: Mapping[ShopCurrency, Limits],
    now: datetime,
) -> Spending:
    of_sellers = find_seller_limits(connection, keys)
    return Spending(
        of_sellers,
        of_shops,
        _read_seller_usage(connection, list(of_sellers), now) if of_sellers else {},
        _read_shop_usage(connection, list(of_shops), now) if of_shops else {},
    )


def find_limits_of(connection: Connection, key: SellerCurrency) -> tuple[Limits, Limits]:
    """Return the limits of a seller and of the whole shop, without locks."""
    return (
        find_seller_limits(connection, [key]).get(key, Limits()),
        find_shop_limits(connection, [key]).get((key.shop_id, key.currency), Limits()),
    )


def _limits_of(row: Row[Any]) -> Limits:
    return Limits(
        per_withdrawal_minor=row.per_withdrawal_minor,
        per_day_minor=row.per_day_minor,
        per_hour_count=row.per_hour_count,
    )


def find_shop_limits(connection: Connection, keys: Sequence[SellerCurrency]) -> dict[ShopCurrency, Limits]:
    return {
        (row.shop_id, row.currency): _limits_of(row)
        for row in connection.execute(
            text("""
                SELECT shop_id, currency, per_withdrawal_minor, per_day_minor, per_hour_count
                FROM withdrawal_limits
                WHERE scope = 'shop' AND (shop_id, currency) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:currencies AS text[]))
                )
            """),
            {"shops": [key.shop_id for key in keys], "currencies": [key.currency for key in keys]},
        )
    }


def find_seller_limits(
    connection: Connection, keys: Sequence[SellerCurrency]
) -> dict[SellerCurrency, Limits]:
    """Return each seller's limits: its own where it has any in this currency, else those of all sellers."""
    return {
        SellerCurrency(row.shop_id, row.seller_id, row.currency): _limits_of(row)
        for row in connection.execute(
            text("""
                SELECT DISTINCT ON (given.shop_id, given.seller_id, given.currency)
                       given.shop_id, given.seller_id, given.currency,
                       l.per_withdrawal_minor, l.per_day_minor, l.per_hour_count
                FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]))
                     AS given(shop_id, seller_id, currency)
                JOIN withdrawal_limits AS l ON (l.shop_id, l.currency) = (given.shop_id, given.currency)
                 AND (l.scope = 'sellers' OR (l.scope = 'seller' AND l.seller_id = given.seller_id))
                ORDER BY given.shop_id, given.seller_id, given.currency, l.scope
            """),
            key_arrays(keys),
        )
    }


_TODAY: Final = "date_trunc('day', CAST(:now AS timestamptz), 'UTC')"
_AN_HOUR_AGO: Final = "CAST(:now AS timestamptz) - interval '1 hour'"


def counts_towards_limits_sql(withdrawal: str) -> str:
    """
    SQL for whether a withdrawal counts towards limits.

    It counts withdrawals that were reserved and not cancelled; failed and returned payouts are not
    subtracted. One that waits for a freeze to end was within the limits, and resumes without a new check.
    """
    return (
        f"({withdrawal}.state = 'accepted' OR ({withdrawal}.state = 'pending'"
        f" AND ({withdrawal}.pending_reason = 'cooling_off' OR {withdrawal}.over_limit IS NULL)))"
    )


def _usage_sql(key_columns: str, given_arrays: str) -> str:
    """The query for today's amount and the last hour's count, grouped by `key_columns`."""
    return f"""
        SELECT {key_columns},
               coalesce(sum(amount_minor) FILTER (
                   WHERE reserved_at >= {_TODAY} AND reserved_at < {_TODAY} + interval '1 day'
               ), 0) AS day_minor,
               count(*) FILTER (WHERE reserved_at >= {_AN_HOUR_AGO}) AS hour_count
        FROM withdrawals
        WHERE ({key_columns}) IN (SELECT * FROM unnest({given_arrays}))
          AND reserved_at >= least({_TODAY}, {_AN_HOUR_AGO})
          AND {counts_towards_limits_sql("withdrawals")}
        GROUP BY {key_columns}
    """


_SELLER_USAGE: Final = _usage_sql(
    "shop_id, seller_id, currency",
    "CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[])",
)
_SHOP_USAGE: Final = _usage_sql("shop_id, currency", "CAST(:shops AS text[]), CAST(:currencies AS text[])")


def _usage_of(row: Row[Any]) -> Usage:
    return Usage(day_minor=int(row.day_minor), hour_count=row.hour_count)


def _read_seller_usage(
    connection: Connection, keys: Sequence[SellerCurrency], now: datetime
) -> dict[SellerCurrency, Usage]:
    return {
        SellerCurrency(row.shop_id, row.seller_id, row.currency): _usage_of(row)
        for row in connection.execute(text(_SELLER_USAGE), {**key_arrays(keys), "now": now})
    }


def _read_shop_usage(
    connection: Connection, keys: Sequence[ShopCurrency], now: datetime
) -> dict[ShopCurrency, Usage]:
    return {
        (row.shop_id, row.currency): _usage_of(row)
        for row in connection.execute(
            text(_SHOP_USAGE),
            {
                "shops": [shop for shop, _ in keys],
                "currencies": [currency for _, currency in keys],
                "now": now,
            },
        )
    }


@dataclass(frozen=True, slots=True)
class LimitKey:
    """The scope of a limit: the whole shop, each of its sellers, or one seller."""

    shop_id: ShopId
    scope: str
    seller_id: SellerId = NO_SELLER


def find_limits(connection: Connection, key: LimitKey) -> dict[str, Limits]:
    """Return the limits by currency."""
    query = select(withdrawal_limits).filter_by(**asdict(key)).order_by(withdrawal_limits.c.currency)
    return {row.currency: _limits_of(row) for row in connection.execute(query)}


def write_limits(connection: Connection, key: LimitKey, currency: str, limits: Limits) -> None:
    """Set the limits of one currency; they apply from the next withdrawal decision."""
    connection.execute(
        insert(withdrawal_limits)
        .values(**asdict(key), currency=currency, **asdict(limits))
        .on_conflict_do_update(
            index_elements=["shop_id", "scope", "seller_id", "currency"],
            set_={**asdict(limits), "changed_at": func.clock_timestamp()},
        )
    )


def delete_limits(connection: Connection, key: LimitKey, currency: str) -> None:
    connection.execute(delete(withdrawal_limits).filter_by(**asdict(key), currency=currency))


def lower_limits(
    connection: Connection, key: LimitKey, currency: str, limits: Limits, *, by: str, why: str
) -> bool:
    """Lower limits with an operator's login, and log it; False, with no change, if any would rise."""
    function = text("""
        SELECT lower_limits(:shop_id, :scope, :seller_id, :currency, :per_withdrawal_minor, :per_day_minor,
                            :per_hour_count, :by, :why)
    """)
    return bool(
        call(
            connection,
            function,
            {**asdict(key), **asdict(limits), "currency": currency, "by": by, "why": why},
        )
    )
