"""SQL for clawbacks (`claims`): find those to book and those to reverse."""

from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, Text, cast, func, select, text

from accounting.facts import is_funded_sql, left_of_hold_sql
from accounting.journal.debts import (
    CHARGEBACKS,
    fee_to_return_sql,
    left_to_claw_back_sql,
    makes_a_clawback_sql,
    taken_off_sql,
    unrecovered_sql,
)
from accounting.journal.hold_shares import (
    as_commission,
    as_released_share,
    commission_sql,
    released_share_sql,
)
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import UnitOfWork
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from infra.postgres.tables import claims, holds, payments, receivables, sellers
from ledger.ids import OrderId, SellerId, ShopId, derive_id
from ledger.released_share import ReleasedShare


@dataclass(frozen=True, slots=True)
class Clawback:
    """
    A clawback from a seller; minor units.

    `fee_minor` is the shop's fee, which is returned along with the money that it was charged on.
    """

    claim_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    currency: str
    amount_minor: int
    cause: str
    reason: str
    hold_id: UUID | None = None
    order_id: OrderId | None = None
    fee_minor: int = 0
    name: str | None = None
    operator: str | None = None
    second_operator: str | None = None
    arrived_after: datetime | None = None
    is_provider_refund: bool = False

    @property
    def key(self) -> SellerCurrency:
        return SellerCurrency(self.shop_id, self.seller_id, self.currency)


@dataclass(frozen=True, slots=True)
class ActiveClawback:
    """A booked clawback that is about to be reversed in full: what seller and shop get back; minor units."""

    claim_id: UUID
    hold_id: UUID | None
    key: SellerCurrency
    amount_minor: int
    fee_minor: int
    order_id: OrderId | None
    is_provider_refund: bool = False

    @property
    def total_minor(self) -> int:
        return self.amount_minor + self.fee_minor

    def divided_for(self, share: ReleasedShare) -> ActiveClawback:
        """Return it with the division between seller and shop that its hold's commission now calls for."""
        fee_minor = share.fee_restored(self.total_minor, unnamed_minor=self.fee_minor)
        return replace(self, amount_minor=self.total_minor - fee_minor, fee_minor=fee_minor)


def find_released_share(connection: Connection, hold_id: UUID) -> ReleasedShare:
    """Read what is left of a locked, released hold."""
    row = connection.execute(
        text(f"""
            SELECT {released_share_sql("h")}
            FROM holds AS h WHERE h.hold_id = :id
        """),
        {"id": hold_id},
    ).one()
    return as_released_share(row)


def find_clawbacks_to_book(connection: Connection, payment_ids: Sequence[UUID]) -> list[Clawback]:
    """Return the clawbacks still to book for fully charged-back orders."""
    return [
        Clawback(
            # The hold's lock keeps the count stable; a credit may be charged back more than once.
            claim_id=derive_id(f"chargeback:{row.earlier_clawbacks}", row.hold_id),
            shop_id=row.shop_id,
            seller_id=row.seller_id,
            currency=row.currency,
            amount_minor=int(row.left_minor),
            cause="chargeback",
            reason=f"the bank took back {row.bank_reference}: {row.reason}",
            hold_id=row.hold_id,
            order_id=row.order_id,
            fee_minor=int(row.fee_minor),
        )
        for row in connection.execute(
            text(f"""
                SELECT h.hold_id, h.shop_id, h.order_id, h.seller_id, h.currency,
                       {fee_to_return_sql("h")} AS fee_minor, {left_to_claw_back_sql("h")} AS left_minor,
                       p.bank_reference, debit.reason,
                       (SELECT count(*) FROM claims AS c
                        WHERE c.hold_id = h.hold_id AND c.cause = 'chargeback') AS earlier_clawbacks
                FROM holds AS h
                JOIN payments AS p ON p.payment_id = h.payment_id
                CROSS JOIN LATERAL (
                    SELECT d.reason FROM {CHARGEBACKS} AS d WHERE d.payment_id = p.payment_id
                    ORDER BY d.received_at DESC LIMIT 1
                ) AS debit
                WHERE h.payment_id = ANY(CAST(:ids AS uuid[])) AND h.state = 'released'
                  AND p.charged_back_at IS NOT NULL AND h.amount_minor > h.refunded_minor
                  AND {makes_a_clawback_sql("h")}
                ORDER BY h.hold_id
            """),
            {"ids": list(payment_ids)},
        )
    ]


