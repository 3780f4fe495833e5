"""Payment files that an operator downloads for manual banking: unexpected debits, and cancellation."""

import pytest

from banks.iso20022.formats.pain001 import read_payment_file
from tests.integration.workers.shops.bank_files.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support.takes import ask, downloads, switch

STRANGERS = "DE02300209000106531065"


@pytest.fixture
def market(market):
    switch(market.connector, by_hand=True)
    return market


def withdraw_and_take(market, amount_minor, operator="linus"):
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-a", amount_minor, currency="EUR"))
    sent = ask(market.harness, operator)
    market.write()
    [download] = downloads(market.harness, sent)
    return download.taken.file


def test_matching_debit_warns_against_signing_that_file_but_not_later_ones(market):
    file = withdraw_and_take(market, 1_000)
    market.end_day(debit(1_000, batch="THE-BANKS-OWN-ID"))
    later = withdraw_and_take(market, 1_000)
    assert market.cli("bank", "files", "show", file).out.startswith("do not sign: a debit")
    assert "do not sign" not in market.cli("bank", "files", "show", later).out


@pytest.mark.parametrize("loses_journal", [False, True], ids=["", "after a restore"])
def test_operator_who_downloaded_a_file_cannot_close_its_review_alone(market, monkeypatch, loses_journal):
    if loses_journal:
        # A restore loses the take from the action log.
        monkeypatch.setattr("banks.iso20022.payments.request_store.log_take", lambda *_: True)
    file = withdraw_and_take(market, 1_000)
    [payment] = market.payments(file)
    market.restart_connector(loses_journal=loses_journal)
    market.end_day(debit(1_000, end_to_end_id=payment, payee=STRANGERS))
    review = ("bank", "files", "review", file, "--payment", payment, "--finding", "a merger")
    assert "needs two operators" in market.cli(*review, "--operator", "linus").err
    assert market.cli(*review, "--operator", "ada").exit_code == 0


def test_first_downloader_of_a_resent_file_cannot_close_its_review_alone(market):
    file = withdraw_and_take(market, 1_000)
    market.succeed("bank", "files", "resolve", file, "--outcome", "resend", *EVIDENCE)
    market.write()
    ask(market.harness, "mary")
    market.write()
    [payment] = market.payments(file)
    market.end_day(debit(1_000, end_to_end_id=payment, payee=STRANGERS))
    review = ("bank", "files", "review", file, "--payment", payment, "--finding", "a merger")
    assert "needs two operators" in market.cli(*review, "--operator", "linus").err


def test_cancelled_download_returns_its_money_and_is_not_downloaded_again(market):
    file = withdraw_and_take(market, 4_000)
    result = market.succeed("bank", "files", "resolve", file, "--outcome", "cancel", *EVIDENCE)
    market.run_connector()
    assert "linus took it" in result.err
    assert market.available()["a"] == SALES

    later = withdraw_and_take(market, 1_000)
    [payment] = read_payment_file(market.connector.kept.path(later)).payments
    day = market.end_day(debit(1_000, end_to_end_id=payment.end_to_end_id))
    assert market.available()["a"] == SALES - 1_000
    assert market.reconciles(day)
