"""Chargebacks and other losses between a transfer's approval and its upload, checked in the bank's files."""

import pytest

from accounting.journal.platform_balance import find_platform_balance
from banks.iso20022.payments.take_store import find_waiting_payments
from holdfast.office.refunds.commands import RetryRefund
from holdfast.office.shops.terms.commands import UpdateShop
from tests.integration.workers.payout.gate.market import (
    EVERYTHING,
    REFUND,
    REFUND_PARTS,
    SHOP_PAYOUT,
    WITHDRAWAL,
)
from tests.integration.workers.payout.gate.stops import STOPS, commit_file, discard_file
from tests.workflow_support import iso_files as iso
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.takes import switch, take
from workers.payment.statement_entries import handlers as payment
from workers.payout.transfers.store import find_shop_payouts


def recall(market, line, minor):
    """Book a partial chargeback of a credit; its allocation is left to `settle`."""
    debit = debit_data(market.refunded, amount=minor, takes_back=line, statement_line=fresh("debit"))
    debit["bank_reference"] = market.harness.value(
        "SELECT bank_reference FROM bank_credits WHERE statement_line = :line", line=line
    )
    payment.receive_bank_events(market.harness.transactions, [bank_debited(debit, bank="haus")])


def line_of(market, minor):
    return market.harness.value(
        "SELECT statement_line FROM bank_credits JOIN payments USING (payment_id)"
        " WHERE shop_id = :shop AND bank_credits.amount_minor = :minor",
        shop=market.shop,
        minor=minor,
    )


def retry_failed(market):
    failed = "SELECT refund_id FROM refunds WHERE shop_id = :shop AND state = 'failed'"
    for (refund,) in market.harness.execute(failed, shop=market.shop):
        market.run(RetryRefund(shop=market.shop, refund=refund, why="x"))
    market.settle()


def paid_order(market, minor):
    order = market.refunded = order_data(splits={market.seller: minor}, currency="EUR")
    amount = f"{minor / 100:.2f}"
    entry = iso.Entry(amount, servicer_reference=fresh("r"))
    market.connector.receive("day.xml", iso.statement([entry], closing=amount))
    [line] = [entry["statement_line"] for entry in market.connector.emitted()]
    market.harness.send_orders(order_paid(market.shop, order))
    market.harness.send_bank_events(bank_credited(credit_data(order, statement_line=line), bank="haus"))
    return order, line


@pytest.mark.parametrize("stage", ["holdfast", "connector", "file"])
def test_a_partial_chargeback_reduces_a_refund_until_its_upload(market, stage):
    market.with_every_kind()
    {"holdfast": lambda: None, "connector": market.submit, "file": lambda: commit_file(market)}[stage]()
    recall(market, line_of(market, REFUND), 450)
    market.connector.write()
    assert REFUND not in market.at_bank(), "it waits for the allocation"
    market.settle()
    if stage == "file":
        discard_file(market)
    market.run_all()
    retry_failed(market)
    assert market.run_all() == EVERYTHING - {REFUND} | {REFUND - 450}
    assert market.failures() == ([] if stage == "holdfast" else ["charged_back"])
    assert market.violations() == []


def test_a_partial_chargeback_reduces_a_refund_in_several_transfers(market):
    market.with_every_kind().submit()
    recall(market, line_of(market, 900), 450)
    market.settle()
    assert market.run_all() == EVERYTHING - REFUND_PARTS
    retry_failed(market)
    assert market.run_all() == EVERYTHING - {900} | {450}
    assert market.failures() == ["charged_back"]


@pytest.mark.parametrize(("recalled", "sent"), [(1_200, 800), (1_500, 500)])
def test_chargeback_reduces_a_refund_only_after_the_open_hold_is_exhausted(market, recalled, sent):
    order, line = paid_order(market, 2_000)
    market.harness.receive_escrow_events(refund_requested(market.shop, order, {market.seller: 800}))
    market.submit()
    recall(market, line, recalled)
    market.settle()
    market.run_all()
    retry_failed(market)
    assert market.run_all() == {sent}
    assert len(market.failures()) == (sent != 800)


