"""
Paginated seller data for a shop's platform: balances, and one seller's movements.

Read in one snapshot, possibly on a replica. A past balance is the current balance minus later postings, which
avoids scanning the whole ledger.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum, auto
from itertools import groupby
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.journal.balances import SellerBalance, read_seller_balances
from infra.postgres.lookups import filter_sql
from ledger.ids import OrderId, SellerId, ShopId
from ledger.movements import OWN_ACCOUNTS, MovementKind, find_movements
from ledger.postings import PostingKind
from workers.query.sellers.sales import Figures, find_sales

_OWN: Final = f"({', '.join(sorted(repr(kind.value) for kind in OWN_ACCOUNTS))})"
# Must match the predicate of `postings_of_seller_idx`, so that the index is used.
MOVES_OWN: Final = f"(debit IN {_OWN} OR credit IN {_OWN})"
_EFFECT: Final = (
    f"(CASE WHEN credit IN {_OWN} THEN amount_minor ELSE 0 END"
    f" - CASE WHEN debit IN {_OWN} THEN amount_minor ELSE 0 END)"
)
# A sale can end in escrow, so a seller may have movements in a currency without ever having a balance in it.
_MAY_BE_LISTED: Final = f"account IN {_OWN} OR kind IN ('refund_reserved', 'held_taken_back', 'fee_taken')"
# The most seller-visible postings per cause: a clawback, a release, or a payout that repaid a debt.
_POSTINGS_A_CAUSE: Final = 4

# Seller and currency.
Key = tuple[SellerId, str]
FIRST_KEY: Final = (SellerId(""), "")


def is_known(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> bool:
    """Whether a seller has enrolled, or an order's money was held for them."""
    return bool(
        connection.execute(
            text("""
                SELECT EXISTS (SELECT FROM sellers WHERE (shop_id, seller_id) = (:shop, :seller))
                    OR EXISTS (SELECT FROM subtotals WHERE (shop_id, seller_id) = (:shop, :seller))
                    OR EXISTS (SELECT FROM postings WHERE xact >= (SELECT horizon FROM seal)
                               AND (shop_id, seller_id) = (:shop, :seller))
            """),
            {"shop": shop_id, "seller": seller_id},
        ).scalar_one()
    )


def find_keys(
    connection: Connection,
    shop_id: ShopId,
    *,
    seller_id: SellerId | None,
    currency: str | None,
    after: Key,
    limit: int,
) -> list[Key]:
    """Return the (seller, currency) keys that have or had money, in page order, starting after `after`."""
    wanted = (
        "shop_id = :shop AND seller_id <> '' AND (seller_id, currency) > (:after_seller, :after_currency)"
    )
    # Add only the filters in use: an optional condition spoils the query plan.
    wanted += " AND seller_id = :seller" if seller_id is not None else ""
    wanted += " AND currency = :currency" if currency is not None else ""
    rows = connection.execute(
        text(f"""
            SELECT DISTINCT seller_id, currency FROM (
                (SELECT DISTINCT seller_id, currency FROM subtotals
                 WHERE {wanted} ORDER BY seller_id, currency LIMIT :limit)
                UNION ALL
                (SELECT DISTINCT seller_id, currency FROM postings
                 WHERE xact >= (SELECT horizon FROM seal) AND {wanted}
                 ORDER BY seller_id, currency LIMIT :limit)
            ) AS found
            ORDER BY seller_id, currency LIMIT :limit
        """),
        {
            "shop": shop_id,
            "after_seller": after[0],
            "after_currency": after[1],
            "limit": limit,
            **({"seller": seller_id} if seller_id is not None else {}),
            **({"currency": currency} if currency is not None else {}),
        },
    )
    return [(row.seller_id, row.currency) for row in rows]


def read_balances(
    connection: Connection, shop_id: ShopId, keys: Sequence[Key], *, at: datetime | None
) -> list[SellerBalance]:
    """Return the balances for `keys`, in that order; with `at`, count only earlier postings."""
    balances = read_seller_balances(connection, shop_id, {seller for seller, _ in keys}, at=at)
    found = {(balance.seller_id, balance.currency): balance for balance in balances}
    return [found.get(key) or zero_balance(*key) for key in keys]


def zero_balance(seller_id: SellerId, currency: str) -> SellerBalance:
    """Return the balance of a seller who has no postings in this currency."""
    return SellerBalance(
        seller_id=seller_id, currency=currency, held=0, available=0, in_payout=0, paid_out=0, owed=0
    )


