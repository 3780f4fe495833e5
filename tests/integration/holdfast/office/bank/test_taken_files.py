"""Payment files that an operator downloads for manual banking: unexpected debits, and cancellation."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from accounting.errors import CommandFailed
from banks.iso20022.added.delivery import Delivery
from banks.iso20022.formats.pain001 import read_payment_file
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support.by_hand import answering_dry_runs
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


@pytest.fixture
def delivery(market):
    connector = market.connector
    delivery = Delivery(connector.engine, connector.profile, Ed25519PrivateKey.generate())
    delivery.publish_terms()
    with answering_dry_runs(connector.engine, connector.profile, connector.vault, delivery):
        yield delivery
    market.harness.execute("UPDATE proposals SET state = 'rejected' WHERE state = 'proposed'")


def take_and_sign(market):
    """Have an operator take what waits, and sign each file unless Holdfast objects."""
    sent = ask(market.harness)
    market.write()
    with market.harness.engine.connect() as connection:
        files = sent.files(connection)
    for file in files:
        if "do not sign" not in market.cli("bank", "files", "show", file).out:
            market.received.append(read_payment_file(market.connector.kept.path(file)))
    return files


def pay_by_hand(market, amount_minor):
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-a", amount_minor, currency="EUR"))
    [file] = take_and_sign(market)
    return file


def propose_statement(market, folder, *entries):
    day = market.end_day(has_statement=False)
    (folder / "export.xml").write_bytes(market.write_statement(day, *entries))
    return market.propose("bank", "files", "add", str(folder / "export.xml"))


def resolve(file, outcome):
    return "bank", "files", "resolve", file, "--outcome", outcome, *EVIDENCE


def test_file_is_not_resent_or_cancelled_while_a_statement_is_not_booked(market, delivery, tmp_path):
    file = pay_by_hand(market, 4_000)
    proposal = propose_statement(market, tmp_path, debit(4_000, batch=file))
    commands = (
        resolve(file, "resend"),
        resolve(file, "cancel"),
        ("bank", "files", "cancel", file, *EVIDENCE),
    )
    for command in commands:
        assert f"proposal {proposal}, which adds export.xml" in market.refusal(*command)
    assert market.approve(proposal).exit_code == 0
    for command in commands:
        assert "wait until the connector has read export" in market.refusal(*command)

    delivery.deliver()
    market.run_connector()
    with pytest.raises(CommandFailed, match="no payment waits"):
        take_and_sign(market)
    assert market.transfer_states(file) == ["settled"]
    assert market.paid()["a"] == 4_000


def test_resend_can_be_approved_once_a_later_statement_is_rejected(market, delivery, tmp_path):
    file = withdraw_and_take(market, 4_000)
    resend = market.propose(*resolve(file, "resend"))
    statement = propose_statement(market, tmp_path)
    assert "not booked yet" in market.approve(resend).err
    assert market.cli.as_operator("grace", "proposal", "reject", statement, "--why", "wrong").exit_code == 0
    market.connector.receive("day.xml", (tmp_path / "export.xml").read_bytes())
    assert market.approve(resend).exit_code == 0
    market.run_connector()
    take_and_sign(market)
    assert market.paid()["a"] == 4_000


def test_resent_file_is_not_signed_while_a_statement_awaits_approval(market, delivery, tmp_path):
    file = pay_by_hand(market, 4_000)
    market.succeed(*resolve(file, "resend"))
    market.run_connector()
    propose_statement(market, tmp_path, debit(4_000, batch=file))
    take_and_sign(market)
    assert market.paid()["a"] == 4_000
    assert "may show it as paid: export.xml" in market.cli("bank", "files", "show", file).out


def test_file_written_after_an_awaited_statement_can_be_signed(market, delivery, tmp_path):
    propose_statement(market, tmp_path)
    market.pass_hours(1)
    pay_by_hand(market, 4_000)
    assert market.paid()["a"] == 4_000


@pytest.mark.parametrize(("seller", "is_warned"), [(None, True), ("s-a", True), ("s-b", False)])
def test_stop_warns_of_the_taken_file_that_has_its_payment(market, seller, is_warned):
    file = withdraw_and_take(market, 4_000)
    stop = ("seller", "freeze", market.shop.id, seller, "--reason=review") if seller else ("payouts", "pause")
    result = market.cli(*stop, "--why", "a theft")
    assert result.exit_code == 0
    assert (f"warning: do not sign {file}" in result.err) == is_warned
