"""Before a withdrawal, a replay waits for the releases that can decide it, and for no others."""

import threading
from types import SimpleNamespace

import pytest

from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from workers.recovery.replay import store
from workers.recovery.replay.runner import _Replaying
from workers.recovery.replay.windows import RequestedWithdrawal

SETTINGS = SimpleNamespace(broker_url="amqp://unused", keep_inbound=False)


class Workers(threading.Event):
    """Stands in for the relay's stop signal: each time that the replay pauses, the next step happens."""

    def __init__(self, *steps):
        super().__init__()
        self.steps = list(steps)

    def wait(self, _seconds=None):
        assert self.steps, "the replay still waits"
        self.steps.pop(0)()


@pytest.fixture
def shop(harness):
    yield harness.a_shop()
    harness.execute("DELETE FROM queue_progress")
    with harness.engine.begin() as connection:
        store.give_up_replay(connection)


def due_order(harness, shop):
    """Give the seller a hold of 100.00 that is due, but not released."""
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(shop, order["order_id"])


def release_in_second_pass(harness, shop, amounts, workers):
    """Release for withdrawals of these amounts, and return the states of the seller's holds."""
    with harness.transactions.begin("replay") as work:
        store.ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
        replay = store.find_newest_replay(work.connection)
    harness.execute("UPDATE replays SET state = 'deferred' WHERE state = 'asked'")
    process = SimpleNamespace(engine=harness.engine, transactions=harness.transactions, settings=SETTINGS)
    replaying = _Replaying(process, workers, replay, SimpleNamespace(is_lost=False))
    replaying._release_for([RequestedWithdrawal(shop, "s-1", "CNY", amount) for amount in amounts])
    assert workers.steps == [], "the replay went on too soon"
    rows = harness.execute("SELECT state FROM holds WHERE shop_id = :shop ORDER BY 1", shop=shop)
    return [row.state for row in rows]


def test_covered_withdrawal_does_not_wait_for_newly_due_holds(harness, shop):
    due_order(harness, shop)

    def release_while_another_falls_due():
        harness.run()
        due_order(harness, shop)

    workers = Workers(lambda: None, release_while_another_falls_due)
    assert release_in_second_pass(harness, shop, [10_000], workers) == ["held", "released"]


@pytest.mark.parametrize("amounts", [[15_000], [10_000, 5_000]])
def test_withdrawals_wait_for_a_newly_due_hold_that_they_need(harness, shop, amounts):
    due_order(harness, shop)
    later = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, later))
    harness.send_bank_events(bank_credited(credit_data(later)))

    def release_while_it_falls_due():
        harness.run()
        harness.pass_protection(shop, later["order_id"])

    workers = Workers(release_while_it_falls_due, lambda: harness.fire_timers("release_hold"))
    assert release_in_second_pass(harness, shop, amounts, workers) == ["released", "released"]
