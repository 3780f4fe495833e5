"""Turns unpublished journal rows into events: statement lines, then statements, then settlements."""

import hashlib
import threading
from collections.abc import Sequence

import msgspec
from sqlalchemy import Connection, Engine, text

from banks.amounts import booked_at
from banks.publishing import BankEvent
from banks.settlements import store as settlement_store
from infra.postgres.arrays import text_array
from schemas.bank_statement_closed import BankStatementClosed
from schemas.envelope import MAX_BATCH_EVENTS
from schemas.fields import format_rfc3339
from schemas.provider_settled import ProviderSettled

STATEMENT_CLOSED = BankStatementClosed.TYPE
# About a thousand lines, which a worker books in one transaction.
_PARTS_PER_MESSAGE = 16


class JournalFeed:
    """The publisher's source of unpublished events, read from the journal. Not thread-safe."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._news = threading.Event()

    def wake(self) -> None:
        """Wake the waiting thread to check for new events."""
        self._news.set()

    def wait(self, stopping: threading.Event, limit: int, timeout_s: float) -> Sequence[BankEvent]:
        """Return the oldest unpublished events of one type; if none, wait up to `timeout_s` and return []."""
        self._news.clear()
        events = self._find(limit)
        if not events and not stopping.is_set():
            self._news.wait(timeout_s)
        return events

    def mark_published(self, events: Sequence[BankEvent], _message_id: str) -> None:
        """Mark these events as confirmed by the broker; unmarked events are re-published."""
        with self._engine.begin() as connection:
            if events[0].type == STATEMENT_CLOSED:
                _mark_statements(connection, events)
            elif events[0].type == ProviderSettled.TYPE:
                settlement_store.mark_published(connection, [event.id for event in events])
            else:
                connection.execute(
                    text("""
                        UPDATE connector.lines SET told_at = clock_timestamp()
                        WHERE statement_line = ANY(:lines) AND told_at IS NULL
                            -- A debit that gained `takes_back` since it was read must be published again.
                            AND (is_credit OR data->>'takes_back' IS NULL OR statement_line = ANY(:linked))
                    """),
                    {
                        "lines": text_array([str(event.data["statement_line"]) for event in events]),
                        "linked": [
                            event.data["statement_line"] for event in events if "takes_back" in event.data
                        ],
                    },
                )

    def _find(self, limit: int) -> list[BankEvent]:
        with self._engine.begin() as connection:
            lines = connection.execute(
                text("""
                    SELECT statement_line, is_credit, CAST(data AS text) FROM connector.lines
                    WHERE told_at IS NULL ORDER BY seq LIMIT :limit
                """),
                {"limit": limit},
            ).all()
            if not lines:
                return _closed(connection) or _settled(connection, min(limit, _PARTS_PER_MESSAGE))
        events = []
        for name, is_credit, encoded in lines:
            if is_credit is not lines[0].is_credit:
                continue
            data = msgspec.json.decode(encoded)
            kind = "credited" if is_credit else "debited"
            events.append(BankEvent(f"{kind}-{name}", f"bank.{kind}", data["booked_at"], data))
        return events


def _settled(connection: Connection, limit: int) -> list[BankEvent]:
    return [
        BankEvent(part.event_id, ProviderSettled.TYPE, format_rfc3339(part.read_at), part.data)
        for part in settlement_store.find_unpublished(connection, limit=limit)
    ]


def _closed(connection: Connection) -> list[BankEvent]:
    """Return events for the statements whose lines are complete and published, oldest first."""
    rows = connection.execute(
        text("""
            SELECT s.*, told.credits, told.debits, told.lines
            FROM connector.statements AS s
            CROSS JOIN LATERAL (
                SELECT coalesce(sum(amount_minor) FILTER (WHERE is_credit), 0) AS credits,
                       coalesce(sum(amount_minor) FILTER (WHERE NOT is_credit), 0) AS debits,
                       count(*) AS lines
                FROM connector.lines AS l
                WHERE (l.account, l.statement_id) = (s.account, s.statement_id)
            ) AS told
            WHERE s.told_at IS NULL AND NOT s.awaits_pages
                AND s.opening_minor IS NOT NULL AND s.closing_minor IS NOT NULL
                AND told.credits - told.debits = s.net_minor
            ORDER BY s.last_day, s.page, s.read_at LIMIT :limit
        """),
        {"limit": MAX_BATCH_EVENTS},
    ).mappings()
    events = []
    for row in rows:
        data: dict[str, object] = {
            "account": row["account"],
            "statement_id": row["statement_id"],
            "from": row["first_day"].isoformat(),
            "to": row["last_day"].isoformat(),
            "currency": row["currency"],
            "opening": row["opening_minor"],
            "closing": row["closing_minor"],
            "credits": int(row["credits"]),
            "debits": int(row["debits"]),
            "entries": row["lines"],
        }
        if row["sequence"] is not None:
            data["sequence"] = row["sequence"]
        identity = f"{row['account']}\n{row['statement_id']}".encode()
        event_id = f"closed-{hashlib.sha256(identity).hexdigest()[:32]}"
        at = format_rfc3339(booked_at(row["last_day"], ""))
        events.append(BankEvent(event_id, STATEMENT_CLOSED, at, data))
    return events


def _mark_statements(connection: Connection, events: Sequence[BankEvent]) -> None:
    connection.execute(
        text("""
            UPDATE connector.statements SET told_at = clock_timestamp()
            WHERE told_at IS NULL AND (account, statement_id) IN (
                SELECT * FROM unnest(CAST(:accounts AS text[]), CAST(:ids AS text[]))
            )
        """),
        {
            "accounts": [event.data["account"] for event in events],
            "ids": [event.data["statement_id"] for event in events],
        },
    )
