"""
A shop refunds 900.00 of 1,000.00 instead of 9.00, and operators correct that. The commission is 10 %.

The property: in every order of events, everyone ends as if the shop had asked for 9.00.
"""

from dataclasses import replace
from itertools import permutations

import pytest

from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_advance_headroom
from holdfast.office.payouts.pause_commands import PausePayouts, ResumePayouts
from holdfast.office.refunds.commands import RetryRefund
from holdfast.office.refunds.correction_commands import CorrectRefund
from holdfast.office.shops.terms.commands import UpdateShop
from infra.postgres.revisions import PREVIOUS_REVISION
from tests.integration.workers.escrow.lifecycle_support import clock, engine, noticed_by, now
from tests.workflow_support.banks import UnreliableBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import dispute_opened, dispute_resolved, order_cancelled, refund_requested
from tests.workflow_support.harness import DAY_SECONDS as DAY
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.shop_books import assert_books_agree
from tests.workflow_support.shop_costs import allow_costs
from tests.workflow_support.shops import HandlerShop
from workers.payout.instructions import BankStatus
from workers.query.sellers.sales import sum_sales
from workers.relay.reconciler import sweep

__all__ = ["clock", "engine"]

# Where the wrong refund's transfer is: not submitted, submitted without an answer, or rejected by the bank.
PLACES = ("paused", "unanswered", "rejected")


class Bank(UnreliableBank):
    def __init__(self):
        super().__init__()
        self.amounts = {}

    def submit(self, instruction):
        self.amounts[instruction.end_to_end_id] = instruction.amount_minor
        return super().submit(instruction)

    @property
    def paid(self):
        return sorted(
            self.amounts[id_] for id_, status in self.statuses.items() if status is BankStatus.SETTLED
        )


class Slip(HandlerShop):
    def __init__(self, harness, clock, bank):
        super().__init__(harness, fee_bps=1_000)
        self.clock = clock
        self.bank = bank
        self.began_at = now(harness)
        self.command(UpdateShop(shop=self.id, refund_days=60))

    def buy(self, paid=None, **splits):
        self.bought = self.order(splits=splits or {"anna": 1_000_00})
        if paid != 0:
            self.pay(paid)

    def entry(self, *arguments, **more):
        """A shop orders its events by their time."""
        self.clock.step(1)
        return super().entry(*arguments, **more)

    def pay(self, amount=None):
        self.credit = self.entry(amount or self.bought["amount"], self.bought["bank_reference"])

    def refund(self, place, **parts):
        if place == "paused":
            self.command(PausePayouts(shop=self.id, why="a slip"))
        self.bank.mood = "reject" if place == "rejected" else "lose"
        self.request = refund_requested(self.id, self.bought, parts or {"anna": 900_00}, refund_id="r-1")
        self.harness.send_buyer_requests(self.request)
        self.bank.mood = "lose"

    def correct(self, **kept):
        parts = [f"{seller}={minor}" for seller, minor in (kept or {"anna": 9_00}).items() if minor]
        return self.command(CorrectRefund(shop=self.id, refund="r-1", parts=parts or None, why="a slip"))

    def check_status(self):
        """A cancelled submission fails once the bank has twice denied knowing it."""
        for _ in range(3):
            self.clock.step(1)
            self.harness.fire_timers("check_refund")

    def scan(self):
        self.clock.step(20)
        sweep(self.harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0)
        self.harness.run()

    def pass_period(self):
        self.clock.step(3 * DAY)
        self.harness.fire_timers("release_hold")

    def charge_back(self, amount=300_00):
        self.entry(-amount, self.bought["bank_reference"], takes_back=self.credit)

    def refund_again(self):
        self.harness.send_buyer_requests(refund_requested(self.id, self.bought, {"anna": 50_00}))

    def resend(self):
        again = refund_requested(self.id, self.bought, {"anna": 900_00}, refund_id="r-1")
        self.harness.send_buyer_requests(self.request, again)

    def finish(self):
        """Let everything end, and compare the shop's books and the audit with the result."""
        self.check_status()
        self.bank.mood = "settle"
        if self.harness.value("SELECT count(*) FROM payout_pauses WHERE shop_id = :shop", shop=self.id):
            self.command(ResumePayouts(shop=self.id, why="corrected"))
        self.scan()
        self.check_status()
        self.pass_period()
        assert_books_agree(self.harness.engine, self.id)
        assert noticed_by(self.harness, "SELECT") == set()

    def account(self, name, seller="anna"):
        return balance(self.harness.engine, self.id, seller).get(name, 0)

    def events(self, type_):
        return [event.data for event in self.harness.emitted if event.type == type_]

    def sales(self, end=None):
        """Return anna's price, refunds, clawbacks and commission in sellers' totals."""
        self.clock.step(1)
        with self.harness.engine.connect() as connection:
            period = {"starts": [self.began_at], "end": end or now(self.harness)}
            [sale] = sum_sales(connection, self.id, [("anna", "CNY")], **period)
        return sale.figures.gross, sale.figures.refunds, sale.figures.clawbacks, sale.figures.fees


