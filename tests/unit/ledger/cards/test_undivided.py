"""What sellers' balances cover of a waiting loss, for carts of A 60.00 and B 40.00 at 10 %."""

import pytest

from ledger.cards.undivided import ExposedShare, find_covered_minor


def shares_of(order, *, a_has, b_has):
    return [ExposedShare(order, "A", 54_00, 6_00, a_has), ExposedShare(order, "B", 36_00, 4_00, b_has)]


@pytest.mark.parametrize(
    ("a_has", "b_has", "covered"),
    [(54_00, 36_00, 36_00), (0, 36_00, 36_00), (10_00, 20_00, 30_00), (18_00, 36_00, 36_00), (0, 0, 0)],
)
def test_sellers_cover_the_loss_less_its_commission(a_has, b_has, covered):
    assert find_covered_minor({"o": 40_00}, shares_of("o", a_has=a_has, b_has=b_has)) == covered


def test_seller_covers_no_more_than_their_share_of_the_order():
    assert find_covered_minor({"o": 80_00}, shares_of("o", a_has=500_00, b_has=0)) == 54_00


def test_one_balance_covers_two_orders_only_once():
    shares = [*shares_of("o", a_has=45_00, b_has=0), *shares_of("p", a_has=45_00, b_has=0)]
    assert find_covered_minor({"o": 40_00, "p": 40_00}, shares) == 45_00


def test_seller_who_has_nothing_left_of_the_order_covers_nothing():
    assert find_covered_minor({"o": 10_00}, [ExposedShare("o", "A", 0, 0, 500_00)]) == 0
