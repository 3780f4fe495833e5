"""A poll sends only its own statement, and survives a session that died in the pool."""

import pytest
from sqlalchemy import Engine, event, text
from sqlalchemy.exc import DBAPIError

from infra.postgres.client_deadlines import PING_SECONDS
from infra.postgres.polling import begin_with, poll
from infra.postgres.prepared_statements import keep_prepared_statements
from tests.workflow_support.harness import database_engine


def backend(connection):
    return connection.scalar(text("SELECT pg_backend_pid()"))


def test_a_poll_sends_no_ping_and_opens_no_transaction(engine: Engine, database_url: str) -> None:
    with database_engine(database_url) as polled, engine.connect() as observer:
        pid = poll(polled, backend)
        activity = text("SELECT query, state FROM pg_stat_activity WHERE pid = :pid").bindparams(pid=pid)
        at_checkout = poll(polled, lambda _session: observer.execute(activity).one())
        assert tuple(at_checkout) == ("SELECT pg_backend_pid()", "idle")


def test_a_dead_session_is_replaced_for_polls_and_for_transactions(engine: Engine, database_url: str) -> None:
    def terminate(pid):
        with engine.connect() as connection:
            assert connection.scalar(text("SELECT pg_terminate_backend(:pid, 10000)"), {"pid": pid})

    with database_engine(database_url) as polled:
        first = poll(polled, backend)
        terminate(first)
        second = poll(polled, backend)
        terminate(second)
        with polled.begin() as connection:
            assert backend(connection) not in {first, second}
            transaction = text("SELECT CAST(pg_current_xact_id() AS text)")
            assert connection.scalar(transaction) == connection.scalar(transaction)
        terminate(third := poll(polled, backend))
        with begin_with(polled, "SELECT pg_backend_pid()") as (connection, fourth):
            assert backend(connection) == fourth != third
            assert connection.scalar(transaction) == connection.scalar(transaction)
        # A session that dies later fails its transaction, which only the caller can repeat.
        with pytest.raises(DBAPIError), begin_with(polled, "SELECT pg_backend_pid()") as (_, pid):
            terminate(pid)


def test_query_sent_with_begin_is_part_of_the_transaction(database_url: str) -> None:
    query = "SELECT CAST(pg_current_xact_id() AS text), set_config('enable_seqscan', 'off', true)"
    status = text("SELECT pg_xact_status(CAST(:id AS xid8))")
    setting = text("SHOW enable_seqscan")
    with database_engine(database_url) as engine:
        keep_prepared_statements(engine)
        # Often enough for psycopg to prepare it, which a message of two statements does not allow.
        for _ in range(8):
            with begin_with(engine, query) as (connection, kept):
                assert connection.scalar(status, {"id": kept}) == "in progress"
                assert connection.scalar(setting) == "off"
        with pytest.raises(KeyError), begin_with(engine, query) as (_, undone):
            raise KeyError
        with engine.connect() as connection:
            assert [connection.scalar(status, {"id": id_}) for id_ in (kept, undone)] == [
                "committed",
                "aborted",
            ]
            assert connection.scalar(setting) == "on"


def test_only_a_transactions_first_query_uses_the_short_liveness_timeout(database_url: str) -> None:
    deadlines = []

    def note(_connection, cursor, *_):
        deadlines.append(cursor.connection.answer_seconds)

    with database_engine(database_url) as engine:
        event.listen(engine, "before_cursor_execute", note)
        with begin_with(engine, "SELECT 1") as (connection, _):
            backend(connection)
    first, second = deadlines
    assert first == PING_SECONDS < second
