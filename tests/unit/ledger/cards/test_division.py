"""The rule for card orders: every combination of small totals, and those of docs/reference/card-losses.md."""

import itertools

import pytest

from ledger.cards.division import decide_position, divide_chargeback
from ledger.cards.totals import Position, Share, Totals, overpaid_minor
from tests.unit.ledger.cards.cart import Cart

AMOUNT = 5


def test_sellers_bear_the_larger_of_declared_refunds_and_refund_lines():
    """The test also checks that every cent in the provider's report is accounted for exactly once."""
    for paid, declared, deducted, reimbursed in itertools.product(range(9), range(6), range(12), range(6)):
        if declared + reimbursed > AMOUNT:
            continue
        position = decide_position(
            Totals(
                amount_minor=AMOUNT,
                paid_minor=paid,
                declared_minor=declared,
                deducted_minor=deducted,
                reimbursed_minor=reimbursed,
            )
        )
        assert position.credited_minor - position.settled_minor + position.rest_minor == paid - deducted
        if not paid or paid + declared < AMOUNT:
            assert (position.credited_minor, position.settled_minor) == (0, 0)
            continue
        back = max(0, deducted - (paid - AMOUNT))
        kept = position.credited_minor - declared - reimbursed
        assert kept == max(0, AMOUNT - reimbursed - max(declared, back))
        assert position.settled_minor == min(declared, back)
        assert position.surplus_minor == max(0, paid - AMOUNT - deducted)
        assert position.excess_minor == max(0, back + reimbursed - AMOUNT)


def test_a_cancelled_order_is_never_funded():
    position = decide_position(Totals(AMOUNT, AMOUNT, 0, 2, is_cancelled=True))
    assert (position.credited_minor, position.surplus_minor) == (0, 3)


def test_seller_without_an_assigned_loss_bears_nothing_unless_everything_is_lost():
    for declared, deducted, standing, withdrawn in itertools.product(range(7), range(20), range(9), range(4)):
        rooms = {"a": 6 - declared, "b": 4}
        named = Share("a", 6, requested_minor=declared, standing_minor=standing, withdrawn_minor=withdrawn)
        totals = Totals(10, 10, declared, deducted, shares=(named,))
        position = decide_position(totals)
        loss = max(0, deducted - declared)
        borne, _, undivided = divide_chargeback(totals, position, rooms)
        assert borne["a"] + borne["b"] + undivided + position.excess_minor == loss
        assert min(loss, standing + withdrawn, rooms["a"]) <= borne["a"] <= rooms["a"]
        assert borne["b"] == (4 if position.credited_minor == declared else 0)
        assert position.excess_minor <= max(0, loss - rooms["a"])


def cart(*, deducted=0, a=None, b=None, refunded_by_a=0, reversals=0):
    """Return the totals of the guide's paid cart of A 60.00 and B 40.00, and what each has after refunds."""
    shares = (Share("A", 60_00, requested_minor=refunded_by_a, **a or {}), Share("B", 40_00, **b or {}))
    totals = Totals(100_00, 100_00, refunded_by_a, deducted, shares=shares, reversed_minor=reversals)
    return totals, {share.seller_id: share.room_minor for share in shares}


def outcome(**facts):
    """Return what A keeps, what B keeps, what the shop bears and what waits."""
    totals, rooms = cart(**facts)
    position = decide_position(totals)
    borne, _, undivided = divide_chargeback(totals, position, rooms)
    return rooms["A"] - borne["A"], rooms["B"] - borne["B"], position.excess_minor, undivided


@pytest.mark.parametrize(
    ("paid", "declared", "deducted", "sellers_keep", "reserved", "shop_bears"),
    [
        (100_00, 50_00, 30_00, 50_00, 20_00, 0),
        (100_00, 50_00, 50_00, 50_00, 0, 0),
        (100_00, 0, 30_00, 70_00, 0, 0),
        (100_00, 30_00, 70_00, 30_00, 0, 0),
        (100_00, 30_00, 130_00, 0, 0, 30_00),
        (60_00, 40_00, 0, 60_00, 0, 0),  # the missing part counts as deducted
        (110_00, 0, 15_00, 95_00, 0, 0),  # the buyer's surplus goes first
    ],
)
def test_sellers_bear_the_amount_returned_to_the_buyer_once(
    *, paid, declared, deducted, sellers_keep, reserved, shop_bears
):
    position = decide_position(Totals(100_00, paid, declared, deducted))
    assert position.credited_minor - declared == sellers_keep
    assert declared - position.settled_minor == reserved
    assert position.excess_minor == shop_bears


