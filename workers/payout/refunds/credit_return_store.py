"""SQL for credit returns, each of which is one bank instruction."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final, NamedTuple, cast
from uuid import UUID

from sqlalchemy import Connection, select, text

from accounting.facts import left_of_credit_sql
from accounting.reconciliation.reversal_store import could_reverse_sql, is_open_reversal_sql
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import bank_credits, credit_returns
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import derive_id
from ledger.states import TransferState
from workers.payout.refunds.store import Repayment, return_of_credit_sql
from workers.payout.transfers.instruction_store import InstructionTable

# The destination sent to the bank is stored at submission.
CREDIT_RETURNS: Final = InstructionTable(
    "credit_returns",
    "return_id",
    f"""
    state = given.state, cash_account = coalesce(given.cash_account, credit_returns.cash_account),
    returned_minor = coalesce(given.returned_minor, credit_returns.returned_minor),
    destination = CASE
        WHEN credit_returns.destination IS NULL AND given.state = 'sending'
        THEN (SELECT {return_of_credit_sql("c")} FROM bank_credits AS c
              WHERE c.credit_id = credit_returns.credit_id)
        ELSE credit_returns.destination END
    """,
)

# Returns by id, with the credits that they send back.
_RETURNS: Final = f"""
    SELECT r.return_id, r.credit_id, r.refund_key, refunds.shop_id, r.end_to_end_id, r.state,
           r.amount_minor, r.currency,
           c.bank_reference, coalesce(r.destination, {return_of_credit_sql("c")}) AS destination,
           r.reason, r.refused_at, r.never_seen_at, r.doubted_at IS NOT NULL AS is_doubted,
           coalesce(r.doubted_at, r.sent_at, r.created_at) AS waiting_since, e.verdict,
           -- The credit was since matched, returned again or reversed, or the refund was retried.
           r.state = 'failed' AND CASE WHEN r.refund_key IS NULL
               THEN c.booked_as IS NOT NULL OR r.amount_minor >
                    CASE WHEN c.payment_id IS NULL THEN {left_of_credit_sql("c")}
                         ELSE c.surplus_minor END
               ELSE refunds.attempt <> r.refund_attempt
                    OR refunds.open_minor < r.amount_minor END AS funds_reused,
           leaving.bank_id || '/' || leaving.account_key AS cash_account,
           leaving.account AS from_account,
           -- Not while a bank debit may apply to this credit, or has left too little of it.
           NOT EXISTS (SELECT FROM bank_debits AS d
                       WHERE {is_open_reversal_sql("d")} AND {could_reverse_sql("d", "c")})
           AND {left_of_credit_sql("c")} >= (
               SELECT coalesce(sum(other.amount_minor), 0) FROM credit_returns AS other
               WHERE other.credit_id = c.credit_id AND other.state NOT IN ('failed', 'returned')
                 -- The suspense amount was set aside when the return was created.
                 AND other.refund_key IS NOT NULL
           ) AS may_be_sent
    FROM credit_returns AS r JOIN bank_credits AS c ON c.credit_id = r.credit_id
    LEFT JOIN refunds ON refunds.refund_key = r.refund_key
    LEFT JOIN ended_instructions AS e ON e.end_to_end_id = r.end_to_end_id
    LEFT JOIN bank_accounts AS leaving ON leaving.bank_id || '/' || leaving.account_key
        = CASE r.state WHEN 'ready' THEN c.cash_account ELSE r.cash_account END
    WHERE r.return_id = ANY(CAST(:ids AS uuid[]))
    -- They are locked; the newest credit of a refund goes first.
    ORDER BY c.booked_at DESC, c.received_at DESC, c.credit_id DESC
