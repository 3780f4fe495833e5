"""An operators' clawback of an order leaves its commission alone. Each order is 100.00 at 10 %."""

import itertools
import random

import pytest

from accounting.errors import CommandFailed
from holdfast.office.refunds.card_commands import CancelRefund
from holdfast.office.sellers.clawback_commands import AddClawback, UndoClawback
from holdfast.office.sellers.credit_commands import CreditSeller
from ledger.released_share import ReleasedShare
from tests.integration.workers.escrow.disputes.fee_support import (
    assert_all_agree,
    move,
    new_shop,
    play,
    refund,
    sell,
)
from tests.integration.workers.payment.settlements.card_support import emitted, payable, sellers_of

GOODS = (100_00, 10_00)
RELEASE = ("release",)
CLAWBACK = ("clawback", 40_00)
UNDO = ("undo",)
CHARGEBACK = ("chargeback", 30_00)
REVERSAL = ("chargeback_reversal", 30_00)
# What happens to an order besides its release; then what the seller and the shop end with.
STORIES = [
    ([CLAWBACK, ("request", 30_00)], 23_00, 7_00),
    ([CLAWBACK, CHARGEBACK], 23_00, 7_00),
    ([CLAWBACK, ("request", 30_00), UNDO], 63_00, 7_00),
    ([CLAWBACK, CHARGEBACK, UNDO], 63_00, 7_00),
    ([CLAWBACK, CHARGEBACK, ("request", 20_00), UNDO], 45_00, 5_00),
    ([CLAWBACK, CHARGEBACK, ("request", 20_00), REVERSAL, UNDO], 72_00, 8_00),
]


def claw_back(shop, order, amount_minor):
    id_ = order["order_id"]
    amount = {"amount": amount_minor, "currency": shop.currency}
    shop.command(AddClawback(shop=shop.id, seller=id_, order=id_, name=id_, why="fine", **amount))


def undo(shop, order):
    shop.command(UndoClawback(shop=shop.id, claim=order["order_id"], why="a mistake"))


def play_with_operators(shop, runs):
    for step in range(max(len(facts) for _, facts in runs)):
        now = [(order, facts[step]) for order, facts in runs if step < len(facts)]
        for order, (kind, *values) in now:
            if kind == "clawback":
                claw_back(shop, order, *values)
            elif kind == "undo":
                undo(shop, order)
        play(shop, [(order, [fact]) for order, fact in now])


def with_lines(facts, *, by_card):
    """Add the provider's line after each refund request."""
    for kind, *values in facts:
        yield kind, *values
        if by_card and kind == "request":
            yield "refund", *values


def sequences(facts, *, by_card):
    """Return the facts and the release in each possible order, beginning with the order given."""
    pairs = [pair for pair in ((CLAWBACK, UNDO), (CHARGEBACK, REVERSAL)) if pair[1] in facts]
    return [
        sequence
        for sequence in itertools.permutations([RELEASE, *with_lines(facts, by_card=by_card)])
        if all(sequence.index(first) < sequence.index(second) for first, second in pairs)
    ]


def released_order(shop):
    [order] = sell(shop, [GOODS])
    shop.release(order)
    return order


def seller_and_fees(shop, order):
    return shop.has(order["order_id"]), shop.balances().get("fees", 0)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("most", [1, pytest.param(60, marks=pytest.mark.release)])
@pytest.mark.parametrize("by_card", [False, True])
def test_clawbacks_refunds_and_chargebacks_give_same_final_balances_in_any_sequence(harness, by_card, most):
    shop = new_shop(harness, by_card=by_card)
    chance = random.Random(1)  # noqa: S311
    runs = []
    for facts, seller_minor, fee_minor in STORIES:
        given, *others = sequences(facts, by_card=by_card)
        chosen = [given, *chance.sample(others, min(most, len(others)))]
        runs += [(sequence, seller_minor, fee_minor) for sequence in chosen]
    orders = sell(shop, *([GOODS] for _ in runs))
    play_with_operators(shop, [(order, facts) for order, (facts, *_) in zip(orders, runs, strict=True)])

    assert emitted(shop, "refund.rejected") == []
    sellers = sellers_of(shop)
    for order, (facts, seller_minor, _) in zip(orders, runs, strict=True):
        has = [sellers[order["order_id"]][account] for account in ("available", "held", "receivable")]
        assert has == [seller_minor, 0, 0], facts
    assert shop.balances()["fees"] == sum(fee_minor for *_, fee_minor in runs)
    assert_all_agree(shop)


@pytest.mark.parametrize("by_card", [False, True])
def test_commission_covers_the_sellers_shortfall_caused_by_a_manual_clawback(harness, by_card):
    """
    After a clawback of 40.00, the seller has 50.00 left but would bear 52.20 of the chargeback, so
    the commission covers 2.20. Undoing the clawback returns only its 40.00.
    """
    shop = new_shop(harness, by_card=by_card)
    order = released_order(shop)
    claw_back(shop, order, 40_00)
    move(shop, [("chargeback", order, 58_00)])
    assert seller_and_fees(shop, order) == (0, 2_00)
    undo(shop, order)
    assert (*seller_and_fees(shop, order), shop.surplus()) == (40_00, 2_00, 0)
    move(shop, [("chargeback_reversal", order, 58_00)])
    assert (*seller_and_fees(shop, order), shop.surplus()) == (90_00, 10_00, 0)
    assert_all_agree(shop)


