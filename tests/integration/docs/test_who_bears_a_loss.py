"""The rules of docs/reference/card-losses.md. The cart is A 60.00 and B 40.00."""

from collections import Counter

import pytest

from holdfast.office.cards.loss_commands import DismissLoss
from tests.integration.docs.recipe_support import minor, table
from tests.integration.workers.payment.settlements.card_support import emitted, of, paid, request, send
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import dispute_opened, dispute_resolved

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

PAGE = "reference/card-losses.md"
DEPOSIT = 20_000


class Cart:
    """A paid order of a shop without commission."""

    def __init__(self, harness):
        self.shop = CardShop(harness)
        self.shop.deposit(DEPOSIT)
        self.order = paid(self.shop, a=6_000, b=4_000)

    def notify(self, case_id, state, amount, shares=None, minute=0):
        self.shop.notify(self.order, case_id, state, amount, shares=shares, minute=minute)

    def report(self, kind, amount):
        self.shop.settle(line(kind, self.order, amount))

    def declare(self, parts):
        request(self.shop, self.order, parts)

    def complain(self):
        complaint = dispute_opened(self.shop.id, self.order, dispute_id="complaint", seller_ids=["a"])
        self.shop.harness.send_buyer_requests(complaint)

    def resolve(self, parts=None):
        self.shop.harness.send_buyer_requests(dispute_resolved(self.shop.id, "complaint", parts))

    def assign(self, loss_id, shares):
        self.shop.assign(self.order, loss_id, shares)

    def withdraw(self, loss_id):
        self.shop.withdraw(self.order, loss_id)

    def end_freezes(self):
        query = "SELECT dispute_id FROM disputes WHERE shop_id = :shop AND state = 'open'"
        for freeze in self.shop.harness.execute(query, shop=self.shop.id):
            send(self.shop, "dispute.resolved", dispute_id=freeze.dispute_id, refunds=[])

    def dismiss(self):
        self.shop.command(DismissLoss(shop=self.shop.id, order=self.order["order_id"], why="all was lost"))

    def play(self, steps):
        for name, *arguments in steps:
            getattr(self, name)(*arguments)
        assert [event.data for event in self.shop.harness.emitted if "rejected" in event.type] == []

    def held(self):
        return [of(self.shop, seller).get("held", 0) for seller in "ab"]

    def held_by_events(self):
        held = Counter(a=6_000, b=4_000)
        for type_, sign in (("hold.refunded", -1), ("hold.reduced", -1), ("hold.restored", 1)):
            for data in emitted(self.shop, type_):
                held[data["seller_id"]] += sign * data["amount"]
        return [held["a"], held["b"]]

    def waiting(self):
        amounts = [data["amount"] for data in emitted(self.shop, "loss.unassigned")]
        return amounts[-1] if amounts else 0

    def released(self):
        self.shop.release(self.order)
        return [self.shop.has("a"), self.shop.has("b")]


def chargeback(amount):
    return "report", "chargeback", -amount


def refund(amount):
    return "report", "refund", -amount


