"""Support refunds and resolves alone up to 50.00 each, and up to 80.00 a day for each operator."""

from contextlib import suppress
from datetime import UTC, datetime

import pytest
from sqlalchemy import text

from accounting.actions.command import Rule
from accounting.actions.context import CommandSession, ExecutedProposal
from accounting.audit.invariants.operators import CHECKS
from accounting.errors import ApprovalRequired
from holdfast.office.refunds.decision_commands import RequestRefund
from infra.postgres.revisions import PREVIOUS_REVISION
from infra.settings import Settings
from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.integration.workers.escrow.disputes.dispute_support import disputed
from tests.workflow_support.events import fresh
from tests.workflow_support.races import while_paused
from tests.workflow_support.schemas import in_schema
from tests.workflow_support.shops import HandlerShop

WHY = ("--why", "ticket 4711")
CURRENCIES = iter(
    sorted(
        code for code, digits in CURRENCY_DIGITS.items() if digits == 2 and code not in WITHDRAWN_CURRENCIES
    )
)
[TWO_LOGINS] = [check for check in CHECKS if check.name == "two_logins_agreed"]


class Case:
    """A shop with a currency of its own, and so with its own limits and daily totals."""

    def __init__(self, staff):
        self.staff = staff
        self.currency = next(CURRENCIES)
        self.shop = HandlerShop(staff.harness, currency=self.currency)

    def set_limit(self, kind="decisions", amount="50.00", per_day="80.00"):
        """Return the output of the approval."""
        limits = ("--amount", f"{amount} {self.currency}", "--per-day", f"{per_day} {self.currency}")
        number, _ = self.staff.propose(self.staff.ada, "limit", "set", kind, *limits, *WHY)
        approved = self.staff.run(self.staff.ben, "proposal", "approve", number)
        return approved.out + approved.err

    def paid_order(self, **splits):
        splits = splits or {"a": 100_00}
        order = self.shop.order(splits=splits)
        self.shop.entry(sum(splits.values()), order["bank_reference"])
        return order

    def refund(self, amount):
        """Return the command that refunds part of a new order."""
        order = ("--order", self.paid_order()["order_id"])
        part = f"--part=a={amount} {self.currency}"
        return ("refund", "request", self.shop.id, fresh("operators~"), *order, part, *WHY)

    def resolution(self, frozen_minor, *options):
        order = self.paid_order(a=frozen_minor, b=500_00)
        dispute_id = disputed(self.staff.harness, self.shop.id, order, seller_ids=["a"])
        return ("dispute", "resolve", self.shop.id, dispute_id, *options, *WHY)

    def is_done_alone(self, who, command):
        ran = self.staff.run(who, *command)
        assert ran.exit_code == 0, ran.err
        return "proposal approve" not in ran.out

    def refunded_minor(self):
        query = "SELECT coalesce(sum(amount_minor), 0) FROM refunds WHERE shop_id = :shop"
        return self.staff.harness.value(query, shop=self.shop.id)


@pytest.fixture
def case(staff):
    yield Case(staff)
    assert staff.unapproved() == set()


def test_limit_starts_at_zero_whatever_the_limit_for_failed_refunds(staff, case):
    staff.harness.execute("DELETE FROM bounds WHERE kind = 'refunds'")
    answer = case.set_limit("refunds")
    assert "enough for retrying or settling failed refunds up to 50.00" in answer
    assert "new refunds and resolutions have their own limit" in answer
    assert not case.is_done_alone(staff.ada, case.refund("1.00"))
    assert case.refunded_minor() == 0


def test_support_refunds_alone_up_to_the_limit_and_its_own_daily_total(staff, case):
    assert f"80.00 {case.currency} per operator per day" in case.set_limit()
    assert not case.is_done_alone(staff.sam, case.refund("50.01"))
    first = case.refund("50.00")
    assert case.is_done_alone(staff.sam, first)
    assert case.is_done_alone(staff.sam, first), "a repeat changes and counts nothing"
    assert not case.is_done_alone(staff.sam, case.refund("30.01"))
    assert case.is_done_alone(staff.sam, case.refund("30.00"))
    assert case.is_done_alone(staff.ada, case.refund("50.00"))
    assert case.refunded_minor() == 130_00
    page = staff.browser(staff.sam).read(f"/order?shop={case.shop.id}&id={first[5]}")
    assert "by sam, within their limit" in page


