"""A replay begins at the oldest message that the database lacks, however long ago it arrived."""

import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from time import monotonic
from typing import Any
from uuid import UUID

import pika
import psycopg
import pytest
from sqlalchemy import Engine, event, text
from sqlalchemy.exc import OperationalError

from infra.messaging.queue_progress import store_report
from infra.postgres.engine import create_database_engine, read_now
from infra.rabbitmq import declaring
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.kept_inbound import KeptReader
from infra.rabbitmq.probes import Probe, ProbeReport
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import KEPT_FOR_A_DAY, RETAINED_QUEUES
from infra.settings import Settings
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.events import dispute_opened, fresh, order_data, register_signers
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY
from workers.escrow.interruptions.store import is_paused
from workers.ordering.replay_store import find_all_processed_until, find_release_limit
from workers.recovery.replay import extent as replay_extent
from workers.recovery.replay import store as replays
from workers.recovery.replay.finding_store import find_open_findings
from workers.recovery.replay.lease import Lease, ReplayStopped
from workers.recovery.replay.runner import replay_next
from workers.relay import deferred_work
from workers.relay.loops import build_loops
from workers.runtime.process import WorkerProcess, assemble

_QUEUE = "payment.intake"
_WITHDRAWALS = "payout.withdrawal"


@dataclass
class Site:
    """A relay, its database, and a broker whose queues nobody reads."""

    process: WorkerProcess
    engine: Engine
    broker_url: str
    bodies: list[bytes] = field(default_factory=list)

    def publish(self, type_: str = "order.paid", **data: Any) -> str:
        """Publish an event, by default an order, that no worker processes; return its id."""
        event_id = fresh("e")
        envelope = {
            "specversion": "1.0",
            "id": event_id,
            "source": "/shops/acme",
            "type": type_,
            "time": "2026-12-01T08:00:00Z",
            "data": data or {"order_id": event_id},
        }
        self.publish_body(type_, json.dumps(envelope).encode())
        return event_id

    def publish_body(self, type_: str, body: bytes, headers: dict[str, str] | None = None) -> None:
        with BrokerConnection(pika.URLParameters(self.broker_url)) as connection:
            channel = connection.channel()
            properties = pika.BasicProperties(
                content_type="application/cloudevents+json", message_id="m", headers=headers
            )
            channel.basic_publish("holdfast.inbound", type_, body, properties, mandatory=True)
        self.bodies.append(body)

    def add_to_inbox(self, event_id: str, at: str = "now") -> None:
        self.write(
            """
            INSERT INTO inbox (source, event_id, type, received_at, content_hash)
            VALUES ('/shops/acme', :id, 'order.paid', CAST(:at AS timestamptz), '\\x00')
            """,
            id=event_id,
            at=at,
        )

    def record(self, body: bytes) -> None:
        self.write(
            """
            INSERT INTO recorded_messages (record_id, kind, queue, exchange, routing_key, headers, body,
                                           fingerprint, reason, detail)
            VALUES (gen_random_uuid(), 'quarantine', 'quarantine', 'holdfast.quarantine', 'order.paid', '{}',
                    :body, sha256(:body), 'invalid_signature', '')
            """,
            body=body,
        )

    def write(self, statement: str, **values: Any) -> None:
        with self.engine.begin() as connection:
            connection.execute(text(statement), values)

    def time_after_all_messages(self) -> datetime:
        """Return a time after every message. AMQP has whole seconds, and a stream seeks by chunk."""
        came = len(self.bodies)
        reader = KeptReader(self.broker_url, KEPT_FOR_A_DAY.queue.name)

        def find() -> datetime | None:
            with self.engine.begin() as connection:
                now: datetime = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
            self.add_to_inbox(self.publish(), at="epoch")
            first = reader.find_first(now)
            return now if first is not None and first >= came else None

        return wait_until(find, timeout_s=20)

    def replayed(self, wanted: int) -> list[str]:
        """Replay from now, with no margin; return the published ids, or the bodies of unreadable messages."""
        now = self.time_after_all_messages()
        with BrokerConnection(pika.URLParameters(self.broker_url)) as connection:
            connection.channel().queue_purge(_QUEUE)
        with self.engine.begin() as connection:
            assert replays.ask_for_replay(connection, since=now, asked_by="ada", why="restored")
        stopping = threading.Event()
        replaying = threading.Thread(target=replay_next, args=(self.process, stopping))
        replaying.start()
        try:
            wait_until(lambda: self._count() >= wanted, timeout_s=90)
        finally:
            stopping.set()
            replaying.join(30)
        return self._fetch()

    def _count(self, queue: str = _QUEUE) -> int:
        with BrokerConnection(pika.URLParameters(self.broker_url)) as connection:
            return int(connection.channel().queue_declare(queue, passive=True).method.message_count)

    def resume_replay(self, queue: str = _WITHDRAWALS, *, next_offset: int = 1) -> str:
        """Resume at an offset, as another relay left it; return the pass in which a message is queued."""
        with BrokerConnection(pika.URLParameters(self.broker_url)) as connection:
            connection.channel().queue_purge(queue)
        with self.engine.begin() as connection:
            since = datetime.now(UTC) - timedelta(hours=1)
            assert replays.ask_for_replay(connection, since=since, asked_by="ada", why="restored")
            replay = replays.find_newest_replay(connection)
            assert replay is not None
            last = len(self.bodies) - 1
            replays.begin_replay(
                connection, replay.replay_id, first_offset=0, last_offset=last, is_complete=True
            )
            replays.advance_replay(
                connection, replay.replay_id, replays.ReplayProgress(next_offset=next_offset)
            )
        stopping = threading.Event()
        replaying = threading.Thread(target=replay_next, args=(self.process, stopping))
        replaying.start()
        try:
            wait_until(lambda: self._count(queue), timeout_s=90)
            with self.engine.connect() as connection:
                return replays.find_replay(connection, replay.replay_id).state.value
        finally:
            stopping.set()
            replaying.join(30)

    def _fetch(self) -> list[str]:
        found: list[str] = []
        with BrokerConnection(pika.URLParameters(self.broker_url)) as connection:
            channel = connection.channel()
            while (got := channel.basic_get(_QUEUE, auto_ack=True))[2] is not None:
                found.append(json.loads(got[2])["id"] if got[2].endswith(b"}") else got[2].decode())
        return found


