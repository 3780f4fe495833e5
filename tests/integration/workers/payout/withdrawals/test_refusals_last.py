"""A payout that operators rejected, or whose account was closed, cannot simply be repeated."""

import pytest
from msgspec.structs import replace

from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal
from holdfast.office.payouts.facts import read_withdrawal_facts
from holdfast.office.payouts.pause_commands import submit_waiting
from holdfast.office.sellers.commands import FreezeSeller, UnfreezeSeller
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    OVER_LIMIT,
    let_time_pass,
    money,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.banks import REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh
from tests.workflow_support.races import side_by_side
from tests.workflow_support.schedules import a_run, allow_schedules
from workers.query.records.status import find_withdrawal_statuses

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

IN_REVIEW = ("withdrawal.pending", "under_review")
STRANGERS = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Eve Stranger"}
RENAMED = STRANGERS | {"iban": "gb82 west 1234 5698 7654 32", "holder_name": "Ada Seller"}
NATIONAL = {"type": "bank_account", "country": "GB", "bank_code": "123456", "account_number": "98765432"}
NATIONAL |= {"holder_name": "Ada Seller"}


class Seller:
    """A seller with 100.00, whose withdrawals above 10.00 need review."""

    def __init__(self, harness, platform):
        self.harness = harness
        self.platform = platform
        self.id = harness.a_seller(platform, available=10_000)
        set_limits(harness, platform.shop, self.id, per_withdrawal=1_000)
        allow_schedules(harness, platform.shop)

    def sends(self, event):
        return [
            (answer.type, answer.data.get("reason")) for answer in self.harness.send_seller_requests(event)
        ]

    def adds(self, destination_id, destination):
        event = self.platform.enrols(self.id, destination_id=destination_id, destination=destination)
        assert self.sends(event) == [("seller.accepted", None)]

    def request(self, name, amount, to="d-1"):
        return self.platform.withdraws(self.id, amount, withdrawal_id=name, destination_id=to)

    def withdraws(self, name, amount, to="d-1"):
        [answer] = withdrawal_answers(self.harness.seller_withdraws(self.request(name, amount, to)))
        return answer

    def reviewed(self, command, name):
        for operator in ("ada", "ben"):
            verdict = command(shop=self.platform.shop, withdrawal=name, why="checked")
            execute(self.harness, verdict, operator=operator)
        self.harness.run()

    def paid(self):
        """Let every cooling-off end; return the amounts that the bank was asked to pay."""
        let_time_pass(self.harness, self.id)
        self.harness.fire_timers("resume_withdrawal")
        return sorted(transfer.amount_minor for transfer in self.harness.bank.submitted)

    def endings(self):
        return [
            event.data["reason"] for event in self.harness.emitted if event.type == "seller.schedule_ended"
        ]


@pytest.fixture
def seller(harness, platform):
    return Seller(harness, platform)


def test_rejecting_a_scheduled_payout_ends_its_schedule(harness, platform, seller):
    seller.sends(platform.sets_schedule(seller.id))
    run = a_run(platform.shop, seller.id, 10_000)
    assert withdrawal_answers(harness.seller_withdraws(run)) == [OVER_LIMIT]
    seller.reviewed(RejectWithdrawal, run.data.withdrawal_id)
    assert seller.endings() == ["payout_rejected"]
    assert money(harness, platform, seller.id) == (10_000, 0)

    seller.sends(platform.sets_schedule(seller.id, schedule_id="sch-2"))
    again = a_run(platform.shop, seller.id, 1_000, schedule_id="sch-2")
    assert withdrawal_answers(harness.seller_withdraws(again)) == [IN_REVIEW]
    assert seller.paid() == []


@pytest.mark.parametrize("same", [RENAMED, NATIONAL], ids=["renamed", "national"])
@pytest.mark.parametrize("added", ["before", "after", "after removal"])
def test_rejected_account_number_needs_review_until_one_payout_is_approved(
    harness, platform, seller, same, added
):
    seller.adds("d-2", STRANGERS)
    if added == "before":
        seller.adds("d-3", same)
    assert seller.withdraws("w-1", 5_000, "d-2") == OVER_LIMIT
    seller.reviewed(RejectWithdrawal, "w-1")
    if added == "after removal":
        seller.sends(platform.removes_destination(seller.id, "d-2"))
    if added != "before":
        seller.adds("d-3", same)
    assert seller.withdraws("w-2", 200, "d-3") == IN_REVIEW
    assert seller.withdraws("w-3", 300, "d-1") == ACCEPTED
    assert seller.paid() == [300]

    seller.reviewed(ApproveWithdrawal, "w-2")
    assert seller.withdraws("w-4", 400, "d-3") == COOLING_OFF
    assert seller.paid() == [200, 300, 400]