@dataclass(frozen=True, slots=True)
class PeriodBalance:
    """A seller's opening and closing net balance (withdrawable minus debt) in one currency; minor units."""

    currency: str
    opening_minor: int
    closing_minor: int
    # The balance at the start of the page.
    reached_minor: int


# The figures of a statement's line, in the order of their columns, each with its field of `Figures`.
BREAKDOWN: Final = {"price": "gross", "refunds": "refunds", "clawbacks": "clawbacks", "commission": "fees"}


def break_down(figures: Figures) -> dict[str, int]:
    """Return the figures that are not 0, as statements name them."""
    amounts_minor = {name: getattr(figures, field) for name, field in BREAKDOWN.items()}
    return {name: amount_minor for name, amount_minor in amounts_minor.items() if amount_minor}


class DeductionKind(StrEnum):
    """Why money was taken from a seller after its release."""

    REFUND = auto()
    CHARGEBACK = auto()
    OPERATORS = auto()
    REPAYMENT = auto()  # the transfer with which the seller had repaid a debt was reversed


@dataclass(frozen=True, slots=True)
class SellerMovement:
    """One line of a seller's statement; `cause_id` and `at` give its position."""

    at: datetime
    cause_id: UUID
    kind: MovementKind
    amount_minor: int
    order_id: OrderId | None
    withdrawal_id: str | None
    # On the first line of its cause only, so that a column adds up.
    figures: Figures | None = None
    is_by_operators: bool = False

    @property
    def deduction(self) -> DeductionKind | None:
        """The kind of a deduction; what is a refund follows the seller's totals."""
        if self.kind is not MovementKind.CLAIMED:
            return None
        if self.figures is None:
            # Every clawback has figures.
            return DeductionKind.REPAYMENT
        if self.figures.refunds:
            return DeductionKind.REFUND
        return DeductionKind.OPERATORS if self.is_by_operators else DeductionKind.CHARGEBACK

    def breakdown(self) -> dict[str, int]:
        """Return the figures that are not 0, as statements name them."""
        return break_down(self.figures or Figures())

    def describe(self) -> dict[str, Any]:
        """Return the line as the API, the seller page and the CSV file name it."""
        return {
            "at": self.at,
            "kind": self.kind.value,
            "amount": self.amount_minor,
            "order_id": self.order_id,
            "withdrawal_id": self.withdrawal_id,
            **self.breakdown(),
        }


# Page cursor: the timestamp and cause after which a page begins.
Reached = tuple[datetime, UUID]


def read_periods(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    *,
    start: datetime,
    end: datetime,
    after: Reached,
) -> list[PeriodBalance]:
    """Return a seller's opening and closing balances for a period, in each currency they have used."""
    rows = connection.execute(
        text(f"""
            WITH today AS (
                SELECT currency, coalesce(sum(net_minor) FILTER (WHERE account IN {_OWN}), 0) AS net
                FROM balance_lines
                WHERE (shop_id, seller_id) = (:shop, :seller) AND {filter_sql(_MAY_BE_LISTED)}
                GROUP BY currency
            ),
            since AS (
                SELECT currency, sum({_EFFECT}) AS all_of_it,
                       coalesce(sum({_EFFECT}) FILTER (WHERE booked_at >= :end), 0) AS behind,
                       coalesce(sum({_EFFECT}) FILTER (
                           WHERE (booked_at, cause_id) <= (:at, CAST(:cause AS uuid))), 0) AS told
                FROM postings
                WHERE (shop_id, seller_id) = (:shop, :seller) AND {MOVES_OWN} AND booked_at >= :start
                GROUP BY currency
            )
            SELECT currency, net - coalesce(all_of_it, 0) AS opening, net - coalesce(behind, 0) AS closing,
                   coalesce(told, 0) AS told
            FROM today LEFT JOIN since USING (currency) ORDER BY currency
        """),
        {
            "shop": shop_id,
            "seller": seller_id,
            "start": start,
            "end": end,
            "at": after[0],
            "cause": after[1],
        },
    )
    return [
        PeriodBalance(row.currency, int(row.opening), int(row.closing), int(row.opening + row.told))
        for row in rows
    ]


