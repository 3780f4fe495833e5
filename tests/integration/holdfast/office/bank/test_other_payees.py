"""
A debit that has our id and names another account settles its payment, and asks for a review.

If both accounts are IBANs, it also pauses payouts.
"""

import pytest

from holdfast.office.bank.todo import OTHER_PAYEES
from infra.postgres.revisions import PREVIOUS_REVISION
from tests.integration.holdfast.office.bank.marketplace import ACCOUNTS, EVIDENCE, SALES, debit, pauses
from tests.workflow_support import iso_files as iso
from tests.workflow_support.events import fresh

ISSUED = "PMNT/ICDT/ESCT"
STRANGERS = "DE02300209000106531065"


@pytest.fixture
def file(market):
    file = market.withdraw(a=1_000)
    market.run_client()
    return file


def reviews(market):
    return [case.id for case in market.to_do(OTHER_PAYEES)]


def review(market, file):
    return "bank", "files", "review", file, "--payment", market.payments(file)[0], "--finding", "a merger"


def is_next_payout_sent(market):
    """Have `s-b` withdraw 1.00; return whether the bank gets that payment."""
    before = market.paid()["b"]
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-b", 100, currency="EUR"))
    market.pass_hours(1)
    market.run_connector()
    market.run_client()
    return market.paid()["b"] > before


def notify(market, *entries):
    market.connector.receive(
        fresh("n"), iso.notification(entries, account=market.account, notification_id=fresh("N"))
    )


def test_edited_file_stops_further_payouts_with_the_default_profile(market):
    file = market.withdraw(a=SALES, b=40_000)
    [path] = market.connector.out()
    asks_for_one_debit = "<BtchBookg>true" in path.read_text()
    path.write_text(path.read_text().replace(ACCOUNTS["s-a"], STRANGERS))
    market.run_client()
    single_debits = [
        debit(payment.amount_minor, end_to_end_id=payment.end_to_end_id, payee=payment.payee_account)
        for payment in market.received[-1].payments
    ]
    market.end_day(*([debit(90_000, batch=file)] if asks_for_one_debit else single_debits))
    assert market.transfer_states(file) == ["settled", "settled"]
    assert not is_next_payout_sent(market)
    [pause] = pauses(market)
    assert market.payments(file)[0] in pause["reason"]


@pytest.mark.parametrize("amounts", [("10.00", "20.00"), ("29.00", "1.00")], ids=["as sent", "edited"])
def test_notification_after_the_batch_debit_shows_the_other_account(market, amounts):
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    payments = market.payments(file)
    day = market.end_day(debit(3_000, batch=file, servicer_reference="R-1"))
    assert market.transfer_states(file) == ["settled", "settled"]
    parts = list(zip(payments, amounts, strict=True))
    details = {"code": ISSUED, "batch": file, "servicer_reference": "R-1", "day": day, "parts": parts}
    notify(market, iso.Entry("30.00", "DBIT", payee=ACCOUNTS["s-b"], **details))
    assert not is_next_payout_sent(market)
    assert reviews(market) == [payments[0]]


def test_single_notification_after_the_batch_debit_is_compared_but_a_charge_is_not(market, file):
    [payment] = market.payments(file)
    market.end_day(debit(1_000, batch=file))
    notify(market, iso.Entry("0.20", "DBIT", payment, code=ISSUED, payee=STRANGERS))
    assert reviews(market) == []
    notify(market, iso.Entry("10.00", "DBIT", payment, code=ISSUED, payee=STRANGERS))
    assert not is_next_payout_sent(market)


def test_each_payment_pauses_once(market):
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    first, second = market.payments(file)
    notify(market, iso.Entry("10.00", "DBIT", first, code=ISSUED, payee=STRANGERS))
    assert not is_next_payout_sent(market)
    market.resume_payouts()
    market.end_day(debit(1_000, end_to_end_id=first, payee=STRANGERS))
    assert is_next_payout_sent(market)
    market.end_day(debit(2_000, end_to_end_id=second, payee=STRANGERS))
    assert not is_next_payout_sent(market)