A = {"a": 6_000}
B = {"b": 4_000}
COMPLAINT = ("complain",)
PARTLY_LOST = [
    ("notify", "dp", "dispute open", 6_000, A),
    ("notify", "dp", "dispute lost", 2_000, None, 1),
    chargeback(6_000),
]
# What the shop has sent, and the provider has reported.
HISTORIES = {
    "a dispute's notice that names nobody": [("notify", "dp", "dispute open", 4_000), chargeback(4_000)],
    "one that names B, and a later one that names nobody": [
        ("notify", "dp", "dispute open", 4_000, B),
        ("notify", "dp", "dispute lost", 4_000, None, 1),
        chargeback(4_000),
    ],
    "notices of a dispute of 60.00 that names A, and is lost with 20.00": PARTLY_LOST,
    "the same, once the provider has returned 40.00": [
        *PARTLY_LOST,
        ("report", "chargeback_reversal", 4_000),
    ],
    "notices of a refund and a dispute, each of 60.00 for A": [
        ("notify", "re", "refund refunded", 6_000, A),
        ("notify", "dp", "dispute lost", 6_000, A),
        refund(6_000),
        chargeback(6_000),
    ],
    "a refund's notice of 40.00 for B, and a request of 60.00 for A that has no line yet": [
        ("notify", "re", "refund refunded", 4_000, B),
        refund(4_000),
        ("declare", A),
    ],
    "an assignment of 60.00 to A": [("assign", "dp", A)],
    "an assignment of 20.00 to A": [("assign", "dp", {"a": 2_000}), chargeback(6_000)],
    "a withdrawn assignment to A, and one of 40.00 to B": [
        ("assign", "first", A),
        ("withdraw", "first"),
        ("assign", "second", B),
        chargeback(4_000),
    ],
    "`dispute.opened` for A": [COMPLAINT, chargeback(6_000)],
    "`dispute.opened` for A, resolved with 20.00": [COMPLAINT, ("resolve", {"a": 2_000}), chargeback(3_000)],
    "`dispute.opened` for A, resolved without refunds": [COMPLAINT, chargeback(4_000), ("resolve",)],
}
# The outcome of each history: what the provider has deducted, what A and B have, what waits for its seller,
# and what the shop bears.
OUTCOMES = {
    "a dispute's notice that names nobody": (4_000, 6_000, 4_000, 4_000, 0),
    "one that names B, and a later one that names nobody": (4_000, 6_000, 0, 0, 0),
    "notices of a dispute of 60.00 that names A, and is lost with 20.00": (6_000, 4_000, 4_000, 4_000, 0),
    "the same, once the provider has returned 40.00": (2_000, 4_000, 4_000, 0, 0),
    "notices of a refund and a dispute, each of 60.00 for A": (12_000, 0, 4_000, 0, 6_000),
    "a refund's notice of 40.00 for B, and a request of 60.00 for A that has no line yet": (
        4_000,
        0,
        0,
        0,
        0,
    ),
    "an assignment of 60.00 to A": (0, 6_000, 4_000, 0, 0),
    "an assignment of 20.00 to A": (6_000, 4_000, 4_000, 4_000, 0),
    "a withdrawn assignment to A, and one of 40.00 to B": (4_000, 6_000, 0, 0, 0),
    "`dispute.opened` for A": (6_000, 0, 4_000, 0, 0),
    "`dispute.opened` for A, resolved with 20.00": (3_000, 4_000, 4_000, 1_000, 0),
    "`dispute.opened` for A, resolved without refunds": (4_000, 6_000, 4_000, 4_000, 0),
}


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("history", HISTORIES)
def test_each_seller_bears_what_names_them_and_the_rest_waits(harness, history):
    deducted, a_has, b_has, waits, shop_bears = OUTCOMES[history]
    cart = Cart(harness)
    cart.play(HISTORIES[history])
    balances = cart.shop.balances()
    assert -balances["bank_cash"] == DEPOSIT + 10_000 - deducted
    assert cart.held() == cart.held_by_events() == [a_has, b_has]
    assert cart.waiting() == waits
    assert DEPOSIT - balances["fees"] == shop_bears


LOST = ("notify", "dp", "dispute lost", 4_000)
ANSWERS = {
    "the notification again, with `shares` of 40.00 for B": (*LOST, B),
    "`loss.assigned` with 40.00 for B": ("assign", "dp", B),
    '`dispute.resolved` with the freeze\'s id and `"refunds": []`': ("end_freezes",),
    "operators' `holdfast loss dismiss`": ("dismiss",),
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("row", table("Unassigned losses", PAGE), ids=lambda row: row[0])
def test_each_documented_answer_ends_the_wait_of_an_unnamed_loss(harness, row):
    cart = Cart(harness)
    cart.play([LOST, chargeback(4_000)])
    assert (cart.waiting(), cart.released()) == (4_000, [0, 0])
    cart.play([ANSWERS[row[0]]])
    assert (cart.waiting(), cart.released()) == (0, [minor(cell) for cell in row[1:]])


CHARGED_BACK_RESOLUTION = [COMPLAINT, ("resolve", {"a": 2_000}), chargeback(2_000)]
# What happens, and what A and B are then released.
MIXED_LOSSES = {
    "a named refund has failed, and is reversed": (
        [
            *CHARGED_BACK_RESOLUTION,
            ("notify", "re", "refund refunded", 1_000, {"b": 1_000}),
            refund(1_000),
            ("notify", "re", "refund failed", 1_000, None, 1),
            ("report", "refund_reversal", 1_000),
        ],
        [4_000, 4_000],
    ),
    "a complaint is rejected before a dispute's first notice": (
        [COMPLAINT, chargeback(4_000), ("resolve",), (*LOST, B)],
        [6_000, 0],
    ),
    "the notice of a declared refund has shares": (
        [
            ("declare", {"b": 2_000}),
            ("notify", "own", "refund refunded", 2_000, {"b": 2_000}),
            refund(2_000),
            ("notify", "re", "refund refunded", 2_000, {"a": 2_000}, 1),
            refund(2_000),
        ],
        [4_000, 2_000],
    ),
    "a part of one of two disputes is returned, and the shop says of which": (
        [
            ("notify", "dp-a", "dispute lost", 3_000, {"a": 3_000}),
            ("notify", "dp-b", "dispute lost", 2_000, {"b": 2_000}),
            chargeback(5_000),
            ("report", "chargeback_reversal", 500),
            ("notify", "dp-a", "dispute lost", 2_500, None, 1),
        ],
        [3_500, 2_000],
    ),
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("name", MIXED_LOSSES)
def test_each_seller_of_a_cart_with_several_losses_bears_only_their_own(harness, name):
    history, released = MIXED_LOSSES[name]
    cart = Cart(harness)
    cart.play(history)
    assert cart.held() == cart.held_by_events() == released
    assert cart.released() == released
