"""
SQL for refunds: every write to `refunds` and `refund_parts`.

The escrow and bank events workers call these functions in their own transactions.
"""

import re
from abc import ABC
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, func, select, text, update

from accounting.facts import (
    is_funded_sql,
    is_unsent_refund_sql,
    left_of_credit_sql,
    left_of_refund_sql,
    owes_money_sql,
)
from accounting.journal.debts import over_netted_sql, taken_off_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import has_key_sql, lookup_sql
from infra.postgres.tables import postings, refund_parts, refunds
from ledger.accounts import NO_SELLER
from ledger.ids import OrderId, SellerId, ShopId, derive_id, refund_attempt_id, refund_part_id
from ledger.postings import PostingKind
from ledger.states import RefundState, TransferState
from workers.payout.pauses.store import may_be_paid_sql
from workers.payout.refunds.decisions import Returnable
from workers.payout.transfers.instruction_store import BankInstruction, InstructionTable


def return_of_credit_sql(credit: str) -> str:
    """SQL for the destination that returns a credit, as its bank reported it; a part names the whole."""
    return f"""
        json_strip_nulls(json_build_object(
            'type', 'return_of_credit', 'bank_id', {credit}.bank_id,
            'statement_line', coalesce({credit}.part_of, {credit}.statement_line),
            'account', {credit}.account, 'bank_reference', {credit}.bank_reference,
            'credit_amount', CASE WHEN {credit}.part_of IS NULL THEN {credit}.amount_minor ELSE (
                SELECT whole.amount_minor FROM bank_credits AS whole
                WHERE (whole.bank_id, whole.statement_line) = ({credit}.bank_id, {credit}.part_of)) END))
    """


# If several credits pay an order, the largest is returned.
_RETURNED_FIRST: Final = f"ORDER BY {left_of_credit_sql('c')} DESC, credit_id LIMIT 1"

# `failed` also covers a refund returned after settlement. The destination is stored at submission, so one id
# is always sent with the same destination.
REFUNDS: Final = InstructionTable(
    "refunds",
    "refund_key",
    f"""
    state = CASE given.state WHEN 'returned' THEN 'failed' ELSE given.state END,
    cash_account = coalesce(given.cash_account, refunds.cash_account),
    open_minor = coalesce(given.returned_minor, open_minor),
    destination = CASE
        WHEN refunds.destination IS NULL AND {is_unsent_refund_sql("refunds")} AND given.state = 'sending'
        THEN (SELECT {return_of_credit_sql("c")} FROM bank_credits AS c
              WHERE c.payment_id = refunds.payment_id {_RETURNED_FIRST})
        ELSE refunds.destination END
    """,
)

# Refunds that may be submitted to the bank, by key.
_REFUNDS_BY_KEY: Final = f"""
    SELECT r.refund_key, r.end_to_end_id,
           CASE r.state WHEN 'waiting' THEN 'ready' ELSE r.state END AS state,
           r.shop_id, r.origin, r.refund_id, r.order_id, r.event_id,
           {left_of_refund_sql("r")} AS amount_minor, r.currency, r.attempt,
           r.reason, r.refused_at, r.never_seen_at, r.doubted_at IS NOT NULL AS is_doubted, p.bank_reference,
           -- Once the credit is charged back, there is nothing to return.
           {is_funded_sql("p")} AND NOT {awaits_debit_sql("p")} AS may_be_sent,
           CASE WHEN r.destination IS NOT NULL THEN r.destination
                WHEN c.credit_id IS NOT NULL AND {is_unsent_refund_sql("r")}
                THEN {return_of_credit_sql("c")}
                -- An older release submitted it with this destination.
                ELSE json_build_object('type', 'return_of_credit',
                                       'bank_reference', p.bank_reference)
           END AS destination,
           coalesce(r.doubted_at, r.sent_at, r.requested_at) AS waiting_since, e.verdict,
           -- A partial chargeback or its reversal came after the failure: open and sent amounts differ.
           r.state = 'failed' AND EXISTS (
               SELECT FROM taken_parts AS t
               WHERE t.payment_id = r.payment_id AND t.refund_key = r.refund_key
                 AND (t.taken_at >= r.ended_at) <> coalesce(t.returned_at >= r.ended_at, false)
           ) AS funds_reused,
           leaving.bank_id || '/' || leaving.account_key AS cash_account,
           leaving.account AS from_account
    FROM refunds AS r
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = r.payment_id LIMIT 1) AS p
    LEFT JOIN LATERAL (
        SELECT * FROM bank_credits AS c WHERE payment_id = r.payment_id {_RETURNED_FIRST}
    ) AS c ON true
    LEFT JOIN ended_instructions AS e ON e.end_to_end_id = r.end_to_end_id
    LEFT JOIN bank_accounts AS leaving ON leaving.bank_id || '/' || leaving.account_key
        = CASE WHEN {is_unsent_refund_sql("r")} THEN c.cash_account ELSE r.cash_account END
    WHERE r.refund_key = ANY(CAST(:keys AS uuid[])) AND r.state NOT IN ('rejected', 'cancelled')
      AND NOT r.by_credits
      -- The shop refunds a card payment at its provider.
      AND p.provider IS NULL
      AND (NOT {is_unsent_refund_sql("r")}
           -- Nothing is sent for a refund that a chargeback has repaid.
           OR ({is_funded_sql("p")} AND NOT {awaits_debit_sql("p")} AND {owes_money_sql("r")}))
    ORDER BY r.refund_key
"""

