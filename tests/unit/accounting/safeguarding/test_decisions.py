"""The safeguarding requirement: the client money that must be at the bank. Commission is 10 %."""

from collections import Counter
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from accounting.safeguarding.decisions import (
    Clawback,
    ClawedBack,
    OrderBalances,
    ShopFacts,
    Unfunded,
    allocate_clawbacks,
    allocate_missing,
    sum_requirement,
)

AMOUNTS = st.integers(0, 1_000)


def minor(amounts):
    return {f"{name}_minor": amount for name, amount in amounts.items()}


def allocated(missing, **balances):
    return allocate_missing(OrderBalances("acme", "o-1", missing, **minor(balances)))


def unfunded(**amounts):
    return Unfunded(**minor(amounts))


@pytest.mark.parametrize(
    ("missing", "expected"),
    [
        (0, unfunded()),
        (5, unfunded(received=5)),
        (25, unfunded(received=10, held=15)),
        (45, unfunded(received=10, held=20, refundable=15)),
        (100, unfunded(received=10, held=20, refundable=30, lost=40)),
    ],
)
def test_missing_money_reduces_escrow_balances_before_counting_as_a_loss(missing, expected):
    assert allocated(missing, received=10, held=20, refundable=30) == expected


def test_a_credit_before_its_order_is_client_money():
    assert owed(shop(allocated(-100))) == {"received": 100}


def test_a_clawback_from_one_seller_keeps_the_other_sellers_hold_backed():
    assert allocated(60, reversed=60, recovered=60, held=40) == unfunded(lost=60)


def test_clawback_is_expected_only_for_an_unrecovered_loss_from_a_reversal():
    assert allocated(100, reversed=100, held=40) == unfunded(held=40, lost=60, to_claw_back=60)
    assert allocated(100, reversed=100, recovered=30).to_claw_back_minor == 70
    assert allocated(100).to_claw_back_minor == 0


@pytest.mark.parametrize(("uncaptured", "advanced"), [(None, 0), (0, 70), (30, 70), (31, 0)])
def test_unsettled_card_payment_backs_a_release_if_it_covers_the_unrefunded_part(uncaptured, advanced):
    found = allocated(100, refundable=30, uncaptured=uncaptured)
    assert found == unfunded(refundable=30, lost=70, advanced=advanced)


def test_refund_in_a_reversed_settlement_does_not_count_as_cash():
    order = allocated(100, held=70, reversed_refunds=30)
    assert owed(shop(order, held=70, clearing=30, fees=50)) == {"shops": 50}


@given(
    AMOUNTS, st.fixed_dictionaries(dict.fromkeys(("received", "recovered", "held", "refundable"), AMOUNTS))
)
def test_allocation_sums_to_the_missing_amount_and_overdraws_no_account(missing, balances):
    found = allocated(missing, **balances)
    parts = {name: getattr(found, f"{name}_minor") for name in ("received", "held", "refundable", "lost")}
    assert sum(parts.values()) == missing
    assert all(0 <= part <= balances.get(name, missing) for name, part in parts.items())


def test_adding_two_orders_allocations_of_missing_money_sums_each_account():
    assert allocated(100, held=40) + allocated(5, held=5) == unfunded(held=45, lost=60)


def clawback(gross=200, *, order="o-1", seller="anna", hour=7, **facts):
    share = gross * 9 // 10
    at = datetime(2026, 1, 6, hour, tzinfo=UTC)
    facts = {"taken": share, "withdrawable": 1_000, "deducted": 0} | facts
    return Clawback(
        shop_id="acme",
        seller_id=seller,
        payment_id=order,
        hold_id=(order, seller),
        made_at=at,
        amount_minor=share,
        gross_minor=gross,
        **minor(facts),
    )


def clawed(*clawbacks, reversed_minor=200):
    return allocate_clawbacks(clawbacks, {clawback.payment_id: reversed_minor for clawback in clawbacks})[
        "acme"
    ]