@pytest.mark.parametrize(
    ("facts", "deducted", "expected"),
    [
        ({}, 30_00, (60_00, 40_00, 0, 30_00)),
        ({"a": {"standing_minor": 60_00}}, 0, (60_00, 40_00, 0, 0)),
        ({"a": {"standing_minor": 60_00}}, 60_00, (0, 40_00, 0, 0)),
        ({"a": {"standing_minor": 20_00}}, 60_00, (40_00, 40_00, 0, 40_00)),
        ({"a": {"standing_minor": 60_00}, "refunded_by_a": 60_00}, 120_00, (0, 40_00, 60_00, 0)),
        ({"a": {"withdrawn_minor": 60_00}, "b": {"standing_minor": 40_00}}, 40_00, (60_00, 0, 0, 0)),
        ({"a": {"standing_minor": 10_00}, "b": {"standing_minor": 30_00}}, 20_00, (55_00, 25_00, 0, 0)),
    ],
)
def test_assigned_loss_falls_on_its_sellers_and_the_rest_waits(facts, deducted, expected):
    assert outcome(deducted=deducted, **facts) == expected


DISPUTED = {"is_disputed": True}


@pytest.mark.parametrize(
    ("facts", "deducted", "expected"),
    [
        ({}, 0, (60_00, 40_00, 0, 0)),
        ({}, 60_00, (0, 40_00, 0, 0)),
        ({}, 70_00, (0, 40_00, 0, 10_00)),
        ({"b": {"standing_minor": 40_00}}, 40_00, (60_00, 0, 0, 0)),
        ({"b": {"withdrawn_minor": 40_00}}, 40_00, (20_00, 40_00, 0, 0)),
        ({"refunded_by_a": 30_00}, 90_00, (0, 40_00, 30_00, 0)),
        ({"refunded_by_a": 30_00}, 100_00, (0, 40_00, 30_00, 10_00)),
    ],
)
def test_disputed_seller_bears_deductions_up_to_their_split(facts, deducted, expected):
    assert outcome(a=DISPUTED, deducted=deducted, **facts) == expected


@pytest.mark.parametrize(
    "facts", [{"a": DISPUTED, "refunded_by_a": 20_00}, {"a": DISPUTED | {"standing_minor": 20_00}}]
)
def test_disputed_sellers_share_in_proportion_to_what_they_have_left(facts):
    """A alone bears the first 20.00 of 60.00. Each then has 40.00, and bears half of the rest."""
    assert outcome(b=DISPUTED, deducted=60_00, **facts) == (20_00, 20_00, 0, 0)


def test_deduction_beyond_a_declared_refund_waits():
    assert outcome(refunded_by_a=20_00, deducted=30_00) == (40_00, 40_00, 0, 10_00)


@pytest.mark.parametrize(
    ("reversals", "deducted", "expected"),
    [
        (0, 60_00, (0, 40_00, 0, 0)),
        (40_00, 20_00, (40_00, 40_00, 0, 0)),
        (60_00, 0, (60_00, 40_00, 0, 0)),
        # With a new loss of 10.00.
        (40_00, 30_00, (40_00, 40_00, 0, 10_00)),
        (60_00, 10_00, (60_00, 40_00, 0, 10_00)),
        (70_00, 10_00, (60_00, 40_00, 0, 10_00)),
    ],
)
def test_withdrawn_assignment_counts_until_its_reversal(reversals, deducted, expected):
    assert outcome(a={"withdrawn_minor": 60_00}, reversals=reversals, deducted=deducted) == expected


def test_operators_clawback_does_not_move_an_assigned_loss_to_another_seller():
    totals, rooms = cart(a={"standing_minor": 60_00}, deducted=60_00)
    division = divide_chargeback(totals, decide_position(totals), rooms | {"A": 45_00})
    assert division == ({"A": 45_00, "B": 0}, 0, 0)


