"""SQL for operators' actions on statement entries in suspense."""

from collections.abc import Sequence
from datetime import datetime
from typing import Final, NamedTuple, cast
from uuid import UUID

from sqlalchemy import Connection, case, func, select, text, update

from accounting.facts import is_unsent_refund_sql, left_of_credit_sql, left_of_refund_sql
from accounting.reconciliation.assignment_store import is_assigned_debit_sql
from accounting.reconciliation.reversal_store import could_reverse_sql, is_open_reversal_sql
from accounting.reconciliation.suspense import (
    IS_OPEN_CREDIT,
    is_unmatched_debit_sql,
    is_unmatched_or_booked_sql,
)
from infra.postgres.tables import bank_credits, bank_debits, holds, payments
from ledger.ids import OrderId, SellerId, ShopId
from schemas.bank_line import CreditKind, DebitKind

_CREDIT: Final = bank_credits.c
# Money sent back to a payer may bounce, and would then be in suspense next to the booked amount.
_CREDIT_IN_SUSPENSE: Final = f"""
    {is_unmatched_or_booked_sql("bank_credits")} AND NOT EXISTS (
        SELECT FROM credit_returns AS r WHERE r.credit_id = bank_credits.credit_id
            AND r.refund_key IS NULL AND r.state NOT IN ('failed', 'returned'))
"""


class StoredCredit(NamedTuple):
    """The columns of `bank_credits` that operators' actions depend on."""

    credit_id: UUID
    bank_id: str
    statement_line: str
    bank_reference: str
    amount_minor: int
    taken_minor: int
    surplus_minor: int
    currency: str
    kind: str | None
    end_to_end_id: str | None
    cash_account: str | None
    part_of: str | None
    payment_id: UUID | None
    match_id: UUID | None
    freed_from: list[UUID]
    booked_as: str | None
    judged_at: datetime | None
    taken_back_at: datetime | None


_LOCKED_CREDITS: Final = select(*_CREDIT[StoredCredit._fields]).order_by(_CREDIT.credit_id).with_for_update()


def lock_credits(
    connection: Connection, bank_id: str, statement_lines: Sequence[str]
) -> dict[str, StoredCredit]:
    """Lock credits in id order, as all code that locks credits does; return them by statement entry."""
    query = _LOCKED_CREDITS.where(_CREDIT.bank_id == bank_id, _CREDIT.statement_line.in_(statement_lines))
    return {row.statement_line: StoredCredit(**row._asdict()) for row in connection.execute(query)}


def lock_credits_of(connection: Connection, payment_id: UUID) -> list[StoredCredit]:
    """Lock the credits that confirm a payment, in id order."""
    rows = connection.execute(_LOCKED_CREDITS.where(_CREDIT.payment_id == payment_id))
    return [StoredCredit(**row._asdict()) for row in rows]


