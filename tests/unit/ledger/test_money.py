"""Money arithmetic uses integers only."""

from decimal import ROUND_HALF_EVEN, Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.money import fee_minor, format_minor, hold_rate_bps, share_out

amounts = st.integers(1, 10**15)
rates = st.integers(0, 10_000)


@given(amounts, rates)
def test_a_fee_is_rounded_half_to_even(amount: int, bps: int) -> None:
    exact = Decimal(amount) * bps / 10_000
    assert fee_minor(amount, bps) == int(exact.quantize(Decimal(1), rounding=ROUND_HALF_EVEN))


@given(amounts, rates)
def test_a_fee_is_never_more_than_the_amount(amount: int, bps: int) -> None:
    assert 0 <= fee_minor(amount, bps) <= amount


@pytest.mark.parametrize(
    ("amount", "bps", "fee"),
    [
        (1, 4_999, 0),
        (1, 5_000, 0),
        (1, 5_001, 1),
        (3, 5_000, 2),
        (100, 250, 2),
        (300, 250, 8),
        (10**15, 1, 10**11),
    ],
)
def test_fee_rounds_half_to_even_at_the_boundaries(amount: int, bps: int, fee: int) -> None:
    assert fee_minor(amount, bps) == fee


@pytest.mark.parametrize(
    ("minor", "digits", "shown"),
    [
        (0, 2, "0.00"),
        (5, 2, "0.05"),
        (-5, 2, "-0.05"),
        (123_456, 2, "1234.56"),
        (123, 0, "123"),
        (1, 3, "0.001"),
    ],
)
def test_amounts_are_shown_with_their_currencys_digits(minor: int, digits: int, shown: str) -> None:
    assert format_minor(minor, digits) == shown


def test_leftover_minor_unit_goes_to_the_largest_remainder_or_first_tied_share() -> None:
    assert share_out(100, [100, 200]) == [33, 67]
    assert share_out(1, [50, 50]) == [1, 0]
    assert share_out(300, [100, 200]) == [100, 200]


@given(st.lists(st.integers(1, 10**15), min_size=1, max_size=64), st.data())
def test_proportional_shares_sum_to_the_amount_and_none_exceeds_its_weight(
    parts: list[int], data: st.DataObject
) -> None:
    came_back = data.draw(st.integers(1, sum(parts)))
    shares = share_out(came_back, parts)
    assert sum(shares) == came_back
    assert all(0 <= share <= part for share, part in zip(shares, parts, strict=True))


@pytest.mark.parametrize(
    ("split_fee", "released", "fee"),
    [(None, 90_00, 2_25), (9_00, 90_00, 9_00), (9_00, 60_00, 6_00), (1, 90_00, 1), (0, 90_00, 0)],
)
def test_explicit_fee_overrides_the_shops_rate_and_shrinks_proportionally_with_refunds(
    split_fee, released, fee
):
    assert fee_minor(released, hold_rate_bps(250, split_fee, 90_00)) == fee