def test_other_account_that_is_no_iban_pauses_only_when_the_bank_shows_an_iban(market, file):
    [payment] = market.payments(file)
    notify(market, iso.Entry("10.00", "DBIT", payment, code=ISSUED, payee="106531065"))
    assert reviews(market) == [payment]
    assert is_next_payout_sent(market)
    market.end_day(debit(1_000, end_to_end_id=payment, payee=STRANGERS))
    assert not is_next_payout_sent(market)


def test_other_account_is_added_to_a_pause_in_force(market, file):
    market.cli("payouts", "pause", "--why", "an upgrade")
    market.end_day(debit(1_000, end_to_end_id=market.payments(file)[0], payee=STRANGERS))
    market.write()
    [pause] = pauses(market)
    assert pause["reason"].startswith("an upgrade; then holdfast: ")
    assert "another account" in pause["reason"]
    market.resume_payouts()
    assert is_next_payout_sent(market)


def test_beside_the_previous_release_it_pauses_again_after_a_pause_in_force(market, file):
    """That release does not show the added reason, and its proposals to resume stay open."""
    market.cli("payouts", "pause", "--why", "an upgrade")
    market.send_statement(market.today, debit(1_000, end_to_end_id=market.payments(file)[0], payee=STRANGERS))
    oldest_code = market.harness.value("SELECT oldest_code FROM deployment")
    market.harness.execute("UPDATE deployment SET oldest_code = :revision", revision=PREVIOUS_REVISION)
    market.write()
    market.harness.execute("UPDATE deployment SET oldest_code = :revision", revision=oldest_code)
    market.resume_payouts()
    assert not is_next_payout_sent(market)


def test_debit_naming_another_payee_account_settles_the_payment_and_opens_a_review(market, file):
    [payment] = market.payments(file)
    day = market.end_day(debit(1_000, end_to_end_id=payment, payee=STRANGERS))
    assert market.transfer_states(file) == ["settled"]
    assert market.available()["a"] == SALES - 1_000
    assert market.reconciles(day)
    assert reviews(market) == [payment]
    assert "names another account" in market.cli("bank", "files", "show", file).out

    assert market.cli(*review(market, file)).exit_code == 0
    assert reviews(market) == []
    assert "waits for a review" in market.cli(*review(market, file)).err


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("payee", ["", ACCOUNTS["s-a"], "de89 3704 0044 0532 0130 00", "532013000", "ours"])
def test_debit_to_the_same_account_or_none_needs_no_review(market, file, payee):
    payee = market.account if payee == "ours" else payee
    market.end_day(debit(1_000, end_to_end_id=market.payments(file)[0], payee=payee))
    assert market.transfer_states(file) == ["settled"]
    assert reviews(market) == []
    assert is_next_payout_sent(market)


def test_statement_does_not_reopen_a_payee_review_opened_by_a_notification(market, file):
    [payment] = market.payments(file)
    entry = iso.Entry("10.00", "DBIT", payment, code=ISSUED, payee=STRANGERS)
    market.connector.receive("early.xml", iso.notification([entry], account=market.account))
    assert reviews(market) == [payment]
    market.cli(*review(market, file))
    market.end_day(debit(1_000, end_to_end_id=payment, payee=STRANGERS))
    assert reviews(market) == []


def test_operator_who_handled_the_file_cannot_close_its_review_alone(market, file):
    market.end_days(2)
    market.succeed("bank", "files", "resolve", file, "--outcome", "resend", *EVIDENCE)
    market.run_connector()
    market.run_client()
    market.end_day(debit(1_000, end_to_end_id=market.payments(file)[0], payee=STRANGERS))
    for handler in ("ada", "grace"):
        assert "needs two operators" in market.cli(*review(market, file), "--operator", handler).err
    assert market.cli(*review(market, file), "--operator", "linus").exit_code == 0
    assert reviews(market) == []
