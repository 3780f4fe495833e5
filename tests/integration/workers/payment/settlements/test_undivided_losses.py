"""No seller bears a card loss by a guess. The cart is A 60.00 and B 40.00, at a commission of 10 %."""

import random
from datetime import timedelta

import pytest

from holdfast.office.cards.loss_commands import DismissLoss
from holdfast.office.refunds.card_commands import CancelRefund
from infra.postgres.revisions import PREVIOUS_REVISION
from tests.integration.workers.payment.settlements.card_support import (
    emitted,
    of,
    paid,
    payable,
    request,
    scan,
    sellers_of,
    send,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line
from tests.workflow_support.cart_histories import SPLITS, Declaration, History, Notice
from tests.workflow_support.days import today
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.shop_books import assert_books_agree
from workers.ordering.store import find_charged_back_sellers
from workers.payout.withdrawals.store import find_withdrawable

A = {"a": 60_00}
B = {"b": 40_00}


@pytest.fixture
def shop(new_shop):
    return new_shop(fee_bps=1_000, refund_days=30)


@pytest.fixture
def order(shop):
    return paid(shop, **A, **B)


@pytest.fixture(scope="module", autouse=True)
def _audited(engine):
    yield
    assert audit_findings(engine) == {}
    assert find_violations(engine) == {}
    assert_books_agree(engine)


def has(shop):
    return [shop.has("a"), shop.has("b")]


def withdrawable(shop):
    with shop.harness.transactions.begin("read") as work:
        found = [find_withdrawable(work.connection, shop.id, seller, now=work.now) for seller in "ab"]
    return [amounts.get(shop.currency, 0) for amounts in found]


def asked(shop):
    return [event["amount"] for event in emitted(shop, "loss.unassigned")]


def complain(shop, order, seller):
    dispute_id = fresh("d")
    opened = {"dispute_id": dispute_id, "order_id": order["order_id"], "reason": "late"}
    send(shop, "dispute.opened", **opened, seller_ids=[seller])
    return dispute_id


def test_chargeback_after_the_release_debits_nobody_until_its_seller_is_named(shop, order):
    shop.release(order)
    shop.notify(order, "x", "dispute lost", 40_00)
    assert withdrawable(shop) == [18_00, 0]
    shop.settle(line("chargeback", order, -40_00))
    assert has(shop) == [54_00, 36_00]
    assert withdrawable(shop) == [18_00, 0]
    assert asked(shop) == [40_00]

    shop.notify(order, "x", "dispute lost", 40_00, shares=B)
    assert has(shop) == [54_00, 0]
    assert withdrawable(shop) == [54_00, 0]
    assert asked(shop) == [40_00, 0]


def test_refund_without_a_notice_stops_the_release(shop, order):
    shop.settle(line("refund", order, -40_00))
    shop.release(order)
    assert of(shop, "a") == {"held": 60_00}
    assert shop.why(order) == "bank_debit"

    shop.assign(order, "return", B)
    assert has(shop) == [54_00, 0]


@pytest.mark.parametrize("naming", ["notice", "assignment"])
def test_later_refund_of_another_seller_takes_no_named_line(shop, order, naming):
    shop.release(order)
    shop.settle(line("refund", order, -40_00))
    if naming == "notice":
        shop.notify(order, "return", "refund refunded", 40_00, shares=B)
    else:
        shop.assign(order, "return", B)
    request(shop, order, A)
    assert has(shop) == [0, 0]
    assert emitted(shop, "refund.settled") == []

    shop.settle(line("refund", order, -60_00))
    assert has(shop) == [0, 0]
    assert len(emitted(shop, "refund.settled")) == 1


def test_rejected_complaint_takes_no_chargeback(shop, order):
    dispute_id = complain(shop, order, "a")
    shop.settle(line("chargeback", order, -40_00))
    send(shop, "dispute.resolved", dispute_id=dispute_id, refunds=[])
    assert of(shop, "a") == {"held": 60_00}
    assert asked(shop) == [40_00]
    shop.notify(order, "x", "dispute lost", 40_00, shares=B)
    shop.release(order)
    assert has(shop) == [54_00, 0]


def test_notice_with_shares_is_the_declared_refund(shop, order):
    request(shop, order, {"b": 20_00})
    shop.notify(order, "own", "refund refunded", 20_00, shares={"b": 20_00})
    shop.settle(line("refund", order, -20_00), line("refund", order, -20_00))
    assert asked(shop) == [20_00]
    shop.notify(order, "other", "refund refunded", 20_00, shares={"a": 20_00})
    shop.release(order)
    assert has(shop) == [36_00, 18_00]


@pytest.mark.parametrize("ending", ["failure", "cancellation"])
def test_seller_bears_a_request_and_a_chargeback_until_the_request_ends(shop, order, ending):
    shop.deposit(100_00)
    refund_id = request(shop, order, B)
    shop.notify(order, "x", "dispute lost", 40_00, shares=B)
    shop.settle(line("chargeback", order, -40_00))
    assert emitted(shop, "refund.settled") == []
    assert payable(shop) == 60_00

    if ending == "failure":
        shop.notify(order, "own", "refund failed", 40_00)
    else:
        shop.command(CancelRefund(shop=shop.id, refund=refund_id, why="the buyer has charged it back"))
    assert payable(shop) == 100_00
    shop.release(order)
    assert has(shop) == [54_00, 0]
    assert "refundable" not in shop.balances()


def test_request_that_a_chargeback_has_left_no_money_for_is_rejected(shop, order):
    shop.settle(line("chargeback", order, -80_00))
    request(shop, order, B)
    assert [event["reason"] for event in emitted(shop, "refund.rejected")] == ["not_refundable"]


@pytest.mark.parametrize(("is_released", "commission"), [(False, 0), (True, 6_00)])
def test_loss_that_sellers_money_covers_stops_nothing_else(shop, order, is_released, commission):
    shop.deposit(1_00)
    if is_released:
        shop.release(order)
    other = shop.order(splits={"a": 10_00})
    shop.settle(line("chargeback", order, -40_00))
    shop.settle(line("payment", other, fee=1_00))
    assert asked(shop) == [40_00]
    assert shop.credited(other) == [10_00]
    assert payable(shop) == commission
    assert shop.surplus(today() + timedelta(days=1)) == 0
    with shop.harness.transactions.begin("read") as work:
        waiting = find_charged_back_sellers(work.connection, now=work.now)
    assert (shop.id, "a") not in waiting


def test_shop_covers_what_the_sellers_have_withdrawn(shop, order):
    shop.release(order)
    shop.enrol("a", "b")
    shop.pay_out("a", 44_00)
    shop.pay_out("b", 16_00)
    shop.settle(line("chargeback", order, -40_00))
    assert payable(shop) == 0
    assert shop.surplus() == 0
    shop.settle(line("chargeback", order, -5_00))
    assert shop.surplus() == -5_00
    shop.deposit(100_00)


def test_reversal_ends_the_wait(shop, order):
    shop.settle(line("chargeback", order, -40_00))
    shop.release(order)
    shop.settle(line("chargeback_reversal", order, 40_00))
    assert has(shop) == [54_00, 36_00]
    assert asked(shop) == [40_00, 0]


def test_loss_of_everything_waits_once_a_part_is_returned(shop, order):
    shop.settle(line("chargeback", order, -100_00))
    assert asked(shop) == []
    shop.settle(line("chargeback_reversal", order, 60_00))
    shop.release(order)
    assert has(shop) == [0, 0]
    assert asked(shop) == [40_00]
    shop.command(DismissLoss(shop=shop.id, order=order["order_id"], why="the parcel was lost"))
    assert has(shop) == [32_40, 21_60]


def test_what_was_shared_before_the_upgrade_stays_shared_until_it_is_named(shop, order):
    shop.release(order)
    with unfinalized(shop.harness.engine, PREVIOUS_REVISION):
        shop.settle(line("chargeback", order, -20_00))
    scan(shop)
    assert has(shop) == [43_20, 28_80]
    assert asked(shop) == []
    assert audit_findings(shop.harness.engine) == {}

    shop.settle(line("refund", order, -10_00))
    assert has(shop) == [43_20, 28_80]
    assert asked(shop) == [10_00]
    shop.notify(order, "r", "refund refunded", 10_00, shares={"a": 10_00})
    # They share the 20.00 in proportion to what they have left.
    assert has(shop) == [35_00, 28_00]
    shop.notify(order, "x", "dispute lost", 20_00, shares={"b": 20_00})
    assert has(shop) == [45_00, 18_00]

    shop.settle(line("refund", order, -5_00))
    assert asked(shop) == [10_00, 0, 5_00]


def test_freeze_that_asks_for_sellers_outlasts_the_upgrade(shop, order):
    with unfinalized(shop.harness.engine, PREVIOUS_REVISION):
        shop.notify(order, "x", "dispute lost", 40_00)
        shop.settle(line("chargeback", order, -40_00))
        shop.release(order)
    shop.notify(order, "x", "dispute lost", 40_00, minute=1)
    assert has(shop) == [0, 0]
    shop.notify(order, "x", "dispute lost", 40_00, shares=B, minute=2)
    assert has(shop) == [54_00, 0]


def test_dismissal_ends_the_freeze_only_of_cases_that_have_their_line(shop, order):
    shop.notify(order, "x", "dispute lost", 20_00)
    shop.settle(line("chargeback", order, -20_00))
    shop.notify(order, "r", "refund refunded", 10_00)
    shop.command(DismissLoss(shop=shop.id, order=order["order_id"], why="the parcel was lost"))
    shop.settle(line("refund", order, -10_00))
    shop.release(order)
    assert asked(shop) == [20_00, 0, 10_00]
    shop.command(DismissLoss(shop=shop.id, order=order["order_id"], why="the postage was refunded"))
    assert has(shop) == [37_80, 25_20]


def test_request_that_a_chargeback_settled_before_the_upgrade_stays_settled(shop, order):
    with unfinalized(shop.harness.engine, PREVIOUS_REVISION):
        request(shop, order, {"a": 30_00})
        shop.settle(line("chargeback", order, -30_00))
    shop.settle(line("chargeback", order, -10_00))
    shop.notify(order, "x", "dispute lost", 10_00, shares={"b": 10_00})
    shop.release(order)
    assert has(shop) == [27_00, 27_00]
    assert "refundable" not in shop.balances()


class Play:
    """A random history as an order of its own sellers, released at a random point after its declarations."""

    def __init__(self, shop, seed):
        chance = random.Random(seed)  # noqa: S311
        self.shop = shop
        self.history = History(chance)
        self.ids = {seller: f"{seller}-{seed}" for seller in SPLITS}
        self.order = shop.order(splits={self.ids[seller]: split for seller, split in SPLITS.items()})
        self.facts = list(self.history.facts)
        declared = [at + 1 for at, fact in enumerate(self.facts) if isinstance(fact, Declaration)]
        self.facts.insert(chance.randint(max(declared, default=0), len(self.facts)), "release")
        for fact in self.history.first_facts:
            self.apply(fact)
        shop.settle(line("payment", self.order, self.history.captured))

    def apply(self, fact):
        if fact == "release":
            self.shop.release(self.order)
        elif isinstance(fact, Notice):
            shares = {self.ids[fact.seller]: fact.amount} if fact.is_named else None
            self.shop.notify(self.order, fact.case_id, fact.state, fact.amount, shares=shares)
        elif not isinstance(fact, Declaration):
            sign = 1 if fact.kind.endswith("reversal") else -1
            self.shop.settle(line(fact.kind, self.order, sign * fact.amount))
        elif fact.is_resolution:
            refunds = [{"seller_id": self.ids[fact.seller], "amount": fact.amount}]
            dispute_id = complain(self.shop, self.order, self.ids[fact.seller])
            send(self.shop, "dispute.resolved", dispute_id=dispute_id, refunds=refunds)
        else:
            request(self.shop, self.order, {self.ids[fact.seller]: fact.amount})

    def left(self, *accounts):
        found = sellers_of(self.shop)
        return {seller: sum(found[id_][name] for name in accounts) for seller, id_ in self.ids.items()}

    def is_asked(self):
        events = emitted(self.shop, "loss.unassigned")
        amounts = [event["amount"] for event in events if event["order_id"] == self.order["order_id"]]
        return bool(amounts and amounts[-1])

    def answer(self):
        for notice in self.history.notices:
            amount = notice.amount - notice.returned
            shares = {self.ids[notice.seller]: amount}
            self.shop.notify(self.order, notice.case_id, notice.state, amount, shares=shares, minute=1)
        if self.is_asked():
            left = self.left("held", "available")
            lost = {seller: left[seller] - self.history.left_in_the_end[seller] for seller in SPLITS}
            self.shop.assign(
                self.order, "rest", {self.ids[id_]: minor for id_, minor in lost.items() if minor}
            )
        if not self.history.is_fully_reported:
            self.end_freezes()

    def end_freezes(self):
        """A freeze stays while a refund that has no notice may still cost its seller more."""
        query = "SELECT dispute_id FROM disputes WHERE order_id = :order AND state = 'open'"
        for freeze in self.shop.harness.execute(query, order=self.order["order_id"]):
            send(self.shop, "dispute.resolved", dispute_id=freeze.dispute_id, refunds=[])


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 80), marks=pytest.mark.release)])
def test_each_seller_of_a_random_cart_bears_only_their_own_losses(new_shop, seeds):
    shop = new_shop(fee_bps=0)
    for seed in seeds:
        play = Play(shop, seed)
        history = play.history
        for fact in play.facts:
            play.apply(fact)
            left = play.left("held", "available", "receivable")
            assert all(left[seller] >= history.least_left[seller] for seller in SPLITS), (seed, history)
        if play.is_asked() or any(play.left("held").values()):
            play.answer()
        assert play.left("available", "receivable") == history.left_in_the_end, (
            seed,
            history,
        )
    assert shop.surplus() == 0
    assert not [event for event in shop.harness.emitted if event.shop == shop.id and "rejected" in event.type]