"""


@dataclass(frozen=True, slots=True)
class CreditReturn(Repayment):
    """A locked credit return."""

    return_id: UUID
    credit_id: UUID
    # The refund that this return is part of; None for a return from suspense.
    refund_key: UUID | None

    @property
    def key(self) -> UUID:
        return self.return_id


@dataclass(frozen=True, slots=True)
class ReturnableCredit:
    """A locked credit; `left_minor` is its amount in suspense: its whole remainder, or its surplus."""

    credit_id: UUID
    currency: str
    payment_id: UUID | None
    left_minor: int
    booked_as: str | None
    kind: str
    awaits_debit: bool


def lock_credit(connection: Connection, bank_id: str, statement_line: str) -> ReturnableCredit | None:
    credit = connection.execute(
        text(f"""
            SELECT c.credit_id, c.currency, c.payment_id,
                   CASE WHEN c.payment_id IS NULL THEN {left_of_credit_sql("c")}
                        ELSE c.surplus_minor END AS left_minor,
                   c.booked_as, coalesce(c.kind, 'payment') AS kind,
                   EXISTS (SELECT FROM bank_debits AS d
                           WHERE {is_open_reversal_sql("d")} AND {could_reverse_sql("d", "c")})
                               AS awaits_debit
            FROM bank_credits AS c WHERE (c.bank_id, c.statement_line) = (:bank, :line) FOR UPDATE OF c
        """),
        {"bank": bank_id, "line": statement_line},
    ).one_or_none()
    return None if credit is None else ReturnableCredit(**credit._asdict())


class EarlierReturn(NamedTuple):
    refund_key: UUID | None
    end_to_end_id: str
    state: str
    amount_minor: int
    currency: str


def find_returns(connection: Connection, credit_id: UUID) -> list[EarlierReturn]:
    """Return all returns of a credit, the oldest first."""
    query = select(*credit_returns.c[EarlierReturn._fields]).filter_by(credit_id=credit_id)
    rows = connection.execute(query.order_by(credit_returns.c.created_at))
    return [EarlierReturn(**row._asdict()) for row in rows]


def find_last_return(connection: Connection, bank_id: str, statement_line: str) -> UUID | None:
    """Return the id of an entry's latest return from suspense."""
    r = credit_returns.c
    c = bank_credits.c
    return cast(
        "UUID | None",
        connection.scalar(
            select(r.return_id)
            .join(bank_credits, c.credit_id == r.credit_id)
            .where(c.bank_id == bank_id, c.statement_line == statement_line, r.refund_key.is_(None))
            .order_by(r.created_at.desc())
            .limit(1)
        ),
    )


def find_open_returns(
    connection: Connection, refund_key: UUID, statement_line: str | None
) -> Sequence[tuple[UUID, str]]:
    """Return the id and the statement entry of a refund's returns that have no final status."""
    r = credit_returns.c
    c = bank_credits.c
    query = (
        select(r.return_id, c.statement_line)
        .join(bank_credits, c.credit_id == r.credit_id)
        .where(r.refund_key == refund_key, r.state.not_in(("settled", "failed", "returned")))
    )
    if statement_line is not None:
        query = query.where(c.statement_line == statement_line)
    return [
        (row.return_id, row.statement_line) for row in connection.execute(query.order_by(c.statement_line))
    ]


def insert_return(
    connection: Connection,
    return_id: UUID,
    credit: ReturnableCredit,
    rule_shop_id: str | None,
    *,
    now: datetime,
) -> None:
    """Insert the unsent instruction that returns a locked credit from suspense."""
    row = _unsent(return_id, credit.credit_id, credit.left_minor, credit.currency, now)
    insert_rows(connection, credit_returns, [{**row, "rule_shop_id": rule_shop_id}])


def insert_refund_returns(
    connection: Connection,
    refund_key: UUID,
    attempt: int,
    plan: Sequence[tuple[UUID, int]],
    *,
    currency: str,
    now: datetime,
) -> list[UUID]:
    """Write the instructions of a locked refund, (credit, minor units) each; return their ids."""
    ids = [derive_id(f"refund_return:{attempt}:{refund_key}", credit_id) for credit_id, _ in plan]
    of_refund = {"refund_key": refund_key, "refund_attempt": attempt}
    rows = [
        {**_unsent(return_id, credit_id, amount_minor, currency, now), **of_refund}
        for return_id, (credit_id, amount_minor) in zip(ids, plan, strict=True)
    ]
    insert_rows(connection, credit_returns, rows)
    return ids


def _unsent(
    return_id: UUID, credit_id: UUID, amount_minor: int, currency: str, now: datetime
) -> dict[str, object]:
    return {
        "return_id": return_id,
        "credit_id": credit_id,
        "amount_minor": amount_minor,
        "currency": currency,
        "end_to_end_id": return_id.hex,
        "state": TransferState.READY.value,
        "created_at": now,
        "touched_at": now,
    }


def lock_returns(connection: Connection, return_ids: Iterable[UUID]) -> list[CreditReturn]:
    """Lock returns: first their credits, then the refunds that they are parts of, each in id order."""
    ids = list(return_ids)
    for table, key in (("bank_credits", "credit_id"), ("refunds", "refund_key")):
        connection.execute(
            text(f"""
                SELECT 1 FROM {table} WHERE {key} IN (
                    SELECT {key} FROM credit_returns WHERE return_id = ANY(CAST(:ids AS uuid[])))
                ORDER BY {key} FOR UPDATE
            """),
            {"ids": ids},
        )
    CREDIT_RETURNS.lock(connection, ids)
    return [
        CreditReturn.from_row(row, shop_id=row.shop_id or HOUSE, seller_id=NO_SELLER)
        for row in connection.execute(text(_RETURNS), {"ids": ids})
    ]
