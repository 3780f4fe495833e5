"""The remedies of `recover report` that the tests with real restores do not follow."""

import pytest

from tests.integration.command_support.command_runs import books_are_right, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import WHY, lost_payout, reported
from tests.integration.workers.recovery.replay.lost_stream import Stream, deliver
from tests.workflow_support import events as sent
from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, order_paid

BY_TWO = (*WHY, "--second-operator", "bob")


@pytest.fixture
def harness(make_harness, bank):
    return make_harness(bank)


def displace(harness, lost, newer):
    stream = Stream(harness)
    stream.lose(*lost)
    stream.receive(newer)
    assert len(stream.replay()) == 1


def available(harness, shop, *sellers):
    return [balance(harness.engine, shop, seller).get("available", 0) for seller in sellers]


def release(harness, shop, order):
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers()


def test_paid_withdrawal_whose_event_id_was_taken_is_imported(cli, harness, bank):
    platform = harness.platform(shop := harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    lost = platform.withdraws(seller, 4_000, withdrawal_id="w-1")
    displace(harness, [lost], platform.requests_reset(seller, event_id=lost.envelope.id))
    lost_payout(bank, shop, "w-1", 4_000)
    mark = outbox_mark(harness)
    payment = ("--shop", shop, "--withdrawal", "w-1", "--seller", seller, "--destination", "d-1")
    assert cli("recover", "import", "payout", *payment, *BY_TWO).exit_code == 0
    relay_since(harness, mark)
    assert available(harness, shop, seller) == [6_000]
    assert reported(cli, bank) == {}
    books_are_right(cli)


def test_an_orders_money_that_was_released_to_the_wrong_seller_is_moved(cli, harness):
    shop = harness.a_shop()
    order = order_data(splits={"a": 10_000})
    harness.send_seller_requests(harness.platform(shop).enrols("a"))
    newer = order_paid(shop, order | {"splits": [{"seller_id": "b", "amount": 10_000}]})
    displace(harness, [order_paid(shop, order), bank_credited(credit_data(order))], newer)
    release(harness, shop, order)
    amount = ("--amount", "100.00 CNY", *BY_TWO)
    assert cli("clawback", "add", "--shop", shop, "--seller", "b", *amount).exit_code == 0
    assert cli("seller", "credit", shop, "a", "--id", "restore-1", *amount).exit_code == 0
    assert available(harness, shop, "a", "b") == [10_000, 0]
    books_are_right(cli)


def test_a_dispute_that_is_sent_again_under_new_ids_freezes_its_order(cli, harness):
    shop = harness.a_shop()
    orders = [order_data(splits={seller: 10_000}) for seller in "ab"]
    for order in orders:
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
    lost, newer = (sent.dispute_opened(shop, order, dispute_id="d-1") for order in orders)
    displace(harness, [lost], newer)
    deliver(harness, sent.dispute_opened(shop, orders[0], dispute_id="d-2"))
    for order in orders:
        release(harness, shop, order)
    assert available(harness, shop, "a", "b") == [0, 0]
    books_are_right(cli)


def test_displaced_bank_entry_resent_under_a_new_id_funds_its_order(cli, harness):
    shop = harness.a_shop()
    orders = [order_data(splits={seller: 10_000}) for seller in "ab"]
    harness.send_orders(*(order_paid(shop, order) for order in orders))
    line = fresh("line")
    lost, newer = (bank_credited(credit_data(order, statement_line=line)) for order in orders)
    displace(harness, [lost], newer)
    deliver(harness, bank_credited(credit_data(orders[0])))
    for order in orders:
        release(harness, shop, order)
    assert available(harness, shop, "a", "b") == [10_000, 10_000]
    books_are_right(cli)
