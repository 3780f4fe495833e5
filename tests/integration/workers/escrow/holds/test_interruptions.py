"""No hold is released while its shop cannot send a dispute, nor until the shop's retries can have arrived."""

from datetime import UTC, datetime, timedelta
from itertools import count

import pytest
from prometheus_client import REGISTRY

from accounting.audit.invariants import conditions as audit
from holdfast.monitoring.gauges import read_gauges
from holdfast.office.orders.release_commands import PauseReleases, ResumeReleases
from ledger.waiting import Why
from tests.integration.workers.escrow.disputes.dispute_support import disputed, held_order, state_of
from tests.workflow_support.commands import execute
from tests.workflow_support.events import bank_credited, credit_data
from workers.escrow.holds.exposure_store import find_fitting_again
from workers.escrow.interruptions.store import find_in_force, record_outage, restore_lost
from workers.query.listing.lists import ListFilter
from workers.query.records.orders import ORDERS, ByOrderId
from workers.query.records.status import Delay, find_order_statuses
from workers.relay.store import find_overdue_holds

pytestmark = pytest.mark.usefixtures("clock")

_MONTHS = count()


class Day:
    """A shop and a day of the test's own; times are hours of that day."""

    def __init__(self, harness, clock):
        self.harness = harness
        self.clock = clock
        self.shop = harness.a_shop()
        self._midnight = datetime.now(UTC).replace(microsecond=0) + timedelta(days=30 * next(_MONTHS) + 10)

    def at(self, hour):
        return self._midnight + timedelta(hours=hour)

    def go_to(self, hour):
        self.clock.set(self.at(hour))

    def order_due(self, hour, shop=None, **order):
        self.go_to(hour - 72)
        return held_order(self.harness, shop or self.shop, **order)

    def outage(self, start, end):
        with self.harness.engine.begin() as connection:
            record_outage(connection, self.at(start), self.at(end))

    def state_at(self, moment, order):
        """Fire the timers; the worker, the overdue scan and the audit must agree whether the hold is due."""
        self.clock.set(moment)
        of_order = "FROM holds AS h JOIN payments AS p USING (payment_id), shops AS s"
        [(hold_id, audited)] = self.harness.execute(
            f"SELECT hold_id, release_at <= clock_timestamp() AND {audit.IS_RELEASABLE} {of_order}"
            " WHERE s.shop_id = h.shop_id AND h.order_id = :order",
            order=order["order_id"],
        )
        with self.harness.engine.connect() as connection:
            scanned = hold_id in find_overdue_holds(connection, grace_seconds=-0.001, limit=1_000)
        self.harness.fire_timers("release_hold")
        state = state_of(self.harness, order)
        assert audited == scanned == (state == "released")
        return state

    def is_released_at(self, hour, order):
        states = [
            self.state_at(moment, order) for moment in (self.at(hour) - timedelta(seconds=1), self.at(hour))
        ]
        return states == ["held", "released"]

    def status(self, order):
        with self.harness.engine.connect() as connection:
            [status] = find_order_statuses(connection, [(self.shop, order["order_id"])]).values()
        return status.why, status.delay

    def gauge(self, name):
        with self.harness.engine.connect() as connection:
            return next(gauge for gauge in read_gauges(connection) if gauge.name == name).samples[0].value


@pytest.fixture
def day(harness, clock):
    return Day(harness, clock)


@pytest.mark.parametrize(
    ("outages", "due", "released"),
    [
        ([(10, 12)], 11, 14),
        ([(10, 12)], 13, 14),
        ([(10, 12)], 15, 15),
        # At least a minute, and at most a day.
        ([(10, 10.001)], 10.0005, 10.001 + 1 / 60),
        ([(10, 60)], 11, 84),
        # The retry may meet the second outage.
        ([(10, 12), (13.5, 15)], 11, 16.5),
        ([(10, 12), (12.5, 12.6)], 11, 14),
    ],
)
def test_outage_delays_a_release_by_its_own_duration_after_it_ends(day, outages, due, released):
    order = day.order_due(due)
    for outage in outages:
        day.outage(*outage)
    assert day.is_released_at(released, order)
    release_at = day.harness.value("SELECT release_at FROM holds WHERE order_id = :o", o=order["order_id"])
    assert release_at == day.at(due)


def test_release_delay_gauge_shows_the_total_delay_from_consecutive_outages(day):
    order = day.order_due(10)
    for start in (1, 10, 11.5, 13):
        day.outage(start, start + 1)
    day.go_to(14.5)
    assert day.gauge("holdfast_release_delay_seconds") == 5 * 3_600
    assert day.is_released_at(10 + 5, order)
    assert day.gauge("holdfast_release_delay_seconds") == 0


def test_a_hold_that_was_due_before_the_outage_does_not_wait(day):
    order = day.order_due(9)
    day.outage(10, 12)
    assert day.state_at(day.at(12), order) == "released"


def test_outage_recorded_by_a_clock_a_year_ahead_delays_no_release(day):
    order = day.order_due(11)
    day.outage(10, 24 * 365)
    assert day.is_released_at(11, order)
    day.harness.execute("DELETE FROM outages WHERE started_at = :at", at=day.at(10))