@pytest.fixture
def slip(make_harness, clock):
    bank = Bank()
    harness = make_harness(bank)
    harness.transfer_tools = replace(harness.transfer_tools, arrival_seconds=0)
    yield Slip(harness, clock, bank)
    harness.execute("DELETE FROM payout_pauses")


def play(slip, place, steps):
    slip.buy()
    slip.refund(place)
    for step in steps:
        getattr(slip, step)()
    slip.finish()
    charged_back = 300_00 if "charge_back" in steps else 0
    kept = 1_000_00 - charged_back - sum(slip.bank.paid)
    assert slip.has("anna") == kept * 9 // 10
    assert slip.balances().get("fees") == kept // 10
    assert set(slip.bank.paid) <= {9_00, 50_00}
    # A chargeback that finds no held money repays unsent refunds.
    assert 9_00 in slip.bank.paid or (charged_back and "pass_period" in steps)
    assert slip.account("refundable") == 0


def orders_of(*steps):
    return [pytest.param(order, id="-".join(order)) for order in permutations(("correct", *steps))]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    "steps",
    [
        ("correct", "resend", "refund_again"),
        ("pass_period", "correct"),
        ("charge_back", "correct"),
        ("correct", "charge_back"),
    ],
    ids="-".join,
)
def test_everyone_ends_as_if_the_refund_had_been_right(slip, place, steps):
    play(slip, place, steps)


@pytest.mark.release
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    "steps",
    [
        *orders_of("check_status", "pass_period", "charge_back"),
        *orders_of("check_status", "refund_again", "charge_back"),
        *orders_of("refund_again", "resend"),
    ],
)
def test_order_of_events_does_not_matter(slip, place, steps):
    play(slip, place, steps)


def test_nothing_returns_while_the_bank_may_have_the_transfer(slip):
    slip.buy()
    slip.refund("unanswered")
    [(sent, _)] = slip.bank.amounts.items()
    slip.bank.statuses[sent] = BankStatus.PENDING
    assert "only if the bank turns out not to have" in slip.correct().text
    assert slip.account("held") == 100_00
    slip.bank.decides(BankStatus.SETTLED)
    slip.finish()
    assert slip.bank.paid == [900_00]
    assert slip.has("anna") == 90_00
    assert slip.events("refund.failed") == []

    slip.bank.sends_back(sent)
    slip.harness.collect_returns()
    slip.harness.run()
    slip.finish()
    assert slip.bank.paid == [9_00], "the decision lasts"
    assert slip.has("anna") == 891_90


@pytest.mark.parametrize("place", PLACES)
def test_refunded_share_is_held_for_a_full_new_period(slip, place):
    slip.buy()
    slip.refund(place, anna=1_000_00)
    slip.pass_period()
    slip.correct(anna=0)
    slip.check_status()
    slip.clock.step(3 * DAY - 10)
    slip.harness.fire_timers("release_hold")
    assert slip.account("held") == 1_000_00
    assert len(slip.events("hold.scheduled")) == 1
    cancelled = slip.events("refund.failed")[-1]
    assert cancelled["reason"] == "cancelled"
    assert cancelled["corrected_amount"] == 0
    slip.finish()
    assert slip.bank.paid == []
    assert slip.has("anna") == 900_00


def test_shop_gets_one_failure_with_the_new_amount_and_then_the_settlement(slip):
    slip.buy()
    slip.refund("unanswered")
    slip.correct()
    slip.finish()
    [failed] = slip.events("refund.failed")
    assert failed["reason"] == "corrected"
    assert failed["corrected_amount"] == 9_00
    assert [restored["amount"] for restored in slip.events("hold.restored")] == [891_00]
    assert len(slip.events("refund.settled")) == 1


@pytest.mark.parametrize("place", PLACES)
def test_refund_after_the_release_returns_to_the_seller_and_the_commission(slip, place):
    slip.buy()
    slip.pass_period()
    slip.refund(place)
    filed = slip.sales()
    filed_until = now(slip.harness)
    slip.clock.step(1)
    slip.correct()
    slip.finish()
    assert slip.bank.paid == [9_00]
    assert slip.has("anna") == 891_90
    assert slip.balances()["fees"] == 99_10
    assert "recovered" not in slip.balances()
    assert slip.sales() == (1_000_00, 9_00, 0, 99_10)
    assert slip.sales(end=filed_until) == filed == (1_000_00, 900_00, 0, 10_00)


def test_correction_repays_the_shops_advance_only_as_far_as_the_debt_falls(slip):
    slip.enrol("anna")
    slip.sell(ben=10_000_00)
    slip.buy()
    slip.pass_period()
    slip.bank.mood = "settle"
    slip.pay_out("anna", 900_00)
    allow_costs(slip.harness, slip.id, refund_advance=1_000_00)
    slip.refund("paused")
    slip.correct(anna=100_00)
    assert slip.has("anna") == -90_00
    with slip.harness.engine.connect() as connection:
        assert find_advance_headroom(connection, slip.id, "CNY") == 910_00


