"""Register client accounts, close their days, and read the reports on them."""

from datetime import date
from typing import Any

import pytest

from infra.settings import PausePayoutsOn
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    fresh,
    order_data,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from workers.payment.statement_entries.store import close_statements
from workers.relay.days import Days

BY_TWO = ("--why", "as the statement says", "--operator", "ada", "--second-operator", "grace")
# Only days that have ended are recorded: the relay looks as if it were days later.
DAYS_LATER = -10 * 86_400.0


def an_account(holdfast: Holdfast, harness: Harness, currency: str, *more: str) -> str:
    """Register an account for clients' money; each test has a currency of its own."""
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    account = fresh("ACC")
    terms = ("--currency", currency, "--purpose", "clients", *more)
    assert holdfast.approved("bank", "account", "add", "sim", account, *terms).exit_code == 0
    return account


def safeguarded(holdfast: Holdfast, currency: str, *more: str) -> Any:
    ran = holdfast("safeguarding", "--json", *more)
    found = ran.json if isinstance(ran.json, list) else [ran.json]
    assert ran.exit_code == (0 if all(report["ok"] for report in found) else 1), ran.err
    return next(report for report in found if report["currency"] == currency)


def a_day_passes(
    harness: Harness, account: str, day: date, opening: int, *amounts: int, currency: str
) -> int:
    """Publish a day's entries and its statement, with debits as bank charges; return the closing balance."""
    emitted = {"account": account, "statement_id": fresh("st"), "booked_at": f"{day}T12:00:00Z"}
    for amount in amounts:
        line = credit_data(order_data(splits={"s-1": abs(amount)}, currency=currency), **emitted)
        if amount > 0:
            harness.send_bank_events(bank_credited(line))
        else:
            harness.send_bank_events(
                bank_debited(line | {"bank_reference": "", "reason": "fee", "kind": "charge"})
            )
    closed = statement_data(account, str(day), opening, *amounts, currency=currency)
    harness.send_bank_events(statement_closed(closed | {"statement_id": emitted["statement_id"]}))
    return opening + sum(amounts)


def record_closed_days(harness: Harness, pause_on: PausePayoutsOn = PausePayoutsOn.SHORTFALL) -> None:
    with harness.engine.begin() as connection:
        close_statements(connection)
    Days(harness.engine, pause_on, settled_seconds=DAYS_LATER).record()


@pytest.fixture
def broker_url() -> str:
    """No command here uses a broker, so none is started."""
    return "amqp://nobody@127.0.0.1/"


def reconciled(holdfast: Holdfast, account: str, *more: str, exit_code: int = 0) -> Any:
    ran = holdfast("reconcile", "--account", account, "--json", *more)
    assert ran.exit_code == exit_code, ran.out + ran.err
    return ran.json
