"""
Lost disputes and complaints, by messages and Stripe's report files: who ends with the money.

The cart is A 60.00 and B 40.00, and commission is 10 %.
"""

from itertools import permutations
from unittest.mock import patch

import pytest

from banks.settlements.reports import as_events, read_settlements, recognise
from holdfast.office.cards.commands import AddProvider
from tests.integration.workers.payment.settlements.card_support import emitted, request, send
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import CardShop, audit_findings, provider_settled
from tests.workflow_support.events import dispute_opened, dispute_resolved, fresh
from workers.query.records.kept import find_kept
from workers.query.records.status import find_order_statuses

A = {"a": 6_000}
B = {"b": 4_000}
HEADER = (
    "automatic_payout_id,balance_transaction_id,reporting_category,payment_intent_id,gross,fee,net,currency,"
    "customer_facing_currency"
)


class Cart:
    """A paid order of a new shop, whose provider reports in Stripe's format."""

    def __init__(self, harness, folder):
        self.folder = folder
        self.shop = CardShop(harness, fee_bps=1_000)
        self.shop.provider = fresh("stripe")
        self.shop.command(AddProvider(name=self.shop.provider, shop=self.shop.id, format="stripe"))
        self.shop.deposit(20_000)
        self.order = self.shop.order(splits=A | B)
        self.report("charge", 10_000)

    def report(self, category, minor):
        payout_id = fresh("po")
        amount = f"{minor / 100:.2f}"
        row = [payout_id, fresh("txn"), category, self.order["provider_reference"], amount, "0.00", amount]
        path = self.folder / f"{self.shop.provider}_{payout_id}.csv"
        path.write_text(f"{HEADER}\n{','.join(row)},{self.shop.currency},{self.shop.currency}\n")
        [settlement] = read_settlements(recognise(path), path.name)
        self.shop.harness.send_bank_events(*(provider_settled(data) for _, data in as_events(settlement)))
        self.shop.entry(minor, f"PAYOUT {payout_id}")

    def notify(self, case_id, state, minor, shares=None, minute=0):
        self.shop.notify(self.order, case_id, state, minor, shares=shares, minute=minute)

    def request(self, parts):
        request(self.shop, self.order, parts)

    def complain(self):
        complaint = dispute_opened(self.shop.id, self.order, dispute_id="complaint", seller_ids=["a"])
        self.shop.harness.send_buyer_requests(complaint)

    def resolve(self, parts=None):
        self.shop.harness.send_buyer_requests(dispute_resolved(self.shop.id, "complaint", parts))

    def assign(self, case_id, shares):
        self.shop.assign(self.order, case_id, shares)

    def let_all_share(self):
        [freeze_id] = self.freezes
        send(self.shop, "dispute.resolved", dispute_id=freeze_id, refunds=[])

    def play(self, steps):
        for name, *arguments in steps:
            getattr(self, name)(*arguments)

    @property
    def freezes(self):
        query = "SELECT dispute_id FROM disputes WHERE shop_id = :shop AND state = 'open'"
        return [row.dispute_id for row in self.shop.harness.execute(query, shop=self.shop.id)]

    @property
    def kept(self):
        with self.shop.harness.engine.connect() as connection:
            [status] = find_order_statuses(connection, [(self.shop.id, self.order["order_id"])]).values()
            kept = find_kept(connection, [status])
        return [kept[hold.hold_id] for hold in status.holds]

    def release(self):
        """Return what A and B can withdraw after the protection period."""
        self.shop.release(self.order)
        return [self.shop.has("a"), self.shop.has("b")]


@pytest.fixture
def new_cart(harness, tmp_path):
    yield lambda: Cart(harness, tmp_path)
    assert [event.data for event in harness.emitted if "rejected" in event.type] == []


@pytest.fixture(scope="module", autouse=True)
def _audited(engine):
    yield
    assert audit_findings(engine) == {}
    assert find_violations(engine) == {}


def lost(minor, shares=None):
    return "notify", "dp", "dispute lost", minor, shares, 1


def opened(minor, shares=None):
    return "notify", "dp", "dispute open", minor, shares


def chargeback(minor):
    return "report", "dispute", -minor


def reversal(minor):
    return "report", "dispute_reversal", minor


