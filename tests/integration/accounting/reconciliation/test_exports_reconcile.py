"""Overlapping exports without numbers reconcile with the ledger, and a gap says which days to export."""

from dataclasses import dataclass
from datetime import date
from itertools import permutations

import pytest

from banks.iso20022.profile import read_profile
from infra.settings import PausePayoutsOn
from tests.integration.command_support.client_accounts import broker_url, reconciled, record_closed_days
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.events import an_event, fresh
from tests.workflow_support.exports import FORMATS, Booking, balance_at, export
from tests.workflow_support.harness import Harness
from tests.workflow_support.iso_connector import PROFILE, Connector, publish
from tests.workflow_support.iso_files import OURS

__all__ = ["broker_url"]


def december(day):
    """The 7th is a Monday, as in 2026."""
    return date(2020, 12, day)


HISTORY = [
    Booking(december(day), euros) for day, euros in [(7, 70), (10, 100), (15, 25), (15, 25), (21, 210)]
]
ORDERS = [
    *permutations([(7, 7), (7, 9), (10, 10), (7, 10)]),
    *permutations([(7, 11), (21, 23), (7, 23)]),
    *permutations([(7, 15), (15, 15), (10, 21)]),
]


@dataclass
class Account:
    """A registered account whose exports pass through the connector to the payment worker."""

    number: str
    form: str
    connector: Connector
    harness: Harness
    cli: Holdfast

    def add(self, *ranges):
        for first, last in ranges:
            content = export(HISTORY, december(first), december(last), self.form, self.number)
            self.connector.receive(fresh("export"), content)
            self.publish()

    def publish(self):
        for event in publish(self.connector):
            self.harness.send_bank_events(
                an_event("/banks/haus", event.type, dict(event.data), event_id=event.id)
            )

    def reconcile(self, day):
        return self.cli("reconcile", "--account", self.number, "--day", f"{december(day)}")

    def records(self):
        record_closed_days(self.harness, PausePayoutsOn.NEVER)
        found = self.cli("reconcile", "--account", self.number, "--records", "--json").json
        return [(record["day"], record["verdict"]) for record in reversed(found)]


@pytest.fixture(params=FORMATS)
def account(request, cli, harness, engine, tmp_path):
    number = fresh("ACC").upper()
    profile = f'{PROFILE.replace(OURS, number)}[statements]\nbook_by = "{request.param}"\n'
    (tmp_path / "bank.toml").write_text(profile)
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    connector.forget_everything()
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    terms = ("--currency", "EUR", "--purpose", "clients", "--opening", "0", "--as-of", f"{december(6)}")
    assert cli.approved("bank", "account", "add", "haus", number, *terms).exit_code == 0
    yield Account(number=number, form=request.param, connector=connector, harness=harness, cli=cli)
    connector.kept.close()


@pytest.mark.matrix(keep=6)
@pytest.mark.parametrize("ranges", ORDERS, ids=str)
def test_exports_in_any_order_leave_no_day_missing_and_reconcile(account, ranges):
    account.add(*ranges)
    last = max(last for _, last in ranges)
    for day in range(7, last):
        ran = account.reconcile(day)
        assert ran.exit_code == 0, ran.out
    found = reconciled(account.cli, account.number, "--day", f"{december(last)}")
    assert found["ledger"] == 100 * balance_at(HISTORY, december(last))


def test_reconciliation_names_the_days_to_export_when_statements_are_missing(account):
    account.add((7, 11), (21, 23))
    assert "no statement: export 2020-12-14 to 2020-12-18" in account.reconcile(16).out
    assert "previous closing balance: export 2020-12-14 to 2020-12-18" in account.reconcile(23).out
    account.add((14, 18))
    assert account.reconcile(16).exit_code == 0
    assert account.reconcile(23).exit_code == 0


def test_reconciliation_reports_days_missing_between_opening_balance_and_first_statement(account):
    account.add((14, 18))
    assert "no statement: export 2020-12-07 to 2020-12-11" in account.reconcile(9).out
    assert "previous closing balance: export 2020-12-07 to 2020-12-11" in account.reconcile(18).out


def test_filled_gap_adds_a_record_for_the_later_day_and_rewrites_none(account):
    account.add((7, 11), (21, 23))
    assert account.records() == [("2020-12-11", "ok"), ("2020-12-23", "unexplained")]
    account.add((7, 23))
    assert account.records() == [
        ("2020-12-11", "ok"),
        ("2020-12-20", "ok"),
        ("2020-12-23", "unexplained"),
        ("2020-12-23", "ok"),
    ]
    assert account.reconcile(23).exit_code == 0


@pytest.mark.matrix(keep=1)
def test_exports_that_are_read_again_after_a_restore_book_nothing_twice(account):
    account.add((7, 7), (7, 9), (21, 23), (7, 23))
    before = reconciled(account.cli, account.number, "--day", f"{december(23)}")
    records = account.records()
    account.connector.forget_everything()
    account.connector.reader.start()
    account.publish()
    assert reconciled(account.cli, account.number, "--day", f"{december(23)}") == before
    assert account.records() == records