def find_obsolete(connection: Connection, payment_ids: Sequence[UUID]) -> list[ActiveClawback]:
    """
    Return the chargeback clawbacks of orders that were credited again.

    Also covers orders whose partial chargeback is reallocated because a submitted refund was not paid.
    """
    return _to_reverse(
        connection,
        connection.execute(
            text(f"""
                SELECT c.claim_id, c.hold_id, c.shop_id, c.seller_id, c.currency, c.amount_minor,
                       c.fee_minor, h.order_id, c.is_provider_refund, h.named_minor
                FROM claims AS c
                JOIN holds AS h ON h.hold_id = c.hold_id
                JOIN payments AS p ON p.payment_id = h.payment_id
                WHERE h.payment_id = ANY(CAST(:ids AS uuid[])) AND c.cause = 'chargeback'
                  AND c.returned_at IS NULL AND {is_funded_sql("p")}
                  AND (p.missing_minor = 0 OR p.shared_minor > p.missing_minor
                       OR p.shared_minor < {taken_off_sql("p")} + (
                           SELECT sum(o.amount_minor + o.fee_minor)
                           FROM claims AS o JOIN holds AS sibling ON sibling.hold_id = o.hold_id
                           WHERE sibling.payment_id = p.payment_id AND o.cause = 'chargeback'
                             AND o.returned_at IS NULL))
                ORDER BY c.claim_id
            """),
            {"ids": list(payment_ids)},
        ).all(),
    )


def find_chargeback_clawbacks(connection: Connection, payment_ids: Sequence[UUID]) -> list[ActiveClawback]:
    """Return the clawbacks for these orders' chargebacks that are not reversed."""
    holds_of = lookup_sql("holds", "hold_id, order_id, named_minor", {"payment_id": "CAST(:ids AS uuid[])"})
    rows = connection.execute(
        text(f"""
            SELECT c.claim_id, c.hold_id, c.shop_id, c.seller_id, c.currency, c.amount_minor, c.fee_minor,
                   h.order_id, c.is_provider_refund, h.named_minor
            FROM ({holds_of}) AS h
            CROSS JOIN LATERAL (SELECT * FROM claims WHERE hold_id = h.hold_id {FENCE}) AS c
            WHERE c.cause = 'chargeback' AND c.returned_at IS NULL ORDER BY c.claim_id
        """),
        {"ids": uuid_array(payment_ids)},
    )
    return _to_reverse(connection, rows.all())


def sum_clawbacks_before(connection: Connection, refund_key: UUID) -> int:
    """
    Return what a chargeback has clawed back for a refund's order; 0 if any of that came after the refund.

    A refund that was accepted in spite of the clawbacks has had no part in them.
    """
    clawed_back_minor = connection.scalar(
        text("""
            SELECT sum(c.amount_minor + c.fee_minor) FROM refunds AS r
            JOIN holds AS h ON h.payment_id = r.payment_id JOIN claims AS c ON c.hold_id = h.hold_id
            WHERE r.refund_key = :key AND c.cause = 'chargeback' AND c.returned_at IS NULL
            HAVING bool_and(c.made_at < r.requested_at)
        """),
        {"key": refund_key},
    )
    return int(clawed_back_minor or 0)


def _to_reverse(connection: Connection, rows: Sequence[Row[Any]]) -> list[ActiveClawback]:
    """Return clawbacks as they are reversed, in this order. A hold's must all be reversed together."""
    holds_with_named_fee = {row.hold_id for row in rows if row.named_minor is not None}
    shares = {hold_id: find_released_share(connection, hold_id) for hold_id in holds_with_named_fee}
    clawbacks = []
    for row in rows:
        clawback = _active_clawback_of(row)
        if share := shares.get(row.hold_id):
            clawback = clawback.divided_for(share)
            shares[row.hold_id] = share.plus(clawback.total_minor, clawback.fee_minor)
        clawbacks.append(clawback)
    return clawbacks


def _active_clawback_of(row: Row[Any]) -> ActiveClawback:
    return ActiveClawback(
        claim_id=row.claim_id,
        hold_id=row.hold_id,
        key=SellerCurrency(row.shop_id, row.seller_id, row.currency),
        amount_minor=row.amount_minor,
        fee_minor=row.fee_minor,
        order_id=row.order_id,
        is_provider_refund=row.is_provider_refund,
    )


def without_known(connection: Connection, clawbacks: Sequence[Clawback]) -> list[Clawback]:
    rows = connection.execute(
        text("SELECT claim_id FROM claims WHERE claim_id = ANY(CAST(:ids AS uuid[]))"),
        {"ids": [clawback.claim_id for clawback in clawbacks]},
    )
    known = {row.claim_id for row in rows}
    return [clawback for clawback in clawbacks if clawback.claim_id not in known]