@pytest.mark.release
@pytest.mark.parametrize("by_card", [False, True])
def test_manual_clawback_cannot_be_undone_while_a_chargeback_depends_on_its_money(harness, by_card):
    shop = new_shop(harness, by_card=by_card)
    order = released_order(shop)
    claw_back(shop, order, 40_00)
    move(shop, [("chargeback", order, 30_00)])
    move(shop, [("chargeback", order, 40_00)])
    with pytest.raises(CommandFailed, match="the clawback covers the chargeback"):
        undo(shop, order)
    assert (*seller_and_fees(shop, order), shop.surplus()) == (0, 0, 0)
    assert_all_agree(shop)


def test_commission_does_not_cover_a_shortfall_caused_by_a_withdrawal(harness):
    shop = new_shop(harness, by_card=False)
    order = released_order(shop)
    claw_back(shop, order, 40_00)
    shop.enrol(order["order_id"])
    shop.pay_out(order["order_id"], 25_00)
    [answer] = harness.send_buyer_requests(refund(shop, order, 30_00))
    assert (answer.type, answer.data["reason"]) == ("refund.rejected", "insufficient_funds")
    move(shop, [("chargeback", order, 30_00)])
    [_, debit] = emitted(shop, "seller.debited")
    assert (debit["amount"], debit["fee_returned"], debit["owed"]) == (27_00, 3_00, 2_00)
    undo(shop, order)
    assert shop.has(order["order_id"]) == 38_00
    assert payable(shop) == 7_00
    assert shop.surplus() == 0
    assert_all_agree(shop)


def test_a_partly_cancelled_refund_returns_the_commission_on_its_paid_part(harness):
    shop = new_shop(harness, by_card=True)
    order = released_order(shop)
    claw_back(shop, order, 40_00)
    harness.send_buyer_requests(refund(shop, order, 30_00, refund_id="r-1"))
    move(shop, [("refund", order, 10_00)])
    shop.command(CancelRefund(shop=shop.id, refund="r-1", why="unpaid"))
    assert (*seller_and_fees(shop, order), shop.surplus()) == (41_00, 9_00, 0)
    assert_all_agree(shop)


# Whether it is a card order, what 0.10.1 booked, and what follows; then what seller and shop end with.
UPGRADES = {
    "nothing follows": (False, [CHARGEBACK], [], (67_00, 3_00)),
    "a reversal": (False, [CHARGEBACK], [REVERSAL], (90_00, 10_00)),
    "a refund recovers some commission": (False, [CHARGEBACK], [("request", 10_00)], (57_00, 3_00)),
    # A limit: 81.00 and 9.00 would be right, but a reversal restores the commission as it was booked.
    "that refund and a reversal": (False, [CHARGEBACK], [("request", 10_00), REVERSAL], (80_00, 10_00)),
    "a partial reversal": (True, [CHARGEBACK], [("chargeback_reversal", 10_00)], (72_00, 8_00)),
    "a refund takes it over": (True, [("refund", 30_00)], [("request", 30_00)], (63_00, 7_00)),
    "a cancellation": (True, [("request", 30_00), ("refund", 10_00)], [("cancel",)], (81_00, 9_00)),
}


@pytest.mark.release
@pytest.mark.parametrize("history", UPGRADES)
def test_commission_deducted_by_version_0_10_1_stays_as_booked_until_reversed(harness, monkeypatch, history):
    """
    After a manual clawback, version 0.10.1 took 7.00 of a 30.00 chargeback or refund from the
    commission, instead of the proportional 3.00.
    """
    by_card, booked, later, ends_with = UPGRADES[history]
    shop = new_shop(harness, by_card=by_card)
    order = released_order(shop)
    claw_back(shop, order, 40_00)
    with monkeypatch.context() as released:
        released.setattr(ReleasedShare, "fee_in", lambda *_: 7_00)
        play(shop, [(order, booked)])
    assert seller_and_fees(shop, order) == (27_00, 3_00)
    assert_all_agree(shop)
    if later == [("cancel",)]:
        [accepted] = emitted(shop, "refund.accepted")
        shop.command(CancelRefund(shop=shop.id, refund=accepted["refund_id"], why="unpaid"))
    play_with_operators(shop, [(order, [*later, UNDO])])
    assert (*seller_and_fees(shop, order), shop.surplus()) == (*ends_with, 0)
    assert_all_agree(shop)
    if history == "that refund and a reversal":
        # The changelog gives this remedy.
        credit = {"credit": "c", "amount": 1_00, "currency": shop.currency}
        shop.command(CreditSeller(shop=shop.id, seller=order["order_id"], why="commission", **credit))
        assert (*seller_and_fees(shop, order), shop.surplus()) == (81_00, 9_00, 0)
