"""The rule for card orders: every combination of small totals, and those of docs/reference/card-losses.md."""

import itertools

import pytest
from msgspec import structs

from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.cards.totals import (
    Position,
    Share,
    Totals,
    decide_position,
    divide_awaited,
    divide_chargeback,
    overpaid_minor,
)
from tests.unit.ledger.cards.cart import Cart

AMOUNT = 5


def test_sellers_bear_the_larger_of_shop_requested_refunds_and_provider_deductions():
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


def test_seller_without_an_assigned_loss_bears_only_what_exceeds_the_assigned_amounts():
    for declared, deducted, standing, withdrawn in itertools.product(range(7), range(20), range(9), range(4)):
        rooms = {"a": 6 - declared, "b": 4}
        totals = Totals(10, 10, declared, deducted, shares=(Share("a", rooms["a"], standing, withdrawn),))
        position = decide_position(totals)
        loss = max(0, deducted - declared)
        borne = divide_chargeback(totals, position, rooms)
        assert borne["a"] + borne["b"] + position.excess_minor == loss
        assert min(loss, standing + withdrawn, rooms["a"]) <= borne["a"] <= rooms["a"]
        assert borne["b"] <= min(4, max(0, loss - standing - withdrawn))
        assert position.excess_minor <= max(0, loss - rooms["a"])


def share(seller, room, *, standing=0, withdrawn=0, disputed=0, won=()):
    return Share(
        seller_id=seller,
        room_minor=room,
        standing_minor=standing,
        withdrawn_minor=withdrawn,
        disputed_minor=disputed,
        won=tuple(won),
    )


def cart(*, deducted=0, a=None, b=None, refunded_by_a=0, reversals=0):
    """Return the totals of the guide's paid cart of A 60.00 and B 40.00, and what each has after refunds."""
    rooms = {"A": 60_00 - refunded_by_a, "B": 40_00}
    shares = tuple(share(id_, rooms[id_], **losses) for id_, losses in (("A", a), ("B", b)) if losses)
    return Totals(100_00, 100_00, refunded_by_a, deducted, shares=shares, reversed_minor=reversals), rooms


def outcome(**facts):
    """Return what A keeps, what B keeps and what the shop bears."""
    totals, rooms = cart(**facts)
    position = decide_position(totals)
    borne = divide_chargeback(totals, position, rooms)
    return rooms["A"] - borne["A"], rooms["B"] - borne["B"], position.excess_minor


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
        ({}, 30_00, (42_00, 28_00, 0)),
        ({"a": {"standing": 60_00}}, 0, (60_00, 40_00, 0)),
        ({"a": {"standing": 60_00}}, 60_00, (0, 40_00, 0)),
        ({"a": {"standing": 20_00}}, 60_00, (20_00, 20_00, 0)),
        ({"a": {"standing": 60_00}, "refunded_by_a": 60_00}, 120_00, (0, 40_00, 60_00)),
        ({"a": {"withdrawn": 60_00}, "b": {"standing": 40_00}}, 40_00, (60_00, 0, 0)),
        ({"a": {"standing": 10_00}, "b": {"standing": 30_00}}, 20_00, (55_00, 25_00, 0)),
    ],
)
def test_an_assigned_loss_falls_on_its_sellers_first(facts, deducted, expected):
    assert outcome(deducted=deducted, **facts) == expected


@pytest.mark.parametrize(
    ("facts", "deducted", "expected"),
    [
        ({}, 0, (60_00, 40_00, 0)),
        ({}, 60_00, (0, 40_00, 0)),
        ({}, 70_00, (0, 30_00, 0)),
        ({"b": {"standing": 40_00}}, 40_00, (60_00, 0, 0)),
        ({"b": {"withdrawn": 40_00}}, 40_00, (20_00, 40_00, 0)),
        ({"refunded_by_a": 30_00}, 90_00, (0, 40_00, 30_00)),
        ({"refunded_by_a": 30_00}, 100_00, (0, 30_00, 30_00)),
    ],
)
def test_disputed_seller_bears_deductions_first_up_to_their_split(facts, deducted, expected):
    assert outcome(a={"disputed": 60_00}, deducted=deducted, **facts) == expected


