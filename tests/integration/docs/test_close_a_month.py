"""The commands of docs/finance/close-a-month.md print what the page shows."""

import re
import shlex
import textwrap
from datetime import UTC, datetime

import pytest

from tests.integration.command_support.client_accounts import broker_url, record_closed_days
from tests.integration.workers.escrow.lifecycle_support import clock, engine
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    order_data,
    order_paid,
    statement_closed,
    statement_data,
)
from tests.workflow_support.hledger import Hledger
from tests.workflow_support.plain_shops import create_plain_shop
from tests.workflow_support.system import CHECKOUT

__all__ = ["broker_url", "clock", "engine"]

PAGE = CHECKOUT / "docs/finance/close-a-month.md"
ACCOUNT = "DE02120300000000202051"


def shown_commands():
    """Return each command of the page with the output that is shown below it."""
    blocks = re.findall(r"```console\n(.*?) *```", PAGE.read_text(), flags=re.DOTALL)
    session = "".join(map(textwrap.dedent, blocks))
    return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", session, flags=re.MULTILINE)


def buy(harness, order_id, amount, day, opening):
    """Report an order, and book its transfer with that day's statement."""
    order = order_data(order_id=order_id, splits={"s-1": amount}, currency="EUR")
    harness.send_orders(order_paid("acme", order))
    credit = credit_data(order, account=ACCOUNT, statement_id=day, booked_at=f"{day}T09:00:00Z")
    harness.send_bank_events(bank_credited(credit))
    harness.fire_timers("match_credits")
    statement = statement_data(ACCOUNT, day, opening, amount, statement_id=day, currency="EUR")
    harness.send_bank_events(statement_closed(statement))


@pytest.fixture
def december(clock, cli, harness):
    """The page's month: an order of 100.00 is released, and one of 50.00 is still held."""
    clock.set(datetime(2026, 12, 30, 10, tzinfo=UTC))
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    terms = ("--currency", "EUR", "--purpose", "clients")
    assert cli.approved("bank", "account", "add", "sim", ACCOUNT, *terms).exit_code == 0
    execute(harness, create_plain_shop("acme", fee_bps=1_000, period_starts="payment"))
    buy(harness, "o-1", 10_000, "2026-12-30", opening=0)
    clock.set(datetime(2026, 12, 31, 10, tzinfo=UTC))
    harness.pass_protection("acme", "o-1")
    harness.release(harness.value("SELECT hold_id FROM holds"))
    buy(harness, "o-2", 5_000, "2026-12-31", opening=10_000)
    clock.set(datetime(2027, 1, 2, 10, tzinfo=UTC))
    record_closed_days(harness)


def run(command, holdfast, books):
    """Run a command as a shell would in the books' folder, and return what it prints."""
    typed, _, target = command.partition(" > ")
    program, *arguments = shlex.split(typed)
    if program == "holdfast":
        ran = holdfast(*arguments)
        assert ran.exit_code == 0, ran.out + ran.err
        printed = ran.out
    else:
        printed = books.run(program, *arguments)
    if target:
        (books.folder / target).write_text(printed)
        return ""
    return printed


def lines_of(output):
    """Return the lines without trailing blanks; the page leaves out empty ones."""
    return [line.rstrip() for line in output.splitlines() if line.strip()]


@pytest.mark.usefixtures("december")
def test_closing_december_prints_the_output_that_the_page_shows(cli, tmp_path, monkeypatch):
    books = Hledger(tmp_path)
    monkeypatch.chdir(tmp_path)
    commands = shown_commands()
    printed = {command: run(command, cli, books) for command, _ in commands}
    shown = {command: output for command, output in commands if output}
    assert len(shown) == 7
    for command, output in shown.items():
        assert lines_of(printed[command]) == lines_of(output), command
