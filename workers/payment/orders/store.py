"""SQL for the payments that shops announce. Every write of `payments` is here."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from operator import attrgetter
from typing import Final, cast
from uuid import UUID

from msgspec import Struct
from sqlalchemy import Connection, select, text, update

from accounting.facts import credited_sql, is_funded_sql
from infra.postgres.arrays import array_of, text_array, uuid_array
from infra.postgres.bulk import columns_of, insert_unless_known, sorted_by
from infra.postgres.deployment import Gate
from infra.postgres.lookups import FENCE, has_key_sql
from infra.postgres.references import comparable_sql, prefixes_sql
from infra.postgres.tables import payments
from ledger.ids import OrderId, ShopId
from ledger.states import ShopState
from schemas.one_pass import FastOrder
from schemas.order_paid import OrderPaid
from workers.business_keys import OrderKey
from workers.runtime.intake import Known, first_difference
from workers.shops.store import SHOP_STATE

_IS_UNKEYED = "state = 'received' AND reference_key IS NULL"
_REFERENCE = comparable_sql("bank_reference")

# The column of each field of `order.paid`. Only the effective protection period is stored, not the order's.
ORDER_COLUMNS: Final = {
    field: "amount_minor" if field == "amount" else field
    for field in OrderPaid.model_fields
    if field != "protection_days"
}


class NewPayment(Struct, frozen=True, gc=False):
    """An order, and the columns that intake adds to make it a row of `payments`; `splits` is JSON text."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    event_id: str
    content_hash: bytes
    state: str
    reason: str | None
    splits: str
    protection_days: int
    received_at: datetime
    reference_key: str
    order: OrderPaid | FastOrder


# For each column that is copied from the order: its getter, and whether an order may omit it.
_COPIED: Final = [
    (column, attrgetter(field), not OrderPaid.model_fields[field].is_required())
    for field, column in ORDER_COLUMNS.items()
    if column not in NewPayment.__struct_fields__
]


@dataclass(frozen=True, slots=True)
class IntakeTerms:
    """
    A shop's agreed terms.

    `others_have_prefixes` is whether a reference may begin with another shop's prefix, and `unkeyed_exist`
    whether any shop has an order of 0.1.0, see `find_unkeyed_repeats`.
    """

    shop_id: ShopId
    active: bool
    protection_days: int
    prefixes: tuple[str, ...]
    grace_until: datetime | None
    others_have_prefixes: bool
    unkeyed_exist: bool


def find_shop_terms(connection: Connection, shop_ids: Iterable[str]) -> dict[str, IntakeTerms]:
    return {
        row.shop_id: IntakeTerms(
            shop_id=row.shop_id,
            active=row.state == ShopState.ACTIVE,
            protection_days=row.protection_days,
            prefixes=tuple(row.prefixes or ()),
            grace_until=row.grace_until,
            others_have_prefixes=row.others_have_prefixes,
            unkeyed_exist=row.unkeyed_exist,
        )
        for row in connection.execute(
            text(f"""
                SELECT shop_id, {SHOP_STATE} AS state, protection_days, grace_until,
                       (SELECT array_agg(prefix ORDER BY prefix) FROM reference_prefixes AS own
                        WHERE own.shop_id = shops.shop_id AND own.ended_at IS NULL) AS prefixes,
                       EXISTS (SELECT FROM reference_prefixes AS other
                               WHERE other.shop_id <> shops.shop_id) AS others_have_prefixes,
                       -- In the order of their index, so that no plan reads the table to find none.
                       coalesce((SELECT true FROM payments WHERE {_IS_UNKEYED}
                                 ORDER BY {_REFERENCE} LIMIT 1), false) AS unkeyed_exist
                FROM shops WHERE shop_id = ANY(CAST(:shops AS text[]))
            """),
            {"shops": sorted(set(shop_ids))},
        )
    }


def find_prefix_owners(connection: Connection, references: Iterable[str]) -> dict[str, str]:
    """Map each normalized reference to the shop that owns its prefix."""
    return {
        row.reference: row.shop_id
        for row in connection.execute(
            text(f"""
                SELECT given.reference, min(p.shop_id) AS shop_id
                FROM unnest(CAST(:references AS text[])) AS given(reference)
                CROSS JOIN LATERAL (
                    SELECT shop_id FROM reference_prefixes
                    WHERE prefix = ANY({prefixes_sql("given.reference")}) {FENCE}
                ) AS p
                GROUP BY given.reference
            """),
            {"references": sorted(set(references))},
        )
    }