class StoredPayment(NamedTuple):
    """The columns of `payments` that decide whether a credit can fund the order."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    state: str
    bank_reference: str
    provider: str | None
    amount_minor: int
    missing_minor: int
    short_minor: int
    currency: str
    funded_at: datetime | None
    charged_back_at: datetime | None
    cancelled_at: datetime | None


def lock_payments(
    connection: Connection, shop_id: ShopId, order_ids: Sequence[OrderId]
) -> dict[str, StoredPayment]:
    """Lock payments in id order; return them by order."""
    payment = payments.c
    query = select(*payment[StoredPayment._fields]).where(
        payment.shop_id == shop_id, payment.order_id.in_(order_ids)
    )
    return {
        row.order_id: StoredPayment(**row._asdict())
        for row in connection.execute(query.order_by("payment_id").with_for_update())
    }


def find_possible_reversal(connection: Connection, credit_id: UUID) -> str | None:
    """Return the entry of an unmatched debit that could reverse this credit."""
    line: str | None = connection.scalar(
        text(f"""
            SELECT d.statement_line FROM bank_debits AS d, bank_credits AS c
            WHERE c.credit_id = :credit AND {is_open_reversal_sql("d")}
              AND {could_reverse_sql("d", "c")} LIMIT 1
        """),
        {"credit": credit_id},
    )
    return line


class StoredDebit(NamedTuple):
    debit_id: UUID
    amount_minor: int
    currency: str
    takes_nothing: bool
    kind: str
    reversed_line: str | None


def lock_debit(connection: Connection, bank_id: str, statement_line: str) -> StoredDebit | None:
    """Lock a debit. `kind` is what it was booked as, if it was; `reversed_line` is its credit's entry."""
    debit = bank_debits.c
    row = connection.execute(
        select(
            *debit["debit_id", "amount_minor", "currency", "takes_nothing"],
            func.coalesce(debit.booked_as, debit.kind, "reversal").label("kind"),
            _CREDIT.statement_line.label("reversed_line"),
        )
        .outerjoin_from(bank_debits, bank_credits, _CREDIT.credit_id == debit.credit_id)
        .where(debit.bank_id == bank_id, debit.statement_line == statement_line)
        .with_for_update(of=bank_debits)
    ).one_or_none()
    return None if row is None else StoredDebit(**row._asdict())


class DebitAssignment(NamedTuple):
    statement_line: str
    is_assigned: bool
    # The bank connector has reported it as no payment, charge or reversal.
    is_assignable: bool
    # The connector has yet to read its files and operators' decisions again after a data loss.
    has_unproven_loss: bool


def find_assignment(connection: Connection, debit_id: UUID) -> DebitAssignment | None:
    """Return whether a locked debit is assigned to a payment file; None if it is not in suspense."""
    query = text(f"""
        SELECT statement_line, {is_assigned_debit_sql("d")} AS is_assigned,
               kind IS NOT DISTINCT FROM 'other'
                   AND bank_id IN (SELECT bank_id FROM connector.journal) AS is_assignable,
               EXISTS (SELECT FROM unproven_losses) AS has_unproven_loss
        FROM bank_debits AS d WHERE debit_id = :debit AND {is_unmatched_debit_sql("d")}
    """)
    row = connection.execute(query, {"debit": debit_id}).one_or_none()
    return None if row is None else DebitAssignment(**row._asdict())


class StoredEntry(NamedTuple):
    line_id: UUID
    amount_minor: int
    currency: str
    booked_as: str | None
    in_suspense: bool
    is_credit: bool
    # The end-to-end id, if the entry is the debit of an outgoing transfer.
    transfer_id: str | None


def lock_entry(connection: Connection, bank_id: str, statement_line: str) -> StoredEntry | None:
    """Lock an entry, and read its remaining amount. A debit precedes a credit with the same id."""
    found = None
    for table, id_column, amount_sql, in_suspense in (
        ("bank_credits", "credit_id", left_of_credit_sql("bank_credits"), _CREDIT_IN_SUSPENSE),
        ("bank_debits", "debit_id", "amount_minor", "credit_id IS NULL"),
    ):
        row = connection.execute(
            text(f"""
                SELECT {id_column} AS line_id, {amount_sql} AS amount_minor, currency, booked_as,
                       {in_suspense} AS in_suspense, {table == "bank_credits"} AS is_credit,
                       CASE kind WHEN 'transfer' THEN end_to_end_id END AS transfer_id
                FROM {table} WHERE (bank_id, statement_line) = (:bank, :line) FOR UPDATE
            """),
            {"bank": bank_id, "line": statement_line},
        ).one_or_none()
        if row is not None:
            found = StoredEntry(**row._asdict())
    return found


