"""Before a withdrawal, a replay waits for the releases that can decide it, and for no later ones."""

import threading
from functools import partial
from types import SimpleNamespace

import pytest

from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.recovery.replay import store
from workers.recovery.replay.runner import _Replaying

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


def due_order(harness, shop, *, funded=True):
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    if funded:
        harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(shop, order["order_id"])
    return order


def release_for_a_withdrawal(harness, shop, state, workers):
    with harness.transactions.begin("replay") as work:
        store.ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")
        replay = store.find_newest_replay(work.connection)
    harness.execute(
        "UPDATE replays SET state = :state, reached_at = asked_at WHERE state = 'asked'", state=state
    )
    process = SimpleNamespace(engine=harness.engine, transactions=harness.transactions, settings=SETTINGS)
    replaying = _Replaying(process, workers, replay, SimpleNamespace(is_lost=False))
    replaying._release(partial(store.find_due_holds, sellers=[(shop, "s-1")]))
    assert workers.steps == [], "the replay went on too soon"
    rows = harness.execute("SELECT state FROM holds WHERE shop_id = :shop ORDER BY 1", shop=shop)
    return [row.state for row in rows]


def test_the_second_pass_does_not_wait_for_holds_that_fall_due_meanwhile(harness, shop):
    due_order(harness, shop)

    def release_while_another_falls_due():
        harness.run()
        due_order(harness, shop)

    workers = Workers(lambda: None, release_while_another_falls_due)
    assert release_for_a_withdrawal(harness, shop, "deferred", workers) == ["held", "released"]


def test_the_first_pass_also_waits_for_a_due_hold_that_is_funded_meanwhile(harness, shop):
    due_order(harness, shop)
    unfunded = due_order(harness, shop, funded=False)

    def release_while_another_is_funded():
        harness.run()
        receive_bank_events(harness.transactions, [bank_credited(credit_data(unfunded))])

    workers = Workers(release_while_another_is_funded, harness.run)
    assert release_for_a_withdrawal(harness, shop, "in_order", workers) == ["released", "released"]
