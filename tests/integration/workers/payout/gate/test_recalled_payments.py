"""
A payment lost from the connector's journal settles a new transfer with the same id only if both name the same
account.
"""

import pytest

from accounting.errors import CommandFailed
from banks.wire import RequestRefused
from holdfast.office.payouts.commands import ResolveWithdrawal
from holdfast.office.payouts.pause_commands import ResumePayouts
from holdfast.office.refunds.commands import ResolveRefund, RetryRefund
from tests.integration.workers.payout.gate.market import EVERYTHING, REFUND, WITHDRAWAL
from tests.workflow_support import iso_files as iso
from tests.workflow_support.events import DESTINATION, bank_debited, debit_data, order_data
from workers.payout.bank_reports.recalled_payments import compare_payees
from workers.payout.ids import end_to_end_id_of, payout_id_of

ANOTHER = {"type": "iban", "iban": "DE02100500000054540402", "holder_name": "Another Seller"}
ORDERS = ["recall first", "request first", "statement first", "submission unanswered"]


@pytest.fixture(autouse=True)
def _claimed_journal(market):
    """Claim the journal, as a connector process does at its start."""
    market.connector.execute("INSERT INTO connector.journal (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")


def lose_payment(market, end_to_end_id, amount, destination):
    """Send a payment and drop it from the journal, undetected; return its bank statement."""
    connector = market.connector
    connector.pay(end_to_end_id, amount, **destination)
    connector.write()
    connector.execute("TRUNCATE connector.payment_files, connector.transfers, connector.returns CASCADE")
    debit = iso.Entry(
        f"{amount / 100:.2f}", "DBIT", end_to_end_id, code="PMNT/ICDT/ESCT", servicer_reference="D"
    )
    return iso.statement([debit], "100.00", f"{100 - amount / 100:.2f}", statement_id="debits", sequence=2)


def repeat_lost_payments_id(market, order, destination):
    harness = market.harness
    id_ = end_to_end_id_of(payout_id_of(market.shop, f"w-{WITHDRAWAL}"))
    statement = lose_payment(market, id_, WITHDRAWAL, destination)
    market.withdraw()
    debit = debit_data(order_data(), amount=WITHDRAWAL, currency="EUR", end_to_end_id=id_, kind="transfer")
    if order == "request first":
        market.submit()
    if order == "submission unanswered":
        harness.execute(
            "UPDATE transfers SET state = 'unknown', sent_at = now() WHERE end_to_end_id = :id", id=id_
        )
    if order != "statement first":
        market.connector.receive("debits.xml", statement)
    kept_back, market._submissions = market._submissions, []
    harness.send_bank_events(bank_debited(debit))
    market._submissions = kept_back
    if order == "statement first":
        market.connector.receive("debits.xml", statement)
    else:
        market.run_all()
    compare_payees(harness.engine, harness.transfer_tools)
    market.run_all()


def settled(market):
    return [event.data["amount"] for event in market.harness.emitted if event.type == "payout.settled"]


@pytest.mark.parametrize("order", ORDERS)
def test_withdrawal_settles_without_being_paid_again_if_the_journal_lost_its_payment(market, order):
    repeat_lost_payments_id(market, order, DESTINATION)
    assert settled(market) == [WITHDRAWAL]
    assert market.at_bank() == {WITHDRAWAL}
    assert market.harness.execute("SELECT 1 FROM payout_pauses") == []
    assert market.violations() == []


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("was_paid", [False, True])
def test_reusing_a_lost_payments_id_for_another_account_pauses_payouts_until_resolved(
    market, order, was_paid
):
    repeat_lost_payments_id(market, order, ANOTHER)
    market.withdraw(700)
    assert market.run_all() == {WITHDRAWAL}
    assert settled(market) == []
    with pytest.raises(CommandFailed, match="another account"):
        market.run(ResumePayouts(why="x"))

    market.run(market.review(ResolveWithdrawal, made=was_paid, evidence="the file"))
    market.run(ResumePayouts(why="x"))
    compare_payees(market.harness.engine, market.harness.transfer_tools)
    assert market.run_all() == {WITHDRAWAL, 700}
    id_ = end_to_end_id_of(payout_id_of(market.shop, f"w-{WITHDRAWAL}"))
    late = debit_data(order_data(), amount=WITHDRAWAL, currency="EUR", end_to_end_id=id_, kind="transfer")
    market.harness.send_bank_events(bank_debited(late))
    assert market.money()["available"] == 9_000 - 700 - was_paid * WITHDRAWAL
    assert settled(market) == [WITHDRAWAL] * was_paid
    assert market.violations() == []


def test_refund_whose_id_matches_a_lost_payment_to_another_account_is_paid_after_a_retry(market):
    harness = market.with_every_kind().harness
    id_ = market.open_transfers()[REFUND].end_to_end_id
    refund = market.open_transfers()[REFUND].reference
    lose_payment(market, id_, REFUND, ANOTHER)
    market.restart_connector()
    compare_payees(harness.engine, harness.transfer_tools)
    assert market.run_all() == {REFUND}
    with pytest.raises(RequestRefused, match="conflicting_duplicate"):
        market.connector.book.find(id_)

    market.connector.out()[0].unlink()
    market.run(ResolveRefund(shop=market.shop, refund=refund, made=False, evidence="the file"))
    market.run(RetryRefund(shop=market.shop, refund=refund, why="x"))
    market.run(ResumePayouts(why="x"))
    assert REFUND in market.run_all() <= EVERYTHING
    assert ANOTHER["iban"] not in "".join(file.read_text() for file in market.connector.out())
