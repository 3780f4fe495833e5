"""A proposal to correct a refund of 90.00 to 9.00 holds that refund, although payouts are resumed."""

import pytest

from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.command_support.data_losses import record_a_loss
from tests.workflow_support.events import refund_requested
from tests.workflow_support.shops import HandlerShop
from workers.recovery.high_water_store import Identity, find_server, write_mark
from workers.relay.reconciler import sweep

WHY = ("--why", "ticket 4711")


class Case:
    def __init__(self, staff):
        self.staff = staff
        self.harness = staff.harness
        self.shop = HandlerShop(self.harness)
        self.order = self.shop.order(100_00)
        self.shop.entry(100_00, self.order["bank_reference"])
        assert staff.run(staff.sam, "payouts", "pause", "--shop", self.shop.id, *WHY).exit_code == 0
        request = refund_requested(self.shop.id, self.order, {"s-1": 90_00}, refund_id="r-1")
        self.harness.send_buyer_requests(request)

    def propose(self, amount="9.00"):
        refund = ("--shop", self.shop.id, "--refund", "r-1", "--part", f"s-1={amount} CNY")
        number, _ = self.staff.propose(self.staff.sam, "refund", "correct", *refund, *WHY)
        return number

    def resume(self):
        resume = ("payouts", "resume", "--shop", self.shop.id, *WHY)
        self.decide("approve", self.staff.propose(self.staff.sam, *resume)[0])

    def decide(self, verdict, number):
        mark = outbox_mark(self.harness)
        ran = self.staff.run(self.staff.ada, "proposal", verdict, number, *WHY)
        assert ran.exit_code == 0, ran.err
        relay_since(self.harness, mark)

    def paid(self):
        """Run the overdue scan, and return what the buyer has got."""
        self.overdue = sweep(self.harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
        self.harness.run()
        query = "SELECT sum(amount_minor) FROM postings WHERE (shop_id, kind) = (:shop, 'refund_settled')"
        return self.harness.value(query, shop=self.shop.id) or 0

    def page(self):
        return self.staff.browser(self.staff.sam).read(
            f"/order?shop={self.shop.id}&id={self.order['order_id']}"
        )


@pytest.fixture
def case(staff):
    return Case(staff)


def test_refund_waits_until_its_correction_is_approved(case):
    number = case.propose()
    case.resume()
    assert case.paid() == 0
    assert not case.overdue.get("resting_refunds"), "it is not stuck"
    assert "a correction of the refund is proposed" in case.page()
    shown = case.staff.run(case.staff.ada, "proposal", "show", number).out
    assert "The buyer gets 9.00 CNY; 81.00 CNY returns to s-1" in shown
    case.decide("approve", number)
    assert case.paid() == 9_00
    page = case.page()
    assert "Corrected from 90.00 CNY" in page
    assert "chargeback" not in page


def test_console_offers_the_correction_on_the_refund(case):
    browser = case.staff.browser(case.staff.sam)
    assert "Correct" in case.page()
    form = f"/actions/refund-correct?shop={case.shop.id}&refund=r-1"
    assert "s-1, instead of 90.00 CNY" in browser.read(form)
    browser.run(form, case.staff.sam.password, why="a slip", **{"parts.s-1": "9.00"})
    case.decide("approve", case.harness.value("SELECT max(proposal_id) FROM proposals"))
    case.resume()
    assert case.paid() == 9_00


def test_refund_leaves_once_its_correction_is_rejected(case):
    number = case.propose()
    case.resume()
    case.decide("reject", number)
    assert case.paid() == 90_00


def test_refund_waits_for_a_day_after_its_correction_has_expired(case):
    number = case.propose()
    case.resume()
    case.staff.expire(number)
    assert case.paid() == 0
    earlier = "UPDATE proposals SET expires_at = expires_at - interval '1 day' WHERE proposal_id = :id"
    case.harness.execute(earlier, id=number)
    assert case.paid() == 90_00


def test_new_proposal_replaces_the_wait_for_an_expired_one(case):
    case.staff.expire(case.propose("8.00"))
    case.resume()
    case.decide("approve", case.propose())
    assert case.paid() == 9_00


def test_proposal_that_a_restore_has_lost_still_holds_the_refund(case):
    number = case.propose()
    case.resume()
    with case.harness.engine.begin() as connection:
        checkpoint = write_mark(connection, find_server(connection), Identity())
    case.harness.execute("DELETE FROM proposals WHERE proposal_id = :id", id=number)
    with case.harness.engine.begin() as connection:
        record_a_loss(connection, checkpoint.actions)
    case.harness.execute("UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'ada'")
    try:
        assert case.paid() == 0
    finally:
        case.harness.execute("DELETE FROM forgotten; DELETE FROM high_water_marks")
    assert case.paid() == 90_00
