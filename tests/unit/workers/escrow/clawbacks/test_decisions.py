"""Who bears the money that the bank reversed on an order."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.commission import Commission
from ledger.money import fee_minor
from ledger.released_share import ReleasedShare
from workers.escrow.clawbacks.decisions import spread

places = st.lists(st.integers(0, 10**12), max_size=5)


def test_reversal_reduces_open_holds_then_refunds_then_released_money() -> None:
    assert spread(4_000, [6_000, 4_000], [500], [9_000]) == [[2_400, 1_600], [0], [0]]
    assert spread(10_700, [6_000, 4_000], [500], [9_000]) == [[6_000, 4_000], [500], [200]]
    assert spread(99, [], [], [10]) == [[], [], [10]]


@given(st.integers(0, 10**13), places, places, places)
def test_reversal_is_spread_over_holds_refunds_and_released_money_without_exceeding_any(
    missing: int, holds: list[int], refunds: list[int], released: list[int]
) -> None:
    groups = [holds, refunds, released]
    shares = spread(missing, *groups)
    assert all(
        0 <= s <= g
        for group_shares, group in zip(shares, groups, strict=True)
        for s, g in zip(group_shares, group, strict=True)
    )
    assert sum(map(sum, shares)) == min(missing, sum(map(sum, groups)))


@pytest.mark.parametrize(("share", "fee"), [(4_000, 100), (10_000, 250), (1, 0)])
def test_reversal_of_released_money_takes_a_proportional_part_from_the_shops_fee(
    share: int, fee: int
) -> None:
    assert ReleasedShare(9_750, 250, Commission(10_000, 250)).fee_in(share) == fee


@given(st.integers(1, 10**12), st.integers(0, 10_000), st.data())
def test_reversal_takes_at_most_the_remaining_fee_and_remaining_seller_amount(
    amount: int, bps: int, data: st.DataObject
) -> None:
    fee_left = fee_minor(amount, bps)
    left = data.draw(st.integers(0, amount - fee_left))
    if not left + fee_left:
        return
    share = data.draw(st.integers(1, left + fee_left))
    fee = ReleasedShare(left, fee_left, Commission(amount, bps)).fee_in(share)
    assert 0 <= fee <= fee_left
    assert 0 <= share - fee <= left


@pytest.mark.parametrize(("share", "fee"), [(30_00, 3_00), (55_00, 5_50), (58_00, 8_00), (60_00, 10_00)])
def test_reversal_after_a_manual_clawback_takes_the_sellers_shortfall_from_the_fee(
    share: int, fee: int
) -> None:
    assert ReleasedShare(50_00, 10_00, Commission(100_00, 1_000), manual_minor=40_00).fee_in(share) == fee


@given(st.integers(1, 10**12), st.integers(0, 10_000), st.data())
def test_manual_clawback_shifts_only_the_sellers_reversal_shortfall_to_the_fee(
    amount: int, bps: int, data: st.DataObject
) -> None:
    fee = fee_minor(amount, bps)
    # A clawback before the release, and then a refund, can exceed the seller's part.
    manual = data.draw(st.integers(0, amount))
    untouched = ReleasedShare(amount - fee, fee, Commission(amount, bps))
    clawed_back = ReleasedShare(amount - fee - manual, fee, untouched.commission, manual_minor=manual)
    share = data.draw(st.integers(0, clawed_back.left_minor))
    from_seller = share - clawed_back.fee_in(share)
    assert from_seller == min(share - untouched.fee_in(share), max(0, clawed_back.seller_minor))
