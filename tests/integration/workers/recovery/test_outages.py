"""Relays record an outage before any release that follows it."""

import socket
import time
from contextlib import closing
from datetime import timedelta
from types import SimpleNamespace
from uuid import UUID

import pytest
from sqlalchemy import event, text

from infra.messaging.queue_progress import store_report
from infra.postgres.engine import read_now
from infra.postgres.polling import poll
from infra.rabbitmq.mark_stream import MarksInMemory, MarksUnavailable
from infra.rabbitmq.probes import Probe, ProbeReport
from infra.rabbitmq.publisher import Publisher
from tests.integration.workers.recovery.database_copies import losses, newest
from tests.workflow_support.harness import Harness
from workers.escrow.interruptions.api_store import find_api_state
from workers.escrow.interruptions.store import find_interruptions, record_outage
from workers.recovery.data_loss_detection import HighWater
from workers.relay.api_check import ApiWatch
from workers.relay.deferred_work import resume_commands

# Long, so that the test's own slowness is no gap.
INTERVAL = timedelta(minutes=10)


class Marks(MarksInMemory):
    is_available = True

    def read(self):
        if not self.is_available:
            raise MarksUnavailable("the stream is missing")
        return []


def sql(engine, statement, **values):
    with engine.begin() as connection:
        connection.execute(text(statement), values)


def let_pass(engine, late_by_seconds):
    """Make the next checkpoint late; return the time of the last one."""
    sql(engine, "UPDATE high_water_marks SET at = at - :by", by=INTERVAL + timedelta(seconds=late_by_seconds))
    return newest(engine)


def starts(engine):
    with engine.connect() as connection:
        return [interruption["started_at"] for interruption in find_interruptions(connection)]


def may_release(engine):
    with engine.begin() as connection:
        now = read_now(connection)
        probe = Probe(now, now, 1)
        store_report(connection, ProbeReport("escrow.dispute", UUID(int=1), time.monotonic() - 60, probe))
    with closing(Harness(engine)) as harness:
        return resume_commands(harness.transactions, mark_interval=INTERVAL)[1].get("escrow.dispute") == now


@pytest.fixture
def fresh_engine(copies):
    with copies.engine(copies.names[0]) as engine:
        yield engine


@pytest.mark.parametrize(
    ("late_by_seconds", "has_restarted", "is_outage"),
    [(2, False, False), (11, False, True), (2, True, True), (-60, True, False)],
    ids=["slow relay", "hung server", "restart", "restart beside another relay"],
)
def test_a_gap_between_checkpoints_is_an_outage(fresh_engine, late_by_seconds, has_restarted, is_outage):
    engine = fresh_engine
    relay = HighWater(engine, Marks(), interval=INTERVAL)
    relay.compare_and_mark()
    last = let_pass(engine, late_by_seconds)
    assert may_release(engine) is (late_by_seconds < 0)
    (HighWater(engine, Marks(), interval=INTERVAL) if has_restarted else relay).compare_and_mark()
    assert starts(engine) == ([last] if is_outage else [])
    assert may_release(engine)


def test_unavailable_checkpoint_stream_is_recorded_as_one_outage_and_releases_continue(fresh_engine):
    engine = fresh_engine
    marks = Marks()
    relay = HighWater(engine, marks, interval=INTERVAL)
    relay.compare_and_mark()
    last = let_pass(engine, 2)
    for marks.is_available in (False, False, True):
        relay.compare_and_mark()
        assert starts(engine) == [last]
        assert may_release(engine) is True


def test_broker_outage_is_detected_without_streams(copies):
    with closing(Publisher(copies._broker_url)) as publisher:
        assert MarksInMemory(publisher).read() == []
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with (
            closing(Publisher(f"amqp://guest:guest@127.0.0.1:{closed.getsockname()[1]}/")) as publisher,
            pytest.raises(MarksUnavailable),
        ):
            MarksInMemory(publisher).read()


def test_restore_recovers_lost_outages_and_starts_one_at_the_last_checkpoint(copies):
    first = copies.names[0]
    with copies.engine(first) as engine:
        relay = copies.relay(engine)
        relay.compare_and_mark()
    restored = copies.copy(first)
    with copies.engine(first) as engine:
        relay._engine = engine
        with engine.begin() as connection:
            now = read_now(connection)
            record_outage(connection, now - timedelta(hours=2), now)
        sql(engine, "INSERT INTO release_pauses VALUES ('acme', :at, 'ada', '')", at=now - timedelta(hours=1))
        relay.compare_and_mark()
        checkpoint = newest(engine)
    with copies.engine(restored) as engine:
        copies.relay(engine).compare_and_mark()
        assert len(losses(engine)) == 1
        assert starts(engine) == [now - timedelta(hours=2), now - timedelta(hours=1), checkpoint]


def test_failed_api_check_is_not_recorded_until_restored_database_has_a_checkpoint(copies):
    first = copies.names[0]
    with copies.engine(first) as engine:
        copies.relay(engine).compare_and_mark()
        ApiWatch(engine, SimpleNamespace(check_url="api", find_problem=lambda: None)).check()
        before = poll(engine, find_api_state)
    with copies.engine(copies.copy(first)) as engine:
        watch = ApiWatch(engine, SimpleNamespace(check_url="api", find_problem=lambda: "status 503"))
        watch.check()
        assert poll(engine, find_api_state) == before
        copies.relay(engine).compare_and_mark()
        watch.check()
        assert poll(engine, find_api_state).problem == "status 503"


def test_api_check_runs_six_statements(fresh_engine):
    watch = ApiWatch(fresh_engine, SimpleNamespace(check_url="api", find_problem=lambda: None))
    watch.check()
    statements = []
    event.listen(fresh_engine, "before_cursor_execute", lambda _c, _cursor, sql, *_: statements.append(sql))
    watch.check()
    assert len(statements) == 6