def mark_returned(
    connection: Connection, clawbacks: Sequence[ActiveClawback], owed_minor: Sequence[int], *, now: datetime
) -> None:
    """Close reversed clawbacks. `owed_minor` has the remaining debt that each reported for its seller."""
    connection.execute(
        text("""
            UPDATE claims SET returned_at = :now, returned_owed_minor = given.owed,
                              restored_fee_minor = nullif(given.fee, claims.fee_minor)
            FROM unnest(CAST(:ids AS uuid[]), CAST(:owed AS numeric[]), CAST(:fees AS bigint[]))
                AS given(claim_id, owed, fee)
            WHERE claims.claim_id = given.claim_id
        """),
        {
            "ids": [clawback.claim_id for clawback in clawbacks],
            "owed": list(owed_minor),
            "fees": [clawback.fee_minor for clawback in clawbacks],
            "now": now,
        },
    )


def clawback_row(work: UnitOfWork, clawback: Clawback, *, taken: int, owed: int) -> dict[str, object]:
    """Build a `claims` row. `taken` is the amount collected; `owed` is the seller's total debt afterwards."""
    return {
        "claim_id": clawback.claim_id,
        "shop_id": clawback.shop_id,
        "seller_id": clawback.seller_id,
        "currency": clawback.currency,
        "amount_minor": clawback.amount_minor,
        "taken_minor": taken,
        "fee_minor": clawback.fee_minor,
        "cause": clawback.cause,
        "reason": clawback.reason,
        "hold_id": clawback.hold_id,
        "order_id": clawback.order_id,
        "name": clawback.name,
        "owed_minor": owed,
        "operator": clawback.operator,
        "second_operator": clawback.second_operator,
        "made_at": work.now,
        "arrived_after": clawback.arrived_after,
        "is_provider_refund": clawback.is_provider_refund,
    }


@dataclass(frozen=True, slots=True)
class BookedClawback:
    """A stored clawback; minor units. `owed_minor` is the seller's debt right after it."""

    claim_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    currency: str
    amount_minor: int
    taken_minor: int
    fee_minor: int
    owed_minor: int
    cause: str
    hold_id: UUID | None
    order_id: OrderId | None
    returned_at: datetime | None

    @property
    def key(self) -> SellerCurrency:
        return SellerCurrency(self.shop_id, self.seller_id, self.currency)


@dataclass(frozen=True, slots=True)
class SellerHold:
    """One seller's hold of an order."""

    hold_id: UUID
    currency: str
    charged_back: bool


_BOOKED: Final = select(*(claims.c[field.name] for field in fields(BookedClawback)))


def find_clawback(connection: Connection, claim_id: UUID) -> BookedClawback | None:
    row = connection.execute(_BOOKED.where(claims.c.claim_id == claim_id)).one_or_none()
    return None if row is None else BookedClawback(**row._asdict())


def find_named_clawback(connection: Connection, shop_id: ShopId, name: str) -> BookedClawback | None:
    """Return the clawback with this name, or else with this id."""
    has_name_or_id = (claims.c.name == name) | (cast(claims.c.claim_id, Text) == name)
    query = (
        _BOOKED.where(claims.c.shop_id == shop_id, has_name_or_id).order_by(claims.c.name.is_(None)).limit(1)
    )
    row = connection.execute(query).one_or_none()
    return None if row is None else BookedClawback(**row._asdict())


@dataclass(frozen=True, slots=True)
class ListedClawback:
    """A clawback in minor units, as `holdfast clawback list --json` prints it."""

    claim_id: UUID
    id: str | None
    shop: ShopId
    seller: SellerId
    order_id: OrderId | None
    currency: str
    amount: int
    taken: int
    cause: str
    reason: str
    operator: str | None
    second_operator: str | None
    made_at: datetime
    returned_at: datetime | None
    is_provider_refund: bool


