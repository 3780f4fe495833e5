"""Sessions to an unusable server are discarded, and every wait for a server has a timeout."""

import re
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from psycopg import errors
from sqlalchemy import Engine, text
from sqlalchemy.exc import DBAPIError, OperationalError

from holdfast.doctor.writes import try_writes
from infra.postgres import client_deadlines
from infra.postgres.client_deadlines import ServerSilent, most_overdue_seconds
from infra.postgres.clock import DatabaseClock
from infra.postgres.engine import create_database_engine, lift_time_outs
from infra.postgres.migrate import migrate
from infra.postgres.probe import ReadOnlyServer, must_be_the_primary
from infra.rabbitmq.availability import Availability
from infra.settings import Settings, load_settings
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.postgres_pair import PostgresPair
from workers.runtime.database_watch import DatabaseWatch
from workers.runtime.failures import wait_for_database

pytestmark = pytest.mark.release

DATABASE = "holdfast"


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgresPair]:
    with PostgresPair(tmp_path_factory.mktemp("pair")).running() as pair:
        pair.primary.create_database(DATABASE)
        migrate(pair.primary.url(DATABASE))
        pair.wait_until_caught_up()
        yield pair


def settings_of(pair: PostgresPair, *, statement_timeout_ms: int = 1_000, commit: float = 60.0) -> Settings:
    return load_settings(
        broker_url="amqp://nobody@127.0.0.1:9/",
        database_url=pair.url(DATABASE),
        encryption_key=ENCRYPTION_KEY,
        statement_timeout_ms=str(statement_timeout_ms),
        commit_timeout_seconds=str(commit),
    )


@contextmanager
def an_engine(
    pair: PostgresPair, *, statement_timeout_ms: int = 1_000, commit: float = 60.0
) -> Iterator[Engine]:
    settings = settings_of(pair, statement_timeout_ms=statement_timeout_ms, commit=commit)
    engine = create_database_engine(settings, application_name="tests")
    try:
        yield engine
    finally:
        engine.dispose()


@pytest.fixture
def short_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the client-side deadlines from five or ten seconds to about one."""
    monkeypatch.setattr("infra.postgres.engine.MARGIN_SECONDS", 0.2)
    for place in ("client_deadlines", "engine", "probe"):
        monkeypatch.setattr(f"infra.postgres.{place}.PING_SECONDS", 1.0)
    monkeypatch.setattr(client_deadlines, "_ALIVE_SECONDS", 2)


WRITE = text(
    "INSERT INTO outbox (queue, command, arguments, next_attempt_at) VALUES ('q', 'c', '{}', 'infinity')"
)


def server_of(engine: Engine) -> int:
    with engine.connect() as connection:
        return int(connection.execute(text("SELECT inet_server_port()")).scalar_one())


def sessions_of(engine: Engine, count: int = 2) -> set[int]:
    """Return the backend pids of `count` sessions of the pool."""
    with ExitStack() as leaving:
        connections = [leaving.enter_context(engine.connect()) for _ in range(count)]
        return {
            connection.execute(text("SELECT pg_backend_pid()")).scalar_one() for connection in connections
        }


def writes(engine: Engine) -> None:
    with engine.begin() as connection:
        connection.execute(WRITE)


def test_pool_is_discarded_after_a_write_hits_a_read_only_server(pair: PostgresPair) -> None:
    """The pool's other sessions are connected to the same server, although they have seen no error."""
    with an_engine(pair) as engine:
        before = sessions_of(engine)
        with pair.read_only(), pytest.raises(DBAPIError) as raised:
            writes(engine)
        assert isinstance(raised.value.orig, errors.ReadOnlySqlTransaction)
        assert raised.value.connection_invalidated
        writes(engine)
        assert not before & sessions_of(engine)


