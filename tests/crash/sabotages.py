"""Deliberate defects, used to show that the crash tests can fail."""

import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from sqlalchemy import Engine, event

from infra.rabbitmq.batches import Batch, BatchHandler, BatchRunner
from infra.rabbitmq.messages import Delivery, Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.session import Session

TIMEOUT_SECONDS = 20.0


def acknowledge_before_commit() -> None:
    """Acknowledge each message before handling it. Never undone, so only for a process that will crash."""
    attempt = BatchRunner._attempt
    flush = Session._flush
    flushed = threading.Event()

    def flush_and_signal(session: Session, *, patient: bool = True) -> None:
        flush(session, patient=patient)
        signal_when_sent(session)

    def signal_when_sent(session: Session) -> None:
        if session._connection._get_write_buffer_size():
            session._loop.call_later(0.01, lambda: signal_when_sent(session))
        else:
            flushed.set()

    def attempt_late(
        runner: BatchRunner, handle: BatchHandler, batch: Batch, positions: Any, *, patient: bool = True
    ) -> Any:
        def handle_late(deliveries: Sequence[Delivery]) -> None:
            flushed.clear()
            batch.settle(positions)
            assert flushed.wait(TIMEOUT_SECONDS)
            handle(deliveries)

        return attempt(runner, handle_late, batch, positions, patient=patient)

    Session._flush = flush_and_signal  # type: ignore[method-assign]  # that is the sabotage
    BatchRunner._attempt = attempt_late  # type: ignore[method-assign]  # that is the sabotage


class CarelessPublisher(Publisher):
    """Reports every message as confirmed, whatever the broker answers."""

    def publish(
        self, messages: Sequence[Outgoing], *, timeout_s: float = 10.0, counted: bool = True
    ) -> list[PublishOutcome]:
        super().publish(messages, timeout_s=timeout_s, counted=counted)
        return [PublishOutcome.CONFIRMED] * len(messages)


@contextmanager
def without_row_locks(engine: Engine, table: str) -> Iterator[None]:
    """Remove the locking clause from this engine's statements that read the table."""

    def rewrite(
        _connection: Any, _cursor: Any, statement: str, parameters: Any, *_rest: Any
    ) -> tuple[str, Any]:
        if re.search(rf"FROM\s+{table}\b", statement):
            statement = re.sub(r"\bFOR (UPDATE|SHARE|NO KEY UPDATE)\b", "", statement)
        return statement, parameters

    event.listen(engine, "before_cursor_execute", rewrite, retval=True)
    try:
        yield
    finally:
        event.remove(engine, "before_cursor_execute", rewrite)


def without_unique_keys(table: str) -> str:
    """SQL that drops every unique key of a table, the primary one too: ids are derived from the others."""
    return f"""
        DO $$
        DECLARE found record;
        BEGIN
            FOR found IN SELECT c.conname FROM pg_constraint AS c
                         WHERE c.conrelid = '{table}'::regclass AND c.contype IN ('u', 'p') LOOP
                EXECUTE format('ALTER TABLE {table} DROP CONSTRAINT %I CASCADE', found.conname);
            END LOOP;
            FOR found IN SELECT i.indexrelid::regclass::text AS name FROM pg_index AS i
                         WHERE i.indrelid = '{table}'::regclass AND i.indisunique LOOP
                EXECUTE 'DROP INDEX ' || found.name;
            END LOOP;
        END $$
    """