def read_movements(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    currency: str,
    *,
    start: datetime,
    end: datetime,
    after: Reached,
    limit: int,
) -> list[SellerMovement]:
    """Return a period's movements after `after`, oldest first, for at most `limit` causes."""
    most = limit * _POSTINGS_A_CAUSE
    rows = connection.execute(
        text(f"""
            SELECT booked_at, cause_id, kind, amount_minor FROM postings
            WHERE (shop_id, seller_id) = (:shop, :seller) AND {MOVES_OWN} AND currency = :currency
              AND booked_at >= :start AND booked_at >= :at AND booked_at < :end
              -- As an index condition, this would start the scan at the seller's first posting.
              AND {filter_sql("(booked_at, cause_id) > (:at, CAST(:cause AS uuid))")}
            ORDER BY booked_at, cause_id, kind LIMIT :most
        """),
        {
            "shop": shop_id,
            "seller": seller_id,
            "currency": currency,
            "start": start,
            "end": end,
            "at": after[0],
            "cause": after[1],
            "most": most,
        },
    ).all()
    causes = [(key, list(group)) for key, group in groupby(rows, lambda row: (row.booked_at, row.cause_id))]
    if len(causes) > limit or len(rows) == most:
        # The limit may have cut off some of the last cause's postings.
        causes = causes[:-1][:limit]
        last = causes[-1][0]
        end = last[0] + timedelta.resolution
    else:
        last = (end, UUID(int=0))
    cause_names = _name_causes(connection, {cause_id for (_, cause_id), _ in causes})
    lines = {key: _list_movements(key, group, cause_names.get(key[1], _UNNAMED)) for key, group in causes}
    sales = find_sales(connection, shop_id, seller_id, currency, start=max(start, after[0]), end=end)
    for key, sale in sales.items():
        if after < key <= last:
            at, cause_id = key
            neutral = SellerMovement(
                at=at,
                cause_id=cause_id,
                kind=sale.kind,
                amount_minor=0,
                order_id=sale.order_id,
                withdrawal_id=None,
            )
            first, *others = lines.get(key) or [neutral]
            lines[key] = [replace(first, figures=sale.figures), *others]
    return [line for key in sorted(lines)[:limit] for line in lines[key]]


@dataclass(frozen=True, slots=True)
class _Cause:
    order_id: OrderId | None = None
    withdrawal_id: str | None = None
    is_adopted: bool = False
    is_by_operators: bool = False


_UNNAMED: Final = _Cause()


def _list_movements(
    position: tuple[datetime, UUID], postings: Sequence[Any], cause: _Cause
) -> list[SellerMovement]:
    """Return the statement's lines for the postings of one cause."""
    at, cause_id = position
    amounts = [(PostingKind(posting.kind), posting.amount_minor) for posting in postings]
    return [
        SellerMovement(
            at=at,
            cause_id=cause_id,
            kind=movement,
            amount_minor=effect,
            order_id=cause.order_id,
            withdrawal_id=cause.withdrawal_id,
            is_by_operators=cause.is_by_operators,
        )
        for movement, effect in find_movements(amounts, is_adopted=cause.is_adopted)
    ]


def _name_causes(connection: Connection, cause_ids: Collection[UUID]) -> Mapping[UUID, _Cause]:
    """Look up the order or withdrawal behind each release, payout and clawback."""
    rows: Sequence[Any] = connection.execute(
        text("""
            SELECT hold_id AS cause_id, order_id, NULL AS withdrawal_id, false AS is_adopted,
                   false AS is_by_operators
            FROM holds WHERE hold_id = ANY(CAST(:ids AS uuid[]))
            UNION ALL
            SELECT payout_id, NULL, withdrawal_id, adopted_at IS NOT NULL, false
            FROM withdrawals WHERE payout_id = ANY(CAST(:ids AS uuid[]))
            UNION ALL
            SELECT c.claim_id, coalesce(c.order_id, h.order_id), NULL, false, c.cause = 'operator'
            FROM claims AS c LEFT JOIN holds AS h ON h.hold_id = c.hold_id
            WHERE c.claim_id = ANY(CAST(:ids AS uuid[]))
            UNION ALL
            SELECT t.part_id, h.order_id, NULL, false, false
            FROM taken_parts AS t JOIN holds AS h ON h.hold_id = t.hold_id
            WHERE t.part_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": list(cause_ids)},
    ).all()
    return {
        row.cause_id: _Cause(
            order_id=row.order_id,
            withdrawal_id=row.withdrawal_id,
            is_adopted=row.is_adopted,
            is_by_operators=row.is_by_operators,
        )
        for row in rows
    }