def test_dispute_still_queued_when_the_delay_ends_prevents_the_release(day, harness):
    order = day.order_due(11)
    day.outage(10, 12)
    day.go_to(14)
    harness.processed_until = day.at(13.9)
    with harness.backlog("no queue"):
        harness.fire_timers("release_hold")
        disputed(harness, day.shop, order)
        harness.processed_until = day.at(14)
    assert state_of(harness, order) == "frozen"


def test_hold_delayed_by_an_outage_counts_as_protected_and_not_as_overdue(day, harness):
    order = day.order_due(11)
    day.outage(10, 12)
    day.go_to(13)
    assert day.status(order) == (Why.PERIOD, Delay("outage", day.at(14)))
    with harness.engine.connect() as connection:
        [listed] = ORDERS.read(connection, ListFilter(day.shop, why=Why.PERIOD), ByOrderId())
    assert listed.order_id == order["order_id"]
    assert day.gauge("holdfast_oldest_due_hold_seconds") == 0
    day.go_to(14.1)
    assert day.status(order) == (None, None)
    assert day.gauge("holdfast_oldest_due_hold_seconds") == 360
    lag = REGISTRY.get_sample_value("holdfast_release_lag_seconds_sum")
    assert day.state_at(day.at(14.1), order) == "released"
    assert REGISTRY.get_sample_value("holdfast_release_lag_seconds_sum") - lag == pytest.approx(360)


def test_release_pause_delays_only_that_shops_releases_by_twice_the_pauses_length(day, harness):
    others = day.order_due(11, harness.a_shop())
    order = day.order_due(11)
    later = day.order_due(15)
    unpaid = day.order_due(9, funded=False)
    day.go_to(10)
    execute(harness, PauseReleases(shop=day.shop, why="its site is down"))
    assert day.is_released_at(11, others)
    harness.send_bank_events(bank_credited(credit_data(unpaid)))
    assert [day.state_at(day.at(12), each_order) for each_order in (order, unpaid)] == ["held", "held"]
    assert [day.status(each_order) for each_order in (order, later)] == [
        (Why.PERIOD, Delay("pause", None)),
        (Why.PERIOD, None),
    ]
    assert day.gauge("holdfast_release_pause_seconds") == 7_200
    execute(harness, ResumeReleases(shop=day.shop, why="it is back"))
    assert day.status(order) == (Why.PERIOD, Delay("pause", day.at(14)))
    assert day.gauge("holdfast_release_pause_seconds") == 0
    assert day.is_released_at(14, order)
    assert state_of(harness, unpaid) == "released"
    assert day.is_released_at(15, later)


def test_overdue_scan_skips_paused_hold_that_fits_the_exposure_limit_again(day, harness):
    order = day.order_due(9, funded=False)
    day.go_to(10)
    hold_id = harness.value(
        "UPDATE holds SET awaits_room = true WHERE order_id = :o RETURNING hold_id", o=order["order_id"]
    )
    with harness.engine.connect() as connection:
        assert hold_id in find_fitting_again(connection)
        execute(harness, PauseReleases(shop=day.shop, why="its site is down"))
        assert hold_id not in find_fitting_again(connection)
    execute(harness, ResumeReleases(shop=day.shop, why="it is back"))


def test_shop_stays_paused_when_the_global_pause_ends(day, harness):
    order = day.order_due(11)
    day.go_to(10)
    for shop in (None, day.shop):
        execute(harness, PauseReleases(shop=shop, why="the proxy is down"))
    day.go_to(12)
    execute(harness, ResumeReleases(why="it is back"))
    assert day.state_at(day.at(15), order) == "held"
    execute(harness, ResumeReleases(shop=day.shop, why="it is back"))
    assert day.is_released_at(20, order)


def test_pause_after_a_restore_does_not_block_holds_due_in_the_lost_period(day, harness):
    paid_out = day.order_due(9)
    order = day.order_due(11)
    harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server) VALUES (gen_random_uuid(), :at, '{}')",
        at=day.at(10),
    )
    day.go_to(12)
    execute(harness, PauseReleases(shop=day.shop, why="the api is stopped"))
    assert [day.state_at(day.at(12), each_order) for each_order in (paid_out, order)] == ["released", "held"]


def test_pause_whose_end_a_restore_lost_blocks_only_holds_due_later(day, harness):
    overdue = day.order_due(7)
    paid_out = day.order_due(9)
    later = day.order_due(15)
    day.go_to(8)
    execute(harness, PauseReleases(shop=day.shop, why="the shop is down"))
    day.go_to(10)
    execute(harness, ResumeReleases(shop=day.shop, why="the shop is back"))
    with harness.engine.begin() as connection:
        checkpoint = find_in_force(connection, limit=10)
    harness.execute(
        "UPDATE release_pauses SET resumed_at = NULL, waits_until = NULL WHERE shop_id = :shop", shop=day.shop
    )
    harness.execute("DELETE FROM forgotten")
    harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server) VALUES (gen_random_uuid(), :at, '{}')",
        at=day.at(14),
    )
    day.go_to(16)
    with harness.engine.begin() as connection:
        restore_lost(connection, checkpoint, now=day.at(16))

    # As the first time, so that disputes from before 12:00 are replayed first.
    assert day.state_at(day.at(11), overdue) == "held"
    assert day.is_released_at(12, paid_out)
    assert state_of(harness, overdue) == "released"
    assert day.state_at(day.at(16), later) == "held"
    execute(harness, ResumeReleases(shop=day.shop, why="repeated after the restore"))
    assert day.is_released_at(24, later)