# The format of a refund's id at the bank, and how many leading digits all its attempts share.
_AN_ID: Final = re.compile("[0-9a-f]{32}")
_PREFIX_DIGITS: Final = 12


@dataclass(frozen=True, slots=True)
class RefundPart:
    hold_id: UUID
    seller_id: SellerId
    amount_minor: int
    # Given only to `insert_refund`, as are the columns of these names.
    named_fee_minor: int | None = None
    place: int | None = None


@dataclass(frozen=True, slots=True)
class Repayment(BankInstruction, ABC):
    """An instruction that sends a credit back to its payer, from the account that received it."""

    bank_reference: str
    # The destination sent to the bank: the credit being returned.
    destination: Mapping[str, str | int]


@dataclass(frozen=True, slots=True)
class Refund(Repayment):
    """A locked refund that may be submitted; the amount is what is outstanding."""

    refund_key: UUID
    origin: str
    refund_id: str
    order_id: OrderId
    event_id: str
    attempt: int
    # The outstanding amount for each hold.
    parts: tuple[RefundPart, ...]

    @property
    def key(self) -> UUID:
        return self.refund_key


def lock_refunds(connection: Connection, refund_keys: Iterable[UUID]) -> list[Refund]:
    """
    Lock refunds in id order, omitting those that were rejected or still wait for their credit.

    A waiting refund whose credit has arrived is read as ready; one that failed after settling, as returned.
    """
    keys = list(refund_keys)
    # A chargeback locks refunds before it changes the payment, so this waits for it and sees its result.
    REFUNDS.lock(connection, keys)
    parts = find_outstanding_parts(connection, keys)
    found = [
        Refund.from_row(row, seller_id=NO_SELLER, parts=tuple(parts.get(row.refund_key, ())))
        for row in connection.execute(text(_REFUNDS_BY_KEY), {"keys": keys})
    ]
    came_back = _find_settled(
        connection, [refund for refund in found if refund.state is TransferState.FAILED]
    )
    return [
        replace(refund, state=TransferState.RETURNED) if refund.refund_key in came_back else refund
        for refund in found
    ]


def find_outstanding_parts(connection: Connection, keys: Sequence[UUID]) -> dict[UUID, list[RefundPart]]:
    """Return, by refund, the parts that have an outstanding amount."""
    parts: dict[UUID, list[RefundPart]] = {}
    for row in connection.execute(
        text(f"""
            SELECT refund_key, hold_id, seller_id, {left_of_refund_sql("refund_parts")} AS amount_minor
            FROM refund_parts
            WHERE refund_key = ANY(CAST(:keys AS uuid[])) AND {owes_money_sql("refund_parts")}
            ORDER BY refund_key, hold_id
        """),
        {"keys": keys},
    ):
        parts.setdefault(row.refund_key, []).append(RefundPart(row.hold_id, row.seller_id, row.amount_minor))
    return parts