def find_unknown_transfer(connection: Connection, bank_id: str, statement_line: str) -> str | None:
    """
    Return a debit's end-to-end id if it has our form, and no refund or reserved payout has it.

    A reversal quotes the id that the buyer's bank has chosen.
    """
    query = text("""
        WITH debit AS MATERIALIZED (
            SELECT lower(end_to_end_id) AS id FROM bank_debits
            WHERE (bank_id, statement_line) = (:bank, :line) AND end_to_end_id ~* '^[0-9a-f]{32}$'
              AND kind IS DISTINCT FROM 'reversal'
        )
        SELECT id FROM debit
        WHERE NOT EXISTS (SELECT FROM transfers WHERE end_to_end_id = id)
          AND NOT EXISTS (SELECT FROM withdrawals
                          WHERE payout_id = CAST(id AS uuid) AND reserved_at IS NOT NULL)
          AND NOT EXISTS (SELECT FROM refunds WHERE refund_key = CAST(id AS uuid))
          AND NOT EXISTS (SELECT FROM refunds WHERE end_to_end_id = id)
          AND NOT EXISTS (SELECT FROM credit_returns WHERE end_to_end_id = id)
    """)
    end_to_end_id: str | None = connection.scalar(query, {"bank": bank_id, "line": statement_line})
    return end_to_end_id


def find_owner(connection: Connection, credit_id: UUID) -> ShopId | None:
    """Return the shop that a credit's account or reference identifies, if any."""
    owner: ShopId | None = connection.execute(
        text("SELECT shop_id FROM credit_owners WHERE credit_id = :credit"), {"credit": credit_id}
    ).scalar_one()
    return owner


def find_open_credit(connection: Connection, bank_id: str, statement_line: str) -> str | None:
    """Return the bank's entry of a credit in suspense, which for a part is the whole; None if it has left."""
    query = select(func.coalesce(_CREDIT.part_of, _CREDIT.statement_line)).where(
        _CREDIT.bank_id == bank_id, _CREDIT.statement_line == statement_line, text(IS_OPEN_CREDIT)
    )
    line: str | None = connection.scalar(query)
    return line


def find_matched_payment(connection: Connection, bank_id: str, statement_line: str) -> UUID | None:
    return cast(
        "UUID | None",
        connection.scalar(
            select(_CREDIT.payment_id).where(
                _CREDIT.bank_id == bank_id, _CREDIT.statement_line == statement_line
            )
        ),
    )


def find_netted(connection: Connection, payment_id: UUID, short_minor: int, *, now: datetime) -> int:
    """
    Return how much of a locked payment's shortage is offset by refunds requested before it was paid.

    The payout worker nets these refunds instead of sending them, which restores the shop's fees.
    """
    refunded = connection.execute(
        text(f"""
            SELECT coalesce(sum(r.borne_minor + CASE WHEN {is_unsent_refund_sql("r")}
                                THEN {left_of_refund_sql("r")} ELSE 0 END), 0)
            FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id
            WHERE r.payment_id = :id AND r.requested_at <= coalesce(p.funded_at, :now)
        """),
        {"id": payment_id, "now": now},
    ).scalar_one()
    netted_minor = min(short_minor, int(refunded))
    return max(0, netted_minor)


class Movements(NamedTuple):
    released: bool
    refunded: bool
    charged_back: bool


def lock_and_find_movements(connection: Connection, payment_id: UUID) -> Movements:
    """Lock a payment's holds; return whether any of it was `released`, `refunded` or `charged_back`."""
    connection.execute(
        select(holds.c.hold_id)
        .where(holds.c.payment_id == payment_id)
        .order_by(holds.c.hold_id)
        .with_for_update()
    )
    row = connection.execute(
        text("""
            SELECT EXISTS (SELECT FROM holds WHERE payment_id = :payment AND state = 'released') AS released,
                   EXISTS (SELECT FROM refunds WHERE payment_id = :payment
                           AND state NOT IN ('rejected', 'waiting', 'ready')) AS refunded,
                   EXISTS (SELECT FROM bank_debits WHERE payment_id = :payment) AS charged_back
        """),
        {"payment": payment_id},
    ).one()
    return Movements(**row._asdict())