def find_unkeyed_repeats(connection: Connection, rows: Sequence[NewPayment]) -> set[UUID]:
    """Return accepted orders that reuse the reference of a 0.1.0 order; no unique index catches these."""
    taken = {
        (row.shop_id, row.reference)
        for row in connection.execute(
            text(f"""
                SELECT shop_id, reference FROM unnest(CAST(:references AS text[])) AS given(reference)
                CROSS JOIN LATERAL (
                    SELECT shop_id FROM payments WHERE {_IS_UNKEYED} AND {_REFERENCE} = reference {FENCE}
                ) AS unkeyed
            """),
            {"references": text_array([row.reference_key for row in rows])},
        )
    }
    return {
        row.payment_id for row in rows if row.reason is None and (row.shop_id, row.reference_key) in taken
    }


def insert_payments(
    connection: Connection, rows: Sequence[NewPayment], *, optimistic: bool = False
) -> set[UUID]:
    """
    Insert payments whose order is new and whose bank reference is free; return the ids left out.

    With `optimistic`, a duplicate fails the transaction; see `Transactions.run`.
    """
    columns = columns_of(NewPayment, sorted_by(rows, "shop_id", "order_id"))
    orders = columns.pop("order")
    for column, read, is_optional in _COPIED:
        values = list(map(read, orders))
        # A batch that does not use an optional field does not send its column.
        if not is_optional or values.count(None) < len(values):
            columns[column] = values
    return {
        row.payment_id
        for row in insert_unless_known(
            connection,
            payments,
            columns,
            key=("payment_id",),
            optimistic=optimistic,
            often_equal=("shop_id", "state", "reason", "currency", "protection_days", "received_at"),
        )
    }


def compare_order(connection: Connection, shop_id: ShopId, order: OrderPaid | FastOrder) -> Known | None:
    """Compare an order with the stored one of its id, in field order; None if there is none."""
    stored = (payments.c[column].label(field) for field, column in ORDER_COLUMNS.items())
    query = select(payments.c.event_id, *stored).filter_by(shop_id=shop_id, order_id=order.order_id)
    row = connection.execute(query).one_or_none()
    if row is None:
        return None
    known = {field: getattr(row, field) for field in ORDER_COLUMNS}
    received = {field: getattr(order, field) for field in ORDER_COLUMNS}
    received["splits"] = json.loads(order.splits_json())
    # If all that is stored is equal, only the requested protection period can differ.
    return Known(row.event_id, first_difference(known, received) or "protection_days")


def find_order_currency(connection: Connection, shop_id: ShopId, order_id: OrderId) -> str | None:
    """Return the currency of an order; None if there is no such order."""
    return cast(
        "str | None",
        connection.scalar(select(payments.c.currency).filter_by(shop_id=shop_id, order_id=order_id)),
    )


def find_contents(connection: Connection, orders: Iterable[OrderKey]) -> dict[OrderKey, bytes]:
    """Return the content hash of each known order."""
    keys = sorted(set(orders))
    return {
        (row.shop_id, row.order_id): bytes(row.content_hash)
        for row in connection.execute(
            text("""
                SELECT shop_id, order_id, content_hash FROM payments
                WHERE (shop_id, order_id) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:orders AS text[]))
                )
            """),
            {"shops": [shop_id for shop_id, _ in keys], "orders": [order_id for _, order_id in keys]},
        )
    }


def find_event_ids(connection: Connection, payment_ids: Iterable[UUID]) -> dict[UUID, str]:
    """Return the id of the event that booked each known payment."""
    rows = connection.execute(
        text("SELECT payment_id, event_id FROM payments WHERE payment_id = ANY(CAST(:ids AS uuid[]))"),
        {"ids": uuid_array(payment_ids)},
    )
    return {row.payment_id: row.event_id for row in rows}


def find_cancelled(connection: Connection, payment_ids: Iterable[UUID]) -> set[UUID]:
    """Return those of the payments that are cancelled."""
    statement = text("""
        SELECT payment_id FROM payments
        WHERE payment_id = ANY(CAST(:ids AS uuid[])) AND cancelled_at IS NOT NULL
    """)
    return set(connection.scalars(statement, {"ids": uuid_array(payment_ids)}))