def _find_settled(connection: Connection, failed: Sequence[Refund]) -> set[UUID]:
    """Return the failed refunds whose current attempt has a settlement posting, and so was returned."""
    if not failed:
        return set()
    attempts = {refund.refund_key: refund.attempt for refund in failed}
    # Includes parts with nothing outstanding because the bank has charged them back.
    parts = connection.execute(
        text("SELECT refund_key, hold_id FROM refund_parts WHERE refund_key = ANY(CAST(:keys AS uuid[]))"),
        {"keys": list(attempts)},
    )
    settlements = {
        derive_id(PostingKind.REFUND_SETTLED, refund_part_id(key, hold_id, attempts[key])): key
        for key, hold_id in parts
    }
    return {
        settlements[row.posting_id]
        for row in connection.execute(
            text("SELECT posting_id FROM postings WHERE posting_id = ANY(CAST(:ids AS uuid[]))"),
            {"ids": list(settlements)},
        )
    }


def leave_open(connection: Connection, parts: Sequence[tuple[UUID, UUID, int]]) -> None:
    """Record the outstanding amount of each part: (refund, hold, minor units)."""
    connection.execute(
        text("""
            UPDATE refund_parts SET open_minor = given.minor
            FROM unnest(CAST(:keys AS uuid[]), CAST(:holds AS uuid[]), CAST(:minor AS bigint[]))
                AS given(refund_key, hold_id, minor)
            WHERE (refund_parts.refund_key, refund_parts.hold_id) = (given.refund_key, given.hold_id)
        """),
        {
            "keys": [key for key, _, _ in parts],
            "holds": [hold_id for _, hold_id, _ in parts],
            "minor": [open_minor for _, _, open_minor in parts],
        },
    )


def find_former(connection: Connection, refund_keys: Iterable[UUID]) -> list[str]:
    """Return the ids of attempts that were resolved as not made and then superseded by a new attempt."""
    return [
        row.end_to_end_id
        for row in connection.execute(
            text("""
                SELECT e.end_to_end_id FROM ended_instructions AS e
                JOIN refunds AS r ON r.refund_key = e.refund_key AND r.end_to_end_id <> e.end_to_end_id
                WHERE e.refund_key = ANY(CAST(:keys AS uuid[])) AND e.verdict = 'not_made'
            """),
            {"keys": list(refund_keys)},
        )
    ]


@dataclass(frozen=True, slots=True)
class RefundAttempt:
    """One attempt to send a refund; minor units. `is_over` means that a later attempt has replaced it."""

    refund_key: UUID
    attempt: int
    is_over: bool
    was_sent: bool
    open_minor: int
    currency: str
    cash_account: str | None
    hold_ids: tuple[UUID, ...]


def find_attempts(connection: Connection, end_to_end_ids: Iterable[str]) -> dict[str, RefundAttempt]:
    """
    Return refund attempts, including superseded ones, by their end-to-end ids.

    Earlier attempts' ids are not stored. They share a prefix with the refund's key, so the search uses that.
    """
    ids = {id_ for id_ in end_to_end_ids if _AN_ID.fullmatch(id_)}
    rows = connection.execute(
        text(f"""
            SELECT r.refund_key, r.attempt, r.state, {left_of_refund_sql("r")} AS open_minor,
                   r.currency, r.cash_account, array_agg(part.hold_id) AS hold_ids
            FROM unnest(CAST(:prefixes AS text[])) AS given(prefix)
            JOIN refunds AS r ON r.refund_key BETWEEN CAST(rpad(given.prefix, 32, '0') AS uuid)
                                                  AND CAST(rpad(given.prefix, 32, 'f') AS uuid)
            JOIN refund_parts AS part ON part.refund_key = r.refund_key
            GROUP BY r.refund_key
        """),
        {"prefixes": sorted({id_[:_PREFIX_DIGITS] for id_ in ids})},
    ).all()
    attempts: dict[str, RefundAttempt] = {}
    for row in rows:
        for attempt in range(row.attempt + 1):
            end_to_end_id = refund_attempt_id(row.refund_key, attempt)
            if end_to_end_id in ids:
                attempts[end_to_end_id] = RefundAttempt(
                    refund_key=row.refund_key,
                    attempt=attempt,
                    is_over=attempt < row.attempt,
                    was_sent=row.state not in {"waiting", "ready", "cancelled"},
                    open_minor=row.open_minor,
                    currency=row.currency,
                    cash_account=row.cash_account,
                    hold_ids=tuple(row.hold_ids),
                )
    return attempts


