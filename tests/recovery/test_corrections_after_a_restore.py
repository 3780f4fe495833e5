"""A restore loses corrections of refunds and new protection periods, and the first periods end meanwhile."""

import shlex
from datetime import UTC, datetime

import pytest

from tests.recovery.restorable_site import BY_TWO, RESUME, WHY, Site
from tests.recovery.restored_system import fund, report
from tests.workflow_support.harness import database_engine
from tests.workflow_support.outsider import dispute_of, order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.shop_books import assert_books_agree, balances_of, keep_books
from tests.workflow_support.system import System, sql

# The long period outlasts the commands before the failure, and the short one ends before it.
DAY_SECONDS = 12
LONG_DAYS = 7
SHORT_DAYS = 3
PERIOD_TIMEOUT_S = 2 * LONG_DAYS * DAY_SECONDS
# Seller a's refund is replayed and b's is in the backup. The shop resolves c's dispute, and support d's.
KEPT = {"a": 991_00, "b": 992_00, "c": 980_00, "d": 1_000_00}
REFUNDED = [8_00, 9_00, 20_00]


@pytest.fixture
def system(postgres, broker, tmp_path):
    running = System(
        broker_url=broker.url, database_url=postgres.url("holdfast"), folder=tmp_path, day_seconds=DAY_SECONDS
    )
    try:
        running.start(timeout_s=180)
        yield running
    finally:
        running.close()


def sell(site, seller, days=LONG_DAYS):
    order = order_data(splits={seller: 1_000_00}, protection_days=days)
    site.shop.send_event("order.paid", order)
    site.shop.wait_for_event("order.held", order_id=order["order_id"])
    return order


def refund(site, order, seller, amount):
    refunds = [{"seller_id": seller, "amount": amount}]
    data = {"refund_id": f"r-{seller}", "order_id": order["order_id"], "refunds": refunds}
    site.shop.send_event("refund.requested", data)
    site.shop.wait_for_event("refund.accepted", refund_id=f"r-{seller}")


def correct(site, seller, amount):
    names = ("--shop", site.shop.id, "--refund", f"r-{seller}")
    site.run(("refund", "correct", *names, f"--part={seller}={amount}", *BY_TWO))


def dispute(site, order):
    data = dispute_of(order)
    site.shop.send_event("dispute.opened", data)
    site.shop.wait_for_event("hold.frozen", order_id=order["order_id"])
    return data["dispute_id"]


def wait_for_refunds(shop):
    shop.wait_for_events(lambda event: event.type == "refund.settled", len(REFUNDED))


def repeat(site, finding):
    site.run((*shlex.split(finding["detail"].splitlines()[-1])[1:], *BY_TWO[2:]))


def periods(events):
    return [
        (event.data["seller_id"], datetime.fromisoformat(event.data["release_at"]))
        for event in events
        if event.type == "hold.scheduled"
    ]


def sell_all(site):
    """Return each seller's paid order. All of b's is refunded, and the bank has rejected that."""
    system = site.system
    shop = site.shop
    orders = {"b": sell(site, "b", SHORT_DAYS)}
    system.bank_behaves("reject")
    refund(site, orders["b"], "b", 1_000_00)
    fund(system, shop, orders["b"])
    shop.wait_for_event("refund.failed", refund_id="r-b")
    system.bank_behaves("settle")
    for seller in "acd":
        orders[seller] = sell(site, seller)
        fund(system, shop, orders[seller])
    return orders


def decide(site, orders):
    """Correct two refunds and resolve two disputes; return the id of the dispute that support resolves."""
    shop = site.shop
    site.run(("payouts", "pause", "--shop", shop.id, *WHY))
    refund(site, orders["a"], "a", 900_00)
    correct(site, "b", 8_00)
    correct(site, "a", 9_00)
    site.run(("payouts", "resume", "--shop", shop.id, *BY_TWO))
    refunds = [{"seller_id": "c", "amount": 20_00}]
    resolution = {"dispute_id": dispute(site, orders["c"]), "refunds": refunds, "new_period": True}
    shop.send_event("dispute.resolved", resolution)
    by_support = dispute(site, orders["d"])
    site.run(("dispute", "resolve", shop.id, by_support, "--new-period", *BY_TWO))
    return by_support


@pytest.mark.release
@pytest.mark.timeout(900)
def test_lost_corrections_and_new_periods_end_as_if_nothing_was_lost(system, postgres):
    site = Site(system, postgres)
    shop = site.shop
    postgres.back_up()
    orders = sell_all(site)
    [(first_end,)] = sql(system, "SELECT max(release_at) FROM holds")
    site.mark_restore_point()
    by_support = decide(site, orders)
    wait_for_refunds(shop)
    shop.wait_for_event("hold.released", seller_id="b")
    site.fail()
    shop.count_received("hold.scheduled")
    before = [*shop.received]
    assert {seller for seller, end in periods(before) if end > first_end} == {"a", "c", "d"}
    eventually(lambda: datetime.now(UTC) > first_end, "the first periods end", timeout_s=PERIOD_TIMEOUT_S)

    site.restore()
    site.await_replay()
    _, findings = report(system)
    lost = {finding["subject"].partition("/")[2]: finding for finding in findings["decision_lost"]}
    assert lost.keys() == {"r-a", "r-b", by_support}
    assert sql(system, "SELECT state FROM refunds WHERE refund_id = 'r-a'") == [("ready",)]
    assert sql(system, "SELECT seller_id FROM holds WHERE state = 'released'") == []
    assert sorted(site.paid()) == REFUNDED

    for finding in lost.values():
        repeat(site, finding)
    eventually(lambda: report(system)[0], "nothing is left to decide", timeout_s=120)
    site.run(RESUME)
    wait_for_refunds(shop)
    shop.wait_for_events(lambda event: event.type == "hold.released", len(KEPT), timeout_s=PERIOD_TIMEOUT_S)

    assert sorted(site.paid()) == REFUNDED
    assert site.money(*KEPT) == [*KEPT.values()]
    events = [*before, *shop.received]
    released_at = dict(sql(system, "SELECT seller_id, released_at FROM holds"))
    for seller, end in periods(events):
        assert released_at[seller] >= end, seller
    books = keep_books({"id": event.id, "type": event.type, "data": event.data} for event in events)
    assert balances_of(books) == {(seller, "CNY", "available"): minor for seller, minor in KEPT.items()}
    with database_engine(postgres.url("holdfast")) as engine:
        assert_books_agree(engine, shop.id)
    assert system.broken_promises() == []
