"""A taken file is resent after its execution day: the same file and id, with a fresh day."""

import pytest

from tests.integration.banks.iso20022.journal_backups import back_up, restore
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support.iso_connector import die, shown
from tests.workflow_support.takes import TAKE_PLACES, ask, downloads, switch


@pytest.fixture
def market(market):
    switch(market.connector, by_hand=True)
    return market


@pytest.fixture
def first(market):
    """The download of a file with 40.00 for `s-a`, which is for today."""
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-a", 4_000, currency="EUR"))
    [download] = take(market)
    assert download.taken.execution_day == market.today
    return download


def take(market):
    market.write()
    sent = ask(market.harness)
    market.write()
    return downloads(market.harness, sent)


def resend(first):
    return "bank", "files", "resolve", first.taken.file, "--outcome", "resend", *EVIDENCE


def for_day(first, day):
    return first.content.replace(f"<Dt>{first.taken.execution_day}<", f"<Dt>{day}<")


def test_resent_file_differs_only_in_its_execution_day(market, first):
    file = first.taken.file
    assert "has passed" not in market.cli("bank", "files", "show", file).out
    market.end_day()
    assert "has passed" in market.cli("bank", "files", "show", file).out
    assert "a fresh execution day" in market.succeed(*resend(first)).out
    [again] = take(market)
    assert again.content != first.content
    assert again.content == for_day(first, market.today)
    assert again.taken.execution_day == market.today
    assert "has passed" not in market.cli("bank", "files", "show", file).out

    day = market.end_day(debit(4_000, batch=file))
    assert market.transfer_states(file) == ["settled"]
    assert market.available()["a"] == SALES - 4_000
    assert market.reconciles(day)
    assert "do not sign" not in market.cli("bank", "files", "show", file).out
    assert shown(market.connector, file)["state"] == "paid"


def test_fresh_day_is_counted_from_the_take_and_lasts_through_the_next_resend(market, first):
    market.end_day()
    market.succeed(*resend(first))
    market.end_days(2)
    [again] = take(market)
    assert again.content == for_day(first, market.today)
    assert "unchanged" in market.succeed(*resend(first)).out
    [third] = take(market)
    assert third.content == again.content


def test_resend_after_the_execution_day_needs_every_statement(market, first):
    day = market.end_day(has_statement=False)
    assert f"the statement for {day} is missing" in market.refusal(*resend(first))
    market.send_statement(day, debit(4_000, batch=first.taken.file))
    market.run_connector()
    market.refusal(*resend(first))
    assert market.transfer_states(first.taken.file) == ["settled"]


def test_resend_at_a_bank_that_skips_quiet_days_needs_them_confirmed(market, first):
    market.connector.execute("UPDATE connector.calendars SET every_business_day = false")
    day = market.end_day(has_statement=False)
    assert f"on {day}. Add that statement first, or confirm" in market.refusal(*resend(first))
    assert market.cli("bank", "account", "quiet", "haus", market.account, f"--through={day}").exit_code == 0
    assert "a fresh execution day" in market.succeed(*resend(first)).out


def test_resend_that_is_approved_a_day_later_waits_for_the_statement(market, first):
    proposal = market.propose(*resend(first))
    day = market.end_day(has_statement=False)
    assert "is missing" in market.approve(proposal).err
    market.send_statement(day)
    assert market.approve(proposal).exit_code == 0
    [again] = take(market)
    assert again.content == for_day(first, market.today)


def test_resend_that_checked_no_statement_keeps_its_day(market, first):
    market.succeed(*resend(first))
    market.end_day(has_statement=False)
    [again] = take(market)
    assert again.content == first.content


def test_debit_of_the_first_day_still_fits_after_a_restore(market, first):
    market.end_days(3)
    market.succeed(*resend(first))
    take(market)
    market.restore_empty_journal()
    market.send_statement(first.taken.execution_day, debit(4_000))
    market.run_connector()
    assert market.cli("bank", "files", "show", first.taken.file).out.startswith("do not sign: a debit")
    [entry] = market.debits_in_suspense()
    market.succeed("suspense", "match-file", "haus", entry["statement_line"], "--file", first.taken.file)
    market.run_connector()


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("restored_to", [None, "before the take", "before the resend"])
@pytest.mark.parametrize("place", [*TAKE_PLACES, "payments: submitted"])
def test_crash_never_hands_out_a_second_copy_without_another_resend(market, first, place, restored_to):
    connector = market.connector
    file = first.taken.file
    market.end_day()
    backups = {"before the resend": back_up(connector)}
    market.succeed(*resend(first))
    backups["before the take"] = back_up(connector)
    market.write()
    sent = ask(market.harness)
    assert die(connector, place, market.write)
    market.restart_connector()
    market.write()
    files = downloads(market.harness, sent)
    if restored_to:
        restore(connector, backups[restored_to])
        market.restart_connector()
    market.run_connector()
    assert connector.query("SELECT upload_stage FROM connector.payment_files") != ["not_started"]
    if not files:
        market.succeed(*resend(first))
        files = take(market)
    assert [download.content for download in files] == [for_day(first, market.today)]
    assert connector.query("SELECT execution_day FROM connector.payment_files") == [market.today]

    day = market.end_day(debit(4_000, batch=file))
    assert market.available()["a"] == SALES - 4_000
    assert market.reconciles(day)