def test_chargeback_is_shared_anew_among_the_sellers(slip):
    slip.buy(anna=600_00, ben=400_00)
    slip.refund("paused", anna=600_00)
    slip.charge_back(100_00)
    assert slip.account("held", "ben") == 300_00
    slip.correct(anna=0)
    assert slip.account("held", "anna") == 540_00
    assert slip.account("held", "ben") == 360_00
    slip.finish()


@pytest.mark.parametrize("recalls", [(300_00,), (1_000_00,), (300_00, 700_00)])
def test_credit_that_comes_again_goes_to_the_seller_and_not_to_the_buyer(slip, recalls):
    slip.buy()
    slip.refund("paused")
    for amount in recalls:
        slip.charge_back(amount)
    slip.correct()
    slip.pay(sum(recalls))
    slip.finish()
    assert slip.bank.paid == [9_00]
    assert slip.has("anna") == 891_90


def test_each_sellers_part_and_named_commission_is_corrected(slip):
    slip.buy(anna=600_00, ben=400_00)
    slip.refund("paused", anna=(500_00, 20_00), ben=100_00)
    slip.correct(anna=250_00, ben=100_00)
    slip.correct(anna=50_00)
    slip.finish()
    assert slip.bank.paid == [50_00]
    assert slip.has("anna") == 550_00 - 58_00
    assert slip.has("ben") == 360_00


def test_refund_of_a_resolution_is_corrected_while_another_dispute_freezes_the_share(slip):
    slip.buy()
    slip.command(PausePayouts(shop=slip.id, why="a slip"))
    send = slip.harness.send_buyer_requests
    send(*(dispute_opened(slip.id, slip.bought, dispute_id=id_) for id_ in ("d-1", "d-2")))
    slip.clock.step(1)
    send(dispute_resolved(slip.id, "d-1", {"anna": 1_000_00}))
    slip.command(CorrectRefund(shop=slip.id, dispute="d-1", parts=["anna=9.00 CNY"], why="a slip"))
    slip.finish()
    assert slip.bank.paid == [9_00]
    assert slip.account("held") == 991_00


def test_unpaid_order_can_be_cancelled_after_a_correction(slip):
    slip.buy(paid=0)
    slip.refund("paused")
    slip.correct()
    slip.harness.send_buyer_requests(order_cancelled(slip.id, slip.bought))
    slip.finish()
    assert slip.balances() == {}


def test_what_the_buyer_has_kept_by_paying_less_does_not_return(slip):
    slip.sell(ben=10_000_00)
    slip.buy(paid=0)
    slip.refund("paused")
    slip.pay(800_00)
    with pytest.raises(CommandFailed, match=r"already has 200\.00 CNY of the refund, by paying less"):
        slip.correct()
    slip.correct(anna=209_00)
    assert slip.account("held") == 791_00
    slip.bank.mood = "settle"
    slip.command(ResumePayouts(shop=slip.id, why="corrected"))
    assert slip.bank.paid == [9_00]
    assert slip.balances()["fees"] == 1_000_00


def test_overdue_scan_books_a_correction_whose_message_was_lost(slip):
    slip.buy()
    slip.refund("unanswered")
    slip.correct()
    slip.harness.execute("UPDATE refunds SET state = 'failed' WHERE shop_id = :shop", shop=slip.id)
    with pytest.raises(CommandFailed, match="operators have corrected the refund"):
        slip.command(RetryRefund(shop=slip.id, refund="r-1", why="x"))
    slip.scan()
    assert slip.account("held") == 991_00


@pytest.mark.parametrize(
    ("kept", "problem"),
    [
        ({"anna": 900_01}, "takes only 900.00 CNY from seller anna"),
        ({"anna": 900_00}, "these are the refund's amounts"),
        ({"ben": 1}, "takes nothing from seller ben"),
    ],
)
def test_correction_must_lower_the_refund(slip, kept, problem):
    slip.buy()
    slip.refund("paused")
    with pytest.raises(CommandFailed, match=problem):
        slip.correct(**kept)


def test_repeated_correction_changes_nothing(slip):
    slip.buy()
    slip.refund("paused")
    slip.correct()
    assert "already corrected" in slip.correct().text
    assert len(slip.events("refund.failed")) == 1


def test_correction_waits_until_older_workers_are_locked_out(slip):
    slip.buy()
    slip.refund("paused")
    with (
        unfinalized(slip.harness.engine, PREVIOUS_REVISION),
        pytest.raises(CommandFailed, match="--finalize"),
    ):
        slip.correct()


@pytest.mark.parametrize(
    "corruption",
    [
        "DELETE FROM operator_actions WHERE action = 'refund_corrected'",
        "UPDATE refund_parts SET corrected_minor = 1",
    ],
)
def test_audit_finds_a_correction_that_operators_did_not_make(slip, corruption):
    slip.buy()
    slip.refund("paused")
    slip.correct()
    assert "refunds_add_up" in noticed_by(slip.harness, corruption)
