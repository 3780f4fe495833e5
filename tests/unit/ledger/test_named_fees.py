"""
A seller gets the price of what the buyer kept, less each item's commission, in any order of events.

The oracle works from the items' prices. The steps call the rules as the escrow worker does.
"""

from fractions import Fraction

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ledger.commission import Commission, fee_of_portion
from ledger.released_share import ReleasedShare

POSTAGE = Commission(108_00, 0, 18_00)
TWO_RATES = Commission(100_00, 0, 12_50)


class Part:
    """One seller's part of an order."""

    def __init__(self, commission):
        self.commission = commission
        self.held = commission.amount_minor
        self.share = None
        self.taken = {}

    def release(self):
        fee = self.commission.on(self.held)
        self.share = ReleasedShare(self.held - fee, fee, self.commission)

    def take(self, name, amount, named_fee=None):
        self.commission = self.commission.with_refund(amount, named_fee)
        fee = None
        if self.share:
            share = self.share.with_refund(amount, named_fee)
            fee = share.fee_in(amount)
            assert 0 <= fee <= amount
            self.share = share.plus(-amount, -fee)
            assert min(self.share.seller_minor, self.share.fee_minor) >= 0
        else:
            self.held -= amount
        self.taken[name] = amount, named_fee, fee

    def undo(self, name):
        amount, named_fee, fee = self.taken.pop(name)
        cancelled = -amount, None if named_fee is None else -named_fee
        self.commission = self.commission.with_refund(*cancelled)
        if fee is None:
            fee = self.commission.on(self.held + amount) - self.commission.on(self.held)
            self.held += amount
        if self.share:
            share = self.share.with_refund(*cancelled)
            self.share = share.plus(amount, share.fee_restored(amount, unnamed_minor=fee))


def play(commission, steps):
    """Return what the seller and the shop end with."""
    part = Part(commission)
    for method, *values in steps:
        getattr(part, method)(*values)
    return part.share.seller_minor, part.share.fee_minor


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(
    ("split", "refunds", "seller", "shop"),
    [
        (POSTAGE, [(100_00, 10_00)], 0, 8_00),
        (POSTAGE, [(8_00, 8_00)], 90_00, 10_00),
        (TWO_RATES, [(50_00, 10_00)], 47_50, 2_50),
        (TWO_RATES, [(50_00, 2_50)], 40_00, 10_00),
        (POSTAGE, [(8_00, 8_00), (50_00, None)], 45_00, 5_00),
        (POSTAGE, [(50_00, None), (8_00, 8_00)], 45_00, 5_00),
        (Commission(9_99, 1_000), [(3_33, 33)], 5_99, 67),
        (Commission(9_99, 1_000), [(3_33, 33)] * 3, 0, 0),
        (Commission(9_99, 1_000), [(3_33, 34)] * 3, 0, 0),
        (Commission(25, 1_000), [(10, 1)], 14, 1),
        # More than the commission, and less than the seller can make up.
        (POSTAGE, [(50_00, 50_00)], 58_00, 0),
        (POSTAGE, [(100_00, 0)], 0, 8_00),
    ],
)
def test_refund_with_an_explicit_fee_returns_that_commission_before_or_after_release(
    split, refunds, seller, shop, is_late
):
    steps = [("take", name, *refund) for name, refund in enumerate(refunds)]
    assert play(split, [("release",), *steps] if is_late else [*steps, ("release",)]) == (seller, shop)


@st.composite
def histories(draw):
    """Return items as (price, fee), the indexes of those refunded, other deductions, and shuffled steps."""
    prices = draw(st.lists(st.integers(1, 30) | st.integers(1, 10**12), min_size=1, max_size=5))
    items = [(price, draw(st.sampled_from([0, price]) | st.integers(0, price))) for price in prices]
    named = draw(st.sets(st.sampled_from(range(len(items))), min_size=1))
    takes = {at: items[at] for at in named}
    room = sum(prices[at] for at in range(len(items)) if at not in named)
    for name in "xyz":
        if amount := draw(st.integers(0, room)):
            takes[name] = (amount, None)
            room = room - amount
    undone = draw(st.sets(st.sampled_from(list(takes))))
    steps = []
    seen = set()
    for name in draw(st.permutations([*takes, *sorted(undone, key=str), "release"])):
        is_first = name not in seen
        steps.append(
            (name,) if name == "release" else ("take", name, *takes[name]) if is_first else ("undo", name)
        )
        seen.add(name)
    others = sum(takes[name][0] for name in takes.keys() - named - undone)
    return items, named - undone, others, steps


@given(histories())
@example(
    (
        [(100_00, 10_00), (8_00, 8_00)],
        {1},
        0,
        [("release",), ("take", "x", 50_00), ("take", 1, 8_00, 8_00), ("undo", "x")],
    )
)
def test_balances_do_not_depend_on_the_order_of_refunds_and_release(history):
    items, refunded, others, steps = history
    kept = [item for at, item in enumerate(items) if at not in refunded]
    price = sum(price for price, _ in kept)
    fee = sum(fee for _, fee in kept)
    seller, shop = play(Commission(sum(part for part, _ in items), 0, sum(fee for _, fee in items)), steps)
    assert seller + shop == price - others
    assert abs(shop - Fraction(fee * (price - others), price or 1)) <= 1
    assert min(seller, shop) >= 0


@given(histories(), st.integers(0, 10_000))
def test_shop_balance_is_independent_of_event_order_even_with_inconsistent_refund_fees(history, bps):
    items, _, _, steps = history
    split = Commission(sum(price for price, _ in items), bps)
    undone = {step[1] for step in steps if step[0] == "undo"}
    standing = [step for step in steps if step[0] == "take" and step[1] not in undone]
    seller, shop = play(split, steps)
    assert abs(shop - play(split, [*standing, ("release",)])[1]) <= 1
    assert min(seller, shop) >= 0


def test_manual_clawback_changes_a_refunds_fee_only_if_the_seller_lacks_funds():
    share = ReleasedShare(70_00, 18_00, POSTAGE, manual_minor=20_00)
    assert share.with_refund(50_00, 5_00).fee_in(50_00) == 5_00
    # The seller has 70.00 left, so the fee pays what is missing.
    assert share.with_refund(80_00, 8_00).fee_in(80_00) == 10_00


def test_part_of_a_refund_has_a_proportional_part_of_its_fee():
    assert fee_of_portion(20_00, amount_minor=50_00, named_fee_minor=5_00) == 2_00
    assert fee_of_portion(2, amount_minor=3, named_fee_minor=1) == 0
    assert fee_of_portion(20_00, amount_minor=50_00, named_fee_minor=None) is None
