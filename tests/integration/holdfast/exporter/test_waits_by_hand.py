"""The wait gauges for manual banking count business days, and skip weekends and holidays."""

from datetime import UTC, date, datetime
from zoneinfo import ZoneInfo

import pytest
from prometheus_client import REGISTRY
from sqlalchemy import text

from banks.iso20022.watch import report_problems, statement_problems
from holdfast.exporter import by_hand
from holdfast.exporter.todo import read_todo_gauges
from holdfast.office.bank.accounts.commands import ConfirmQuietDays
from holdfast.office.bank.todo import MISSING_STATEMENTS
from holdfast.office.todo_list import Overdue, Task
from infra.postgres.roles import grant_roles, role_name
from tests.workflow_support import iso_files as iso
from tests.workflow_support.commands import execute
from tests.workflow_support.events import statement_closed, statement_data
from tests.workflow_support.takes import connector_by_hand, switch, take

HOUR = 3_600
FRIDAY = date(2026, 12, 11)


def at(day, hour):
    """A time in December 2026 at the bank; the 11th is a Friday."""
    return datetime(2026, 12, day, hour, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.fixture
def connector(engine, tmp_path):
    with engine.begin() as connection:
        grant_roles(connection)
    with connector_by_hand(engine, tmp_path) as connector:
        yield connector


@pytest.fixture
def gauges(connector, monkeypatch):
    """Return a function that reads the gauges at a time as the exporter does, by name and label values."""

    def read(now):
        monkeypatch.setattr(by_hand, "read_now", lambda _connection: now)
        with connector.engine.begin() as connection:
            connection.execute(text(f"SET LOCAL ROLE {role_name('viewer')}"))
            families = read_todo_gauges(connection, Overdue(60, 60))
        samples = [sample for family in families for sample in family.samples]
        return {(sample.name, *sample.labels.values()): sample.value for sample in samples}

    return read


def test_manual_banking_gauges_are_absent_unless_the_profile_enables_it(connector, gauges):
    switch(connector, by_hand=False)
    connector.pay("w-1")
    found = gauges(at(14, 9))
    assert not {name for name, *_ in found} & by_hand.BY_HAND_GAUGES.keys()
    assert found["holdfast_todo_items", "payments_to_take"] == 0


def test_payment_wait_skips_the_weekend(connector, harness, gauges):
    connector.pay("w-1")
    harness.execute("UPDATE connector.transfers SET accepted_at = :at", at=at(11, 16))
    wait = ("holdfast_by_hand_wait_seconds", "payments")
    assert gauges(at(14, 9))[wait] == 17 * HOUR
    assert gauges(at(14, 17))[wait] == 25 * HOUR
    take(harness, connector)
    assert gauges(at(14, 17))[wait] == 0


def test_bank_export_approvals_and_other_proposals_report_their_waits_in_separate_gauges(harness, gauges):
    for command, proposed_at in (("bank files add", at(11, 10)), ("clawback add", at(12, 10))):
        harness.execute(
            """INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                      proposed_at, expires_at, takes_role)
               VALUES (:command, '{}', '', false, 'proposed', 'ada', 'ada', :at, 'infinity', '{finance}')""",
            command=command,
            at=proposed_at,
        )
    found = gauges(at(14, 2))
    assert found["holdfast_by_hand_wait_seconds", "approvals"] == 16 * HOUR
    assert found["holdfast_todo_oldest_business_seconds", "proposals"] == 2 * HOUR


def test_wait_gauge_for_fridays_missing_bank_export_starts_counting_on_monday(connector, harness, gauges):
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    harness.execute(
        """INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban)
           VALUES ('haus', :account, :account, 'EUR', 'clients', true)""",
        account=iso.OURS,
    )
    thursday = statement_data(iso.OURS, "2026-12-10", 0)
    harness.send_bank_events(statement_closed(thursday, bank="haus"))
    wait = ("holdfast_by_hand_wait_seconds", "exports")
    assert gauges(at(13, 23))[wait] == 0
    assert gauges(at(15, 1))[wait] == 25 * HOUR
    connector.execute("UPDATE connector.calendars SET every_business_day = false")
    assert gauges(at(15, 1))[wait] == 25 * HOUR
    execute(harness, ConfirmQuietDays(bank="haus", account=iso.OURS, through=str(FRIDAY)))
    assert gauges(at(15, 1))[wait] == 1 * HOUR


def test_missing_statement_age_skips_the_easter_holidays(connector, monkeypatch):
    thursday = datetime(2026, 4, 2, tzinfo=UTC)
    monkeypatch.setattr(by_hand, "read_now", lambda _connection: datetime(2026, 4, 7, 7, tzinfo=UTC))
    tasks = {MISSING_STATEMENTS: Task(MISSING_STATEMENTS, 1, thursday)}
    with connector.engine.begin() as connection:
        _, todo, _ = by_hand.read_by_hand_gauges(connection, tasks)
    ages = {sample.labels["kind"]: sample.value for sample in todo.samples}
    assert ages["missing_statements"] == 9 * HOUR


@pytest.mark.parametrize(("now", "unanswered"), [(at(14, 9), 0), (at(15, 23), 0), (at(16, 1), 1)])
def test_downloaded_file_counts_as_unanswered_two_business_days_after_execution(
    connector, harness, now, unanswered
):
    connector.pay("w-1")
    take(harness, connector)
    harness.execute(
        "UPDATE connector.payment_files SET execution_day = :day, handed_over_at = :at",
        day=FRIDAY,
        at=at(11, 9),
    )
    with connector.engine.begin() as connection:
        report_problems(connection, connector.profile, now)
    assert REGISTRY.get_sample_value("holdfast_bank_files_unanswered") == unanswered


def test_missing_day_is_reported_between_bank_exports_but_not_after_them(connector):
    def exported(*days):
        balances = {"opening_minor": 0, "closing_minor": 0, "net_minor": 0}
        row = {"account": "A", "currency": "EUR", "sequence": None, "page": 1, **balances}
        dates = [date(2026, 12, day) for day in days]
        return [row | {"statement_id": str(day), "first_day": day, "last_day": day} for day in dates]

    assert statement_problems(exported(9, 10), connector.profile, at(18, 9)) == []
    [problem] = statement_problems(exported(8, 10), connector.profile, at(18, 9))
    assert "2026-12-09" in problem.message
