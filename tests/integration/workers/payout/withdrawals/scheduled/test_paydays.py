"""The runs that the scheduler sends as days pass, and the payouts that result."""

import random
from datetime import UTC, datetime, timedelta

import pytest

from tests.integration.workers.payout.withdrawals.withdrawal_support import money, set_limits
from tests.workflow_support.events import an_event
from tests.workflow_support.harness import database_engine
from tests.workflow_support.schedules import allow_schedules, signed_at
from workers.payout.withdrawals.scheduled.planning import RESEND_AFTER, Planner

MONDAY = datetime(2027, 1, 4, 6, tzinfo=UTC)


@pytest.fixture(scope="module")
def engine(database_url, clock):
    clock.set(MONDAY - timedelta(days=30))
    with database_engine(database_url) as engine:
        yield engine


class Market:
    """A shop and its scheduler. Days count from a Monday."""

    def __init__(self, harness, clock):
        self.harness = harness
        self.clock = clock
        self.planner = Planner()
        self.on(-10)
        self.platform = harness.platform(harness.a_shop())
        self.shop = self.platform.shop
        allow_schedules(harness, self.shop)

    def on(self, day):
        self.now = MONDAY + timedelta(days=day)
        self.clock.set(self.now)
        return self

    def terms(self, *, minimum=None, holdback=None):
        self.harness.execute(
            "INSERT INTO withdrawal_terms (shop_id, seller_id, currency, minimum_minor, holdback_minor)"
            " VALUES (:shop, '', 'CNY', :minimum, :holdback)",
            shop=self.shop,
            minimum=minimum,
            holdback=holdback,
        )

    def seller(self, available=0):
        return self.harness.a_seller(self.platform, available=available)

    def schedule(self, seller, interval="weekly", day=1):
        event = self.platform.sets_schedule(seller, interval=interval, day=day)
        [answer] = self.harness.send_seller_requests(signed_at(event, self.now))
        assert answer.type == "seller.accepted"
        return seller

    def release(self, seller, amount):
        self.harness.released_order(self.shop, splits={seller: amount})

    def restart(self):
        self.planner = Planner()
        return self

    def plan(self):
        with self.harness.engine.connect() as connection:
            runs = self.planner.plan(connection, [self.shop], now=self.now)
        self.planner.confirm(runs, now=self.now)
        data = (run.request.model_dump(exclude_none=True) for run in runs)
        return [
            signed_at(an_event(f"/shops/{self.shop}", "withdrawal.requested", payload), self.now)
            for payload in data
        ]

    def pay(self, events=None):
        """Return each answer as (state, due date, amount)."""
        emitted = self.harness.seller_withdraws(*(self.plan() if events is None else events))
        return [
            (event.type.removeprefix("withdrawal."), event.data["withdrawal_id"][13:17], event.data["amount"])
            for event in emitted
            if event.type.startswith("withdrawal.")
        ]


@pytest.fixture
def market(harness, clock):
    return Market(harness, clock)


def test_weekly_schedule_pays_the_amounts_of_the_documented_example(market):
    market.terms(minimum=1_000, holdback=2_000)
    seller = market.seller(12_000)
    market.on(-3).schedule(seller)
    assert market.pay() == []
    assert market.on(0).pay() == [("accepted", "0104", 10_000)]
    market.on(3).release(seller, 500)
    assert market.pay() == market.on(7).pay() == []
    market.on(9).release(seller, 6_000)
    assert market.pay() == market.restart().pay() == []
    assert market.on(15).restart().pay() == [("accepted", "0118", 6_500)]
    assert money(market.harness, market.platform, seller) == (2_000, 16_500)


def test_schedule_set_on_its_due_day_runs_once_when_money_arrives(market):
    seller = market.seller()
    market.on(0).schedule(seller)
    assert market.pay() == []
    market.release(seller, 700)
    assert market.pay() == [("accepted", "0104", 700)]
    market.release(seller, 300)
    assert market.restart().pay() == []


def test_missed_months_give_one_payout_dated_the_short_months_last_day(market):
    seller = market.seller(700)
    market.on(0).schedule(seller, "monthly", 31)
    assert market.on(60).pay() == [("accepted", "0228", 700)]
    assert market.restart().pay() == []


