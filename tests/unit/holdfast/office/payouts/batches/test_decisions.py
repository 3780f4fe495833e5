"""A batch pays no seller more than that seller's limits allow."""

import pytest

from holdfast.office.payouts.batches.decisions import Candidate, find_exclusions
from workers.payout.withdrawals.decisions import Limits, Usage

DAILY = Limits(per_day_minor=100)


@pytest.mark.parametrize(
    ("limits", "usage", "amounts", "left_out"),
    [
        (Limits(), Usage(900, 9), [60, 50], []),
        (DAILY, Usage(), [60, 50, 40, 1], [50, 1]),
        (DAILY, Usage(30, 1), [60, 11, 10], [11]),
        (Limits(per_withdrawal_minor=50), Usage(), [51, 50, 49], [51]),
        (Limits(per_hour_count=3), Usage(0, 1), [1, 2, 3], [3]),
    ],
)
def test_sellers_limits_include_earlier_withdrawals_of_the_batch(limits, usage, amounts, left_out):
    candidates = [
        Candidate(
            withdrawal_id=f"w-{amount}",
            seller_id="ann",
            amount_minor=amount,
            seller_limits=limits,
            seller_usage=usage,
            exclusions=(),
        )
        for amount in amounts
    ]
    assert find_exclusions(candidates) == {f"w-{amount}": ["seller_limit"] for amount in left_out}


def test_other_sellers_and_excluded_withdrawals_use_none_of_a_sellers_limit():
    candidates = [
        Candidate(
            withdrawal_id="w-1",
            seller_id="bob",
            amount_minor=100,
            seller_limits=DAILY,
            seller_usage=Usage(),
            exclusions=(),
        ),
        Candidate(
            withdrawal_id="w-2",
            seller_id="ann",
            amount_minor=100,
            seller_limits=DAILY,
            seller_usage=Usage(),
            exclusions=["account_refused"],
        ),
        Candidate(
            withdrawal_id="w-3",
            seller_id="ann",
            amount_minor=100,
            seller_limits=DAILY,
            seller_usage=Usage(),
            exclusions=(),
        ),
        Candidate(
            withdrawal_id="w-4",
            seller_id="ann",
            amount_minor=1,
            seller_limits=DAILY,
            seller_usage=Usage(),
            exclusions=["name_mismatch"],
        ),
    ]
    assert find_exclusions(candidates) == {
        "w-2": ["account_refused"],
        "w-4": ["name_mismatch", "seller_limit"],
    }
