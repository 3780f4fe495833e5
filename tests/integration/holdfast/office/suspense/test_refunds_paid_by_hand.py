"""Operators pay a failed refund of 10.00 from the client account. In every order, the money leaves once."""

from datetime import UTC, datetime, time, timedelta

import pytest
import structlog
from sqlalchemy import text

from accounting.errors import CommandFailed
from accounting.safeguarding.shortfall_store import find_shortfalls
from holdfast.office.refunds.commands import RetryRefund
from holdfast.office.refunds.todo import FAILED_REFUNDS
from holdfast.office.suspense.commands import BookCharge
from holdfast.office.suspense.refund_commands import MatchRefund
from holdfast.office.todo_list import Overdue, find_cases
from infra.postgres.roles import grant_roles, role_name
from infra.settings import PausePayoutsOn
from tests.integration.command_support.client_accounts import (
    an_account,
    broker_url,
    reconciled,
    record_closed_days,
    safeguarded,
)
from tests.integration.command_support.command_runs import (
    books_are_right,
    event_types,
    outbox_mark,
    relay_since,
)
from tests.workflow_support.banks import REJECTED, ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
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
from workers.banking.awaited_debits import sum_awaited_debits

__all__ = ["broker_url"]

WHY = "the buyer's account is closed"
_CURRENCIES = iter(
    ["EUR", "USD", "GBP", "CHF", "SEK", "NOK", "DKK", "PLN", "CZK", "CAD", "AUD", "NZD", "SGD"]
)