def test_database_counts_as_recovered_only_when_it_accepts_writes(pair: PostgresPair) -> None:
    with an_engine(pair) as engine, ThreadPoolExecutor(1) as waiting:
        with pair.read_only():
            back = waiting.submit(wait_for_database, engine, threading.Event())
            with psycopg.connect(pair.primary.url(DATABASE)) as reading:
                reading.execute("SELECT 1")
            time.sleep(1)
            assert not back.done()
        assert back.result(20), "it was away"
        assert not wait_for_database(engine, threading.Event())


def test_recovery_probe_keeps_waiting_while_the_disk_is_full(pair: PostgresPair) -> None:
    """
    The probe writes a large row, because a small write can still succeed on a full disk. A trigger
    simulates the full disk by raising error 53100 for any row larger than one page.
    """
    with an_engine(pair) as engine, ThreadPoolExecutor(1) as waiting:
        full = """
            CREATE FUNCTION disk_is_full() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                IF length(NEW.arguments::text) > 8192 THEN
                    RAISE EXCEPTION 'could not extend file' USING ERRCODE = '53100';
                END IF;
                RETURN NEW;
            END $$;
            CREATE TRIGGER disk_is_full BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION disk_is_full()
        """
        with psycopg.connect(pair.primary.url(DATABASE), autocommit=True) as owner:
            owner.execute(full)
            back = waiting.submit(wait_for_database, engine, threading.Event())
            time.sleep(1)
            assert not back.done()
            owner.execute("DROP FUNCTION disk_is_full CASCADE")
        assert back.result(20)


def test_reader_also_disconnects_from_a_server_that_turned_read_only(pair: PostgresPair) -> None:
    """The exporter never writes, so no error would reveal that it is reading a former primary."""
    with an_engine(pair) as engine:
        before = sessions_of(engine, 1)
        with engine.connect() as connection:
            must_be_the_primary(connection)
        assert sessions_of(engine, 1) == before
        with pair.read_only(), pytest.raises(ReadOnlyServer), engine.connect() as connection:
            must_be_the_primary(connection)
        assert not before & sessions_of(engine, 1)