def test_shops_part_waits_until_it_is_booked():
    """A and B are each assigned 30.00 of 40.00, but a refund has left A only 10.00. C is disputed."""
    rooms = {"A": 10_00, "B": 40_00, "C": 30_00}
    shares = (
        Share("A", 30_00, requested_minor=20_00, standing_minor=30_00),
        Share("B", 40_00, standing_minor=30_00),
        Share("C", 30_00, is_disputed=True),
    )
    totals = Totals(100_00, 100_00, 20_00, 60_00, shares=shares)
    borne = {"A": 10_00, "B": 20_00, "C": 0}

    uncovered = Position(credited_minor=60_00, settled_minor=20_00)
    assert divide_chargeback(totals, uncovered, rooms) == (borne, 10_00, 10_00)
    position = decide_position(totals)
    assert position.excess_minor == 10_00
    assert divide_chargeback(totals, position, rooms) == (borne, 0, 0)


def test_any_line_settles_what_an_earlier_release_has_settled():
    totals = Totals(100_00, 100_00, 30_00, 40_00, charged_back_minor=40_00, settled_by_any_minor=30_00)
    assert decide_position(totals) == Position(credited_minor=90_00, settled_minor=30_00)


def test_shop_requested_refund_is_charged_once_although_its_notice_names_the_seller():
    """
    Seller A's refund of 20.00 is requested by the shop and also named in the provider's notice,
    but is deducted once. A separate chargeback of 20.00 is deducted from seller B alone.
    """
    order = Cart()
    order.request_refund(A=20_00)
    order.notify("declared", "refund refunded", 20_00, A=20_00)
    order.notify("dispute", "dispute won", 20_00, B=20_00)
    order.book("refund", 20_00)
    order.book("chargeback", 20_00)

    assert order.sellers_keep() == {"A": 40_00, "B": 20_00}


def test_sellers_bear_their_own_losses_after_a_lost_complaint_and_dashboard_refund():
    order = Cart()
    order.resolve_complaint(A=20_00)
    order.notify("dispute", "dispute lost", 20_00)
    order.notify("dashboard", "refund refunded", 20_00, B=20_00)
    order.book("chargeback", 20_00)
    order.book("refund", 20_00)

    assert order.sellers_keep() == {"A": 40_00, "B": 20_00}


def test_underpayment_settles_a_shop_requested_refund_without_a_report_entry():
    """
    The 20.00 missing from the payment settles A's requested refund, so the refund entry of 10.00 is
    B's. The chargeback of 10.00 settles the complaint that the shop resolved against A.
    """
    order = Cart(paid=80_00)
    order.request_refund(A=20_00)
    order.notify("declared", "refund refunded", 20_00)
    order.resolve_complaint(A=10_00)
    order.notify("dispute", "dispute lost", 10_00)
    order.notify("dashboard", "refund refunded", 10_00, B=10_00)
    order.book("chargeback", 10_00)
    order.book("refund", 10_00)

    assert order.sellers_keep() == {"A": 30_00, "B": 30_00}


def test_unsettled_refund_does_not_shift_a_chargeback_from_the_disputed_seller():
    order = Cart()
    order.notify("dashboard", "refund refunded", 10_00, A=10_00)
    order.notify("dispute", "dispute won", 20_00, B=20_00)
    order.book("chargeback", 20_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 20_00}


def test_refund_notice_keeps_funds_frozen_despite_a_won_disputes_deduction():
    order = Cart()
    order.book("chargeback", 30_00)
    order.notify("dispute", "dispute won", 30_00, A=30_00)
    order.notify("dashboard", "refund refunded", 20_00, B=20_00)

    assert order.sellers_keep() == {"A": 30_00, "B": 40_00}
    assert order.freezing_cases() == {"dashboard"}


def test_declared_refund_takes_no_line_of_a_case_that_names_another_seller():
    order = Cart()
    order.request_refund(B=20_00)
    order.notify("dashboard", "refund refunded", 20_00, A=20_00)
    order.book("refund", 20_00)

    assert order.sellers_keep() == {"A": 40_00, "B": 20_00}
    assert order.reserved() == 20_00
    assert order.freezing_cases() == set()


def test_declared_refund_keeps_its_line_if_its_notice_is_the_older_one():
    order = Cart()
    order.request_refund(B=20_00)
    order.notify("declared", "refund refunded", 20_00)
    order.book("refund", 20_00)
    order.notify("dashboard", "refund refunded", 20_00, A=20_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 20_00}
    assert order.reserved() == 0
    assert order.freezing_cases() == {"dashboard"}


def test_declared_refund_takes_no_line_that_is_assigned_to_another_seller():
    order = Cart()
    order.book("refund", 40_00)
    order.assign("return", B=40_00)
    order.request_refund(A=60_00)

    assert order.sellers_keep() == {"A": 0, "B": 0}
    assert order.reserved() == 60_00