COMPLAINT = ("complain",)
REJECTION = ("resolve",)
# What happens first; what follows in any order; what the buyer pays for A and B; what they can withdraw.
HISTORIES = {
    "a part is returned": (
        [chargeback(6_000)],
        [lost(6_000, A), reversal(2_000)],
        [2_000, 4_000],
        [1_800, 3_600],
    ),
    "a part of an unnamed dispute is returned": (
        [lost(4_000)],
        [chargeback(4_000), ("let_all_share",), reversal(50)],
        [3_630, 2_420],
        [3_267, 2_178],
    ),
    "a refund fails because of the dispute": (
        [("request", A)],
        [("notify", "re", "refund failed", 6_000), lost(6_000), chargeback(6_000)],
        [0, 4_000],
        [0, 3_600],
    ),
    "a complaint is resolved with its chargeback": (
        [COMPLAINT],
        [("resolve", A), lost(6_000), chargeback(6_000)],
        [0, 4_000],
        [0, 3_600],
    ),
    "a refunded part is disputed too, and returned": (
        [("request", {"a": 2_000}), ("notify", "re", "refund refunded", 2_000), chargeback(10_000)],
        [("report", "refund", -2_000), lost(10_000), reversal(2_000)],
        [0, 0],
        [0, 0],
    ),
    "a complaint is rejected beside another seller's dispute": (
        [COMPLAINT, opened(4_000, B)],
        [chargeback(4_000), lost(4_000), REJECTION],
        [6_000, 0],
        [5_400, 0],
    ),
    "a complaint is closed because it became a dispute": (
        [COMPLAINT, opened(3_000, {"a": 3_000})],
        [chargeback(3_000), REJECTION, lost(3_000)],
        [3_000, 4_000],
        [2_700, 3_600],
    ),
}


@pytest.mark.parametrize("is_every_order", [False, pytest.param(True, marks=pytest.mark.release)])
@pytest.mark.parametrize(("first", "then", "kept", "paid"), HISTORIES.values(), ids=HISTORIES)
def test_every_freeze_ends_and_each_seller_bears_only_their_own_dispute_losses(
    new_cart, first, then, kept, paid, *, is_every_order
):
    for steps in permutations(then) if is_every_order else [then]:
        cart = new_cart()
        cart.play([*first, *steps])
        assert cart.freezes == [], steps
        assert cart.kept == kept, steps
        assert cart.release() == paid, steps


# What keeps the freeze, what ends it, and what A and B can withdraw before and after that.
DOUBTS = {
    "a second chargeback is coming": (
        [chargeback(6_000), reversal(6_000), lost(6_000, A)],
        [chargeback(6_000)],
        [0, 3_600],
        [0, 3_600],
    ),
    "the only line is a declared refund's": (
        [("request", {"a": 4_000}), ("report", "refund", -4_000), lost(4_000, B)],
        [chargeback(4_000)],
        [1_800, 0],
        [1_800, 0],
    ),
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(("doubt", "end", "meanwhile", "paid"), DOUBTS.values(), ids=DOUBTS)
def test_hold_stays_frozen_while_it_is_unclear_whether_chargeback_was_booked(
    new_cart, doubt, end, meanwhile, paid
):
    cart = new_cart()
    cart.play(doubt)
    assert cart.release() == meanwhile
    assert len(cart.freezes) == 1
    cart.play(end)
    assert cart.release() == paid
    assert cart.freezes == []


def test_return_that_may_be_of_either_dispute_waits_for_the_final_amount(new_cart):
    cart = new_cart()
    cart.play([("notify", "first", "dispute lost", 6_000, A), lost(4_000, B)])
    cart.play([chargeback(6_000), chargeback(4_000), reversal(2_000)])
    assert cart.release() == [0, 0]
    cart.play([("notify", "first", "dispute lost", 4_000, None, 1)])
    assert cart.release() == [1_800, 0]
    assert cart.freezes == []


def test_notice_after_a_rejected_complaint_names_the_chargebacks_seller(new_cart):
    cart = new_cart()
    cart.play([COMPLAINT, chargeback(4_000), REJECTION, lost(4_000, B)])
    assert cart.freezes == []
    assert cart.release() == [5_400, 0]


def test_refund_is_its_own_sellers_after_anothers_request_was_charged_back(new_cart):
    cart = new_cart()
    cart.play([("request", {"a": 3_000}), lost(3_000, {"a": 3_000}), chargeback(3_000)])
    cart.play([("notify", "re", "refund refunded", 2_000, {"b": 2_000}), ("report", "refund", -2_000)])
    cart.play([("notify", "own", "refund failed", 3_000)])
    assert cart.freezes == []
    assert cart.release() == [2_700, 1_800]


def test_resent_dispute_notice_ends_freeze_left_by_version_0_10_1(new_cart):
    """
    Version 0.10.1 could leave a hold frozen after a partly reversed chargeback. The changelog tells
    shops to send the notice again.
    """
    cart = new_cart()
    with patch("workers.escrow.notices.decisions.find_fully_charged_sellers", lambda *_: set()):
        cart.play([chargeback(6_000), reversal(2_000), lost(6_000, A)])
    assert emitted(cart.shop, "hold.frozen")[0]["dispute_id"] in cart.freezes
    cart.play([lost(6_000, A)])
    assert cart.freezes == []
    assert cart.release() == [1_800, 3_600]