def mark_assigned(
    connection: Connection, payment_id: UUID, first: StoredCredit, others: Sequence[StoredCredit]
) -> None:
    """Record that operators matched locked credits to a payment; `first` is the one reported to the shop."""
    reported = first.match_id or first.credit_id
    connection.execute(
        update(bank_credits)
        .where(_CREDIT.credit_id.in_([credit.credit_id for credit in (first, *others)]))
        .values(
            assigned_payment_id=payment_id,
            combined_with=case((_CREDIT.credit_id == first.credit_id, None), else_=reported),
        )
    )


def mark_unmatched(connection: Connection, credit_id: UUID, payment_id: UUID, *, match_id: UUID) -> None:
    """Put a locked credit back into suspense, never to be matched to that payment automatically again."""
    connection.execute(
        text("""
            UPDATE bank_credits SET payment_id = NULL, matched_at = NULL, assigned_payment_id = NULL,
                                    combined_with = NULL, match_id = :freed, surplus_minor = 0,
                                    freed_from = freed_from || CAST(:payment AS uuid)
            WHERE credit_id = :credit
        """),
        {"freed": match_id, "payment": payment_id, "credit": credit_id},
    )


def mark_debit_decided(
    connection: Connection, debit_id: UUID, *, reverses_nothing: bool, now: datetime
) -> None:
    connection.execute(
        update(bank_debits)
        .where(bank_debits.c.debit_id == debit_id)
        .values(takes_nothing=reverses_nothing, decided_at=now)
    )


def name_reversed_credit(connection: Connection, debit_id: UUID, statement_line: str) -> None:
    """Record which credit a locked debit reverses, as if the bank had named it."""
    connection.execute(update(bank_debits).filter_by(debit_id=debit_id).values(takes_back=statement_line))


def find_order_sellers(connection: Connection, shop_id: ShopId, order_id: OrderId) -> dict[SellerId, int]:
    """Return an order's amount per seller, in minor units."""
    return {
        row.seller_id: int(row.amount_minor)
        for row in connection.execute(
            text("""
                SELECT split ->> 'seller_id' AS seller_id,
                       sum(CAST(split ->> 'amount' AS bigint)) AS amount_minor
                FROM payments, json_array_elements(splits) AS split
                WHERE (shop_id, order_id) = (:shop, :order) AND state = 'received' GROUP BY 1
            """),
            {"shop": shop_id, "order": order_id},
        )
    }


def mark_as_return(connection: Connection, credit_id: UUID, end_to_end_id: str) -> None:
    """Give a locked credit the kind and whole id that its bank left out, and flag it for reconciliation."""
    connection.execute(
        update(bank_credits)
        .filter_by(credit_id=credit_id)
        .values(kind=CreditKind.TRANSFER_RETURN.value, end_to_end_id=end_to_end_id, judged_at=None)
    )


class OutgoingDebit(NamedTuple):
    """The columns of `bank_debits` that decide whether operators may have paid a refund with it."""

    debit_id: UUID
    amount_minor: int
    currency: str
    kind: str | None
    end_to_end_id: str | None
    cash_account: str | None
    credit_id: UUID | None
    booked_as: str | None


def lock_outgoing_debit(connection: Connection, bank_id: str, statement_line: str) -> OutgoingDebit | None:
    query = select(*bank_debits.c[OutgoingDebit._fields]).filter_by(
        bank_id=bank_id, statement_line=statement_line
    )
    row = connection.execute(query.with_for_update()).one_or_none()
    return None if row is None else OutgoingDebit(**row._asdict())


def mark_as_transfer(connection: Connection, debit_id: UUID, end_to_end_id: str, *, now: datetime) -> None:
    """Record that a locked debit confirms the transfer with this id, which the bank has never seen."""
    connection.execute(
        update(bank_debits)
        .filter_by(debit_id=debit_id)
        .values(booked_as=DebitKind.TRANSFER.value, end_to_end_id=end_to_end_id, judged_at=now)
    )
