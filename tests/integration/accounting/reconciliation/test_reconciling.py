"""Reconcile the bank's closed statements with the ledger's cash, account by account."""

import threading
from collections.abc import Callable
from contextlib import closing
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import Engine

from accounting.reconciliation.store import find_operating_accounts
from banks.calendars import StatementCalendar
from banks.iso20022.calendar_store import save_calendar
from banks.iso20022.profile import Profile, read_profile
from banks.iso20022.statements.feed import JournalFeed
from holdfast.office.bank.todo import MISSING_STATEMENTS
from holdfast.office.books.day_close import reconcile_accounts
from holdfast.office.todo_list import Overdue, find_cases
from holdfast.sandbox.bank_accounts import find_commands
from holdfast.sandbox.demo.mock_bank import MockBank
from ledger.references import comparable
from tests.integration.command_support.client_accounts import broker_url, reconciled
from tests.integration.command_support.command_runs import Holdfast, books_are_right
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.days import today, yesterday
from tests.workflow_support.events import (
    an_event,
    bank_credited,
    bank_debited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.iso_connector import PROFILE, BankOfFiles, Connector
from tests.workflow_support.iso_files import OURS
from workers.payout.bank import Bank

__all__ = ["broker_url"]


@pytest.fixture
def account(cli: Holdfast, harness: Harness) -> str:
    """A client account that payouts are made from, with a balance of 500 since yesterday."""
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    account = fresh("ACC")
    terms = ("--currency", "CNY", "--purpose", "clients", "--opening", "500", "--as-of", str(yesterday()))
    assert cli.approved("bank", "account", "add", "sim", account, *terms).exit_code == 0
    assert cli("bank", "account", "payouts", "sim", account).exit_code == 0
    return account


def test_credits_payouts_and_refunds_reconcile_on_the_account_the_bank_reports(
    cli: Holdfast, account: str, make_harness: Callable[[ScriptedBank], Harness]
) -> None:
    """Payouts and refunds count on the day of their debit; until then they are in transit."""
    bank = ScriptedBank(submit=[SETTLED, SETTLED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    order = order_data()
    statement = fresh("st")
    emitted = {"account": account, "statement_id": statement, "booked_at": f"{today()}T12:00:00Z"}
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, **emitted)))
    harness.seller_withdraws(platform.withdraws(harness.a_seller(platform, available=5_000), 5_000))
    harness.send_buyer_requests(refund_requested(platform.shop, order, {"s-1": 3_000}))
    # An unmatched credit, and 40 of charges that operators have yet to book.
    harness.send_bank_events(bank_credited(credit_data(order_data(splits={"s-1": 70}), **emitted)))
    fee = {"bank_reference": "", "amount": 40, "currency": "CNY", "reason": "fee", "kind": "charge"}
    harness.send_bank_events(bank_debited(fee | emitted | {"statement_line": fresh("line")}))
    closed = statement_data(account, str(today()), 500, 10_000, 70, -40, statement_id=statement)
    harness.send_bank_events(statement_closed(closed))
    found = reconciled(cli, account)
    ids = [transfer.end_to_end_id for transfer in bank.submitted]
    assert (found["opening"], found["closing"], found["ledger"]) == (500, 10_530, 2_530)
    assert found["in_transit"] == [
        {"what": "payout_settled", "amount": 5_000, "id": ids[0]},
        {"what": "refund_settled", "amount": 3_000, "id": ids[1]},
    ]
    assert sorted(item["amount"] for item in found["open"]) == [-40, 70]
    assert found["difference"] == 0
    assert found["continuous"] is True
    assert found["ok"] is True
    # A second statement of the same day has both debits.
    emitted |= {"statement_id": fresh("st"), "bank_reference": "", "currency": "CNY", "reason": "ours"}
    for end_to_end_id, amount in zip(ids, (5_000, 3_000), strict=True):
        line = {"amount": amount, "statement_line": fresh("line"), "end_to_end_id": end_to_end_id}
        harness.send_bank_events(bank_debited(emitted | line | {"kind": "transfer"}))
    later = statement_data(
        account, str(today()), 10_530, -5_000, -3_000, statement_id=emitted["statement_id"]
    )
    harness.send_bank_events(statement_closed(later))
    found = reconciled(cli, account)
    assert (found["opening"], found["closing"], found["ledger"]) == (500, 2_530, 2_530)
    assert found["in_transit"] == []
    assert found["ok"] is True
    assert "ok" in cli("reconcile", "--account", account).out
    books_are_right(cli)