def mark_funded(connection: Connection, shortages: Sequence[tuple[UUID, int]], *, now: datetime) -> None:
    """
    Mark locked payments as funded.

    `shortages` has one item per credit: the payment id, and the underpayment that the shop bears.
    """
    connection.execute(
        text(f"""
            UPDATE payments SET funded_at = coalesce(funded_at, :now), charged_back_at = NULL,
                                missing_minor = 0, short_minor = short_minor + given.short
            FROM (
                SELECT payment_id, CAST(sum(minor) AS bigint) AS short
                FROM unnest(CAST(:payments AS uuid[]), CAST(:shorts AS bigint[])) AS one(payment_id, minor)
                GROUP BY payment_id
            ) AS given
            WHERE {has_key_sql("payments.payment_id", "given.payment_id")}
        """),
        {
            "payments": uuid_array(payment_id for payment_id, _ in shortages),
            "shorts": array_of([short_minor for _, short_minor in shortages]),
            "now": now,
        },
    )


def mark_unfunded(connection: Connection, payment_id: UUID) -> None:
    """Mark a locked payment as awaiting its credit again, after its match was undone."""
    connection.execute(
        update(payments).where(payments.c.payment_id == payment_id).values(funded_at=None, short_minor=0)
    )


def mark_cancelled(connection: Connection, payment_id: UUID, *, now: datetime) -> None:
    """Cancel a locked payment. A table constraint rejects a funded one."""
    connection.execute(update(payments).where(payments.c.payment_id == payment_id).values(cancelled_at=now))


def mark_charged_back(connection: Connection, credited_minor: Mapping[UUID, int], *, now: datetime) -> None:
    """Record chargebacks on locked payments; `credited_minor` is what each keeps, and 0 unfunds one."""
    connection.execute(
        text(f"""
            UPDATE payments SET missing_minor = CASE given.rest WHEN 0 THEN 0
                                                ELSE amount_minor - short_minor - given.rest END,
                                short_minor = CASE given.rest WHEN 0 THEN 0 ELSE short_minor END,
                                funded_at = CASE given.rest WHEN 0 THEN NULL ELSE funded_at END,
                                charged_back_at = CASE given.rest WHEN 0 THEN :now END
            FROM unnest(CAST(:payments AS uuid[]), CAST(:rests AS bigint[])) AS given(payment_id, rest)
            WHERE {has_key_sql("payments.payment_id", "given.payment_id")}
        """),
        {"payments": list(credited_minor), "rests": list(credited_minor.values()), "now": now},
    )


@dataclass(frozen=True, slots=True)
class CardFunding:
    """
    The credited amount of a card payment after a change, in minor units.

    `credit_id` is the credit of a settlement that has funded it. `is_restored` marks a change that included
    the undoing of an earlier chargeback.
    """

    payment_id: UUID
    credited_minor: int
    credit_id: UUID | None = None
    is_restored: bool = False


def write_card_funding(connection: Connection, changes: Sequence[CardFunding], *, now: datetime) -> None:
    """Record the credited amount of locked card payments; one with none is charged back."""
    connection.execute(
        text(f"""
            UPDATE payments SET
                funded_at = CASE WHEN given.minor > 0 THEN coalesce(funded_at, :now) END,
                charged_back_at = CASE given.minor WHEN 0 THEN coalesce(charged_back_at, :now) END,
                missing_minor = CASE given.minor WHEN 0 THEN 0 ELSE amount_minor - given.minor END,
                -- Above `missing_minor`, so that the earlier allocation is undone before the new one is made.
                shared_minor = CASE WHEN given.is_restored AND given.minor BETWEEN 1 AND amount_minor - 1
                                    THEN amount_minor ELSE shared_minor END,
                settled_by = coalesce(given.credit_id, settled_by)
            FROM unnest(CAST(:payments AS uuid[]), CAST(:minors AS bigint[]), CAST(:credits AS uuid[]),
                        CAST(:restored AS boolean[])) AS given(payment_id, minor, credit_id, is_restored)
            WHERE {has_key_sql("payments.payment_id", "given.payment_id")}
        """),
        {
            "payments": uuid_array(change.payment_id for change in changes),
            "minors": array_of([change.credited_minor for change in changes]),
            "credits": [change.credit_id for change in changes],
            "restored": [change.is_restored for change in changes],
            "now": now,
        },
    )