@dataclass(slots=True)
class OpenPart:
    """One hold's part of a refund, with its outstanding amount in minor units."""

    refund_key: UUID
    hold_id: UUID
    seller_id: SellerId
    open_minor: int


@dataclass(frozen=True, slots=True)
class OrderCredits:
    """
    An order's credits, newest first, and the underpayment that its shop covered and has not recovered.

    `refunded_unpaid` are the keys of the refunds that were requested before the order was paid.
    """

    credits: tuple[Returnable, ...]
    borne_minor: int
    refunded_unpaid: frozenset[UUID]


@dataclass(frozen=True, slots=True)
class Ending:
    """A refund whose credit returns have all reached a final status; minor units."""

    refund_key: UUID
    shop_id: ShopId
    refund_id: str
    order_id: OrderId
    event_id: str
    attempt: int
    state: str
    open_minor: int
    came_back: bool
    reason: str | None


def find_orders_to_split(connection: Connection, refund_keys: Iterable[UUID]) -> dict[UUID, UUID]:
    """
    Return payment ids by refund key, for the orders that were paid by several credits or by a short one.

    Only refunds that have not been submitted are considered. A refund that was split once is split again,
    because an earlier attempt's credit return may still bounce.
    """
    return {
        row.refund_key: row.payment_id
        for row in connection.execute(
            text(f"""
                SELECT r.refund_key, r.payment_id
                FROM refunds AS r
                CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = r.payment_id LIMIT 1) AS p
                WHERE r.refund_key = ANY(CAST(:keys AS uuid[])) AND {is_unsent_refund_sql("r")}
                  AND {is_funded_sql("p")}
                  AND (p.short_minor > 0
                       OR r.attempt > 0
                          AND EXISTS (SELECT FROM credit_returns AS b WHERE b.refund_key = r.refund_key)
                       OR (SELECT count(*) FROM bank_credits AS c WHERE c.payment_id = p.payment_id) > 1)
            """),
            {"keys": list(refund_keys)},
        )
    }


def lock_orders(connection: Connection, refund_keys: Iterable[UUID]) -> dict[UUID, UUID]:
    """Return the result of `find_orders_to_split`, and lock those orders' credits."""
    found = find_orders_to_split(connection, refund_keys)
    if found:
        connection.execute(
            text("""
                SELECT 1 FROM bank_credits WHERE payment_id = ANY(CAST(:ids AS uuid[]))
                ORDER BY credit_id FOR UPDATE
            """),
            {"ids": sorted(set(found.values()))},
        )
    return found


