"""A proposal to refund holds its sellers' shares. The order has A's 100.00 and B's 50.00, at 10 %."""

import json
from datetime import timedelta

import pytest

from accounting.audit.invariants import conditions as audit
from holdfast.office.refunds.decision_commands import RequestRefund, ResolveDispute
from holdfast.office.repair.commands import ImportRefund
from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.workers.escrow.disputes.dispute_support import disputed, only_event, resolved
from tests.workflow_support.events import refund_requested
from tests.workflow_support.harness import DAY_SECONDS
from tests.workflow_support.races import while_paused
from tests.workflow_support.shops import HandlerShop
from workers.escrow.interruptions.store import record_outage
from workers.query.records.status import Delay, find_order_statuses
from workers.recovery.high_water_store import Identity, find_server, write_mark
from workers.relay.store import find_overdue_holds

WHY = ("--why", "ticket 4711")
DAY = timedelta(seconds=DAY_SECONDS)
SECOND = timedelta(seconds=1)


class Case:
    """An order on the last day of its protection period."""

    def __init__(self, staff, clock):
        self.staff = staff
        self.harness = staff.harness
        self.clock = clock
        self.shop = HandlerShop(self.harness, fee_bps=1_000)
        self.order = self.shop.order(splits={"a": 100_00, "b": 50_00})
        self.order_id = self.order["order_id"]
        self.shop.entry(150_00, self.order["bank_reference"])
        self.due_at = self.harness.value(
            "SELECT max(release_at) FROM holds WHERE order_id = :o", o=self.order_id
        )
        clock.set(self.due_at - DAY / 4)

    def refund(self, number=1):
        refund = (self.shop.id, f"operators~{number}", "--order", self.order_id)
        return ("refund", "request", *refund, "--part", "a=20.00 CNY", *WHY)

    def propose(self, *command):
        number, _ = self.staff.propose(self.staff.sam, *(command or self.refund()))
        return number

    def decide(self, verdict, number):
        """Return the exit code, once the commands that the decision sends at once have run."""
        mark = outbox_mark(self.harness)
        ran = self.staff.run(self.staff.ada, "proposal", verdict, number, *WHY)
        relay_since(self.harness, mark)
        return ran.exit_code

    def sellers_have(self):
        return self.shop.has("a"), self.shop.has("b")

    def sellers_have_at(self, moment):
        """Fire the timers; the worker, the overdue scan and the audit must agree which holds are due."""
        self.clock.set(moment)
        holds = self.harness.execute(
            f"""
            SELECT hold_id, release_at <= clock_timestamp() AND {audit.IS_RELEASABLE} AS is_due
            FROM holds AS h JOIN payments AS p USING (payment_id), shops AS s
            WHERE s.shop_id = h.shop_id AND h.order_id = :order AND h.state = 'held'
            """,
            order=self.order_id,
        )
        with self.harness.engine.connect() as connection:
            scanned = find_overdue_holds(connection, grace_seconds=-0.001, limit=1_000)
        self.harness.fire_timers("release_hold")
        for hold in holds:
            state = self.harness.value("SELECT state FROM holds WHERE hold_id = :id", id=hold.hold_id)
            assert hold.is_due == (hold.hold_id in scanned) == (state == "released")
        return self.sellers_have()

    def assert_a_is_paid_at(self, moment, amount_minor=90_00):
        assert self.sellers_have_at(moment - SECOND) == (0, 45_00)
        assert self.sellers_have_at(moment) == (amount_minor, 45_00)

    def delay(self):
        with self.harness.engine.connect() as connection:
            [status] = find_order_statuses(connection, [(self.shop.id, self.order_id)]).values()
        return status.delay

    def page(self):
        return self.staff.browser(self.staff.sam).read(f"/order?shop={self.shop.id}&id={self.order_id}")


@pytest.fixture
def case(clock, staff):
    return Case(staff, clock)


def test_refund_proposed_on_the_last_day_can_be_approved_next_morning(case):
    number = case.propose()
    assert f"Proposal {number} to refund holds the share of a" in case.page()
    assert case.sellers_have_at(case.due_at + 2 * DAY) == (0, 45_00)
    assert "waits because a refund is proposed" in case.page()
    assert case.delay() == Delay("refund_proposal", None)
    assert case.delay().cause_for_shops == "pause"

    assert case.decide("approve", number) == 0
    assert case.sellers_have() == (72_00, 45_00)


def test_refund_approved_in_time_moves_no_release(case):
    assert case.decide("approve", case.propose()) == 0
    assert case.sellers_have_at(case.due_at - SECOND) == (0, 0)
    assert case.sellers_have_at(case.due_at) == (72_00, 45_00)


@pytest.mark.parametrize("days_late", [-0.1, 1.5])
def test_share_waits_one_more_day_after_a_rejection(case, days_late):
    number = case.propose()
    rejected_at = case.due_at + days_late * DAY
    case.sellers_have_at(rejected_at)
    assert case.decide("reject", number) == 0
    assert case.delay() == Delay("refund_proposal", rejected_at + DAY)
    assert "a failed proposal to refund delays its release" in case.page()
    case.assert_a_is_paid_at(rejected_at + DAY)


