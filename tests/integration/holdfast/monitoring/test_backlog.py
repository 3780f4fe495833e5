"""Each pool's backlog counts the work that more processes would help with, and no other."""

import pytest
from sqlalchemy import text

from holdfast.doctor.backlog import check_backlog
from holdfast.exporter.backlog import read_backlog_gauges
from infra.postgres.roles import grant_roles, role_name
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.schedules import a_run, allow_schedules
from workers.payment.orders.handlers import receive_orders


@pytest.fixture(scope="module", autouse=True)
def roles(engine):
    with engine.begin() as connection:
        grant_roles(connection)


def waiting(harness):
    """Return the exporter's counts that are not 0, read with its rights."""
    with harness.engine.begin() as connection:
        connection.execute(text(f"SET LOCAL ROLE {role_name('viewer')}"))
        items, _ = read_backlog_gauges(connection)
    return {" ".join(sample.labels.values()): sample.value for sample in items.samples if sample.value}


def test_orders_wait_for_escrow_until_they_are_held(harness):
    shop = harness.a_shop()
    receive_orders(harness.transactions, [order_paid(shop, order_data()) for _ in range(5)])
    assert waiting(harness) == {"escrow orders": 5}
    harness.run()
    assert waiting(harness) == {}


def test_due_holds_count_unless_they_wait_for_a_credit_or_another_queue(harness):
    shop = harness.a_shop()
    paid = order_data(splits={"s-1": 100, "s-2": 200})
    unpaid = order_data()
    harness.send_orders(order_paid(shop, paid), order_paid(shop, unpaid))
    harness.send_bank_events(bank_credited(credit_data(paid)))
    assert waiting(harness) == {}
    for order in (paid, unpaid):
        harness.pass_protection(shop, order["order_id"])
    assert waiting(harness) == {"escrow holds": 2}
    with harness.backlog(ESCROW_DISPUTE):
        harness.fire_timers()
        assert harness.value("SELECT count(*) FROM holds WHERE shop_id = :s AND state = 'held'", s=shop) == 3
        assert waiting(harness) == {}
    assert waiting(harness) == {}


def test_withdrawals_count_as_attempts_and_then_as_transfers_unless_paused(harness):
    shop = harness.a_shop()
    platform = harness.platform(shop)
    sellers = [harness.a_seller(platform, available=100) for _ in range(3)]
    harness.book_withdrawals(*(platform.withdraws(seller, 100) for seller in sellers))
    [check] = harness.commands
    assert waiting(harness) == {"payout attempts": 3}
    harness.commands = []
    harness.handle(check)
    assert waiting(harness) == {"payout transfers": 3}
    harness.execute("INSERT INTO payout_pauses (shop_id, paused_by, reason) VALUES (:s, 'ada', 'x')", s=shop)
    assert waiting(harness) == {}
    harness.execute("DELETE FROM payout_pauses")
    harness.run()
    assert waiting(harness) == {}


def test_scheduled_payouts_count_until_they_are_decided(harness):
    platform = harness.platform(harness.a_shop())
    allow_schedules(harness, platform.shop)
    seller = harness.a_seller(platform, available=1_000)
    harness.send_seller_requests(platform.sets_schedule(seller))
    harness.book_withdrawals(a_run(platform.shop, seller, 1_000))
    assert waiting(harness) == {"payout scheduled_payouts": 1}
    harness.run()
    assert waiting(harness) == {}


def test_doctor_names_the_pool_whose_work_is_over_a_minute_old(harness, database_url, monkeypatch):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=200)
    harness.book_withdrawals(platform.withdraws(seller, 100), platform.withdraws(seller, 100))
    [fresh] = check_backlog()
    assert fresh.level == "ok"
    with begin_without_triggers(harness.engine) as connection:
        connection.execute(
            text(
                "UPDATE password_attempts SET requested_at = now() - interval '90 s' WHERE state = 'waiting'"
            )
        )
    [behind] = check_backlog()
    harness.run()
    assert behind.level == "warning"
    assert behind.detail.startswith("payout is behind with attempts: 2 waiting, the oldest for ")
    assert behind.remedy.startswith("add processes")