class Case:
    """An order of 100.00 whose refund of 10.00 has failed, in a currency and on an account of its own."""

    def __init__(self, clock, cli, harness):
        self.clock = clock
        self.cli = cli
        self.harness = harness
        self.currency = next(_CURRENCIES)
        self.day = harness.value("SELECT CAST(clock_timestamp() AT TIME ZONE 'UTC' AS date) + 1")
        self._go_to(hour=9)
        self.balance = 0
        self.amounts = []
        self.statement = fresh("st")
        self.account = an_account(cli, harness, self.currency)
        self.shop = harness.a_shop()
        order = order_data(splits={"s-1": 10_000}, currency=self.currency)
        harness.send_orders(order_paid(self.shop, order))
        harness.send_bank_events(bank_credited(credit_data(order, **self._on_statement(10_000))))
        harness.send_buyer_requests(refund_requested(self.shop, order, {"s-1": 1_000}, refund_id="r-1"))
        self.end_the_day()

    def _go_to(self, hour):
        ahead = datetime.combine(self.day, time(hour), UTC) - datetime.now(UTC)
        self.clock.run()
        self.clock.step(ahead // timedelta(seconds=1))

    def _on_statement(self, amount):
        self.amounts.append(amount)
        return {"account": self.account, "statement_id": self.statement, "booked_at": f"{self.day}T12:00:00Z"}

    def entry(self, amount, kind="other"):
        self._go_to(hour=12)
        line = fresh("line")
        data = {
            "statement_line": line,
            "amount": abs(amount),
            "currency": self.currency,
            "bank_reference": "",
        }
        data |= self._on_statement(amount) | {"kind": kind}
        event = bank_credited(data) if amount > 0 else bank_debited(data | {"reason": "transfer"})
        self.harness.send_bank_events(event)
        return line

    def end_the_day(self, days=1):
        closed = statement_data(
            self.account, str(self.day), self.balance, *self.amounts, currency=self.currency
        )
        self.closed_day = self.day
        self.day += timedelta(days=days)
        self._go_to(hour=9)
        self.harness.send_bank_events(statement_closed(closed | {"statement_id": self.statement}))
        self.balance += sum(self.amounts)
        self.amounts = []
        self.statement = fresh("st")
        self.record_days()

    def record_days(self):
        # The fixture's commands have left the log on a stream that pytest has closed since.
        structlog.reset_defaults()
        record_closed_days(self.harness, PausePayoutsOn.NEVER)

    def run(self, *command):
        ran = self.cli.approved(*command, "--why", WHY, "--json")
        assert ran.exit_code == 0, ran.err
        return ran.json

    def settle(self):
        self.run("refund", "settle", "--shop", self.shop, "--refund", "r-1")

    def match(self, line):
        return self.run("suspense", "match-refund", "sim", line, "--shop", self.shop, "--refund", "r-1")

    def execute_match(self, line):
        execute(self.harness, MatchRefund(bank="sim", line=line, shop=self.shop, refund="r-1", why=WHY))

    def check(self, day=None):
        return safeguarded(self.cli, self.currency, "--day", str(day or self.closed_day))

    def recorded_verdicts(self):
        query = "SELECT DISTINCT verdict FROM day_records WHERE currency = :currency"
        return {verdict for (verdict,) in self.harness.execute(query, currency=self.currency)}

    def to_do(self):
        with self.harness.engine.begin() as connection:
            connection.execute(text(f"SET LOCAL ROLE {role_name('viewer')}"))
            cases = find_cases(connection, FAILED_REFUNDS, Overdue(1, 1), None).items
            shortfalls = find_shortfalls(connection, sum_awaited_debits(connection))
        assert self.currency not in shortfalls
        return [case for case in cases if case.shop == self.shop]

    def ledger(self, account):
        query = "SELECT coalesce(sum(net_minor), 0) FROM balance_lines WHERE (account, currency) = (:a, :c)"
        return self.harness.value(query, a=account, c=self.currency)

    def assert_paid_once(self):
        day = reconciled(self.cli, self.account, "--day", str(self.closed_day))
        assert day["ledger"] == day["closing"] == 9_000
        assert day["in_transit"] == day["open"] == []
        check = self.check()
        assert check["ok"] is True
        assert check["difference"] == 0
        assert self.ledger("bank_cash") == -9_000
        assert [self.ledger(name) for name in ("suspense", "refundable", "costs", "own_money")] == [0] * 4
        assert event_types(self.harness, self.shop).count("refund.settled") == 1
        assert self.to_do() == []
        books_are_right(self.cli)


@pytest.fixture
def case(clock, cli, make_harness):
    harness = make_harness(ScriptedBank(submit=[REJECTED]))
    with harness.engine.begin() as connection:
        grant_roles(connection)
        # Binds the default to the stepped clock.
        connection.execute(text("ALTER TABLE operator_actions ALTER acted_at SET DEFAULT clock_timestamp()"))
    return Case(clock, cli, harness)


def test_refund_is_settled_a_day_before_its_debit(case):
    case.settle()
    case.end_the_day()
    assert case.to_do() == []
    line = case.entry(-1_000)
    case.end_the_day()
    [item] = case.to_do()
    assert item.target["entry"] == line
    case.match(line)
    case.record_days()
    case.assert_paid_once()
    assert case.recorded_verdicts() == {"ok"}


@pytest.mark.parametrize("is_settled_first", [False, True])
def test_debit_comes_before_the_refund_is_settled(case, is_settled_first):
    line = case.entry(-1_000)
    case.end_the_day()
    assert len(case.to_do()) == 1
    if is_settled_first:
        case.settle()
        case.record_days()
    case.match(line)
    assert case.match(line)["again"] is True
    case.record_days()
    case.assert_paid_once()
    assert case.recorded_verdicts() == {"ok"}


@pytest.mark.parametrize("booking", ["charge", pytest.param("funding", marks=pytest.mark.release)])
def test_debit_that_was_booked_as_something_else_is_corrected_weeks_later(case, booking):
    case.settle()
    line = case.entry(-1_000)
    case.end_the_day()
    debited_on = case.closed_day
    case.run("book", booking, "sim", line)
    case.end_the_day(days=35)
    case.end_the_day()
    assert case.check()["ok"] is False
    [item] = case.to_do()
    assert f"is booked as {booking}" in item.detail
    case.match(item.target["entry"])
    case.assert_paid_once()
    assert case.check(debited_on)["difference"] == 0
    case.end_the_day()
    case.assert_paid_once()


@pytest.mark.release
def test_refund_without_a_debit_fails_the_check_after_a_week(case):
    case.settle()
    case.end_the_day(days=8)
    case.end_the_day()
    assert case.check()["ok"] is False
    [item] = case.to_do()
    assert "no debit has its amount" in item.detail


@pytest.mark.release
def test_unmatched_debit_counts_as_missing_after_a_business_day(case):
    case.entry(-1_000)
    case.end_the_day(days=7)
    assert "shortfall" in case.recorded_verdicts()


def test_retry_and_charge_warn_of_a_debit_that_may_have_paid_the_refund(case):
    line = case.entry(-1_000)
    retry = RetryRefund(shop=case.shop, refund="r-1", why=WHY)
    with case.harness.engine.connect() as connection:
        [(_, warning)] = retry.facts(connection)
        assert line in warning
        assert BookCharge(bank="sim", line=line, why=WHY).facts(connection)
    alone = case.cli(
        "refund", "retry", "--shop", case.shop, "--refund", "r-1", "--why", WHY, "--operator", "ada"
    )
    assert "a debit in suspense may have paid" in alone.out + alone.err
    assert len(case.harness.bank.submitted) == 1


def test_only_one_payment_of_the_refunds_amount_is_matched(case):
    with pytest.raises(CommandFailed, match=r"the debit is 10\.50 ..., and the refund is 10\.00"):
        case.execute_match(case.entry(-1_050))
    with pytest.raises(CommandFailed, match="as charge"):
        case.execute_match(case.entry(-1_000, "charge"))
    case.match(case.entry(-1_000))
    with pytest.raises(CommandFailed, match="awaits no debit"):
        case.execute_match(case.entry(-1_000))


@pytest.mark.release
def test_crash_while_matching_books_nothing(case):
    line = case.entry(-1_000)
    case.end_the_day()
    case.harness.execute("""
        CREATE FUNCTION die() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); PERFORM pg_sleep(5); RETURN NEW; END';
        CREATE CONSTRAINT TRIGGER die AFTER UPDATE ON bank_debits INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION die()
    """)
    with pytest.raises(Exception, match="terminating connection"):
        case.execute_match(line)
    case.harness.execute("DROP FUNCTION die CASCADE")
    assert case.ledger("refundable") == 1_000
    case.match(line)
    case.assert_paid_once()


@pytest.mark.release
def test_returned_payment_makes_the_refund_due_again(case):
    sent = case.match(case.entry(-1_000))["end_to_end_id"]
    mark = outbox_mark(case.harness)
    case.run("suspense", "match-return", "sim", case.entry(1_000), "--transfer", sent)
    relay_since(case.harness, mark)
    case.end_the_day()
    assert case.ledger("refundable") == 1_000
    assert case.check()["ok"] is True
    case.match(case.entry(-1_000))
    case.end_the_day()
    assert reconciled(case.cli, case.account, "--day", str(case.closed_day))["ledger"] == 9_000
    assert case.check()["difference"] == 0
    books_are_right(case.cli)
