"""A queue's watermark advances only when every consumer that a probe counted has reported."""

import time
from datetime import timedelta
from uuid import uuid4

import pytest
from sqlalchemy import text

from infra.messaging.queue_progress import (
    NEVER,
    advance_watermarks,
    count_lease_holders,
    delete_old_reports,
    find_processed_until,
    store_lease,
    store_report,
)
from infra.postgres.deployment import ensure_day_length
from infra.rabbitmq.probes import UNCOUNTED, Probe, ProbeReport
from tests.workflow_support.harness import DAY_SECONDS, database_engine


@pytest.fixture
def connection(database_url):
    with database_engine(database_url) as engine, engine.connect() as connection:
        yield connection


def observed(connection, seconds_ago, consumers):
    at = connection.scalar(text("SELECT clock_timestamp()")) - timedelta(seconds=seconds_ago)
    return Probe(at, at + timedelta(milliseconds=1), consumers)


def report(connection, probe, *, subscribed_seconds_ago=1000, consumer=None):
    """Store a report and return the watermark after it."""
    subscribed_at = time.monotonic() - subscribed_seconds_ago
    store_report(connection, ProbeReport("q", consumer or uuid4(), subscribed_at, probe))
    advance_watermarks(connection)
    return find_processed_until(connection, ["q"])


def test_watermark_advances_only_after_every_consumer_has_reported_the_probe(connection):
    probe = observed(connection, 100, consumers=2)
    consumer = uuid4()
    assert report(connection, probe, consumer=consumer) == NEVER
    assert report(connection, probe, consumer=consumer) == NEVER
    assert report(connection, probe) == probe.observed_from


def test_report_from_consumer_that_subscribed_after_probe_does_not_advance_watermark(connection):
    probe = observed(connection, 100, consumers=2)
    report(connection, probe)
    assert report(connection, probe, subscribed_seconds_ago=50) == NEVER


def test_watermark_follows_the_slowest_consumer(connection):
    earlier = observed(connection, 200, consumers=2)
    later = observed(connection, 100, consumers=2)
    assert report(connection, later) == NEVER
    assert report(connection, earlier) == earlier.observed_from


def test_watermark_in_the_future_is_ignored_and_replaced(connection):
    connection.execute(text("INSERT INTO queue_progress VALUES ('q', now() + interval '1 day')"))
    assert find_processed_until(connection, ["q"]) == NEVER
    probe = observed(connection, 100, consumers=1)
    assert report(connection, probe) == probe.observed_from
    assert find_processed_until(connection, ["q", "never probed"]) == NEVER


def lease(connection, *, acquired_seconds_ago=1000, expired_seconds_ago=-100):
    """Return the id of a consumer with such a lease."""
    ensure_day_length(connection, DAY_SECONDS)
    store_lease(connection, "q", consumer := uuid4())
    connection.execute(
        text("""
            UPDATE consumer_leases SET acquired_at = now() - make_interval(secs => :acquired),
                                       expires_at = now() - make_interval(secs => :expired)
            WHERE consumer_id = :id
        """),
        {"id": consumer, "acquired": acquired_seconds_ago, "expired": expired_seconds_ago},
    )
    return consumer


def test_watermark_waits_for_a_crashed_consumer_only_until_its_lease_expires(connection):
    alive = lease(connection)
    _crashed = lease(connection, expired_seconds_ago=50)
    before = observed(connection, 60, consumers=2)
    after = observed(connection, 40, consumers=2)
    assert report(connection, before, consumer=alive) == NEVER
    assert report(connection, after, consumer=alive) == after.observed_from


def test_watermark_waits_for_a_hung_consumer_whose_lease_is_still_valid(connection):
    alive = lease(connection)
    hung = lease(connection)
    probe = observed(connection, 10, consumers=3)
    assert report(connection, probe, consumer=alive) == NEVER
    assert report(connection, probe, consumer=hung) == probe.observed_from


def test_leases_are_ignored_until_every_consumer_had_time_to_renew(connection):
    first = lease(connection, expired_seconds_ago=50)
    store_lease(connection, "q", first)
    assert report(connection, observed(connection, 1, consumers=2), consumer=first) == NEVER


@pytest.mark.parametrize(("old_one", "holders"), [("overlaps", {"q": 1}), ("expired", {}), ("lost", {})])
def test_leases_count_after_consumer_replacement_only_if_old_and_new_overlapped(connection, old_one, holders):
    old = lease(connection, expired_seconds_ago=1 if old_one == "expired" else -100)
    if old_one == "lost":
        connection.execute(text("DELETE FROM consumer_leases"))
    store_lease(connection, "q", uuid4())
    connection.execute(text("DELETE FROM consumer_leases WHERE consumer_id = :id"), {"id": old})
    assert count_lease_holders(connection, 140) == holders


def test_deleting_expired_lease_does_not_advance_watermark_to_an_older_probe(connection):
    alive = lease(connection, acquired_seconds_ago=9000)
    lease(connection, acquired_seconds_ago=9000, expired_seconds_ago=4000)
    report(connection, observed(connection, 5000, consumers=2), consumer=alive, subscribed_seconds_ago=9000)
    delete_old_reports(connection)
    advance_watermarks(connection)
    assert find_processed_until(connection, ["q"]) == NEVER
    assert connection.scalars(text("SELECT consumer_id FROM consumer_leases WHERE queue = 'q'")).all() == [
        alive
    ]


def test_lease_table_is_unlogged_so_standbys_never_see_part_of_it(connection):
    query = "SELECT relpersistence FROM pg_class WHERE oid = 'consumer_leases'::regclass"
    assert connection.scalar(text(query)) == "u"


def test_backlog_probe_waits_for_every_lease_holder_including_later_ones(connection):
    first = lease(connection)
    probe = observed(connection, 10, consumers=UNCOUNTED)
    later = lease(connection, acquired_seconds_ago=5)
    assert report(connection, probe, consumer=first) == NEVER
    assert report(connection, probe, consumer=later, subscribed_seconds_ago=5) == probe.observed_from


def test_shorter_requeue_time_shortens_leases_and_the_wait_before_they_count(connection):
    consumer = lease(connection, acquired_seconds_ago=50)
    assert count_lease_holders(connection, 140) == {}
    assert count_lease_holders(connection, 25) == {"q": 1}
    store_lease(connection, "other", consumer, 25)
    query = "SELECT expires_at - acquired_at FROM consumer_leases WHERE queue = 'other'"
    assert round(connection.scalar(text(query)).total_seconds()) == 45