def test_idle_process_detects_a_read_only_server(pair: PostgresPair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("workers.runtime.database_watch._ASK_SECONDS", 0.1)
    availability = Availability()
    stopping = threading.Event()
    with an_engine(pair) as engine:
        watch = DatabaseWatch(engine, availability, stopping)
        thread = threading.Thread(target=watch.run)
        thread.start()
        try:
            with pair.read_only():
                wait_until(lambda: not availability.open, timeout_s=20)
                assert watch.problem is not None
                assert "25006 ReadOnlySqlTransaction: the server is read-only" in watch.problem
            wait_until(lambda: availability.open, timeout_s=20)
            assert watch.problem is None
        finally:
            stopping.set()
            thread.join()


def test_check_for_writes_reads_the_clock_even_if_it_fails(pair: PostgresPair) -> None:
    with an_engine(pair) as engine, pair.read_only():
        clock = DatabaseClock(engine, max_offset_seconds=30, machine_time=lambda: 0.0)
        assert DatabaseWatch(engine, Availability(), threading.Event(), clock=clock)._ask() is not None
    assert "behind the database's" in str(clock.problem)


def test_doctor_tries_a_write_and_rolls_it_back(pair: PostgresPair) -> None:
    with an_engine(pair) as engine:
        with engine.connect() as connection:
            assert try_writes(connection, settings_of(pair)).ok
        with pair.read_only(), engine.connect() as connection:
            found = try_writes(connection, settings_of(pair))
        assert not found.ok
        assert "25006" in found.detail
        assert "HOLDFAST_DATABASE_URL" in found.remedy
        with engine.connect() as connection:
            assert (
                connection.execute(text("SELECT count(*) FROM outbox WHERE queue = 'probe'")).scalar_one()
                == 0
            )


def test_commit_keeps_waiting_for_a_frozen_synchronous_standby(
    pair: PostgresPair, short_deadlines: None
) -> None:
    """The primary is healthy, but must not confirm a commit until the standby has stored it too."""
    pair.make_synchronous()
    with an_engine(pair, commit=60.0) as engine, ThreadPoolExecutor(1) as committing:
        engine.connect().close()
        pair.freeze(pair.standby)
        try:
            committed = committing.submit(writes, engine)
            # Longer than any statement is waited for.
            time.sleep(4)
            assert not committed.done()
            assert most_overdue_seconds() == 0
        finally:
            pair.thaw(pair.standby)
        committed.result(20)


def test_commit_fails_after_the_configured_commit_timeout(pair: PostgresPair, short_deadlines: None) -> None:
    pair.make_synchronous()
    with an_engine(pair, commit=2.0) as engine, an_engine(pair) as patient:
        engine.connect().close()
        pair.freeze(pair.standby)
        try:
            with patient.connect() as connection:
                commits = try_writes(connection, settings_of(pair))
            assert not commits.ok
            assert "synchronous standby" in commits.detail
            with pytest.raises(OperationalError) as raised:
                writes(engine)
        finally:
            pair.thaw(pair.standby)
    assert isinstance(raised.value.orig, ServerSilent)
    pair.primary.run("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")


def test_statement_without_a_timeout_waits_while_the_server_is_alive(
    pair: PostgresPair, short_deadlines: None
) -> None:
    """An audit of a large ledger takes minutes, and a migration hours."""
    with an_engine(pair) as engine, ThreadPoolExecutor(1) as waiting:
        with engine.connect() as auditing:
            lift_time_outs(auditing)
            assert auditing.execute(text("SELECT 1 FROM pg_sleep(3)")).scalar_one() == 1
            assert most_overdue_seconds() == 0
            pair.freeze(pair.primary)
            try:
                dead = waiting.submit(auditing.execute, text("SELECT 2")).exception(20)
            finally:
                pair.thaw(pair.primary)
            assert isinstance(dead, OperationalError)
            assert isinstance(dead.orig, ServerSilent)
        with engine.connect() as working, pytest.raises(DBAPIError) as late:
            working.execute(text("SELECT pg_sleep(3)"))
        assert isinstance(late.value.orig, errors.QueryCanceled), "the next one has its time-out again"


def test_unresponsive_host_is_tried_once_and_skipped_by_later_sessions(pair: PostgresPair) -> None:
    """Otherwise `holdfast doctor`, with a session for each check, would report a healthy primary as hung."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ports = f"port={silent.getsockname()[1]},{pair.primary.port}"
        url = re.sub(r"port=\d+,\d+", ports, pair.url(DATABASE))
        engine = create_database_engine(
            settings_of(pair).model_copy(update={"database_url": url}), application_name="tests"
        )
        assert len(sessions_of(engine, 3)) == 3
        engine.dispose()
        silent.settimeout(0)
        silent.accept()[0].close()
        with pytest.raises(BlockingIOError):
            silent.accept()


def test_frozen_primary_times_out_and_the_promoted_server_is_used(
    pair: PostgresPair, short_deadlines: None
) -> None:
    old = pair.primary
    with an_engine(pair) as engine, ThreadPoolExecutor(2) as waiting:
        with engine.connect() as working, engine.connect() as committing:
            assert server_of(engine) == old.port
            committing.execute(WRITE)
            working.execute(text("SELECT 1"))
            pair.freeze(old)
            began = time.monotonic()
            statement = waiting.submit(working.execute, text("SELECT 2"))
            commit = waiting.submit(committing.commit)
            pair.promote()
            for waits in (statement, commit):
                error = waits.exception(20)
                assert isinstance(error, OperationalError)
                assert isinstance(error.orig, ServerSilent)
                assert error.connection_invalidated
            assert time.monotonic() - began < 12
        # The old one comes first in the URL, and takes connections still.
        assert server_of(engine) == pair.primary.port
        writes(engine)
    pair.thaw(old)
