"""Operators learn that a statement feed has stopped, also if days without entries have no statement."""

from datetime import UTC, datetime, timedelta

from sqlalchemy import text

from holdfast.office.bank.accounts.commands import AddBankAccount
from holdfast.office.bank.todo import MISSING_STATEMENTS
from holdfast.office.todo_list import Overdue, find_cases
from infra.postgres.roles import grant_roles, role_name
from tests.workflow_support import iso_files as iso
from tests.workflow_support.commands import execute
from tests.workflow_support.events import an_event, statement_data


def test_silent_statement_feed_or_unconfirmed_payment_creates_a_to_do(bank, harness):
    bank.configure("every_business_day = false")
    bank.run_round()
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus')")
    execute(harness, AddBankAccount(bank="haus", account=iso.OURS, currency="EUR", purpose="clients"))
    with bank.engine.begin() as connection:
        grant_roles(connection)

    def statement(days_ago):
        day = (datetime.now(UTC) - timedelta(days=days_ago)).date().isoformat()
        data = statement_data(iso.OURS, day, 0, currency="EUR")
        harness.send_bank_events(an_event("/banks/haus", "bank.statement_closed", data))

    def to_do():
        with bank.engine.begin() as connection:
            connection.execute(text(f"SET LOCAL ROLE {role_name('viewer')}"))
            cases = find_cases(connection, MISSING_STATEMENTS, Overdue(60, 60), None).items
        return " ".join(case.detail for case in cases)

    assert not to_do()
    statement(15)
    assert "has no statement after" in to_do()
    statement(13)
    bank.pay("w-1")
    bank.write()
    bank.execute("UPDATE connector.payment_files SET execution_day = current_date - 4")
    assert not to_do()
    bank.grow_old(2)
    assert "are unconfirmed" in to_do()
    statement(1)
    assert not to_do()