def test_run_delayed_in_the_queue_keeps_its_date_and_amount(market):
    seller = market.seller(700)
    market.on(0).schedule(seller, "daily", None)
    [first] = market.plan()
    market.release(seller, 300)
    assert market.plan() == []
    market.now += RESEND_AFTER
    [again] = market.plan()
    assert again.data == first.data
    [next_day] = market.on(1).plan()
    assert sorted(market.on(2).pay([first, again, next_day])) == [
        ("accepted", "0104", 700),
        ("rejected", "0105", 1_000),
    ]
    assert market.pay() == [("accepted", "0106", 300)]


def test_scheduled_payout_is_skipped_while_the_previous_one_is_pending(market):
    seller = market.seller(700)
    market.on(0).schedule(seller)
    events = market.plan()
    set_limits(market.harness, market.shop, seller, per_withdrawal=500)
    assert market.pay(events) == [("pending", "0104", 700)]
    market.on(1).release(seller, 300)
    assert market.on(7).pay() == market.on(8).pay() == []


def test_scheduled_payout_waits_until_the_seller_is_verified(market):
    seller = market.seller(700)
    market.on(0).schedule(seller)
    market.harness.execute(
        "UPDATE shops SET verification_since = clock_timestamp() WHERE shop_id = :s", s=market.shop
    )
    assert market.plan() == []
    market.harness.send_seller_requests(market.platform.verdict(seller, "verified", name="Ada Seller"))
    assert market.pay() == [("accepted", "0104", 700)]


def test_scheduled_payouts_over_the_shops_daily_limit_are_made_the_next_day(market):
    sellers = [market.seller(1_000) for _ in range(3)]
    set_limits(market.harness, market.shop, scope="sellers", per_withdrawal=600)
    set_limits(market.harness, market.shop, scope="shop", per_day=1_200)
    for seller in sellers:
        market.on(0).schedule(seller)
    sent = market.plan()
    assert market.plan() == []
    market.harness.book_withdrawals(*sent)
    assert market.restart().plan() == []
    assert market.pay([]) == [("accepted", "0104", 600)] * 2
    assert market.pay() == []
    assert market.on(1).pay() == [("accepted", "0104", 600)]


@pytest.mark.parametrize(("second_has", "is_paid"), [(100_000, 100_000), (300_000, 100_050)])
def test_scheduled_payout_waits_a_day_if_the_daily_limit_is_nearly_reached(market, second_has, is_paid):
    set_limits(market.harness, market.shop, scope="shop", per_day=100_050)
    for hour, seller in enumerate([market.seller(100_000), market.seller(second_has)]):
        market.on(hour / 24).schedule(seller, "monthly", 4)
    assert market.pay() == [("accepted", "0104", 100_000)]
    assert market.pay() == []
    assert market.on(1).restart().pay() == [("accepted", "0104", is_paid)]


@pytest.mark.parametrize(
    ("stop", "resume"),
    [
        ("UPDATE shops SET state = 'suspended'", "UPDATE shops SET state = 'active'"),
        ("UPDATE shops SET scheduled_payouts = false", "UPDATE shops SET scheduled_payouts = true"),
        (
            """INSERT INTO forgotten (forgotten_id, forgotten_until, server, state)
               VALUES (gen_random_uuid(), now(), '{}', 'open')""",
            "DELETE FROM forgotten",
        ),
    ],
    ids=["suspended", "disabled", "data loss"],
)
def test_scheduler_sends_no_run_while_payouts_are_impossible(market, stop, resume):
    seller = market.seller(700)
    market.on(0).schedule(seller)
    market.harness.execute(stop)
    assert market.plan() == []
    market.harness.execute(resume)
    assert market.pay() == [("accepted", "0104", 700)]


def test_weekly_amounts_are_exact_despite_restarts_and_two_schedulers(market):
    chance = random.Random(51)  # noqa: S311 - repeatable
    market.terms(minimum=1_000, holdback=500)
    seller = market.seller()
    market.on(-1).schedule(seller)
    available = 0
    outcomes = set()
    for day in range(43):
        market.on(day)
        if chance.random() < 0.25:
            available += (amount := chance.randint(100, 900))
            market.release(seller, amount)
        due = available - 500 if day % 7 == 0 and available - 500 >= 1_000 else 0
        events = market.plan() + (market.restart().plan() if chance.random() < 0.5 else [])
        assert market.pay(events) == ([("accepted", f"{market.now:%m%d}", due)] if due else []), day
        available -= due
        outcomes |= {bool(due)} if day % 7 == 0 else set()
    assert outcomes == {True, False}
