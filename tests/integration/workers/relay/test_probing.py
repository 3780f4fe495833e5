"""Work waits only for messages that arrived before its cut-off time, even if a queue is never empty."""

from contextlib import closing
from datetime import timedelta
from types import SimpleNamespace

import pytest
from sqlalchemy import text
from structlog.testing import capture_logs

from infra.messaging import queue_progress
from infra.messaging.queue_progress import (
    NEVER,
    advance_watermarks,
    find_processed_until,
    new_lease,
    store_report,
)
from infra.postgres.deployment import ensure_day_length
from infra.postgres.engine import read_now
from infra.rabbitmq import declaring
from infra.rabbitmq.probes import UNCOUNTED, Probe, probe_message
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.queue_depth import QueueDepth
from infra.rabbitmq.session import Session
from tests.integration.infra.rabbitmq.rabbitmq_support import broker_version, depth, send, wait_until
from tests.workflow_support.harness import DAY_SECONDS, database_engine
from workers.relay import probing

QUEUE = "escrow.dispute"


def test_watermark_advances_in_a_backlog_but_never_past_an_unfinished_message(
    broker_url, database_url, monkeypatch
):
    """
    On RabbitMQ 4.3, later messages of default priority overtake the probe that advances the
    watermark. See workers/relay/probing.py.
    """
    monkeypatch.setattr(probing, "STALLED_SECONDS", 0)
    declaring.apply(broker_url, DAY_SECONDS)
    settings = SimpleNamespace(broker_url=broker_url, broker_requeue_seconds=140, publish_timeout_seconds=30)

    def report(consumer_report):
        with engine.begin() as connection:
            store_report(connection, consumer_report)

    def watermark():
        with engine.begin() as connection:
            advance_watermarks(connection)
            return find_processed_until(connection, [QUEUE])

    send(broker_url, "holdfast.deliver", QUEUE, *[b"earlier"] * 10)
    with (
        database_engine(database_url) as engine,
        closing(Publisher(broker_url)) as publisher,
        closing(
            Session(
                broker_url=broker_url,
                queue_name=QUEUE,
                prefetch=2,
                report_probe=report,
                lease=new_lease(engine, QUEUE, 140),
            )
        ) as session,
    ):
        with engine.begin() as connection:
            ensure_day_length(connection, DAY_SECONDS)
            connection.execute(text("UPDATE consumer_leases SET acquired_at = now() - interval '1 hour'"))
            moment = read_now(connection)
        prober = probing.Prober(SimpleNamespace(settings=settings, engine=engine, publisher=publisher))
        with capture_logs() as logs:
            wait_until(lambda: prober.probe({QUEUE: watermark()}))
        stalls = [line for line in logs if line["event"] == "work_waits_for_queue"]
        assert stalls[-1]["queue"] == QUEUE
        assert stalls[-1]["depth"] == 9
        assert len(stalls[-1]["silent"]) == 1
        overtaking = 5 if broker_version(broker_url) >= (4, 3) else 0
        send(broker_url, "holdfast.deliver", QUEUE, *[b"overtakes the probe"] * overtaking)
        send(broker_url, "holdfast.deliver", QUEUE, *[b"later"] * 30, priority=0 if overtaking else None)
        for _ in range(10 + overtaking):
            wait_until(lambda: session.pump(0.05) or session.delivered)
            assert watermark() < moment
            session.settle([session.delivered.popleft().tag])
        wait_until(lambda: session.pump(0.05) or watermark() >= moment)
        assert depth(broker_url, QUEUE) > 20


def test_watermark_waits_for_a_message_that_a_replaced_consumer_requeued(
    make_vhost, database_url, monkeypatch
):
    """The probes carry no consumer count, as in a backlog, so only leases show who is consuming."""
    monkeypatch.setattr(queue_progress, "RETURN_SECONDS", 0)
    monkeypatch.setattr("infra.rabbitmq.session._REPLY_SECONDS", 30)
    url = make_vhost()
    declaring.apply(url, DAY_SECONDS)
    reports = []

    def probe():
        with engine.begin() as connection:
            now = read_now(connection)
        publisher.publish([probe_message(QUEUE, Probe(now, now, UNCOUNTED))], timeout_s=30)
        return now

    def watermark():
        with engine.begin() as connection:
            store_report(connection, reports[-1])
            advance_watermarks(connection)
            return find_processed_until(connection, [QUEUE])

    def subscribe():
        return closing(
            Session(
                broker_url=url,
                queue_name=QUEUE,
                prefetch=10,
                report_probe=reports.append,
                lease=new_lease(engine, QUEUE, 140),
            )
        )

    send(url, "holdfast.deliver", QUEUE, b"dispute")
    with database_engine(database_url) as engine, closing(Publisher(url)) as publisher, subscribe() as old:
        with engine.begin() as connection:
            ensure_day_length(connection, DAY_SECONDS)
            connection.execute(text("DELETE FROM consumer_leases WHERE consumer_id <> :id"), {"id": old._id})
            connection.execute(text("UPDATE consumer_leases SET acquired_at = now() - interval '1 hour'"))
        # Its prefetch stays at one, so every probe goes to the new consumer.
        old._turn(30, lambda: bool(old.delivered))
        with subscribe() as new:
            # The first delivery widens the subscription, and may go unreported.
            probe()
            wait_until(lambda: new.pump(0.05) or new._consumer_tag == "holdfast-2")
            release_at = probe()
            wait_until(lambda: new.pump(0.05) or (reports and reports[-1].probe.observed_from == release_at))
            old.close()
            assert watermark() < release_at, "this probe has overtaken the dispute"
            wait_until(lambda: new.pump(0.05) or new.delivered)
            dispute = new.delivered.pop()
            later = probe()
            wait_until(lambda: new.pump(0.05) or new._probes)
            assert watermark() < release_at
            assert dispute.delivery.body == b"dispute"
            assert dispute.delivery.redelivered is True
            new.settle([dispute.tag])
            wait_until(lambda: new.pump(0.05) or reports[-1].probe.observed_from == later)
            assert watermark() == later