def read_orders(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, OrderCredits]:
    """Read the remaining amounts of the locked credits, by order."""
    credits_: dict[UUID, list[Returnable]] = {payment_id: [] for payment_id in payment_ids}
    for row in connection.execute(
        text(f"""
            SELECT c.payment_id, c.credit_id, {left_of_credit_sql("c")} - c.surplus_minor - coalesce((
                       SELECT sum(CASE b.state
                           WHEN 'failed' THEN 0
                           WHEN 'returned' THEN b.amount_minor - coalesce(b.returned_minor, b.amount_minor)
                           ELSE b.amount_minor END)
                       FROM credit_returns AS b
                       WHERE b.credit_id = c.credit_id AND b.refund_key IS NOT NULL
                   ), 0) - coalesce((
                       SELECT sum(r.amount_minor - coalesce(taken.minor, 0)
                                  - (SELECT sum(cancelled_minor) FROM refund_parts
                                     WHERE refund_key = r.refund_key)
                                  - CASE r.state WHEN 'failed' THEN {left_of_refund_sql("r")}
                                                 ELSE 0 END)
                       FROM refunds AS r
                       LEFT JOIN (
                           SELECT refund_key, sum(amount_minor) AS minor FROM taken_parts
                           WHERE returned_at IS NULL AND refund_key IS NOT NULL GROUP BY refund_key
                       ) AS taken ON taken.refund_key = r.refund_key
                       WHERE r.payment_id = c.payment_id AND NOT r.by_credits
                         AND r.state IN ('sending', 'unknown', 'submitted', 'settled', 'failed')
                         AND (r.destination ->> 'bank_id', r.destination ->> 'statement_line')
                           = (c.bank_id, coalesce(c.part_of, c.statement_line))
                   ), 0) AS left_minor
            FROM bank_credits AS c WHERE c.payment_id = ANY(CAST(:ids AS uuid[]))
            ORDER BY c.booked_at DESC, c.received_at DESC, c.credit_id DESC
        """),
        {"ids": list(payment_ids)},
    ):
        credits_[row.payment_id].append(Returnable(row.credit_id, int(row.left_minor)))
    return {
        row.payment_id: OrderCredits(
            tuple(credits_[row.payment_id]), max(0, int(row.borne_minor)), frozenset(row.refunded_unpaid)
        )
        for row in connection.execute(
            text("""
                SELECT p.payment_id, p.short_minor - coalesce((
                    SELECT sum(borne_minor) FROM refunds AS r WHERE r.payment_id = p.payment_id
                ), 0) AS borne_minor, ARRAY(
                    SELECT refund_key FROM refunds AS r
                    WHERE r.payment_id = p.payment_id AND r.requested_at <= p.funded_at
                ) AS refunded_unpaid
                FROM payments AS p WHERE p.payment_id = ANY(CAST(:ids AS uuid[]))
            """),
            {"ids": list(payment_ids)},
        )
    }


def mark_split(connection: Connection, refund_key: UUID, *, borne_minor: int, now: datetime) -> None:
    """Mark a refund as sent through credit returns; `borne_minor` repays an underpayment the shop covered."""
    connection.execute(
        text("""
            UPDATE refunds SET by_credits = true, state = 'sending', borne_minor = borne_minor + :borne,
                               sent_at = :now, touched_at = :now
            WHERE refund_key = :key
        """),
        {"key": refund_key, "borne": borne_minor, "now": now},
    )


@dataclass(frozen=True, slots=True)
class OverNetted:
    """A funded order whose refunds were netted by `excess_minor` more than its present shortage."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    excess_minor: int


@dataclass(frozen=True, slots=True)
class NettedRefund:
    """A refund of which `borne_minor` went to the shop, for the shortage that it had covered."""

    refund_key: UUID
    shop_id: ShopId
    refund_id: str
    order_id: OrderId
    event_id: str
    state: str
    attempt: int
    currency: str
    borne_minor: int


def find_over_netted(connection: Connection, payment_ids: Sequence[UUID]) -> list[OverNetted]:
    """Return the over-netted orders among these locked payments."""
    rows = connection.execute(
        text(f"""
            SELECT p.payment_id, p.shop_id, p.order_id, CAST({over_netted_sql("p")} AS bigint)
            FROM ({lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})}) AS p
            WHERE {is_funded_sql("p")} AND {over_netted_sql("p")} > 0
        """),
        {"ids": uuid_array(payment_ids)},
    )
    return [
        OverNetted(payment_id=payment_id, shop_id=shop_id, order_id=order_id, excess_minor=excess_minor)
        for payment_id, shop_id, order_id, excess_minor in rows
    ]


def find_netted_refunds(connection: Connection, order: OverNetted) -> list[NettedRefund]:
    """Return an order's netted refunds that are not at the bank, newest first; the caller has locked them."""
    r = refunds.c
    query = (
        select(*r[tuple(field.name for field in fields(NettedRefund))])
        .filter_by(shop_id=order.shop_id, order_id=order.order_id)
        .where(r.borne_minor > 0, r.state.in_(("waiting", "ready", "settled", "failed")))
        .order_by(r.requested_at.desc(), r.refund_key)
    )
    return [NettedRefund(**row._asdict()) for row in connection.execute(query)]


