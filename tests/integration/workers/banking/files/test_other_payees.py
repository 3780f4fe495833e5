"""A debit that has our id and names another account settles its payment, and asks for a review."""

import pytest

from tests.integration.workers.banking.files.marketplace import ACCOUNTS, EVIDENCE, SALES, debit
from tests.workflow_support import iso_files as iso
from workers.query.operators.tasks import TaskKind

STRANGERS = "DE02300209000106531065"


@pytest.fixture
def file(market):
    file = market.withdraw(a=1_000)
    market.run_client()
    return file


def reviews(market):
    return [case["id"] for case in market.to_do(TaskKind.OTHER_PAYEES)]


def review(market, file):
    return "bank", "files", "review", file, "--payment", market.payments(file)[0], "--finding", "a merger"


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


def test_statement_does_not_reopen_a_payee_review_opened_by_a_notification(market, file):
    [payment] = market.payments(file)
    entry = iso.Entry("10.00", "DBIT", payment, code="PMNT/ICDT/ESCT", payee=STRANGERS)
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
