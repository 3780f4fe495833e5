"""
examples/webshop repays each buyer once, at a mock of Stripe that forgets its keys between two runs.

Each cart has an item of A for 60.00 and one of B for 40.00, and the commission is 10%.
"""

import os

import pytest

from examples.webshop.stripe_refunds import make_refunds
from holdfast.office.refunds.card_commands import CancelRefund
from tests.integration.webshop.running_shop import Order, running_shop
from tests.integration.webshop.webhooks import Stripe
from tests.workflow_support.mock_stripe import running_stripe

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

B = {"B": 4_000}
ONLY_A = ((0, 5_400), (0, 0))


class Sale:
    """One order, at the shop and at Stripe."""

    def __init__(self, shop, stripe):
        self.shop = shop
        self.stripe = stripe
        self.order = Order()
        self._day = 0
        shop.check_out(self.order)
        shop.exchange()

    def capture(self, cents=10_000):
        self.stripe.pay(self.order.id, cents)
        self.shop.report([self.order], "payment", cents)

    def put(self, path, cents):
        self.shop.put(self.order, path, cents)
        self.shop.exchange()
        return self.shop.put(self.order, path, cents)

    def announce(self, case):
        """Post the webhook of a refund or dispute as it is now."""
        self._day += 1
        type_ = "refund.updated" if case["object"] == "refund" else "charge.dispute.updated"
        self.shop.deliver(self.order, Stripe(type_, case["status"], case["amount"], id=case["id"]), self._day)
        self.shop.exchange()

    def run_job(self):
        self.stripe.forget_keys()
        return make_refunds(self.shop.engine, self.stripe.client, os.environ["STRIPE_PROVIDER"])

    def list_due(self):
        return self.shop.http.get("/card-refunds").json()

    def record(self, made_as):
        [due] = self.list_due()
        self.shop.http.put(f"/card-refunds/{due['event_id']}", json={"made_as": made_as}).raise_for_status()

    def finish(self):
        """Report Stripe's refunds and release; return what was refunded, and the sellers' balances."""
        assert self.run_job()
        assert self.list_due() == []
        for refund in self.stripe.refunds:
            self.announce(refund)
        if refunded := self.stripe.refunded(self.order.id):
            self.shop.report([self.order], "refund", -refunded)
        self.shop.release(self.order)
        return refunded, self.shop.balances_of(self.order)


@pytest.fixture
def sale(harness):
    with running_shop(harness) as shop, running_stripe() as stripe:
        yield Sale(shop, stripe)


def test_job_that_dies_after_refunding_refunds_nothing_on_monday(sale):
    sale.capture()
    sale.put("refunds/r-1", B)
    sale.stripe.loses_answer = True
    assert not sale.run_job()
    assert sale.finish() == (4_000, ONLY_A)


def test_item_that_was_never_captured_is_not_refunded_but_a_later_return_is(sale):
    sale.stripe.pay(sale.order.id, 0, status="requires_capture")
    sale.put("refunds/r-1", B)
    assert not sale.run_job()
    sale.capture(6_000)
    assert sale.run_job()
    assert sale.stripe.refunds == []
    sale.put("refunds/r-2", {"A": 1_000})
    assert sale.finish() == (1_000, ((0, 4_500), (0, 0)))


def test_dashboard_refund_is_named_and_not_made_again(sale):
    sale.capture()
    sale.announce(sale.stripe.refund(sale.order.id, 4_000))
    sale.put("cases/re_1", B)
    assert sale.finish() == (4_000, ONLY_A)


def test_request_for_a_dashboard_refund_waits_until_staff_record_it(sale):
    sale.capture()
    sale.stripe.refund(sale.order.id, 4_000)
    sale.put("refunds/r-1", B)
    assert not sale.run_job()
    sale.record("re_1")
    assert sale.finish() == (4_000, ONLY_A)


def test_request_beside_a_dashboard_refund_is_made_once_staff_keep_them_separate(sale):
    sale.capture()
    sale.announce(sale.stripe.refund(sale.order.id, 4_000))
    sale.put("cases/re_1", B)
    sale.put("refunds/r-1", {"A": 1_000})
    assert not sale.run_job()
    sale.put("cases/re_1/separate", {})
    assert sale.finish() == (5_000, ((0, 4_500), (0, 0)))


def test_resolution_that_records_a_chargeback_is_not_refunded(sale):
    sale.capture()
    sale.shop.complain(sale.order, "B")
    sale.announce(sale.stripe.dispute(sale.order.id, 4_000, "lost"))
    assert sale.put("complaints/B/resolution", B) == "accepted"
    assert not sale.run_job()
    sale.record("dp_1")
    sale.shop.report([sale.order], "chargeback", -4_000)
    assert sale.finish() == (0, ONLY_A)


def test_failed_refund_is_made_again(sale):
    sale.capture()
    sale.put("refunds/r-1", B)
    assert sale.run_job()
    [refund] = sale.stripe.refunds
    refund["status"] = "failed"
    sale.announce(refund)
    assert sale.finish() == (4_000, ONLY_A)


def test_refund_that_operators_have_cancelled_is_never_made(sale):
    sale.capture()
    sale.put("refunds/r-1", B)
    holdfast = sale.shop.holdfast
    holdfast.command(CancelRefund(shop=holdfast.id, refund=f"{sale.order.id}:r-1", why="a mistake"))
    sale.shop.exchange()
    assert sale.finish() == (0, ((0, 5_400), (0, 3_600)))


def test_other_providers_refund_stays_listed(sale):
    sale.capture()
    sale.put("refunds/r-1", B)
    assert make_refunds(sale.shop.engine, sale.stripe.client, "another-provider")
    assert sale.stripe.refunds == []
    assert len(sale.list_due()) == 1