def test_case_takes_no_line_that_is_assigned_to_another_seller():
    order = Cart()
    order.book("refund", 40_00)
    order.assign("return", B=40_00)
    order.notify("dashboard", "refund refunded", 40_00, A=40_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 0}
    assert order.freezing_cases() == {"dashboard"}


@pytest.mark.parametrize(("has_failed", "keeps", "reserved"), [(False, 0, 30_00), (True, 30_00, 0)])
def test_chargeback_settles_a_request_only_if_it_has_failed(has_failed, keeps, reserved):
    order = Cart()
    order.request_refund(A=30_00)
    order.notify("dispute", "dispute lost", 30_00, A=30_00)
    order.book("chargeback", 30_00)
    if has_failed:
        order.notify("declared", "refund failed", 30_00)

    assert order.sellers_keep() == {"A": keeps, "B": 40_00}
    assert order.reserved() == reserved


def test_notice_that_names_a_declared_refunds_seller_is_that_refund():
    order = Cart()
    order.request_refund(B=20_00)
    order.notify("declared", "refund refunded", 20_00, B=20_00)
    order.book("refund", 40_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 20_00}
    assert order.undivided() == 20_00


def test_chargeback_beyond_what_is_named_waits():
    order = Cart()
    order.assign("loss", B=10_00)
    order.notify("dispute", "dispute lost", 10_00, B=10_00)
    order.book("chargeback", 50_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 20_00}
    assert order.undivided() == 30_00


def test_failed_refunds_entry_is_not_matched_to_an_overpayment_refund():
    """The provider deducted 10.00 for A's failed refund, so A bears it until the provider reverses it."""
    order = Cart(paid=120_00)
    order.notify("surplus", "refund refunded", 20_00)
    order.notify("dashboard", "refund failed", 10_00, A=10_00)
    order.book("refund", 20_00)
    order.book("refund", 10_00)

    assert order.sellers_keep() == {"A": 50_00, "B": 40_00}


def test_booked_refund_covered_by_an_overpayment_costs_sellers_nothing_and_freezes_nothing():
    order = Cart(paid=120_00)
    order.notify("dashboard", "refund refunded", 20_00, B=20_00)
    order.book("refund", 20_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 40_00}
    assert order.freezing_cases() == set()


def test_notice_of_a_refund_that_the_shop_paid_itself_freezes_no_funds():
    order = Cart()
    order.refund_another_way(B=20_00)
    order.notify("declared", "refund refunded", 20_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 20_00}
    assert order.freezing_cases() == set()


def test_sellers_bear_no_part_of_what_is_booked_as_the_shops_cost():
    """The provider deducted 40.00, of which 30.00 is booked as the shop's cost, so A bears only 10.00."""
    totals, rooms = cart(a={"standing_minor": 30_00}, deducted=40_00)
    booked = Position(credited_minor=90_00, rest_minor=-30_00)

    assert divide_chargeback(totals, booked, rooms).borne_minor == {"A": 10_00, "B": 0}


def test_only_a_funded_order_shows_its_surplus_as_overpaid():
    assert overpaid_minor(10_00, is_funded=True) == 10_00
    assert overpaid_minor(-10_00, is_funded=True) == 0
    assert overpaid_minor(30_00, is_funded=False) == 0


def test_the_sellers_and_the_shops_parts_add_up_to_the_loss():
    """The amounts are chosen not to divide evenly, so that the allocation has to round."""
    amounts = (0, 7_01, 33_33)
    states = ("refund refunded", "refund failed", "dispute lost", "dispute won")
    for declared, assigned, state, refunded, charged_back in itertools.product(
        amounts, amounts, states, amounts, (*amounts, 99_99)
    ):
        order = Cart()
        order.request_refund(A=declared)
        order.assign("loss", B=assigned)
        order.notify("case", state, 25_00, A=10_01, B=13_00)
        order.book("refund", refunded)
        order.book("chargeback", charged_back)

        keeps = order.sellers_keep()
        sellers_bear = 100_00 - sum(keeps.values())
        assert (
            sellers_bear + order.shop_bears() + order.undivided()
            == refunded + charged_back + order.reserved()
        )
        assert 0 <= keeps["A"] <= 60_00 - declared
        assert 0 <= keeps["B"] <= 40_00