def test_resolution_counts_as_all_that_its_dispute_freezes(staff, case):
    case.set_limit()
    assert not case.is_done_alone(staff.sam, case.resolution(50_01, f"--part=a=1.00 {case.currency}"))
    assert case.is_done_alone(staff.sam, case.resolution(50_00))
    assert not case.is_done_alone(staff.sam, case.refund("30.01"))
    assert case.refunded_minor() == 0


def test_approved_decision_does_not_count(staff, case):
    case.set_limit()
    number, _ = staff.propose(staff.sam, *case.refund("90.00"))
    assert staff.run(staff.ben, "proposal", "approve", number).exit_code == 0
    assert case.is_done_alone(staff.sam, case.refund("50.00"))


def test_support_lowers_the_limit_alone_but_cannot_raise_it(staff, case):
    case.set_limit()
    assert case.is_done_alone(staff.sam, case.refund("1.00"))
    limit = ("limit", "set", "decisions", "--currency", case.currency, *WHY)
    assert "two operators are needed" in staff.run(staff.sam, *limit, "--amount", "0").out
    assert not case.is_done_alone(staff.sam, (*limit, "--amount", "100"))
    assert not case.is_done_alone(staff.sam, case.refund("1.00"))


def test_concurrent_decisions_share_the_daily_total(staff, case):
    case.set_limit()

    def refunding():
        command = RequestRefund(
            shop=case.shop.id,
            refund=fresh("operators~"),
            order=case.paid_order()["order_id"],
            parts=[f"a=50.00 {case.currency}"],
        )
        session = CommandSession(
            engine=staff.harness.engine,
            settings=Settings.model_construct(),
            policy=command.policy,
            why="",
            operator="sam",
            request=ExecutedProposal(0, staff.sam.login, datetime.now(UTC)),
        )

        def run():
            with suppress(ApprovalRequired):
                command.run(session, rule=Rule.AS_REQUIRED)

        return run

    at = "holdfast.office.refunds.decision_commands.wake_due_holds"
    while_paused(staff.harness.engine, at, refunding(), refunding())
    assert case.refunded_minor() == 50_00


def test_limit_cannot_be_set_until_the_upgrade_is_finalized(staff, case):
    oldest_code = staff.harness.value("SELECT oldest_code FROM deployment")
    staff.harness.execute("UPDATE deployment SET oldest_code = :revision", revision=PREVIOUS_REVISION)
    try:
        refused = staff.run(staff.ada, "limit", "set", "decisions", f"--amount=1.00 {case.currency}", *WHY)
    finally:
        staff.harness.execute("UPDATE deployment SET oldest_code = :revision", revision=oldest_code)
    assert "migrate --finalize" in refused.err


def test_audit_notices_a_decision_beyond_its_limit(staff, case):
    case.set_limit()
    assert case.is_done_alone(staff.sam, case.refund("20.00"))
    assert case.is_done_alone(staff.ada, case.refund("45.00"))
    assert case.is_done_alone(staff.sam, case.resolution(40_00))

    def is_noticed(change, action):
        with staff.harness.engine.connect() as connection:
            connection.execute(text("SET LOCAL session_replication_role = replica"))
            of_case = "action = :action AND details ->> 'currency' = :currency"
            values = {"action": action, "currency": case.currency}
            connection.execute(text(f"UPDATE operator_actions SET {change} WHERE {of_case}"), values)
            found = f"SELECT bool_or(broken IS NOT FALSE) FROM ({TWO_LOGINS.statement}) AS checked"
            return connection.scalar(text(in_schema(found)))

    def counting(minor):
        return f"details = details || jsonb_build_object('limit_used', {minor})"

    assert not is_noticed(counting(40_00), "dispute_resolved")
    assert is_noticed(counting(50_01), "dispute_resolved")
    assert is_noticed(counting(39_99), "dispute_resolved")
    assert is_noticed(counting(1), "refund_requested")
    assert is_noticed("details = details - 'limit_used'", "refund_requested")
    assert is_noticed("operator = 'sam'", "refund_requested")
    assert is_noticed("database_login = 'nobody'", "refund_requested")
