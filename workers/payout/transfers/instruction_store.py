"""
SQL shared by the three tables of bank instructions: `transfers`, `refunds` and `credit_returns`.

Each table's own store describes it with an `InstructionTable`, and reads its rows with the joins it needs.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, Self
from uuid import UUID

from sqlalchemy import Connection, Row, text

from infra.postgres.bulk import insert_rows
from infra.postgres.tables import ended_instructions
from ledger.ids import SellerId, ShopId
from ledger.states import EndVerdict, TransferState
from workers.payout.transfers.decisions import InstructionUpdate


@dataclass(frozen=True, slots=True)
class BankInstruction(ABC):
    """An instruction that may have been submitted to the bank, read under its row lock; minor units."""

    end_to_end_id: str
    state: TransferState
    # The owner of the money: the operator for a return from suspense.
    shop_id: ShopId
    # The seller being paid; empty if the payee is not a seller.
    seller_id: SellerId
    amount_minor: int
    currency: str
    reason: str | None
    # The time of the bank's refusal, and of the status query that confirmed it.
    refused_at: datetime | None
    never_seen_at: datetime | None
    # Whether the bank has denied knowing it after accepting it, or reported another amount or currency.
    is_doubted: bool
    # The time since which the outcome of the submitted instruction has been unknown.
    waiting_since: datetime
    # The outcome that operators recorded in a manual resolution.
    verdict: EndVerdict | None
    # The operating account to debit, fixed at submission: as `bank/number`, and as registered.
    cash_account: str | None
    from_account: str | None
    # False if the funds that the instruction pays back are no longer held.
    may_be_sent: bool
    # Whether the funds were reused after operators resolved the instruction as not made.
    funds_reused: bool

    @property
    @abstractmethod
    def key(self) -> UUID:
        """The primary key of the instruction's row."""

    @classmethod
    def from_row(cls, row: Row[Any], **fields: object) -> Self:
        """Build an instruction from columns named like its fields; `fields` add to or replace them."""
        converted = {"state": TransferState(row.state), "verdict": row.verdict and EndVerdict(row.verdict)}
        values: dict[str, Any] = {**row._asdict(), **converted, **fields}
        return cls(**values)


@dataclass(frozen=True, slots=True)
class InstructionTable:
    """
    A table of bank instructions.

    `own_changes` assigns the state, the account and the columns that only this table has. It reads the
    `InstructionUpdate` as `given`, and the current time as `:now`.
    """

    name: str
    key_column: str
    own_changes: str

    def lock(self, connection: Connection, keys: Sequence[UUID]) -> None:
        """Lock rows in key order; read them in a later statement, which sees the previous holder's writes."""
        connection.execute(
            text(f"""
                SELECT 1 FROM {self.name} WHERE {self.key_column} = ANY(CAST(:keys AS uuid[]))
                ORDER BY {self.key_column} FOR UPDATE
            """),
            {"keys": keys},
        )

    def find_keys(self, connection: Connection, end_to_end_ids: Iterable[str]) -> dict[str, UUID]:
        """Return the keys of the instructions that have these ids at the bank."""
        rows = connection.execute(
            text(f"""
                SELECT end_to_end_id, {self.key_column} AS key FROM {self.name}
                WHERE end_to_end_id = ANY(CAST(:ids AS text[]))
            """),
            {"ids": list(end_to_end_ids)},
        )
        return {row.end_to_end_id: row.key for row in rows}

    def mark(self, connection: Connection, marks: Sequence[InstructionUpdate], now: datetime) -> None:
        """Set the state of locked instructions, with its time and the details of the bank's response."""
        connection.execute(
            text(f"""
                UPDATE {self.name}
                SET {self.own_changes},
                    reason = coalesce(given.reason, {self.name}.reason), touched_at = :now,
                    refused_at = CASE given.refused WHEN true THEN :now WHEN false THEN NULL
                                                    ELSE refused_at END,
                    never_seen_at = CASE WHEN given.refused IS NOT NULL THEN NULL
                                         WHEN given.never_seen THEN :now ELSE never_seen_at END,
                    doubted_at = CASE WHEN given.doubted THEN coalesce(doubted_at, :now) ELSE doubted_at END,
                    bank_said = coalesce(given.said, bank_said),
                    sent_at = CASE given.state WHEN 'sending' THEN coalesce(sent_at, :now) ELSE sent_at END,
                    ended_at = CASE WHEN given.state IN ('settled', 'failed', 'returned')
                                    THEN :now ELSE ended_at END
                FROM unnest(CAST(:keys AS uuid[]), CAST(:states AS text[]), CAST(:reasons AS text[]),
                            CAST(:saids AS text[]), CAST(:refused AS boolean[]),
                            CAST(:never_seen AS boolean[]), CAST(:doubted AS boolean[]),
                            CAST(:returned AS bigint[]), CAST(:accounts AS text[]))
                    AS given(key, state, reason, said, refused, never_seen, doubted, returned_minor,
                             cash_account)
                WHERE {self.name}.{self.key_column} = given.key
            """),
            {**_mark_arrays(marks), "now": now},
        )

    def touch(self, connection: Connection, keys: Sequence[UUID], *, now: datetime) -> None:
        """Record that instructions were queued again, so that the overdue scan skips them for a while."""
        connection.execute(
            text(f"""
                UPDATE {self.name} SET touched_at = :now WHERE {self.key_column} = ANY(CAST(:keys AS uuid[]))
            """),
            {"keys": keys, "now": now},
        )


