"""Data loss is detected at once when the database is behind the high-water mark kept in the broker."""

import time
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID

import pytest
import structlog
from msgspec import structs
from sqlalchemy import Engine, event, text

from accounting.actions.store import Action, record_actions
from infra.messaging.queue_progress import NEVER, store_report
from infra.postgres.engine import read_now
from infra.rabbitmq.mark_stream import MarksInMemory
from infra.rabbitmq.probes import Probe, ProbeReport
from infra.rabbitmq.topology import RETAINED_QUEUES
from tests.integration.workers.recovery.database_copies import Copies, declare_marks, losses, newest
from tests.workflow_support.events import order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.wal_functions import refuse_wal_function
from workers.ordering.store import PendingEvent, save_pending_events
from workers.payout.pauses.store import may_have_lost_data
from workers.recovery.data_loss_detection import HighWater
from workers.recovery.data_loss_store import declare_loss, end_losses
from workers.recovery.high_water_store import find_forgotten_actions, find_newest, find_server
from workers.recovery.replay.coverage import request_automatically
from workers.recovery.replay.store import find_processed_before_loss
from workers.relay.deferred_work import resume_commands


def book_an_order(engine: Engine) -> None:
    """Book an order, which emits an event to its shop."""
    harness = Harness(engine)
    try:
        harness.send_orders(order_paid(harness.a_shop(), order_data(splits={"s-1": 100})))
    finally:
        harness.close()


def record_an_action(engine: Engine, subject: str) -> None:
    with engine.begin() as connection:
        record_actions(connection, [Action("ada", "shop_key_revoked", subject, "stolen")])


def is_stopped(engine: Engine) -> bool:
    with engine.connect() as connection:
        return may_have_lost_data(connection)


def test_no_data_loss_is_reported_for_a_complete_database(copies: Copies) -> None:
    with copies.engine(copies.names[0]) as engine:
        first = copies.relay(engine)
        second = copies.relay(engine)
        assert not is_stopped(engine), "before the first mark there is nothing to compare"
        for relay in (first, second, first, first, second, copies.relay(engine)):
            book_an_order(engine)
            relay.compare_and_mark()
            assert not is_stopped(engine)
        assert losses(engine) == []


def test_idle_checkpoint_runs_eleven_statements(copies: Copies) -> None:
    statements = []
    with copies.engine(copies.names[0]) as engine:
        relay = copies.relay(engine)
        for _ in range(2):
            relay.compare_and_mark()
        event.listen(engine, "before_cursor_execute", lambda _c, _cursor, sql, *_: statements.append(sql))
        relay.compare_and_mark()
    assert len(statements) == 11


def test_checkpoint_deletes_those_that_have_expired(copies: Copies) -> None:
    with copies.engine(copies.names[0]) as engine:
        relay = copies.relay(engine)
        relay.compare_and_mark()
        with engine.begin() as connection:
            connection.execute(text("UPDATE high_water_marks SET at = at - interval '61 minutes'"))
        relay.compare_and_mark()
        relay.compare_and_mark()
        with engine.connect() as connection:
            assert connection.scalar(text("SELECT count(*) FROM high_water_marks")) == 2


@pytest.mark.parametrize("relay_survives", [True, False])
def test_restoring_an_older_copy_records_one_data_loss_with_its_time_span(
    copies: Copies, *, relay_survives: bool
) -> None:
    first = copies.names[0]
    with copies.engine(first) as engine:
        relay = copies.relay(engine)
        book_an_order(engine)
        record_an_action(engine, "before")
        relay.compare_and_mark()
        kept = newest(engine)
    older = copies.copy(first)
    with copies.engine(first) as engine:
        relay._engine = engine
        for subject in ("one", "two", "three"):
            book_an_order(engine)
            record_an_action(engine, subject)
            relay.compare_and_mark()
        lost = newest(engine)
    with copies.engine(older) as engine:
        if relay_survives:
            relay._engine = engine
        else:
            relay = copies.relay(engine)
        assert is_stopped(engine), "nothing goes to a bank before the first comparison"
        with structlog.testing.capture_logs() as logged:
            relay.compare_and_mark()
        [loss] = losses(engine)
        assert (loss.since, loss.until, loss.state) == (kept, lost, "open")
        assert loss.messages is not None
        assert loss.messages >= 3
        assert [action.subject for action in loss.actions or ()] == ["one", "two", "three"]
        assert "3 operator actions" in str(loss)
        assert [line["extent"] for line in logged if line["event"] == "database_forgot"] == [loss.extent]
        for _ in range(2):
            book_an_order(engine)
            relay.compare_and_mark()
            copies.relay(engine).compare_and_mark()
        assert losses(engine) == [loss], "a loss is found once"
        assert is_stopped(engine), "until it is ended"
        with engine.begin() as connection:
            assert end_losses(connection, by="ada", second="bob", why="replayed") == 1
        relay.compare_and_mark()
        copies.relay(engine).compare_and_mark()
        assert not is_stopped(engine)
        assert losses(engine) == []