def test_unexplained_difference_fails_reconciliation(cli: Holdfast, account: str, harness: Harness) -> None:
    statement = statement_data(account, str(today()), 500, 100)
    harness.send_bank_events(statement_closed(statement))
    lacking = reconciled(cli, account, exit_code=1)
    assert lacking["difference"] == 100, "its line has not come"
    assert lacking["ok"] is False, "its line has not come"
    assert "entries are missing" in cli("reconcile", "--account", account).out
    emitted = {
        "account": account,
        "statement_id": statement["statement_id"],
        "booked_at": f"{today()}T12:00:00Z",
    }
    harness.send_bank_events(bank_credited(credit_data(order_data(splits={"s-1": 100}), **emitted)))
    assert reconciled(cli, account)["ok"]
    # The next one begins with other money than this one has ended with.
    harness.send_bank_events(statement_closed(statement_data(account, str(today()), 607)))
    broken = reconciled(cli, account, exit_code=1)
    assert broken["difference"] == 7
    assert broken["continuous"] is False


def test_business_day_without_a_statement_fails_reconciliation(cli: Holdfast, harness: Harness) -> None:
    """
    Statements exist for Friday and Tuesday. The weekend needs none, but Monday is reported as
    missing.
    """
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    account = fresh("ACC")
    terms = ("--currency", "CNY", "--purpose", "clients")
    assert cli.approved("bank", "account", "add", "sim", account, *terms).exit_code == 0
    assert reconciled(cli, account) == [], "registered today, so no day is over"
    for day in ("2026-11-20", "2026-11-24"):
        harness.send_bank_events(statement_closed(statement_data(account, day, 0)))
    assert reconciled(cli, account, "--day", "2026-11-24")["ok"]
    assert reconciled(cli, account, "--day", "2026-11-22") == []
    monday = reconciled(cli, account, "--day", "2026-11-23", exit_code=1)
    assert monday["day"] == "2026-11-23"
    assert monday["closing"] is None
    assert monday["ok"] is False
    *missing, last = reconciled(cli, account, exit_code=1)
    assert missing[0]["day"] == "2026-11-23"
    assert last["day"] == "2026-11-24"
    assert last["ok"] is True
    assert cli("reconcile", "--account", "nobody's").exit_code == 1
    assert cli("reconcile", "--day", "yesterday").exit_code == 2


def test_skipped_day_is_accepted_by_statement_numbers_or_the_bank_calendar(cli, harness):
    bank = "quiet"
    account = fresh("ACC")
    harness.execute("INSERT INTO banks (bank_id) VALUES (:bank)", bank=bank)
    terms = ("--currency", "GBP", "--purpose", "clients")
    assert cli.approved("bank", "account", "add", bank, account, *terms).exit_code == 0
    for day, number in ((16, {"sequence": 7}), (18, {"sequence": 8}), (20, {})):
        data = statement_data(account, f"2020-11-{day}", 0) | {"currency": "GBP"} | number
        harness.send_bank_events(an_event(f"/banks/{bank}", "bank.statement_closed", data))

    def accepted_with(holidays, *, every_business_day):
        with harness.engine.begin() as connection:
            save_calendar(connection, bank, StatementCalendar(holidays, every_business_day))
            todo = find_cases(connection, MISSING_STATEMENTS, Overdue(60, 60), None).items
            accounts = find_operating_accounts(connection, comparable(account))
            found = [
                all(result.ok for result in reconcile_accounts(connection, accounts, day))
                for day in (date(2020, 11, 17), date(2020, 11, 19))
            ]
        assert any(bank in case.detail for case in todo), "years of silence"
        return found

    assert accepted_with((), every_business_day=True) == [True, False]
    assert accepted_with((), every_business_day=False) == [True, True]
    assert reconciled(cli, account)["ok"]
    assert accepted_with([date(2020, 11, 19)], every_business_day=True) == [True, True]
    # The next year's list does not turn a past holiday into a missing day.
    assert accepted_with([date(2021, 1, 1)], every_business_day=True) == [True, True]