class CardPosition(Struct, frozen=True, gc=False):
    """A card payment that is booked by its totals; minor units. `credit_id` is as in `CardFunding`."""

    payment_id: UUID
    is_paid: bool
    credited_minor: int
    rest_minor: int
    credit_id: UUID | None


def write_card_positions(connection: Connection, changes: Sequence[CardPosition], *, now: datetime) -> None:
    """Record the positions of locked card payments; a paid one with nothing left is charged back."""
    # Not every caller has such credits, or the right to record them.
    has_credits = any(change.credit_id for change in changes)
    connection.execute(
        text(f"""
            UPDATE payments SET
                funded_at = CASE WHEN given.minor > 0 THEN coalesce(funded_at, :now) END,
                charged_back_at = CASE WHEN given.minor > 0 THEN NULL
                                       WHEN given.is_paid OR {is_funded_sql("payments")}
                                       THEN coalesce(charged_back_at, :now) ELSE charged_back_at END,
                missing_minor = CASE given.minor WHEN 0 THEN 0 ELSE amount_minor - given.minor END,
                -- Differs from the chargeback until the escrow worker has divided that among the sellers.
                shared_minor = CASE WHEN given.minor = 0 THEN 0
                                    WHEN charged_back_at IS NOT NULL THEN amount_minor ELSE shared_minor END,
                -- A new loss. An earlier release's is known by its null until it is divided again.
                undivided_minor = CASE WHEN given.is_paid AND given.minor < amount_minor AND shared_minor = 0
                                            AND charged_back_at IS NULL AND {Gate.RELEASE_0_14.sql}
                                       THEN coalesce(undivided_minor, 0) ELSE undivided_minor END,
                {"settled_by = coalesce(given.credit_id, settled_by)," if has_credits else ""}
                card_rest_minor = given.rest
            FROM unnest(CAST(:payments AS uuid[]), CAST(:paid AS boolean[]), CAST(:minors AS bigint[]),
                        CAST(:rests AS bigint[]), CAST(:credits AS uuid[]))
                AS given(payment_id, is_paid, minor, rest, credit_id)
            WHERE {has_key_sql("payments.payment_id", "given.payment_id")}
        """),
        {
            "payments": uuid_array(change.payment_id for change in changes),
            "paid": [change.is_paid for change in changes],
            "minors": array_of([change.credited_minor for change in changes]),
            "rests": array_of([change.rest_minor for change in changes]),
            "credits": [change.credit_id for change in changes],
            "now": now,
        },
    )


def mark_card_chargebacks_allocated(connection: Connection, undivided_minor: Mapping[UUID, int]) -> None:
    """Record that these card payments' sellers bear their chargebacks, except for these amounts."""
    connection.execute(
        text(f"""
            UPDATE payments SET shared_minor = amount_minor - {credited_sql("payments")} - given.minor,
                undivided_minor = CASE WHEN {Gate.RELEASE_0_14.sql} THEN given.minor END,
                card_rest_minor = coalesce(card_rest_minor, 0)
            FROM unnest(CAST(:ids AS uuid[]), CAST(:minors AS bigint[])) AS given(payment_id, minor)
            WHERE {has_key_sql("payments.payment_id", "given.payment_id")}
        """),
        {"ids": uuid_array(undivided_minor), "minors": list(undivided_minor.values())},
    )


def mark_chargeback_allocated(connection: Connection, payment_ids: Sequence[UUID]) -> None:
    """Mark these payments' partial chargebacks as allocated; reset the allocation to 0 after a new credit."""
    connection.execute(
        text("""
            UPDATE payments SET shared_minor = CASE WHEN shared_minor > missing_minor THEN 0
                                               ELSE missing_minor END
            WHERE payment_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": list(payment_ids)},
    )


def mark_chargeback_unallocated(connection: Connection, payment_id: UUID, amount_minor: int) -> None:
    """Mark a part of a locked payment's chargeback as still to be allocated to its holds and refunds."""
    connection.execute(
        update(payments)
        .where(payments.c.payment_id == payment_id)
        .values(shared_minor=payments.c.missing_minor - amount_minor)
    )