@pytest.mark.parametrize(
    ("pending", "expected"), [((), "2026-01-02"), (["2026-01-01"], "2026-01-01"), ([None], None)]
)
def test_data_loss_records_the_restored_databases_processed_watermark(copies, pending, expected):
    first = copies.names[0]
    progress = "INSERT INTO queue_progress (queue, processed_until) VALUES (:queue, :at)"
    with copies.engine(first) as engine:
        with engine.begin() as connection:
            for day, queue in enumerate(RETAINED_QUEUES, start=2):
                connection.execute(text(progress), {"queue": queue, "at": f"2026-01-0{day}T00:00Z"})
            for day in pending:
                after = NEVER if day is None else datetime.fromisoformat(f"{day}T00:00Z")
                save_pending_events(
                    connection,
                    [
                        PendingEvent(
                            key=("/shops/a", "e"),
                            type="x",
                            queue="q",
                            signature="",
                            subjects=[],
                            arrived_after=after,
                        )
                    ],
                )
        copies.relay(engine).compare_and_mark()
    restored = copies.copy(first)
    with copies.engine(first) as engine:
        copies.relay(engine).compare_and_mark()
    with copies.engine(restored) as engine:
        with engine.begin() as connection:
            # What happens after the restore says nothing about the lost events.
            connection.execute(text("UPDATE queue_progress SET processed_until = now()"))
            connection.execute(text("DELETE FROM pending_events"))
        copies.relay(engine).compare_and_mark()
        with engine.connect() as connection:
            found = find_processed_before_loss(connection)
            server = find_server(connection)
            declare_loss(connection, server, since=server.now - timedelta(days=1))
            assert find_processed_before_loss(connection) is None
    assert found == (expected and datetime.fromisoformat(f"{expected}T00:00Z"))


def test_lost_operator_actions_are_unknown_unless_checkpoints_cover_the_whole_data_loss(
    copies: Copies,
) -> None:
    """
    The broker keeps checkpoints only for minutes, so they do not cover a restore to the previous
    day.
    """
    with copies.engine(copies.names[0]) as engine:
        copies.relay(engine).compare_and_mark()
        with engine.connect() as connection:
            kept = find_newest(connection)
            assert kept is not None
            later = [
                structs.replace(kept, at=kept.at + timedelta(seconds=s), actions=()) for s in (80, 160, 290)
            ]
            assert find_forgotten_actions(connection, kept, later[:2]) == []
            assert find_forgotten_actions(connection, kept, later) is None
            assert find_forgotten_actions(connection, kept, later[2:]) is None
            assert find_forgotten_actions(connection, None, later[:2]) is None
            assert find_forgotten_actions(connection, kept, [structs.replace(later[0], actions=None)]) is None


def test_split_brain_is_detected_by_both_databases(copies: Copies) -> None:
    first = copies.names[0]
    with copies.engine(first) as engine:
        copies.relay(engine).compare_and_mark()
    second = copies.copy(first)
    with copies.engine(first) as here, copies.engine(second) as there:
        relay_here = copies.relay(here)
        relay_there = copies.relay(there)
        for _ in range(3):
            relay_here.compare_and_mark()
            relay_there.compare_and_mark()
        for engine in (here, there):
            [loss] = losses(engine)
            assert loss.state == "open"
            assert is_stopped(engine)


def test_empty_database_with_broker_checkpoints_is_total_data_loss(
    copies: Copies, migrated_template: str
) -> None:
    with copies.engine(copies.names[0]) as engine:
        book_an_order(engine)
        copies.relay(engine).compare_and_mark()
    with copies.engine(copies.copy(migrated_template)) as engine:
        copies.relay(engine).compare_and_mark()
        [loss] = losses(engine)
        assert loss.since is None
        assert is_stopped(engine)


def test_missing_broker_checkpoints_stop_payouts_only_if_the_database_server_changed(
    copies: Copies, make_vhost: Any
) -> None:
    """
    An empty checkpoint stream cannot rule out data loss. A database server that wrote the last
    checkpoint itself has not been restored, so it is trusted.
    """
    first = copies.names[0]
    with copies.engine(first) as engine:
        copies.relay(engine).compare_and_mark()
    older = copies.copy(first)
    for name, stops in ((first, False), (older, True)):
        copies._broker_url = make_vhost()
        declare_marks(copies._broker_url)
        with copies.engine(name) as engine:
            with structlog.testing.capture_logs() as logged:
                copies.relay(engine).compare_and_mark()
            assert [line["event"] for line in logged][:1] == ["marks_lost"]
            assert is_stopped(engine) is stops
            assert len(losses(engine)) == stops