def _mark_arrays(marks: Sequence[InstructionUpdate]) -> dict[str, list[object]]:
    """Convert row updates to one array per column."""
    return {
        "keys": [mark.key for mark in marks],
        "states": [mark.state.value for mark in marks],
        "reasons": [mark.reason for mark in marks],
        "saids": [mark.detail for mark in marks],
        "refused": [mark.refused for mark in marks],
        "never_seen": [mark.never_seen for mark in marks],
        "doubted": [mark.doubted for mark in marks],
        "returned": [mark.returned_minor for mark in marks],
        "accounts": [mark.cash_account for mark in marks],
    }


def insert_resolution(
    connection: Connection,
    end_to_end_id: str,
    verdict: EndVerdict,
    *,
    key: UUID,
    is_payout: bool,
    evidence: str,
    now: datetime,
) -> None:
    """Record a manual resolution and its evidence; the bank is still polled afterwards."""
    insert_rows(
        connection,
        ended_instructions,
        [
            {
                "end_to_end_id": end_to_end_id,
                "payout_id": key if is_payout else None,
                "refund_key": None if is_payout else key,
                "verdict": verdict.value,
                "evidence": evidence,
                "ended_at": now,
                "asked_at": now,
            }
        ],
    )


def find_paid_after_cancellation(connection: Connection, end_to_end_ids: Sequence[str]) -> set[str]:
    """Return those that operators cancelled at the ISO 20022 connector, which has since found them paid."""
    query = """SELECT end_to_end_id FROM connector.transfers
               WHERE end_to_end_id IN (SELECT unnest(CAST(:ids AS text[])))
                 AND is_cancelled AND state IN ('settled', 'returned')"""
    return {*connection.scalars(text(query), {"ids": list(end_to_end_ids)})}


@dataclass(frozen=True, slots=True)
class ResolvedInstruction:
    """A manually resolved instruction that is due for another status check; `key` identifies its row."""

    kind: Literal["payout", "refund", "return"]
    key: UUID


def take_resolved_to_check(
    connection: Connection, *, every_seconds: float, for_days: int, limit: int
) -> list[ResolvedInstruction]:
    """Take the resolved instructions due for a status check, least recently checked first; set `asked_at`."""
    return [
        ResolvedInstruction(kind=row.kind, key=row.key)
        for row in connection.execute(
            text("""
                UPDATE ended_instructions AS e SET asked_at = clock_timestamp()
                FROM (
                    SELECT end_to_end_id FROM ended_instructions
                    WHERE asked_at < statement_timestamp() - make_interval(secs => :every)
                      AND ended_at > statement_timestamp() - make_interval(days => :days)
                    ORDER BY asked_at, end_to_end_id LIMIT :limit FOR UPDATE SKIP LOCKED
                ) AS due
                WHERE e.end_to_end_id = due.end_to_end_id
                RETURNING coalesce(e.payout_id, e.refund_key) AS key, CASE
                    WHEN e.payout_id IS NOT NULL THEN 'payout'
                    WHEN EXISTS (SELECT FROM credit_returns WHERE return_id = e.refund_key) THEN 'return'
                    ELSE 'refund' END AS kind
            """),
            {"every": every_seconds, "days": for_days, "limit": limit},
        )
    ]