def has_postings(connection: Connection, kind: PostingKind, cause_ids: Iterable[UUID]) -> bool:
    """Return whether any of these causes has a posting of this kind."""
    ids = [derive_id(kind, cause_id) for cause_id in cause_ids]
    return connection.scalar(select(postings.c.posting_id).where(postings.c.posting_id.in_(ids))) is not None


def reduce_borne(connection: Connection, refund_key: UUID, amount_minor: int) -> None:
    borne_minor = refunds.c.borne_minor - amount_minor
    connection.execute(update(refunds).filter_by(refund_key=refund_key).values(borne_minor=borne_minor))


def read_parts(connection: Connection, refund_keys: Collection[UUID]) -> list[OpenPart]:
    """Return the parts of refunds; a settled refund has nothing outstanding, even if settled manually."""
    return [
        OpenPart(row.refund_key, row.hold_id, row.seller_id, row.open_minor)
        for row in connection.execute(
            text(f"""
                SELECT p.refund_key, p.hold_id, p.seller_id,
                       CASE r.state WHEN 'settled' THEN 0
                                    ELSE {left_of_refund_sql("p")} END AS open_minor
                FROM refund_parts AS p JOIN refunds AS r ON r.refund_key = p.refund_key
                WHERE p.refund_key = ANY(CAST(:keys AS uuid[]))
                ORDER BY p.refund_key, p.hold_id
            """),
            {"keys": list(refund_keys)},
        )
    ]


def write_parts(connection: Connection, parts: Sequence[OpenPart]) -> None:
    """Record the outstanding amount of each part and of its refund."""
    leave_open(connection, [(part.refund_key, part.hold_id, part.open_minor) for part in parts])
    connection.execute(
        text(f"""
            UPDATE refunds SET open_minor = given.minor
            FROM (
                SELECT refund_key, CAST(sum(minor) AS bigint) AS minor
                FROM unnest(CAST(:keys AS uuid[]), CAST(:minor AS bigint[])) AS one(refund_key, minor)
                GROUP BY refund_key
            ) AS given
            WHERE {has_key_sql("refunds.refund_key", "given.refund_key")}
        """),
        {"keys": [part.refund_key for part in parts], "minor": [part.open_minor for part in parts]},
    )


def find_sent(connection: Connection, return_id: UUID, parts: Sequence[OpenPart]) -> list[int]:
    """Return how much of each part a credit return has paid out, according to the ledger."""
    ids = [derive_id(PostingKind.REFUND_SETTLED, refund_part_id(return_id, part.hold_id)) for part in parts]
    booked = {
        row.posting_id: row.amount_minor
        for row in connection.execute(
            text(
                "SELECT posting_id, amount_minor FROM postings WHERE posting_id = ANY(CAST(:ids AS uuid[]))"
            ),
            {"ids": ids},
        )
    }
    return [booked.get(id_, 0) for id_ in ids]


def find_ended(connection: Connection, refund_keys: Collection[UUID]) -> list[Ending]:
    """Return the refunds whose credit returns have all reached a final status."""
    return [
        Ending(**row._asdict())
        for row in connection.execute(
            text("""
                SELECT r.refund_key, r.shop_id, r.refund_id, r.order_id, r.event_id, r.attempt, r.state,
                       r.open_minor, coalesce(bool_or(b.state = 'returned'), false) AS came_back,
                       max(b.reason) AS reason
                FROM refunds AS r
                LEFT JOIN credit_returns AS b
                    ON (b.refund_key, b.refund_attempt) = (r.refund_key, r.attempt)
                WHERE r.refund_key = ANY(CAST(:keys AS uuid[])) AND r.by_credits
                GROUP BY r.refund_key
                HAVING coalesce(bool_and(b.state IN ('settled', 'failed', 'returned')), true)
                ORDER BY r.refund_key
            """),
            {"keys": list(refund_keys)},
        )
    ]


def mark_ended(
    connection: Connection, refund_key: UUID, state: RefundState, *, reason: str | None, now: datetime
) -> None:
    connection.execute(
        update(refunds)
        .filter_by(refund_key=refund_key)
        .values(state=state.value, reason=reason, ended_at=now, touched_at=now)
    )