def test_altered_hash_chain_link_is_detected_as_data_loss(copies: Copies) -> None:
    """
    Editing past rows by hand leaves the checkpoints intact, so only the link's hash reveals the
    change.
    """
    with copies.engine(copies.names[0]) as engine:
        with engine.begin() as connection:
            connection.execute(
                text("""
                    INSERT INTO chain_links (link_id, previous_hash, digest, total_postings, sealed_at, hash,
                                             posting_ids, row_hashes)
                    VALUES (1, '', '', 0, clock_timestamp(), 'as-it-was', '{}', '{}')
                """)
            )
        copies.relay(engine).compare_and_mark()
        with engine.begin() as connection:
            connection.execute(text("SET LOCAL session_replication_role = replica"))
            connection.execute(text("UPDATE chain_links SET hash = 'as-it-is'"))
        copies.relay(engine).compare_and_mark()
        assert len(losses(engine)) == 1


def test_missing_checkpoint_stream_is_reported_once_and_used_when_it_appears(
    copies: Copies, make_vhost: Any
) -> None:
    copies._broker_url = make_vhost()
    with copies.engine(copies.names[0]) as engine:
        relay = copies.relay(engine)
        with structlog.testing.capture_logs() as logged:
            relay.compare_and_mark()
            relay.compare_and_mark()
        assert [line["event"] for line in logged] == ["marks_unavailable"]
        assert "topology apply" in logged[0]["problem"]
        assert not is_stopped(engine), "as before the update that brought the marks"
        declare_marks(copies._broker_url)
        with structlog.testing.capture_logs() as logged:
            relay.compare_and_mark()
        assert [line["event"] for line in logged] == ["marks_kept_again"]
        newest(engine)


def test_refused_wal_function_is_logged_once_and_loss_detection_still_works(copies: Copies) -> None:
    first = copies.names[0]
    with copies.engine(first) as engine:
        refuse_wal_function(engine, "pg_current_wal_insert_lsn", "55000")
    older = copies.copy(first)
    with copies.engine(first) as engine, structlog.testing.capture_logs() as logged:
        relay = copies.relay(engine)
        relay.compare_and_mark()
        relay.compare_and_mark()
    assert [line["event"] for line in logged] == ["wal_position_refused"]
    with copies.engine(older) as engine:
        copies.relay(engine).compare_and_mark()
        [loss] = losses(engine)
        assert loss.wal_bytes is None


@pytest.mark.parametrize(
    ("relay_survives", "is_complete", "stops"),
    [(True, True, False), (True, False, True), (False, True, True), (False, False, True)],
)
def test_without_streams_failover_stops_payouts_unless_a_surviving_relay_verifies_it(
    copies: Copies, *, relay_survives: bool, is_complete: bool, stops: bool
) -> None:
    first = copies.names[0]
    with copies.engine(first) as engine:
        relay = HighWater(engine, MarksInMemory())
        relay.compare_and_mark()
        HighWater(engine, MarksInMemory()).compare_and_mark()
        assert not is_stopped(engine), "a new relay on the same server finds no loss"
    second = copies.copy(first)
    if not is_complete:
        with copies.engine(first) as engine:
            relay._engine = engine
            relay.compare_and_mark()
    with copies.engine(second) as engine:
        relay._engine = engine
        (relay if relay_survives else HighWater(engine, MarksInMemory())).compare_and_mark()
        assert is_stopped(engine) == stops
        assert len(losses(engine)) == stops


def is_dispute_queue_processed(engine):
    """Let the queue's only consumer report that it is idle, and return whether releases may rely on that."""
    with engine.begin() as connection:
        now = read_now(connection)
        store_report(
            connection, ProbeReport("escrow.dispute", UUID(int=1), time.monotonic() - 60, Probe(now, now, 1))
        )
    harness = Harness(engine)
    try:
        _, watermarks = resume_commands(harness.transactions, replays_automatically=True)
    finally:
        harness.close()
    return watermarks.get("escrow.dispute") == now


@pytest.mark.parametrize("has_lost_data", [True, False])
def test_releases_wait_until_data_loss_is_ruled_out_or_replay_requested(copies, has_lost_data):
    first = copies.names[0]
    with copies.engine(first) as engine:
        copies.relay(engine).compare_and_mark()
        assert is_dispute_queue_processed(engine)
    promoted = copies.copy(first)
    if has_lost_data:
        with copies.engine(first) as engine:
            copies.relay(engine).compare_and_mark()
    with copies.engine(promoted) as engine:
        assert not is_dispute_queue_processed(engine)
        copies.relay(engine).compare_and_mark()
        assert is_dispute_queue_processed(engine) != has_lost_data
        with engine.begin() as connection:
            request_automatically(connection)
        assert is_dispute_queue_processed(engine)