@pytest.fixture
def site(database_url: str, make_vhost: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    # What these tests publish came a moment ago, and before the margin all the same.
    monkeypatch.setattr(replay_extent, "MARGIN", timedelta(0))
    broker_url = make_vhost()
    declaring.apply(broker_url, DAY_SECONDS)
    settings = Settings.model_validate(
        {
            "broker_url": broker_url,
            "database_url": database_url,
            "encryption_key": ENCRYPTION_KEY,
            "protection_day_seconds": DAY_SECONDS,
        }
    )
    engine = create_database_engine(settings, application_name="relay")
    publisher = Publisher(broker_url)
    try:
        yield Site(assemble(settings, engine, publisher), engine, broker_url)
    finally:
        publisher.close()
        with engine.begin() as connection:
            for table in ("replays", "forgotten", "queue_progress", "probe_reports", "release_pauses"):
                connection.execute(text(f"DELETE FROM {table}"))
        engine.dispose()


def test_lost_message_processed_long_after_arrival_is_replayed(site: Site) -> None:
    """
    The lost message kept failing for longer than the replay's safety margin, while the messages
    before and after it were processed at once.
    """
    known, lost_in_restore, also_known, late = (site.publish() for _ in range(4))
    for event_id in (known, also_known):
        site.add_to_inbox(event_id)
    assert site.replayed(2) == [lost_in_restore, late]


def test_replay_skips_messages_before_the_processed_watermark(site):
    """The first message is not in the inbox, so the replay would republish it if it started too early."""
    site.publish()
    processed_until = site.time_after_all_messages()
    lost = site.publish()
    site.write(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server, processed_until)"
        " VALUES (gen_random_uuid(), now(), '{}', :at)",
        at=processed_until,
    )
    assert site.replayed(1) == [lost]


def test_idle_queues_watermarks_are_still_refreshed(site, monkeypatch):
    """
    Otherwise, if no work waits for a queue, its watermark would stay where it was when the relay
    started.
    """
    with site.engine.begin() as connection:
        now = read_now(connection)
        for queue in RETAINED_QUEUES:
            store_report(connection, ProbeReport(queue, UUID(int=1), monotonic() - 60, Probe(now, now, 1)))
    work = deferred_work.DeferredWork(site.process)
    found = []
    for seconds in (300, 0):
        monkeypatch.setattr(deferred_work, "_REFRESH_SECONDS", seconds)
        work.run_once()
        with site.engine.connect() as connection:
            found.append(find_all_processed_until(connection))
    assert found == [None, now]


@pytest.mark.release
def test_old_lost_message_whose_id_was_reused_is_reported(site):
    event_id = site.publish("order.cancelled", order_id="o-1")
    since = site.time_after_all_messages()
    site.add_to_inbox(event_id)
    with site.engine.begin() as connection:
        assert replays.ask_for_replay(connection, since=since, asked_by="ada", why="restored")
    assert replay_next(site.process, threading.Event())
    with site.engine.connect() as connection:
        assert [finding.lost.event_id for finding in find_open_findings(connection)] == [event_id]
        assert replays.find_newest_replay(connection).not_taken == 1


