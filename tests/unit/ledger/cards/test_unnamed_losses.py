"""Which losses of a cart of A 60.00 and B 40.00 name no seller."""

import pytest

from tests.unit.ledger.cards.cart import Cart


@pytest.fixture
def cart():
    return Cart()


@pytest.mark.parametrize(("state", "kind"), [("dispute lost", "chargeback"), ("refund refunded", "refund")])
def test_final_loss_without_shares_is_unnamed_before_and_after_its_line(cart, state, kind):
    cart.notify("x", state, 40_00)
    assert cart.unnamed_cases() == {"x"}
    assert cart.undivided() == 0
    cart.book(kind, 40_00)
    assert cart.unnamed_cases() == {"x"}
    assert cart.undivided() == 40_00


@pytest.mark.parametrize("state", ["dispute open", "dispute ended", "dispute won"])
def test_only_a_final_loss_keeps_its_freeze(cart, state):
    cart.notify("x", state, 40_00)
    cart.book("chargeback", 40_00)
    assert cart.unnamed_cases() == set()
    assert cart.undivided() == 40_00


def test_only_the_part_beyond_shares_and_assignments_is_unnamed(cart):
    cart.notify("named", "dispute lost", 10_00, A=10_00)
    cart.notify("assigned", "dispute lost", 10_00)
    cart.assign("assigned", A=10_00)
    cart.notify("x", "dispute lost", 40_00, B=30_00)
    cart.book("chargeback", 60_00)
    assert cart.unnamed_cases() == {"x"}
    assert cart.undivided() == 10_00


def test_decision_on_a_case_leaves_other_losses_waiting(cart):
    cart.notify("x", "dispute lost", 40_00, B=10_00)
    cart.book("chargeback", 40_00)
    cart.let_all_share_case("x")
    cart.book("refund", 5_00)
    assert cart.sellers_keep() == {"A": 40_00, "B": 20_00}
    assert cart.undivided() == 5_00
    assert cart.unnamed_cases() == set()


def test_decision_on_an_amount_leaves_the_rest_waiting(cart):
    cart.book("chargeback", 50_00)
    cart.let_all_share(40_00)
    assert cart.sellers_keep() == {"A": 36_00, "B": 24_00}
    assert cart.undivided() == 10_00


def test_open_complaint_takes_no_line_of_a_case_that_names_nobody(cart):
    cart.open_own_dispute("A")
    cart.notify("x", "dispute lost", 40_00)
    cart.book("chargeback", 40_00)
    assert cart.sellers_keep() == {"A": 60_00, "B": 40_00}
    assert cart.unnamed_cases() == {"x"}


def test_each_seller_may_have_to_bear_all_of_it(cart):
    cart.book("refund", 30_00)
    assert cart.will_keep() == {"A": 30_00, "B": 10_00}


def test_declared_refund_is_named_and_a_second_one_is_not(cart):
    cart.request_refund(A=20_00)
    cart.notify("own", "refund refunded", 20_00)
    assert cart.unnamed_cases() == set()
    cart.notify("dashboard", "refund refunded", 10_00)
    assert cart.unnamed_cases() == {"dashboard"}


def test_chargeback_of_a_resolved_complaint_is_named(cart):
    cart.resolve_complaint(A=20_00)
    cart.notify("x", "dispute lost", 20_00)
    cart.book("chargeback", 20_00)
    assert cart.unnamed_cases() == set()


@pytest.mark.parametrize(("amount", "cases"), [(59_99, {"x"}), (60_00, set())])
def test_loss_of_all_that_is_left_needs_no_seller(cart, amount, cases):
    cart.request_refund(B=30_00)
    cart.refund_another_way(B=10_00)
    cart.book("refund", 30_00)
    cart.notify("x", "dispute lost", amount)
    cart.book("chargeback", amount)
    assert cart.unnamed_cases() == cases


def test_shops_cost_of_a_named_loss_hides_no_unnamed_one(cart):
    cart.notify("r", "refund refunded", 40_00, B=40_00)
    cart.notify("x", "dispute lost", 40_00, B=40_00)
    cart.notify("y", "dispute lost", 10_00)
    cart.book("refund", 40_00)
    cart.book("chargeback", 50_00)
    assert cart.undivided() == 10_00


@pytest.mark.parametrize(("amount", "cases"), [(40_00, {"x"}), (100_00, set())])
def test_loss_in_another_currency_is_unnamed_unless_its_line_takes_everything(cart, amount, cases):
    cart.notify("x", "dispute lost", 100_00, is_estimate=True)
    assert cart.unnamed_cases() == {"x"}
    cart.book("chargeback", amount)
    assert cart.unnamed_cases() == cases
