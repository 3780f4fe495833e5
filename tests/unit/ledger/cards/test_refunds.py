"""Which part of a loss is a refund, for a cart of A 60.00 and B 40.00. Each pair is (refund, chargeback)."""

from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.ledger.cards.cart import Cart


@pytest.fixture
def cart():
    cart = Cart()
    cart.let_all_share()
    return cart


@pytest.mark.parametrize("lines", list(permutations([("chargeback", 30_00), ("refund", 10_00)])))
def test_unnamed_refund_and_chargeback_are_both_shared(cart, lines):
    for kind, amount in lines:
        cart.book(kind, amount)
        cart.allocate()
    assert cart.allocate() == {"A": (6_00, 18_00), "B": (4_00, 12_00)}


def test_refund_counts_for_the_seller_whom_it_names(cart):
    cart.book("chargeback", 30_00)
    cart.book("refund", 10_00)
    cart.allocate()
    cart.notify("r", "refund refunded", 10_00, A=10_00)
    assert cart.allocate() == {"A": (10_00, 16_67), "B": (0, 13_33)}


def test_unnamed_refund_leaves_a_named_chargeback_whole(cart):
    cart.book("chargeback", 20_00)
    cart.book("refund", 8_00)
    cart.allocate()
    cart.notify("x", "dispute lost", 20_00, B=20_00)
    assert cart.allocate() == {"A": (6_00, 0), "B": (2_00, 20_00)}


def test_assignment_under_a_cases_id_has_that_cases_kind(cart):
    cart.notify("r", "refund refunded", 10_00)
    cart.notify("x", "dispute lost", 30_00)
    cart.book("chargeback", 30_00)
    cart.book("refund", 10_00)
    cart.allocate()
    cart.assign("r", A=10_00)
    cart.assign("x", B=30_00)
    assert cart.allocate() == {"A": (10_00, 0), "B": (0, 30_00)}


@pytest.mark.parametrize(
    "steps", list(permutations([("chargeback", {"B": 30_00}), ("refund", {"A": 10_00})]))
)
def test_line_without_a_case_counts_for_the_seller_whose_loss_it_raises(cart, steps):
    for kind, shares in steps:
        cart.assign(kind, **shares)
        cart.book(kind, sum(shares.values()))
        cart.allocate()
    assert cart.allocate() == {"A": (10_00, 0), "B": (0, 30_00)}


def test_seller_of_the_shops_own_dispute_has_the_chargeback(cart):
    cart.open_own_dispute("B")
    cart.assign("l", A=10_00)
    cart.book("chargeback", 30_00)
    cart.book("refund", 10_00)
    assert cart.allocate() == {"A": (10_00, 0), "B": (0, 30_00)}


def test_without_a_chargeback_a_disputed_seller_bears_a_refund(cart):
    cart.open_own_dispute("B")
    cart.book("refund", 10_00)
    assert cart.allocate() == {"A": (0, 0), "B": (10_00, 0)}


def test_declared_refund_takes_the_refund_line(cart):
    cart.request_refund(A=20_00)
    cart.book("refund", 20_00)
    cart.book("chargeback", 30_00)
    assert cart.allocate() == {"A": (0, 15_00), "B": (0, 15_00)}


def test_refund_that_the_shop_bears_is_not_counted_for_another_seller(cart):
    cart.notify("r1", "refund refunded", 50_00, A=50_00)
    cart.notify("r2", "refund refunded", 50_00, A=50_00)
    cart.notify("x", "dispute lost", 30_00, B=30_00)
    cart.book("refund", 100_00)
    cart.book("chargeback", 30_00)
    assert cart.allocate() == {"A": (60_00, 0), "B": (0, 30_00)}


def test_seller_who_cannot_bear_both_has_the_refund_first(cart):
    cart.notify("r", "refund refunded", 30_00, B=30_00)
    cart.notify("x", "dispute lost", 30_00, B=30_00)
    cart.book("refund", 30_00)
    cart.book("chargeback", 30_00)
    assert cart.allocate() == {"A": (0, 0), "B": (30_00, 10_00)}


@pytest.mark.parametrize(
    ("state", "kind", "of_a"),
    [("refund refunded", "refund", (24_00, 4_00)), ("dispute lost", "chargeback", (4_00, 24_00))],
)
def test_named_loss_does_not_shift_the_kinds_of_later_unnamed_ones(cart, state, kind, of_a):
    cart.notify("named", state, 20_00, A=20_00)
    cart.book(kind, 20_00)
    cart.allocate()
    cart.notify("r", "refund refunded", 8_00)
    cart.notify("x", "dispute lost", 8_00)
    cart.book("refund", 8_00)
    cart.book("chargeback", 8_00)
    assert cart.allocate() == {"A": of_a, "B": (4_00, 4_00)}


@given(st.lists(st.tuples(st.sampled_from(["refund", "chargeback"]), st.integers(1, 20_00)), max_size=5))
def test_sellers_refunds_add_up_to_the_refund_lines(lines):
    cart = Cart()
    cart.let_all_share()
    for kind, amount in lines:
        cart.book(kind, amount)
        cart.allocate()
    refunds = [refund for refund, _ in cart.allocate().values()]
    assert sum(refunds) == sum(amount for kind, amount in lines if kind == "refund")


def test_refund_line_that_waits_makes_no_chargeback_a_refund():
    cart = Cart()
    cart.book("chargeback", 30_00)
    cart.book("refund", 10_00)
    cart.assign("l", B=30_00)
    assert cart.allocate() == {"A": (0, 0), "B": (0, 30_00)}