def test_chargeback_already_borne_by_the_seller_does_not_stop_a_later_refund(market):
    market.run(UpdateShop(shop=market.shop, refund_days=30))
    order, line = paid_order(market, 2_000)
    market.harness.pass_protection(market.shop, order["order_id"])
    market.harness.fire_timers("release_hold")
    recall(market, line, 450)
    market.settle()
    market.harness.receive_escrow_events(refund_requested(market.shop, order, {market.seller: 800}))
    assert market.run_all() == {800}
    assert market.failures() == []


@pytest.mark.parametrize("stage", ["holdfast", "connector", "paused"])
@pytest.mark.parametrize(("withdrawn", "is_paid"), [(WITHDRAWAL, False), (500, True)])
def test_shop_payout_is_sent_only_if_the_balance_covers_a_later_loss(market, stage, withdrawn, is_paid):
    market.a_seller(10_000)
    market.withdraw(withdrawn)
    assert market.run_all() == {withdrawn}
    market.pay_shop()
    if stage != "holdfast":
        market.submit()
    if stage == "paused":
        STOPS["pause"].make(market)
    market.charge_back(market.order)
    market.harness.fire_timers("check_transfer")
    if stage == "paused":
        STOPS["pause"].lift(market)
    market.run_all()
    assert market.run_all() == ({withdrawn, SHOP_PAYOUT} if is_paid else {withdrawn})
    with market.harness.engine.connect() as connection:
        [payout] = find_shop_payouts(connection, market.shop)
        fees = find_platform_balance(connection, market.shop, "EUR").fees_minor
    assert (payout.transfer, payout.reason, fees) == (
        ("submitted", None, 1_000 - SHOP_PAYOUT) if is_paid else ("failed", "insufficient_funds", 1_000)
    )
    assert market.violations() == []


@pytest.fixture
def by_hand(market):
    switch(market.connector, by_hand=True)
    market.connect()
    yield market
    market.harness.execute("DELETE FROM connector.calendars")


@pytest.mark.parametrize("is_checked_first", [False, True])
def test_take_leaves_out_a_shop_payout_that_a_recall_has_left_uncovered(by_hand, is_checked_first):
    market = by_hand
    market.withdraw()
    market.submit()
    take(market.harness, market.connector)
    market.pay_shop()
    market.submit()
    payment.receive_bank_events(market.harness.transactions, [bank_debited(debit_data(market.order))])
    market.settle()
    if is_checked_first:
        market.check_after_losses()
    with market.harness.engine.connect() as connection:
        assert find_waiting_payments(connection) is None
    market.withdraw(100, market.a_seller(200)[0])
    market.submit()
    [download] = take(market.harness, market.connector)
    assert 'Ccy="EUR">3.00<' not in download.content
    market.check_after_losses()
    market.run_all()
    with market.harness.engine.connect() as connection:
        [payout] = find_shop_payouts(connection, market.shop)
    assert payout.transfer == "failed"
    assert payout.reason == "insufficient_funds"


def test_shop_payout_waits_only_until_the_seller_is_known_to_bear_a_recall(market):
    market.pay_shop()
    market.a_seller(10_000)
    market.submit()
    debit = bank_debited(debit_data(market.order))
    payment.receive_bank_events(market.harness.transactions, [debit])
    clawbacks = market.harness.commands
    market.harness.commands = []
    market.check_after_losses()
    market.connector.write()
    assert market.open_transfers()[SHOP_PAYOUT].reason == "balance_check"
    assert market.at_bank() == set()
    market.harness.commands += clawbacks
    market.settle()
    market.check_after_losses()
    market.connector.write()
    assert market.at_bank() == {SHOP_PAYOUT}