def test_credit_from_before_an_accounts_registration_counts_as_in_transit(
    cli: Holdfast, harness: Harness
) -> None:
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    account = fresh("ACC")
    statement = fresh("st")
    line = credit_data(
        order_data(), account=account, statement_id=statement, booked_at=f"{today()}T12:00:00Z"
    )
    harness.send_bank_events(bank_credited(line))
    terms = ("--currency", "CNY", "--purpose", "clients")
    assert cli.approved("bank", "account", "add", "sim", account, *terms).exit_code == 0
    harness.send_bank_events(
        statement_closed(statement_data(account, str(today()), 0, 10_000, statement_id=statement))
    )
    found = reconciled(cli, account)
    assert found["ledger"] == 0
    assert found["ok"] is True
    assert found["in_transit"] == [{"what": "credit", "amount": 10_000, "id": line["statement_line"]}]


def test_order_reconciles_from_credit_to_payout_at_a_third_party_bank(
    cli: Holdfast, make_harness: Callable[[Bank], Harness], engine: Engine, tmp_path: Path
) -> None:
    """
    No operator registers the bank account. As in a private installation, the first statement
    registers it, and the entries that arrived before the registration count too.
    """
    (tmp_path / "bank.toml").write_text(PROFILE.replace(OURS, MockBank.ACCOUNT))
    profile = read_profile(tmp_path / "bank.toml")
    connector = Connector(engine, profile)
    connector.forget_everything()
    feed = JournalFeed(engine)
    harness = make_harness(BankOfFiles(connector))
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    harness.execute("UPDATE bank_accounts SET pays_out = false WHERE currency = 'EUR'")
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform)
    order = order_data(splits={seller: 2_500}, currency="EUR")

    def a_day_ends() -> Any:
        bank.pass_days()
        connector.reader.read_new()
        while events := feed.wait(threading.Event(), 100, 0):
            harness.send_bank_events(
                *(an_event("/banks/haus", event.type, dict(event.data)) for event in events)
            )
            feed.mark_published(events, "")
        with engine.begin() as connection:
            commands = [*find_commands(connection, profile)]
        for command in commands:
            if MockBank.ACCOUNT in command:
                assert cli.approved(*command).exit_code == 0
        return reconciled(cli, MockBank.ACCOUNT)

    with closing(connector.kept), closing(MockBank(*_folders(profile), tmp_path)) as bank:
        harness.send_orders(order_paid(platform.shop, order))
        bank.credit(2_500, order["bank_reference"])
        found = a_day_ends()
        opening = found["opening"]
        assert (found["closing"], found["ledger"]) == (opening + 2_500, opening + 2_500)
        assert found["in_transit"] == []
        assert found["difference"] == 0
        assert found["ok"] is True
        harness.pass_protection(platform.shop, order["order_id"])
        harness.fire_timers()
        harness.seller_withdraws(platform.withdraws(seller, 2_500, currency="EUR"))
        assert connector.write() == 1
        bank.do("POST", "/drop/scan")  # the bank collects the payment files
        found = a_day_ends()
    assert "payout.settled" in [event.type for event in harness.emitted]
    assert (found["closing"], found["ledger"], found["in_transit"]) == (opening, opening, [])
    notice = f"account {MockBank.ACCOUNT} of bank haus was registered automatically by its first statement"
    assert notice in cli("audit", "--json").json["notices"]


def _folders(profile: Profile) -> tuple[Path, Path]:
    return profile.folders.out, profile.folders.incoming
