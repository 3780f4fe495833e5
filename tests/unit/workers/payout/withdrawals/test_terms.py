"""The minimum and the holdback, with the manual's amounts."""

import pytest

from workers.payout.withdrawals.terms import Conditions, PayoutTerms, Share, compute_holdback, lowers_holdback

SHOP = PayoutTerms(minimum_minor=1_000, holdback_minor=5_000, share=Share(bps=1_000, days=30))


@pytest.mark.parametrize(
    ("terms", "released", "available", "held_back", "withdrawable"),
    [
        (SHOP, 30_000, 30_000, 5_000, 25_000),
        (SHOP, 100_000, 100_000, 10_000, 90_000),
        (SHOP, 100_000, 10_000, 10_000, 0),
        (SHOP, 100_000, 8_000, 8_000, 0),
        (SHOP, 70_000, 8_000, 7_000, 1_000),
        (SHOP, 0, 8_000, 5_000, 3_000),
        pytest.param(SHOP, 70_001, 8_000, 7_001, 999, id="the share is rounded up"),
        (PayoutTerms(), 70_000, 8_000, 0, 8_000),
    ],
)
def test_a_seller_can_withdraw_what_exceeds_the_holdback(terms, released, available, held_back, withdrawable):
    conditions = Conditions(holdback_minor=compute_holdback(terms, released))
    assert conditions.held_back(available) == held_back
    assert conditions.withdrawable(available) == withdrawable


def test_sellers_own_minimum_and_holdback_override_the_shops_even_if_zero():
    exempt = PayoutTerms(0, 0, Share(0, 30))
    assert exempt.over(SHOP) == exempt
    assert PayoutTerms().over(SHOP) == SHOP
    assert PayoutTerms(holdback_minor=6_000).over(SHOP) == PayoutTerms(1_000, 6_000, Share(1_000, 30))


@pytest.mark.parametrize(
    ("old", "new", "is_lower"),
    [
        (SHOP, SHOP, False),
        (SHOP, PayoutTerms(0, 5_001, Share(1_001, 31)), False),
        (SHOP, PayoutTerms(1_000, 4_999, Share(2_000, 60)), True),
        (SHOP, PayoutTerms(1_000, 9_000, Share(999, 60)), True),
        (SHOP, PayoutTerms(1_000, 9_000, Share(2_000, 29)), True),
        (SHOP, PayoutTerms(), True),
        (PayoutTerms(), SHOP, False),
        pytest.param(
            PayoutTerms(share=Share(0, 30)), PayoutTerms(), False, id="a share of 0 held nothing back"
        ),
    ],
)
def test_holdback_counts_as_lowered_if_one_setting_falls_while_another_rises(old, new, is_lower):
    assert lowers_holdback(old, new) is is_lower