def test_probes_wait_a_bounded_time_for_quarantined_messages_to_be_recorded(
    make_vhost, database_url, monkeypatch
):
    """A quarantined message may be an unrouted dispute, which blocks no release until it is recorded."""
    url = make_vhost()
    declaring.apply(url, DAY_SECONDS)
    settings = SimpleNamespace(broker_url=url, broker_requeue_seconds=140, publish_timeout_seconds=30)
    send(url, "holdfast.unrouted", "dispute.opened", b"not recorded yet")
    wait_until(lambda: depth(url, "quarantine") == 1)
    with (
        database_engine(database_url) as engine,
        closing(Publisher(url)) as publisher,
        closing(
            Session(
                broker_url=url,
                queue_name=QUEUE,
                prefetch=2,
                report_probe=lambda _report: None,
                lease=new_lease(engine, QUEUE, 140),
            )
        ),
    ):
        prober = probing.Prober(SimpleNamespace(settings=settings, engine=engine, publisher=publisher))
        assert not prober.probe({QUEUE: NEVER})
        monkeypatch.setattr(probing, "_QUARANTINE_SECONDS", 0)
        assert prober.probe({QUEUE: NEVER})

        monkeypatch.setattr(probing, "_QUARANTINE_SECONDS", 3600)
        monkeypatch.setattr(probing, "_TAKE_OVER_AFTER", timedelta(hours=1))
        with engine.begin() as connection:
            assert not prober.probe({QUEUE: read_now(connection)}), "another relay has taken over"
        assert not prober.probe({QUEUE: NEVER}), "the message may be a new one"


@pytest.fixture
def flooded(make_vhost, database_url, monkeypatch):
    """Yield a prober whose quarantine is never empty, and a function that makes a round at a given second."""
    url = make_vhost()
    declaring.apply(url, DAY_SECONDS)
    settings = SimpleNamespace(broker_url=url, broker_requeue_seconds=140, publish_timeout_seconds=30)
    send(url, "holdfast.unrouted", "dispute.opened", b"not recorded yet")
    wait_until(lambda: depth(url, "quarantine") == 1)

    def probes_at(second):
        monkeypatch.setattr(probing, "time", SimpleNamespace(monotonic=lambda: second))
        return prober.probe({QUEUE: NEVER})

    with (
        database_engine(database_url) as engine,
        closing(Publisher(url)) as publisher,
        closing(
            Session(
                broker_url=url,
                queue_name=QUEUE,
                prefetch=100,
                report_probe=lambda _report: None,
                lease=new_lease(engine, QUEUE, 140),
            )
        ),
    ):
        prober = probing.Prober(SimpleNamespace(settings=settings, engine=engine, publisher=publisher))
        yield prober, probes_at


def test_probe_waits_for_the_quarantine_backlog_again_after_an_idle_hour(flooded):
    prober, probes_at = flooded
    assert not probes_at(0)
    assert [*map(probes_at, (60, 64, 68, 72))] == [False, False, False, True]
    assert not probes_at(120)
    prober.note_idle()
    assert [*map(probes_at, (3600, 3604, 3608, 3612))] == [False, False, False, True]


def test_wait_for_quarantined_messages_expires_even_if_probing_is_slow(flooded):
    _, probes_at = flooded
    with capture_logs() as logs:
        assert [second for second in range(0, 42, 6) if probes_at(second)] == [18, 36]
    by_event = {line["event"]: line for line in logs}
    assert by_event["quarantine_wait_expired"]["depth"] == 1
    assert by_event["work_waits_for_queue"]["quarantined"] == 1


def test_failed_queue_depth_checks_do_not_restart_the_wait_for_quarantined_messages(flooded, monkeypatch):
    prober, probes_at = flooded
    for second in (0, 4, 8):
        assert not probes_at(second)
        with monkeypatch.context() as patch:
            patch.setattr(prober, "_queues", QueueDepth(prober._process.settings.broker_url + "-missing"))
            assert not probes_at(second + 2)
    assert probes_at(12)


def test_second_relay_probes_a_queue_only_when_its_watermark_stalls(make_vhost, database_url, monkeypatch):
    url = make_vhost()
    declaring.apply(url, DAY_SECONDS)
    settings = SimpleNamespace(broker_url=url, broker_requeue_seconds=140, publish_timeout_seconds=30)
    reports = []
    with (
        database_engine(database_url) as engine,
        closing(Publisher(url)) as publisher,
        closing(
            Session(
                broker_url=url,
                queue_name=QUEUE,
                prefetch=100,
                report_probe=reports.append,
                lease=new_lease(engine, QUEUE, 140),
            )
        ) as session,
    ):
        process = SimpleNamespace(settings=settings, engine=engine, publisher=publisher)
        first = probing.Prober(process)
        second = probing.Prober(process)
        wait_until(lambda: session.pump(0.05) or (first.probe({QUEUE: NEVER}) and reports))
        watermarks = {QUEUE: reports[-1].probe.observed_from}

        with monkeypatch.context() as patch:
            patch.setattr(probing, "_TAKE_OVER_AFTER", timedelta(hours=1))
            assert not second.probe(watermarks)
            wait_until(lambda: session.pump(0.05) or first.probe(watermarks))
        wait_until(lambda: session.pump(0.05) or second.probe(watermarks))
