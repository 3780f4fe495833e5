"""The examples and remedies of docs/reference/card-losses.md. The cart is A 60.00 and B 40.00."""

from collections import Counter

import pytest

from tests.integration.docs.recipe_support import minor, section, table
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
# The steps of each row of the page's table, by its first cell.
ROWS = {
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
    "an assignment of 60.00 to A": [("assign", "dp", A)],
    "the same, once it is deducted": [("assign", "dp", A), chargeback(6_000)],
    "an assignment of 20.00 to A": [("assign", "dp", {"a": 2_000}), chargeback(6_000)],
    "a declared refund and an assignment, each of 60.00 for A": [
        ("declare", A),
        ("assign", "dp", A),
        refund(6_000),
        chargeback(6_000),
    ],
    "a withdrawn assignment to A, and one of 40.00 to B": [
        ("assign", "first", A),
        ("withdraw", "first"),
        ("assign", "second", B),
        chargeback(4_000),
    ],
    "`dispute.opened` for A": [COMPLAINT, chargeback(6_000)],
    "the same for a mere inquiry, and an assignment of 40.00 to B": [
        COMPLAINT,
        ("assign", "re", B),
        refund(4_000),
    ],
    "`dispute.opened` for A, resolved with 20.00": [COMPLAINT, ("resolve", {"a": 2_000}), chargeback(3_000)],
    "a declared refund of 30.00 for A, and a dispute resolved with A's 60.00": [
        ("declare", {"a": 3_000}),
        COMPLAINT,
        ("resolve", A),
        refund(3_000),
        chargeback(6_000),
    ],
    "`dispute.opened` for A, won after its chargeback": [COMPLAINT, chargeback(6_000), ("resolve",)],
}


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("row", table("Which sellers bear it", PAGE), ids=lambda row: row[0])
def test_card_losses_are_divided_among_sellers_as_the_table_states(harness, row):
    deducted, a_keeps, b_keeps, shop_bears = map(minor, row[1:])
    cart = Cart(harness)
    cart.play(ROWS[row[0]])
    balances = cart.shop.balances()
    assert -balances["bank_cash"] == DEPOSIT + 10_000 - deducted
    assert cart.held() == [a_keeps, b_keeps]
    assert DEPOSIT - balances["fees"] == shop_bears


CHARGED_BACK_RESOLUTION = [COMPLAINT, ("resolve", {"a": 2_000}), chargeback(2_000)]
# By heading: what happens, what A and B then hold, the remedy, and what they hold after it.
WRONG_SELLER = {
    "A refund names nobody, and a dispute names a seller": (
        [
            *CHARGED_BACK_RESOLUTION,
            ("notify", "dp", "dispute lost", 1_000, {"b": 1_000}),
            chargeback(1_000),
            ("notify", "re", "refund refunded", 2_000),
            refund(2_000),
        ],
        [4_000, 1_000],
        [("notify", "re", "refund refunded", 2_000, {"a": 2_000})],
        [2_000, 3_000],
    ),
    "A named refund has failed": (
        [
            *CHARGED_BACK_RESOLUTION,
            ("notify", "re", "refund refunded", 1_000, {"b": 1_000}),
            refund(1_000),
            ("notify", "re", "refund failed", 1_000, None, 1),
        ],
        [3_500, 3_500],
        [("report", "refund_reversal", 1_000)],
        [4_000, 4_000],
    ),
    "A declared refund was charged back, and another refund names another seller": (
        [
            ("declare", {"a": 3_000}),
            ("notify", "dp", "dispute lost", 3_000, {"a": 3_000}),
            chargeback(3_000),
            ("notify", "re", "refund refunded", 2_000, {"b": 2_000}),
            refund(2_000),
        ],
        [1_000, 4_000],
        [("assign", "re", {"b": 2_000}), ("end_freezes",)],
        [3_000, 2_000],
    ),
    "The dispute of a declared refund names nobody": (
        [
            ("declare", {"a": 1_000}),
            ("notify", "dp", "dispute lost", 1_000),
            ("notify", "assigned", "refund refunded", 1_000),
            ("assign", "assigned", {"a": 1_000}),
            ("notify", "named", "refund refunded", 1_000, {"a": 1_000}),
            chargeback(1_000),
            refund(2_000),
        ],
        [3_500, 3_500],
        [("assign", "named", {"a": 1_000})],
        [3_000, 4_000],
    ),
    "You rejected a complaint before a dispute's first notice": (
        [COMPLAINT, chargeback(4_000), ("resolve",), ("notify", "dp", "dispute lost", 4_000, B)],
        [2_000, 4_000],
        [("assign", "dp", B)],
        [6_000, 0],
    ),
    "The notice of your own refund has shares": (
        [
            ("declare", {"b": 2_000}),
            ("notify", "own", "refund refunded", 2_000, {"b": 2_000}),
            refund(2_000),
            ("notify", "re", "refund refunded", 2_000, {"a": 2_000}, 1),
            refund(2_000),
        ],
        [6_000, 0],
        [("withdraw", "own")],
        [4_000, 2_000],
    ),
    "An assignment came before its case's first notice": (
        [
            ("assign", "dp", {"a": 2_000}),
            ("notify", "dp", "dispute lost", 3_000, {"a": 3_000}),
            chargeback(3_000),
        ],
        [3_500, 3_500],
        [("assign", "rest", {"a": 1_000})],
        [3_000, 4_000],
    ),
}
HEADINGS = [part.split("\n")[0] for part in section("When the wrong seller pays", PAGE).split("\n### ")[1:]]


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("heading", HEADINGS)
def test_documented_remedy_moves_a_loss_from_the_wrong_seller(harness, heading):
    """
    The test also checks that the shop can work out from its events alone that the loss was charged
    to the wrong seller.
    """
    history, wrong, remedy, right = WRONG_SELLER[heading]
    cart = Cart(harness)
    cart.play(history)
    assert cart.held() == cart.held_by_events() == wrong
    cart.play(remedy)
    cart.shop.release(cart.order)
    assert [cart.shop.has("a"), cart.shop.has("b")] == right