def test_rejection_early_in_the_period_delays_nothing(case):
    case.clock.set(case.due_at - 2 * DAY)
    case.decide("reject", case.propose())
    assert case.sellers_have_at(case.due_at) == (90_00, 45_00)


def test_share_waits_one_more_day_after_the_expiry(case):
    number = case.propose()
    expires_at = case.harness.value("SELECT expires_at FROM proposals WHERE proposal_id = :id", id=number)
    case.assert_a_is_paid_at(expires_at + DAY)


def test_refund_can_be_proposed_again_after_its_approval_has_failed(case):
    number = case.propose()
    case.sellers_have_at(case.due_at)
    answers = case.harness.send_buyer_requests(refund_requested(case.shop.id, case.order, {"a": 10_00}))
    only_event(answers, "refund.accepted")
    assert case.decide("approve", number) == 1
    assert case.sellers_have_at(case.due_at + DAY / 2) == (0, 45_00)
    assert case.decide("approve", case.propose()) == 0
    case.assert_a_is_paid_at(case.due_at + DAY, 63_00)


def test_proposed_resolution_holds_the_share_that_the_shops_resolution_frees(case):
    dispute_id = disputed(case.harness, case.shop.id, case.order)
    number = case.propose("dispute", "resolve", case.shop.id, dispute_id, "--part", "a=20.00 CNY", *WHY)
    case.clock.set(case.due_at)
    resolved(case.harness, case.shop.id, dispute_id)
    assert case.sellers_have_at(case.due_at + SECOND) == (0, 45_00)
    assert case.decide("approve", number) == 1
    case.assert_a_is_paid_at(case.due_at + SECOND + DAY)


@pytest.mark.parametrize("command", [RequestRefund, ResolveDispute, ImportRefund])
def test_proposal_that_release_0_13_has_stored_holds_its_share(case, command):
    details = {"order": case.order_id, "parts": {"a": 20_00}, "currency": "CNY"}
    case.harness.execute(
        """
        INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login, expires_at,
                               effect)
        VALUES (:command, '{}', '', false, 'proposed', 'sam', 'sam', :expires_at, CAST(:effect AS jsonb))
        """,
        command=command.policy.name,
        expires_at=case.due_at + DAY,
        effect=json.dumps([{"subject": f"{case.shop.id}/x/1", "details": details}]),
    )
    case.assert_a_is_paid_at(case.due_at + 2 * DAY)


def test_outage_prolongs_the_extra_day(case):
    number = case.propose()
    case.sellers_have_at(case.due_at)
    case.decide("reject", number)
    with case.harness.engine.begin() as connection:
        waits_until = record_outage(connection, case.due_at + DAY / 2, case.due_at + DAY)
    case.assert_a_is_paid_at(waits_until)


def test_release_cannot_come_between_the_preview_and_the_proposal(case):
    case.clock.set(case.due_at)
    while_paused(
        case.harness.engine,
        "holdfast.approvals.store.write_proposed",
        case.propose,
        lambda: case.harness.fire_timers("release_hold"),
    )
    assert case.sellers_have() == (0, 45_00)


def test_refund_of_a_released_share_is_refused_at_once(case):
    case.sellers_have_at(case.due_at)
    refused = case.staff.run(case.staff.sam, *case.refund())
    assert "not_refundable" in refused.err


@pytest.fixture
def lose(case):
    """Return a function that restores the database to before a proposal, or to just after it."""

    def lose(number, *, is_kept=False):
        # The column's default does not follow the stepped clock.
        case.harness.execute(
            "UPDATE proposals SET proposed_at = clock_timestamp() WHERE proposal_id = :id", id=number
        )
        with case.harness.engine.begin() as connection:
            checkpoint = write_mark(connection, find_server(connection), Identity())
        assert "refund_proposed" in [listed.action for listed in checkpoint.actions]
        if not is_kept:
            case.harness.execute("DELETE FROM proposals WHERE proposal_id = :id", id=number)
        case.clock.set(case.due_at + DAY / 4)
        with case.harness.engine.begin() as connection:
            record_a_loss(connection, checkpoint.actions)
        return case.harness.value("SELECT forgotten_until FROM forgotten")

    yield lose
    case.harness.execute("DELETE FROM forgotten")
    case.harness.execute("DELETE FROM high_water_marks")


def test_proposal_that_a_restore_has_lost_holds_its_share_for_a_day(case, lose):
    found_at = lose(case.propose())
    assert case.sellers_have_at(found_at) == (0, 45_00)
    case.assert_a_is_paid_at(found_at + DAY)


def test_repeating_a_lost_proposal_ends_its_wait(case, lose):
    found_at = lose(case.propose())
    case.sellers_have_at(found_at + SECOND)
    assert case.decide("approve", case.propose()) == 0
    assert case.sellers_have() == (72_00, 45_00)


def test_proposal_that_survives_a_restore_is_not_reported_as_lost(case, lose):
    lose(case.propose(), is_kept=True)
    assert case.harness.value("SELECT actions FROM forgotten") == []