def test_rejected_account_still_needs_review_after_the_sellers_other_account_is_approved(
    harness, platform, seller
):
    seller.adds("d-2", STRANGERS)
    assert seller.withdraws("w-1", 2_000) == seller.withdraws("w-2", 3_000, "d-2") == OVER_LIMIT
    seller.reviewed(RejectWithdrawal, "w-1")
    seller.reviewed(ApproveWithdrawal, "w-2")
    assert seller.withdraws("w-3", 100) == IN_REVIEW
    other = harness.a_seller(platform, available=700)
    harness.seller_withdraws(platform.withdraws(other, 700))
    assert seller.paid() == [700, 3_000]


@pytest.mark.parametrize("waits", ["cooling off", "approved", "frozen"])
def test_rejection_sends_waiting_withdrawals_to_the_same_account_to_review(harness, platform, seller, waits):
    whose = {"shop": platform.shop, "seller": seller.id, "why": "a tip"}
    seller.adds("d-2", STRANGERS)
    seller.adds("d-3", RENAMED)
    seller.withdraws("w-1", 5_000, "d-2")
    if waits == "frozen":
        execute(harness, FreezeSeller(**whose, reason="review"))
    amount = 2_000 if waits == "approved" else 200
    seller.withdraws("w-2", amount, "d-3")
    if waits == "approved":
        seller.reviewed(ApproveWithdrawal, "w-2")
    seller.reviewed(RejectWithdrawal, "w-1")
    execute(harness, UnfreezeSeller(**whose))
    harness.run()
    assert seller.paid() == []

    key = (platform.shop, "w-2")
    with harness.engine.connect() as connection:
        assert find_withdrawal_statuses(connection, [key])[key].why == "under_review"
        assert find_withdrawal_statuses(connection, [key], for_operators=True)[key].why == "account_refused"
        assert "rejected a payout to it" in dict(read_withdrawal_facts(connection, *key))["Destination"]
    seller.reviewed(ApproveWithdrawal, "w-2")
    assert seller.paid() == [amount]


def test_a_withdrawal_that_races_the_rejection_is_not_paid(harness, platform, seller):
    seller.adds("d-2", STRANGERS)
    seller.withdraws("w-1", 5_000, "d-2")
    reject = RejectWithdrawal(shop=platform.shop, withdrawal="w-1", why="theft")
    execute(harness, reject, operator="ada")
    harness.book_withdrawals(seller.request("w-2", 200, "d-2"))
    side_by_side(harness.run, lambda: execute(harness, reject, operator="ben"))
    harness.run()
    assert seller.paid() == []


def test_replayed_withdrawal_to_a_refused_account_goes_to_review(harness, seller):
    seller.withdraws("w-1", 5_000)
    seller.reviewed(RejectWithdrawal, "w-1")
    replayed = replace(seller.request("w-2", 200), is_replayed=True)
    assert withdrawal_answers(harness.seller_withdraws(replayed)) == [IN_REVIEW]
    assert seller.paid() == []


@pytest.mark.parametrize(("verdict", "paid"), [(ApproveWithdrawal, [200]), (RejectWithdrawal, [])])
def test_rejection_repeated_after_a_restore_sends_the_accounts_replayed_withdrawals_to_review(
    harness, platform, seller, verdict, paid
):
    seller.withdraws("w-1", 5_000)
    harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), now(), '{}')"
    )
    try:
        replayed = replace(seller.request("w-2", 200), is_replayed=True)
        assert withdrawal_answers(harness.seller_withdraws(replayed)) == [ACCEPTED]
        seller.reviewed(RejectWithdrawal, "w-1")
    finally:
        harness.execute("DELETE FROM forgotten")
    with harness.transactions.begin("recover") as work:
        submit_waiting(work, platform.shop)
    harness.run()
    assert seller.paid() == []
    seller.reviewed(verdict, "w-2")
    assert seller.paid() == paid


@pytest.mark.parametrize("script", [REJECTED, SETTLED], ids=["failed", "returned"])
def test_closed_account_ends_its_schedule_and_accepts_no_new_one(make_harness, script):
    harness = make_harness(ScriptedBank(submit=[script]))
    platform = harness.platform(harness.a_shop())
    seller = Seller(harness, platform)
    seller.sends(platform.sets_schedule(seller.id))
    seller.withdraws(fresh("w"), 100)
    if script is SETTLED:
        harness.bank.sends_back(harness.bank.submitted[-1].end_to_end_id)
        harness.collect_returns()
    assert seller.endings() == ["destination_closed"]
    harness.seller_withdraws(a_run(platform.shop, seller.id, 1_000))
    assert seller.paid() == [100]

    refused = seller.sends(platform.sets_schedule(seller.id, schedule_id="sch-2"))
    assert refused == [("seller.rejected", "unknown_destination")]
    seller.adds("d-2", RENAMED)
    elsewhere = platform.sets_schedule(seller.id, schedule_id="sch-3", destination_id="d-2")
    assert seller.sends(elsewhere) == [("seller.accepted", None)]