def test_replay_is_incomplete_if_its_first_message_has_expired(site):
    """
    Offset 0 holds a marker from an earlier search of the stream, so a replay that starts there
    finds no message, as if the message had expired.
    """
    reader = KeptReader(site.broker_url, KEPT_FOR_A_DAY.queue.name)
    reader.find_end()
    site.add_to_inbox(site.publish())
    request_replay(site)
    with site.engine.begin() as connection:
        replay_id = replays.find_newest_replay(connection).replay_id
        replays.begin_replay(connection, replay_id, first_offset=0, last_offset=1, is_complete=True)
    assert replay_next(site.process, threading.Event())
    with site.engine.connect() as connection:
        assert not replays.find_newest_replay(connection).is_complete
        assert is_paused(connection, None)


def test_replay_pauses_releases_before_it_publishes_if_the_stream_is_too_short(site):
    site.publish()
    request_replay(site)
    stopping = threading.Event()
    replaying = threading.Thread(target=replay_next, args=(site.process, stopping))
    replaying.start()
    try:
        wait_until(lambda: site._count() == 2, timeout_s=90)
    finally:
        stopping.set()
        replaying.join(30)
    with site.engine.connect() as connection:
        assert replays.find_newest_replay(connection).finished_at is None
        assert is_paused(connection, None)


def test_messages_recorded_as_unreadable_or_forged_are_not_replayed_forever(site: Site) -> None:
    forged = site.publish()
    lost_in_restore = site.publish()
    site.record(site.bodies[0])
    assert site.replayed(1) == [lost_in_restore]
    assert forged != lost_in_restore


@pytest.mark.release
def test_an_unreadable_message_is_replayed_if_its_quarantine_record_was_lost(site):
    for body in (b'{"recorded', b'{"lost'):
        site.publish_body("order.paid", body)
    site.record(b'{"recorded')
    order = site.publish()
    assert site.replayed(2) == ['{"lost', order]


@pytest.mark.parametrize("is_forged", [False, True])
def test_only_an_authentic_messages_timestamp_lets_the_replay_release_later_holds(site, harness, is_forged):
    shop = harness.a_shop()
    message = dispute_opened(shop, order_data(), dispute_id="d-1").message
    with site.engine.begin() as connection:
        register_signers(connection)
    headers = {
        "webhook-id": message.webhook_id,
        "webhook-timestamp": str(message.timestamp - is_forged),
        "webhook-signature": message.signature,
    }
    site.publish_body("dispute.opened", message.body, headers)
    first_limit = request_replay(site)
    stopping = threading.Event()
    replaying = threading.Thread(target=replay_next, args=(site.process, stopping))
    replaying.start()
    try:
        wait_until(lambda: site._count("escrow.dispute") == 2, timeout_s=90)
    finally:
        stopping.set()
        replaying.join(30)
    with site.engine.connect() as connection:
        limit = find_release_limit(connection)
    assert limit == (first_limit if is_forged else datetime.fromtimestamp(message.timestamp, UTC))


def test_deferred_withdrawal_does_not_delay_the_replay_of_the_orders_around_it(site):
    request = {"seller_id": fresh("s"), "currency": "EUR", "amount": 100}
    site.publish("withdrawal.requested", withdrawal_id="w-1", **request)
    before = site.publish()
    site.publish("withdrawal.requested", withdrawal_id="w-2", **request)
    after = site.publish()
    assert site.replayed(2) == [before, after]


def test_withdrawal_order_is_kept_when_another_relay_resumes_the_replay(site: Site) -> None:
    """
    Otherwise the second withdrawal would take the money of the first, which was accepted before the
    restore and may have been paid.
    """
    seller = fresh("s")
    of_seller = {"seller_id": seller, "currency": "EUR"}
    site.publish("withdrawal.requested", withdrawal_id="w-1", amount=10_000, **of_seller)
    site.publish("withdrawal.requested", withdrawal_id="w-2", amount=5_000, **of_seller)
    site.write(
        "INSERT INTO available_balances (shop_id, seller_id, currency, available_minor)"
        " VALUES ('acme', :seller, 'EUR', 5000)",
        seller=seller,
    )
    try:
        assert site.resume_replay() == "deferred"
    finally:
        site.write("DELETE FROM available_balances WHERE seller_id = :seller", seller=seller)


@pytest.mark.parametrize("next_offset", [0, 1])
def test_password_change_waits_for_an_earlier_unfunded_withdrawal(site, next_offset):
    seller = fresh("s")
    site.publish("withdrawal.requested", withdrawal_id="w-1", seller_id=seller, currency="EUR", amount=100)
    site.publish("seller.password_changed", seller_id=seller)
    assert site.resume_replay("payout.seller", next_offset=next_offset) == "deferred"