@pytest.mark.parametrize(
    "facts",
    [
        {"a": {"disputed": 60_00}, "refunded_by_a": 20_00},
        {"a": {"disputed": 60_00, "standing": 20_00}},
        {"a": {"disputed": 60_00, "won": [(20_00, 20_00)]}},
    ],
)
def test_disputed_sellers_share_in_proportion_to_what_they_have_left(facts):
    """
    A alone bears the first 20.00 of the 60.00 deducted. A and B then have 40.00 each, so each bears
    half of the remaining 40.00.
    """
    assert outcome(b={"disputed": 40_00}, deducted=60_00, **facts) == (20_00, 20_00, 0)


def test_deduction_beyond_a_lost_disputes_resolved_amount_is_shared_among_the_sellers():
    assert outcome(refunded_by_a=20_00, deducted=30_00) == (35_00, 35_00, 0)


@pytest.mark.parametrize(
    ("reversals", "deducted", "expected"),
    [
        (0, 60_00, (0, 40_00, 0)),
        (40_00, 20_00, (40_00, 40_00, 0)),
        (60_00, 0, (60_00, 40_00, 0)),
        # Both sellers share a new chargeback of 10.00.
        (40_00, 30_00, (35_00, 35_00, 0)),
        (60_00, 10_00, (54_00, 36_00, 0)),
        (70_00, 10_00, (54_00, 36_00, 0)),
    ],
)
def test_won_disputes_seller_bears_its_chargeback_until_the_reversal(reversals, deducted, expected):
    assert outcome(a={"won": [(60_00, 60_00)]}, reversals=reversals, deducted=deducted) == expected


@pytest.mark.parametrize(
    ("facts", "unexplained", "awaited", "reversed_by"),
    [
        ({}, 0, 0, 0),
        ({}, 25_00, 25_00, 25_00),
        ({}, 70_00, 60_00, 60_00),  # at most the split
        ({"reversals": 10_00}, 25_00, 25_00, 35_00),  # an earlier reversal does not count
        ({"b": {"disputed": 40_00}}, 30_00, 0, 0),  # B's open dispute explains all of it
        ({"b": {"disputed": 40_00}}, 65_00, 25_00, 25_00),
        ({"b": {"won": [(40_00, 40_00)]}}, 65_00, 25_00, 65_00),  # B's reversal comes first
    ],
)
def test_won_dispute_expects_a_reversal_of_otherwise_unexplained_chargebacks(
    facts, unexplained, awaited, reversed_by
):
    totals, _ = cart(a={"disputed": 60_00}, deducted=unexplained, **facts)
    assert divide_awaited(totals, ["A"], unexplained) == {"A": (awaited, reversed_by)}


@pytest.mark.parametrize(
    ("outcome", "amount", "shares", "charged_back", "awaited"),
    [
        (CaseOutcome.LOST, 40_00, {"B": 40_00}, 40_00, 0),
        (CaseOutcome.OPEN, 40_00, {}, 40_00, 0),
        (CaseOutcome.WON, 40_00, {"B": 40_00}, 40_00, 0),
        (CaseOutcome.LOST, 20_00, {"B": 20_00}, 40_00, 0),
        (CaseOutcome.LOST, 40_00, {"B": 40_00}, 100_00, 60_00),
        (CaseOutcome.LOST, 20_00, {}, 50_00, 30_00),
    ],
)
def test_won_dispute_expects_no_reversal_of_another_cases_chargeback(
    outcome, amount, shares, charged_back, awaited
):
    totals, _ = cart(a={"disputed": 60_00}, b={"standing": 0}, deducted=charged_back)
    case = Case(
        case_id="dp",
        kind=CaseKind.DISPUTE,
        outcome=outcome,
        amount_minor=amount,
        occurred_at_us=0,
        shares=tuple(shares.items()),
    )
    totals = structs.replace(totals, charged_back_minor=charged_back, cases=(case,))
    assert divide_awaited(totals, ["A"], charged_back) == {"A": (awaited, awaited)}


def test_expected_reversal_is_split_proportionally_and_repays_sellers_one_after_another():
    totals, _ = cart(a={"disputed": 60_00}, b={"disputed": 40_00}, deducted=50_00)
    assert divide_awaited(totals, ["A", "B"], 50_00) == {"A": (30_00, 30_00), "B": (20_00, 50_00)}


