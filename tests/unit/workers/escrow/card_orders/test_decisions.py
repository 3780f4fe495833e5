"""Which losses a shop may assign to the sellers of a card order."""

import pytest

from schemas.reasons import Reason
from workers.escrow.card_orders.decisions import refuse_loss

SPLITS = {"A": 60_00, "B": 40_00}


@pytest.mark.parametrize("shares", [{}, {"A": 1}, {"A": 60_00, "B": 40_00}])
def test_loss_share_may_reach_each_sellers_whole_split(shares):
    assert refuse_loss(shares, SPLITS, other_losses=0) is None


@pytest.mark.parametrize(
    ("shares", "reason"),
    [({"A": 1, "B": 40_01}, Reason.INVALID_DATA), ({"A": 1, "C": 1}, Reason.UNKNOWN_SELLER)],
)
def test_one_invalid_share_refuses_the_whole_loss(shares, reason):
    assert refuse_loss(shares, SPLITS, other_losses=0).reason is reason


def test_an_order_has_at_most_a_thousand_losses():
    assert refuse_loss({"A": 1}, SPLITS, other_losses=999) is None
    assert refuse_loss({"A": 1}, SPLITS, other_losses=1_000).reason is Reason.TOO_MANY