def a_held_withdrawal(site, harness, available):
    """Book a withdrawal that is in the stream too, after the restore point of the next replay."""
    platform = harness.platform(harness.a_shop())
    event = platform.withdraws(harness.a_seller(platform, available=available), 100)
    site.publish_body(event.envelope.type, event.message.body)
    harness.book_withdrawals(event)


@pytest.mark.parametrize(("available", "published_in"), [(100, "in_order"), (0, "deferred")])
def test_replay_republishes_an_undecided_withdrawal_whether_or_not_it_is_funded(
    site, harness, available, published_in
):
    a_held_withdrawal(site, harness, available)
    assert site.resume_replay(next_offset=0) == published_in
    site.write("DELETE FROM replays")
    harness.run()


@pytest.mark.release
def test_replay_keeps_awaiting_an_undecided_withdrawal(site, harness):
    """No worker reads the queue in this test."""
    a_held_withdrawal(site, harness, available=100)
    request_replay(site)
    stopping = threading.Event()
    looks = []

    @event.listens_for(site.engine, "before_cursor_execute")
    def stop_after_three_looks(_connection, _cursor, statement, *_):
        if "AS g (source, id)" in statement and "pending_events" in statement:
            looks.append(statement)
        if len(looks) == 3:
            stopping.set()

    assert not replay_next(site.process, stopping)
    site.write("DELETE FROM replays")
    harness.run()


def request_replay(site: Site) -> datetime:
    """Request a replay, and return its first release limit."""
    with site.engine.begin() as connection:
        since = datetime.now(UTC) - timedelta(hours=1)
        assert replays.ask_for_replay(connection, since=since, asked_by="ada", why="restored")
        return find_release_limit(connection)


def lease(site: Site, seconds: float = 60) -> tuple[replays.Replay, datetime] | None:
    with site.engine.begin() as connection:
        return replays.lease_replay(connection, lease_seconds=seconds)


@pytest.mark.release
def test_relay_keeps_consuming_during_a_replay_right_after_an_outage(site: Site) -> None:
    """
    A replay follows every failover. It waits for the relay's own consumers to record forged
    messages, so those consumers must keep running.
    """
    site.publish()
    request_replay(site)
    failures = [OperationalError("SELECT", {}, psycopg.OperationalError("connection refused"))]

    @event.listens_for(site.engine, "before_cursor_execute")
    def fail_once(*_: object) -> None:
        if failures:
            raise failures.pop()

    stopping = threading.Event()
    [loop] = [thread for thread in build_loops(site.process, stopping) if thread.name == "replay"]
    loop.start()
    try:
        wait_until(lambda: site._count() == 2, timeout_s=90)
        assert site.process.broker.availability.open
        assert lease(site) is None, "one relay at a time"
    finally:
        stopping.set()
        loop.join(30)
    assert lease(site) is not None, "a relay that stops hands the replay over at once"


def test_a_relay_that_lost_its_lease_records_no_progress(site: Site) -> None:
    request_replay(site)
    replay, expired = lease(site, seconds=0)
    assert lease(site) is not None
    progress = replays.ReplayProgress(next_offset=7)
    with Lease(site.engine, replay.replay_id, expired) as former, pytest.raises(ReplayStopped):
        former.write(lambda connection: replays.advance_replay(connection, replay.replay_id, progress))
    with site.engine.connect() as connection:
        assert replays.find_replay(connection, replay.replay_id).next_offset is None
    assert lease(site) is None, "the new holder keeps its lease"


@pytest.mark.release
def test_replay_lease_is_renewed_in_the_background_for_short_periods(site: Site) -> None:
    """The lease is short because, if the relay is killed, the replay stalls until the lease expires."""
    request_replay(site)
    replay, held_until = lease(site, seconds=0)

    def seconds_left() -> float | None:
        with site.engine.connect() as connection:
            left = connection.scalar(text("SELECT leased_until - clock_timestamp() FROM replays"))
        return left.total_seconds() if left > timedelta(0) else None

    with Lease(site.engine, replay.replay_id, held_until):
        assert wait_until(seconds_left, timeout_s=90) <= 5


def test_replay_progress_without_a_timestamp_does_not_change_which_holds_are_releasable(site):
    first_limit = request_replay(site)
    with site.engine.begin() as connection:
        replay = replays.find_newest_replay(connection)
        replays.advance_replay(connection, replay.replay_id, replays.ReplayProgress(next_offset=7))
        assert find_release_limit(connection) == first_limit