@dataclass(frozen=True, slots=True)
class NewRefund:
    """A row of `refunds`, accepted or rejected; minor units."""

    refund_key: UUID
    shop_id: ShopId
    origin: str
    refund_id: str
    order_id: OrderId
    payment_id: UUID | None
    event_id: str
    content_hash: bytes
    state: str
    reason: str | None
    amount_minor: int
    currency: str | None
    end_to_end_id: str | None
    requested_at: datetime
    touched_at: datetime


def insert_refund(connection: Connection, row: NewRefund, parts: Sequence[RefundPart]) -> bool:
    """Book a refund and its parts; False if its id was inserted concurrently."""
    written = insert_rows(connection, refunds, [asdict(row)], skip_existing=True, returning=("refund_key",))
    if written:
        insert_rows(
            connection, refund_parts, [{"refund_key": row.refund_key, **asdict(part)} for part in parts]
        )
    return bool(written)


def mark_imported(connection: Connection, refund_key: UUID) -> None:
    """Mark a ready refund as presumably submitted: `unknown` forces a status query before any sending."""
    connection.execute(
        update(refunds).filter_by(refund_key=refund_key, state="ready").values(state="unknown")
    )


def hold_back_refunds(connection: Connection, payment_ids: Sequence[UUID], *, now: datetime) -> None:
    """
    Make unsubmitted refunds wait for the credit again.

    A buyer who got the money back from their own bank must not get it from us too.
    """
    connection.execute(
        text("""
            UPDATE refunds SET state = 'waiting', touched_at = :now
            WHERE state = 'ready' AND payment_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": uuid_array(payment_ids), "now": now},
    )


def cancel_refunds(connection: Connection, payment_id: UUID, *, now: datetime) -> list[OpenPart]:
    """Cancel a locked payment's refunds that were never sent; return their parts with the open amounts."""
    keys = list(
        connection.scalars(
            text("""
                UPDATE refunds SET state = 'cancelled', open_minor = 0, ended_at = :now, touched_at = :now
                WHERE state = 'waiting' AND attempt = 0 AND payment_id = :id RETURNING refund_key
            """),
            {"id": payment_id, "now": now},
        )
    )
    if not keys:
        return []
    parts = read_parts(connection, keys)
    leave_open(connection, [(part.refund_key, part.hold_id, 0) for part in parts])
    return parts


@dataclass(slots=True)
class UnsentPart:
    """One hold's part of a locked refund. `open_minor` is the amount still to send."""

    refund_key: UUID
    hold_id: UUID
    state: str
    open_minor: int


def write_unsent_parts(connection: Connection, parts: Sequence[UnsentPart], *, now: datetime) -> None:
    """Write the amount still to send for each part and each refund, and each refund's state."""
    by_refund: dict[UUID, tuple[str, int]] = {}
    for part in parts:
        _, earlier_minor = by_refund.get(part.refund_key, ("", 0))
        by_refund[part.refund_key] = (part.state, earlier_minor + part.open_minor)
    leave_open(connection, [(part.refund_key, part.hold_id, part.open_minor) for part in parts])
    connection.execute(
        text(f"""
            UPDATE refunds SET open_minor = given.minor, state = given.state, touched_at = :now
            FROM unnest(CAST(:keys AS uuid[]), CAST(:minor AS bigint[]), CAST(:states AS text[]))
                AS given(refund_key, minor, state)
            WHERE {has_key_sql("refunds.refund_key", "given.refund_key")}
        """),
        {
            "keys": list(by_refund),
            "minor": [open_minor for _, open_minor in by_refund.values()],
            "states": [state for state, _ in by_refund.values()],
            "now": now,
        },
    )


@dataclass(frozen=True, slots=True)
class LockedRefund:
    """A refund in any state, locked with its payment; the amount is what is outstanding, in minor units."""

    refund_key: UUID
    payment_id: UUID
    order_id: OrderId
    event_id: str
    state: str
    currency: str
    attempt: int
    amount_minor: int
    funded_at: datetime | None
    awaits_debit: bool
    is_card: bool
    is_being_corrected: bool
    # The amount charged back while the refund was at the bank, and not deducted from any refund.
    lost_minor: int


def lock_with_payment(
    connection: Connection, shop_id: ShopId, origin: str, refund_id: str
) -> LockedRefund | None:
    """Lock the payment and then its refund, in the same order as a chargeback."""
    parameters = {"shop": shop_id, "origin": origin, "refund": refund_id}
    connection.execute(
        text("""
            SELECT 1 FROM payments WHERE payment_id = (
                SELECT payment_id FROM refunds
                WHERE shop_id = :shop AND origin = :origin AND refund_id = :refund
            ) FOR UPDATE
        """),
        parameters,
    )
    refund = connection.execute(
        text(f"""
            SELECT r.refund_key, r.order_id, r.event_id, r.state, r.currency, r.attempt,
                   {left_of_refund_sql("r")} AS amount_minor, p.funded_at,
                   {awaits_debit_sql("p")} AS awaits_debit, r.payment_id, p.provider IS NOT NULL AS is_card,
                   r.correction_stage IS NOT NULL AS is_being_corrected,
                   CASE WHEN p.missing_minor > 0 AND p.missing_minor = p.shared_minor
                             AND {owes_money_sql("r")}
                        THEN CAST(p.missing_minor - {taken_off_sql("p")} AS bigint) ELSE 0 END AS lost_minor
            FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id
            WHERE r.shop_id = :shop AND r.origin = :origin AND r.refund_id = :refund
            FOR UPDATE OF r
        """),
        parameters,
    ).one_or_none()
    return None if refund is None else LockedRefund(**refund._asdict())


def begin_attempt(
    connection: Connection,
    refund_key: UUID,
    state: RefundState,
    attempt: int,
    end_to_end_id: str,
    *,
    now: datetime,
) -> None:
    """Start a locked refund's next attempt, without the previous one's destination and bank responses."""
    connection.execute(
        text("""
            UPDATE refunds
            SET state = :state, attempt = :attempt, end_to_end_id = :end_to_end_id, reason = NULL,
                destination = NULL, cash_account = NULL,
                -- If no transfer follows, a credit return already sent may still bounce.
                by_credits = by_credits AND :state IN ('settled', 'cancelled'),
                touched_at = :now, sent_at = NULL, refused_at = NULL, never_seen_at = NULL, doubted_at = NULL,
                bank_said = NULL, ended_at = CASE WHEN :state = 'settled' THEN :now END
            WHERE refund_key = :key
        """),
        {
            "state": state.value,
            "attempt": attempt,
            "end_to_end_id": end_to_end_id,
            "now": now,
            "key": refund_key,
        },
    )


def find_refund(
    connection: Connection, shop_id: ShopId, origin: str, refund_id: str
) -> tuple[UUID, bool] | None:
    """Return a refund's key, and whether it is split by credit."""
    query = select(refunds.c.refund_key, refunds.c.by_credits)
    row = connection.execute(query.filter_by(shop_id=shop_id, origin=origin, refund_id=refund_id)).first()
    return None if row is None else (row.refund_key, row.by_credits)


def find_refund_sellers(connection: Connection, refund_key: UUID) -> dict[SellerId, int]:
    """Return a refund's amount per seller, less what operators have returned; minor units."""
    part = refund_parts.c
    standing = func.sum(part.amount_minor - part.cancelled_minor)
    query = select(part.seller_id, standing).where(part.refund_key == refund_key)
    return {
        seller_id: int(amount_minor)
        for seller_id, amount_minor in connection.execute(query.group_by(part.seller_id))
    }


def touch_waiting(
    connection: Connection, shop_id: ShopId | None, *, in_doubt: bool, now: datetime
) -> list[UUID]:
    """
    Set `touched_at` on refunds that are no longer paused, and return their keys.

    Selects the unsent refunds, or with `in_doubt` those that may have reached the bank.
    """
    states = "'sending', 'unknown'" if in_doubt else "'ready'"
    statement = text(f"""
        UPDATE refunds SET touched_at = :now
        WHERE state IN ({states}) AND {may_be_paid_sql("refunds.shop_id")} RETURNING refund_key
    """)
    return sorted(connection.scalars(statement, {"shop": shop_id, "now": now}))
