"""Which losses a shop may assign to the sellers of a card order."""

import pytest

from schemas.reasons import Reason
from workers.escrow.card_orders.decisions import refuse_loss

SPLITS = {"A": 60_00, "B": 40_00}


@pytest.mark.parametrize("shares", [{}, {"A": 1}, {"A": 60_00, "B": 40_00}])
def test_each_seller_may_be_assigned_a_loss_up_to_their_whole_split(shares):
    assert refuse_loss(shares, SPLITS, other_losses=0) is None


@pytest.mark.parametrize(
    ("shares", "reason"),
    [({"A": 1, "B": 40_01}, Reason.INVALID_DATA), ({"A": 1, "C": 1}, Reason.UNKNOWN_SELLER)],
)
def test_loss_assignment_with_an_excessive_share_or_unknown_seller_is_refused(shares, reason):
    assert refuse_loss(shares, SPLITS, other_losses=0).reason is reason


def test_loss_assignment_is_refused_once_the_order_has_a_thousand_others():
    assert refuse_loss({"A": 1}, SPLITS, other_losses=999) is None
    assert refuse_loss({"A": 1}, SPLITS, other_losses=1_000).reason is Reason.TOO_MANY
