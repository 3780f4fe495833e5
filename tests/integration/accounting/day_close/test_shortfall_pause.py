"""A shortfall has its own pause, which follows the latest day in whatever order the statements arrive."""

from datetime import timedelta
from itertools import permutations

import pytest

from tests.integration.command_support.client_accounts import a_day_passes, an_account, record_closed_days
from tests.workflow_support.days import today
from tests.workflow_support.events import statement_closed, statement_data
from tests.workflow_support.harness import unfinalized
from workers.relay import days

WHY = ("--why", "ticket 1")
MONDAY, TUESDAY, WEDNESDAY = (today() + timedelta(days=number) for number in range(3))
# Each test has books of its own.
CURRENCIES = iter([
    "AUD", "BRL", "CAD", "CHF", "CZK", "DKK", "GBP", "HKD", "ILS", "INR", "MXN", "MYR", "NOK", "NZD", "PLN",
])  # fmt: skip


class Books:
    """Two client accounts with 700.00 each on Monday, and a seller who has 90.00."""

    def __init__(self, cli, harness):
        self.cli = cli
        self.harness = harness
        self.currency = next(CURRENCIES)
        self.first = an_account(cli, harness, self.currency)
        self.second = an_account(cli, harness, self.currency)
        self.platform = harness.platform(harness.a_shop())
        self.seller = harness.a_seller(self.platform, available=10_000)
        self.statement(self.first, MONDAY, 0, 700_00)
        self.statement(self.second, MONDAY, 0, 700_00)
        self.close()

    def statement(self, account, day, opening_minor, *amounts_minor):
        a_day_passes(self.harness, account, day, opening_minor, *amounts_minor, currency=self.currency)

    def close(self):
        record_closed_days(self.harness)

    def run(self, *arguments):
        ran = self.cli.approved("payouts", *arguments, *WHY)
        assert ran.exit_code == 0, ran.err
        return ran.out

    def withdraw(self):
        self.harness.seller_withdraws(self.platform.withdraws(self.seller, 90_00))

    @property
    def paid_minor(self):
        self.harness.relay()
        paid = """SELECT coalesce(sum(amount_minor), 0) FROM withdrawals JOIN transfers USING (payout_id)
                  WHERE shop_id = :shop AND sent_at IS NOT NULL"""
        return self.harness.value(paid, shop=self.platform.shop)

    @property
    def records(self):
        query = "SELECT CAST(r AS text) FROM day_records AS r WHERE currency = :currency"
        return {row[0] for row in self.harness.execute(query, currency=self.currency)}


@pytest.fixture(autouse=True)
def _end_pauses(harness):
    yield
    harness.execute("DELETE FROM payout_pauses; DELETE FROM shortfall_pauses")


@pytest.mark.parametrize("is_paused_first", [True, False])
def test_ending_a_maintenance_leaves_the_shortfalls_pause(cli, harness, is_paused_first):
    books = Books(cli, harness)
    if is_paused_first:
        books.run("pause")
    books.statement(books.first, TUESDAY, 700_00, -170_00)
    books.close()
    books.run("pause")
    books.withdraw()

    resumed = books.run("resume")

    assert books.paid_minor == 0
    assert "-170.00" in resumed
    assert "holdfast payouts resume --shortfall" in resumed
    assert "holdfast payouts resume --shortfall" in books.cli("payouts", "status").out
    books.run("resume", "--shortfall")
    assert books.paid_minor == 90_00


def test_ending_the_shortfalls_pause_leaves_an_operators(cli, harness):
    books = Books(cli, harness)
    books.statement(books.first, TUESDAY, 700_00, -170_00)
    books.close()
    books.run("pause")
    books.withdraw()

    assert "still stopped" in books.run("resume", "--shortfall")

    assert books.paid_minor == 0


def test_shortfall_shares_the_ordinary_pause_beside_the_previous_release(cli, harness):
    books = Books(cli, harness)
    with unfinalized(harness.engine, "0155"):
        books.statement(books.first, TUESDAY, 700_00, -170_00)
        books.close()

    [pause] = books.cli("payouts", "status", "--json").json
    assert not pause["is_shortfall"]


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_shortfall_pauses_in_every_order_of_the_statements(cli, harness, order):
    books = Books(cli, harness)
    statements = [
        (books.first, TUESDAY, 700_00),
        (books.first, WEDNESDAY, 700_00),
        (books.second, TUESDAY, 700_00, -170_00),
    ]
    for index in order:
        stored = books.records
        books.statement(*statements[index])
        books.close()
        assert stored <= books.records

    books.withdraw()

    assert books.paid_minor == 0


def test_late_statement_pauses_although_the_later_day_must_wait(cli, harness, monkeypatch):
    books = Books(cli, harness)
    books.statement(books.first, WEDNESDAY, 700_00)
    books.close()
    books.statement(books.second, TUESDAY, 700_00, -170_00)
    monkeypatch.setattr(days, "leave_out_waiting", lambda _, due: [day for day in due if day[1] != WEDNESDAY])
    books.close()
    books.withdraw()

    assert books.paid_minor == 0


def test_shortfall_that_has_grown_pauses_again(cli, harness):
    books = Books(cli, harness)
    books.statement(books.first, TUESDAY, 700_00, -50)
    books.close()
    books.run("resume", "--shortfall")
    books.statement(books.second, TUESDAY, 700_00, -170_00)
    books.close()
    books.withdraw()

    assert books.paid_minor == 0
    assert "-170.50" in books.cli("payouts", "status").out


@pytest.mark.parametrize("is_late", [True, False], ids=["late", "together"])
def test_shortfall_that_is_made_good_pauses_nothing(cli, harness, is_late):
    """The bank takes 170.00 on Tuesday, which no entry shows, and has it back on Wednesday."""
    books = Books(cli, harness)

    def balance(day, minor):
        closed = statement_data(books.second, str(day), minor, currency=books.currency)
        books.harness.send_bank_events(statement_closed(closed))

    balance(WEDNESDAY, 700_00)
    if is_late:
        books.close()
    balance(TUESDAY, 530_00)
    books.close()
    books.withdraw()

    assert books.paid_minor == 90_00
    tuesday = books.cli("safeguarding", "--records", "--day", str(TUESDAY), "--json").json
    assert [record["verdict"] for record in tuesday if record["currency"] == books.currency] == ["shortfall"]