def find_clawbacks(
    connection: Connection, shop_id: ShopId, seller_id: SellerId | None, *, standing_only: bool, limit: int
) -> list[ListedClawback]:
    """Return clawbacks against a shop's sellers, the latest first; minor units."""
    c = claims.c
    query = select(
        c.claim_id,
        c.name.label("id"),
        c.shop_id.label("shop"),
        c.seller_id.label("seller"),
        func.coalesce(c.order_id, holds.c.order_id).label("order_id"),
        c.currency,
        c.amount_minor.label("amount"),
        c.taken_minor.label("taken"),
        c.cause,
        c.reason,
        c.operator,
        c.second_operator,
        c.made_at,
        c.returned_at,
        c.is_provider_refund,
    ).outerjoin_from(claims, holds, holds.c.hold_id == c.hold_id)
    if seller_id is not None:
        query = query.where(c.seller_id == seller_id)
    if standing_only:
        query = query.where(c.returned_at.is_(None))
    query = query.where(c.shop_id == shop_id).order_by(c.made_at.desc(), c.claim_id).limit(limit)
    return [ListedClawback(**row._asdict()) for row in connection.execute(query)]


def find_owed(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> dict[str, int]:
    """Return what a seller owes, by currency, in minor units; a currency without a debt is left out."""
    debt = receivables.c
    query = select(debt.currency, debt.owed_minor).filter_by(shop_id=shop_id, seller_id=seller_id)
    rows = connection.execute(query.where(debt.owed_minor > 0).order_by(debt.currency))
    return {row.currency: int(row.owed_minor) for row in rows}


def lock_seller_hold(
    connection: Connection, shop_id: ShopId, order_id: OrderId, seller_id: SellerId
) -> SellerHold | None:
    """Lock a seller's hold of an order, then read it."""
    charged_back = payments.c.charged_back_at.is_not(None).label("charged_back")
    query = (
        select(holds.c.hold_id, holds.c.currency, charged_back)
        .join_from(payments, holds, holds.c.payment_id == payments.c.payment_id)
        .where(payments.c.shop_id == shop_id, payments.c.order_id == order_id, holds.c.seller_id == seller_id)
    )
    connection.execute(query.with_for_update(of=holds))
    row = connection.execute(query).one_or_none()
    return None if row is None else SellerHold(**row._asdict())


def find_unrecovered_share(connection: Connection, hold_id: UUID) -> int:
    """Return the seller's share of a hold after refunds, the fee and clawbacks; minor units."""
    hold = connection.execute(
        text(f"""
            SELECT h.state, {left_of_hold_sql("h")} AS left_minor, {commission_sql("h")} AS commission,
                   {unrecovered_sql("h")} AS unrecovered_minor
            FROM holds AS h WHERE h.hold_id = :id
        """),
        {"id": hold_id},
    ).one()
    if hold.state == "cancelled":
        return 0
    fee_to_come = 0 if hold.state == "released" else as_commission(hold.commission).on(hold.left_minor)
    return max(0, int(hold.unrecovered_minor) - fee_to_come)


def lock_and_check_chargeback(connection: Connection, hold_id: UUID) -> bool:
    """
    Lock a hold, and return whether its manual clawback also covers part of a chargeback.

    That is so if the bank took more than was deducted from holds and refunds or clawed back for the
    chargeback. The lock keeps a new chargeback from relying on the manual clawback meanwhile.
    """
    connection.execute(select(holds.c.hold_id).filter_by(hold_id=hold_id).with_for_update())
    return bool(
        connection.execute(
            text("""
                SELECT h.state = 'released' AND (
                    p.charged_back_at IS NOT NULL OR p.missing_minor <> p.shared_minor
                    OR p.missing_minor > (
                        SELECT coalesce(sum(t.amount_minor), 0) FROM taken_parts AS t
                        WHERE t.payment_id = p.payment_id AND t.returned_at IS NULL
                    ) + (
                        SELECT coalesce(sum(c.amount_minor + c.fee_minor), 0)
                        FROM claims AS c JOIN holds AS of_order ON of_order.hold_id = c.hold_id
                        WHERE of_order.payment_id = p.payment_id AND c.cause = 'chargeback'
                          AND c.returned_at IS NULL))
                FROM holds AS h JOIN payments AS p ON p.payment_id = h.payment_id WHERE h.hold_id = :id
            """),
            {"id": hold_id},
        ).scalar_one()
    )


def find_seller_currencies(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[str]:
    """Return the currencies in which a seller has had money, sorted."""
    rows = connection.execute(
        text("""
            SELECT DISTINCT currency FROM balance_lines
            WHERE shop_id = :shop AND seller_id = :seller AND seller_id <> '' ORDER BY currency
        """),
        {"shop": shop_id, "seller": seller_id},
    )
    return list(rows.scalars())


def is_enrolled(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> bool:
    query = select(sellers.c.seller_id).filter_by(shop_id=shop_id, seller_id=seller_id)
    return connection.execute(query).first() is not None