def test_operators_clawback_does_not_move_an_assigned_loss_to_another_seller():
    totals, rooms = cart(a={"standing": 60_00}, deducted=60_00)
    assert divide_chargeback(totals, decide_position(totals), rooms | {"A": 45_00}) == {"A": 45_00, "B": 0}


@pytest.mark.parametrize(
    ("chargeback", "meanwhile", "afterwards"),
    [
        (30_00, [10_00, 20_00, 0], [10_00, 15_00, 0]),
        (40_00, [10_00, 30_00, 0], [10_00, 20_00, 0]),
        # The last 8.00 exceed B's share. B has 10.00 left and C 30.00, so they bear 2.00 and 6.00.
        (48_00, [10_00, 32_00, 6_00], [10_00, 24_00, 0]),
    ],
)
def test_assigned_sellers_bear_the_shops_chargeback_share_until_it_is_booked(
    chargeback, meanwhile, afterwards
):
    """
    A and B are each assigned a loss of 30.00, but a refund has left A only 10.00. B bears what A
    cannot cover, up to B's own assignment, until that shortfall is booked as the shop's cost.
    """
    rooms = {"A": 10_00, "B": 40_00, "C": 30_00}
    shares = (share("A", 10_00, standing=30_00), share("B", 40_00, standing=30_00))
    totals = Totals(100_00, 100_00, 20_00, 20_00 + chargeback, shares=shares)
    booked = Position(credited_minor=100_00 - chargeback, settled_minor=20_00)

    assert list(divide_chargeback(totals, booked, rooms).values()) == meanwhile
    assert list(divide_chargeback(totals, decide_position(totals), rooms).values()) == afterwards


def test_excess_borne_by_the_shop_is_not_charged_to_another_seller():
    """
    The losses assigned to A and B cover the whole 40.00 chargeback, 20.00 each. A has only 10.00 left,
    so the shop bears the other 10.00 and the disputed seller C bears nothing.
    """
    rooms = {"A": 10_00, "B": 40_00, "C": 30_00}
    shares = (
        share("A", 10_00, standing=30_00),
        share("B", 40_00, standing=30_00),
        share("C", 30_00, disputed=30_00),
    )
    totals = Totals(100_00, 100_00, 20_00, 60_00, shares=shares)
    position = decide_position(totals)

    assert position.excess_minor == 10_00
    assert divide_chargeback(totals, position, rooms) == {"A": 10_00, "B": 20_00, "C": 0}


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
    order.win_own_dispute("A", charged_back=30_00)
    order.notify("dashboard", "refund refunded", 20_00, B=20_00)

    assert order.sellers_keep() == {"A": 30_00, "B": 40_00}
    assert order.freezing_cases() == {"dashboard"}


def test_dashboard_refund_keeps_funds_frozen_despite_a_shop_requested_refunds_entry():
    order = Cart()
    order.request_refund(B=20_00)
    order.notify("dashboard", "refund refunded", 20_00, A=20_00)
    order.book("refund", 20_00)

    assert order.sellers_keep() == {"A": 60_00, "B": 20_00}
    assert order.freezing_cases() == {"dashboard"}


def test_chargeback_exceeding_the_named_sellers_whole_split_falls_on_the_other_seller():
    """
    Of the 50.00 chargeback, B bears the assigned 10.00, the disputed 10.00 and the remaining 20.00 of
    B's split. A bears the last 10.00.
    """
    order = Cart()
    order.assign("loss", B=10_00)
    order.notify("dispute", "dispute lost", 10_00, B=10_00)
    order.book("chargeback", 50_00)

    assert order.sellers_keep() == {"A": 50_00, "B": 0}
    assert order.shop_bears() == 0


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
    totals, rooms = cart(a={"standing": 30_00}, deducted=40_00)
    booked = Position(credited_minor=90_00, rest_minor=-30_00)

    assert divide_chargeback(totals, booked, rooms) == {"A": 10_00, "B": 0}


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
        assert sellers_bear + order.shop_bears() == max(declared, refunded + charged_back)
        assert 0 <= keeps["A"] <= 60_00 - declared
        assert 0 <= keeps["B"] <= 40_00