@pytest.mark.parametrize(
    ("had", "found", "bears"), [(180, 180, 180), (130, 180, 130), (180, 130, 130), (0, 180, 0), (-5, 180, 0)]
)
def test_sellers_clawback_is_capped_by_their_past_and_current_balance(had, found, bears):
    facts = {"withdrawable": had, "taken": found}
    assert clawed(clawback(**facts)) == ClawedBack(from_sellers_minor=bears)
    assert clawed(clawback(**facts, deducted=200)) == ClawedBack(from_shop_minor=200 - bears)


def test_a_sellers_balance_counts_once_for_all_orders():
    first, second = (clawback(order=order, withdrawable=250) for order in ("o-1", "o-2"))
    assert clawed(first, second) == ClawedBack(250)
    assert clawed(first, second._replace(deducted_minor=200)) == ClawedBack(180, 130)


def test_same_seller_id_in_two_shops_has_separate_balances():
    ours = clawback(withdrawable=180)
    theirs = clawback(order="o-2", withdrawable=70)._replace(shop_id="other")
    found = allocate_clawbacks([ours, theirs], {"o-1": 200, "o-2": 200})
    assert found == {"acme": ClawedBack(180), "other": ClawedBack(70)}


@pytest.mark.parametrize(("reversed_minor", "bears"), [(0, 0), (1, 0), (50, 45), (200, 180), (300, 180)])
def test_clawback_counts_only_up_to_the_amount_reversed_by_that_day(reversed_minor, bears):
    assert clawed(clawback(), reversed_minor=reversed_minor) == ClawedBack(bears)


@pytest.mark.parametrize(("hour", "bears"), [(7, 27), (8, 9)])
def test_simultaneous_clawbacks_share_a_reversal_and_later_ones_get_the_remainder(hour, bears):
    cart = clawback(40, withdrawable=0), clawback(60, seller="bert", hour=hour)
    assert clawed(*cart, reversed_minor=50) == ClawedBack(bears)


def test_providers_deduction_applies_only_to_each_holds_first_clawback():
    assert clawed(clawback(50, deducted=50), clawback(150, deducted=50, hour=8)) == ClawedBack(0, 5)


def test_shops_share_of_an_orders_clawbacks_is_capped_by_the_providers_deduction():
    cart = (clawback(100, seller=seller, withdrawable=0, deducted=150) for seller in ("anna", "bert"))
    assert clawed(*cart) == ClawedBack(0, 150)


def shop(missing=None, later=None, in_transit=0, **balances):
    return ShopFacts(Counter(balances), missing or Unfunded(), later or ClawedBack(), in_transit)


def owed(*shops):
    return {name: amount for name, amount in sum_requirement(shops, 0).items() if amount}


def test_requirement_lists_every_component_except_clearing_even_when_zero():
    empty = ("available", "in_payout", "shop_in_payout", "received", "held", "refundable", "shops")
    assert sum_requirement([], 7) == dict.fromkeys(empty, 0) | {"suspense": 7}


def test_an_unpaid_order_is_no_client_money():
    balances = {"received": 10, "held": 20, "refundable": 30}
    assert owed(shop(allocated(60, **balances), **balances)) == {}


def test_one_shops_balance_does_not_cover_anothers_loss():
    sound = shop(fees=30, recovered=5, receivable=-8, provider_reserve=-7)
    assert owed(sound, shop(allocated(50), available=50)) == {"available": 50, "shops": 20}


def test_recall_of_a_quarter_lowers_the_requirement_by_a_quarter():
    recalled = shop(allocated(50, reversed=50), clawed(clawback(50)), available=180, fees=20)
    assert owed(recalled) == {"available": 135, "shops": 15}


def test_deduction_of_a_quarter_lowers_the_requirement_by_a_quarter():
    later = clawed(clawback(50, deducted=50))
    found = owed(shop(later=later, in_transit=50, available=180, fees=20, clearing=-50))
    assert found == {"available": 180, "shops": 15, "clearing": -45}


def test_negative_clearing_beyond_the_amount_in_transit_reduces_the_shops_balance():
    found = owed(shop(in_transit=30, refundable=30, clearing=-45, fees=20))
    assert found == {"refundable": 30, "clearing": -30, "shops": 5}
