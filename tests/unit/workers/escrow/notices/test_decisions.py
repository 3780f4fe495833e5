"""How card refund and dispute notices combine, and when they freeze. The cart is A 60.00 and B 40.00."""

from datetime import UTC, datetime, timedelta
from itertools import permutations

import pytest
from msgspec import structs

from ledger.cards.cases import CaseKind, CaseOutcome
from ledger.cards.notices import Notice, began_with_other_events, decide_cases, find_exposed_sellers
from ledger.cards.outlook import Outlook
from ledger.cards.totals import Totals
from tests.unit.ledger.cards.cart import Cart
from workers.escrow.notices.decisions import (
    MAX_NOTICES_PER_PAYMENT,
    find_freezing,
    refuse_notice,
)

CART = {"A": 60_00, "B": 40_00}
NOON = datetime(2026, 1, 5, 12, tzinfo=UTC)


def notice(state, minute=0, amount=40_00, *, case="x", currency="EUR", **shares):
    kind, outcome = state.split()
    at = NOON + timedelta(minutes=minute)
    return Notice(
        case_id=case,
        kind=CaseKind(kind),
        outcome=CaseOutcome(outcome),
        amount_minor=amount,
        currency=currency,
        occurred_at=at,
        shares=shares,
        event_id="e",
        content_hash=b"",
        received_at=NOON,
        is_applied=True,
    )


def case_of(*notices):
    [case] = decide_cases(notices, CART, "EUR")
    return case


@pytest.mark.parametrize(
    ("notices", "state"),
    [
        ([("dispute open", 0), ("dispute won", 1), ("dispute lost", 2)], "dispute lost"),
        ([("dispute lost", 0), ("dispute won", 1), ("dispute open", 2)], "dispute won"),
        ([("dispute ended", 0), ("dispute lost", 0)], "dispute lost"),
        ([("dispute ended", 0), ("dispute lost", 0), ("dispute won", 0)], "dispute won"),
        ([("inquiry ended", 0), ("inquiry open", 1)], "inquiry ended"),
        ([("dispute open", 0), ("inquiry open", 1), ("inquiry ended", 2)], "dispute open"),
        ([("refund refunded", 0), ("refund failed", 0)], "refund failed"),
        ([("refund failed", 0), ("refund refunded", 1)], "refund refunded"),
    ],
)
def test_latest_outcome_applies_in_any_order_of_notices(notices, state):
    for sequence in permutations(notice(*fields) for fields in notices):
        case = case_of(*sequence)
        assert f"{case.kind} {case.outcome}" == state


@pytest.mark.parametrize(
    ("notices", "shares", "exposed"),
    [
        ([notice("dispute open", B=40_00), notice("dispute lost", 1)], {"B": 40_00}, "B"),
        ([notice("dispute lost", 1, B=40_00), notice("dispute open", A=40_00)], {"A": 40_00}, "A"),
        ([notice("dispute open", B=40_00), notice("dispute lost", 1, C=40_00)], {"B": 40_00}, "B"),
        ([notice("dispute open", 0, 50_00, A=30_00, B=20_00), notice("dispute lost", 1, 25_00)],
         {"A": 15_00, "B": 10_00}, "AB"),
        ([notice("dispute open", 0, 20_00, A=20_00), notice("dispute lost", 1, 60_00)], {"A": 60_00}, "A"),
        ([notice("dispute open", B=40_00), notice("dispute lost", 1, 100_00)], {"B": 40_00}, "AB"),
        ([notice("inquiry open", 0, 100_00, A=60_00), notice("dispute lost", 1, 60_00)], {"A": 60_00}, "A"),
        ([notice("dispute open", A=10_00)], {"A": 10_00}, "AB"),
        ([notice("dispute open", 0, 10_00, A=60_00)], {"A": 10_00}, "A"),
        ([notice("dispute open", 0, 6_500_00, currency="JPY", B=40_00)], {"B": 40_00}, "B"),
        ([notice("dispute open", B=40_00), notice("dispute lost", 1, 43_10, currency="USD")],
         {"B": 40_00}, "B"),
        ([notice("dispute open")], {}, "AB"),
    ],
)  # fmt: skip
def test_case_notices_determine_each_sellers_share_and_who_may_be_charged(notices, shares, exposed):
    case = case_of(*notices)
    assert dict(case.shares) == shares
    assert find_exposed_sellers(case, CART) == set(exposed)


def totals(*, paid=100_00, declared=0, refunds=0, chargebacks=0, reimbursed=0):
    return Totals(
        amount_minor=100_00,
        paid_minor=paid,
        declared_minor=declared,
        deducted_minor=refunds + chargebacks,
        reimbursed_minor=reimbursed,
        charged_back_minor=chargebacks,
    )


OWN = notice("refund refunded", case="own")
LATER = notice("refund refunded", 1, 10_00, case="later", A=10_00)
WON = notice("dispute won", 0, 60_00, case="won")


@pytest.mark.parametrize(
    ("notices", "booked", "frozen"),
    [
        ([notice("inquiry open")], totals(), "x"),
        ([notice("inquiry ended")], totals(), ""),
        ([notice("dispute open")], totals(chargebacks=40_00), "x"),
        ([notice("dispute won")], totals(chargebacks=40_00), ""),
        ([notice("dispute ended")], totals(), ""),
        ([notice("dispute lost")], totals(chargebacks=39_99), "x"),
        ([notice("dispute lost")], totals(chargebacks=40_00), ""),
        ([notice("dispute lost", currency="USD")], totals(), "x"),
        ([notice("dispute lost", currency="USD")], totals(chargebacks=37_12), ""),
        ([notice("dispute lost"), OWN], totals(declared=40_00, refunds=40_00), "x"),
        ([notice("refund failed")], totals(), ""),
        ([OWN], totals(paid=0), "own"),
        ([OWN], totals(paid=0, declared=40_00), ""),
        ([OWN], totals(paid=140_00), ""),
        ([OWN], totals(chargebacks=40_00), ""),
        ([OWN, LATER], totals(declared=40_00, refunds=40_00), "later"),
        ([OWN, LATER], totals(declared=40_00, refunds=50_00), ""),
        ([OWN, LATER], totals(paid=60_00, declared=40_00), "later"),
        ([OWN, LATER], totals(paid=60_00, declared=40_00, refunds=10_00), ""),
        ([OWN, LATER], totals(reimbursed=40_00, refunds=10_00), ""),
        ([LATER, notice("refund refunded", 2, case="own")], totals(declared=40_00, refunds=40_00), ""),
        ([LATER], totals(declared=40_00, refunds=40_00), ""),
        ([notice("refund refunded", B=40_00)], totals(declared=40_00), ""),
        ([notice("refund refunded", A=3_50, amount=3_50)], totals(paid=103_50, refunds=3_50), ""),
        ([notice("refund refunded", currency="USD")], totals(declared=10_00), ""),
        ([notice("dispute lost")], totals(paid=103_50, chargebacks=40_00), ""),
        ([notice("dispute lost")], totals(declared=40_00, chargebacks=40_00), ""),
        ([notice("dispute lost", 1, 20_00), WON], totals(chargebacks=60_00), ""),
        ([notice("dispute lost", 1, 20_00), WON], totals(chargebacks=80_00), ""),
        ([notice("dispute lost", 1, 20_00), WON], totals(chargebacks=20_00), ""),
        ([LATER], totals(paid=60_00, declared=40_00), "later"),
    ],
)
def test_holds_are_frozen_while_a_card_dispute_is_open_or_a_refund_or_chargeback_is_unbooked(
    notices, booked, frozen
):
    cases = decide_cases(notices, CART, "EUR")
    requested = {"A": 0, "B": booked.declared_minor + booked.reimbursed_minor}
    outlook = Outlook({"A": 60_00, "B": 40_00 - requested["B"]}, requested, {"A": 0, "B": 0}, {})
    freezing = find_freezing(structs.replace(booked, cases=tuple(cases)), outlook)
    assert [case.case_id for case in freezing] == frozen.split()


def test_order_of_notices_naming_the_same_sellers_does_not_matter():
    notices = notice("dispute open", 0, 30_00, A=30_00), notice("dispute lost", 1, 60_00, A=30_00)
    assert case_of(*notices) == case_of(*notices[::-1])


@pytest.mark.parametrize(
    ("other", "began"), [("dp_1", True), ("dp_1-2", True), ("dp_12", False), ("dp", False)]
)
def test_event_id_matches_a_case_id_exactly_or_with_a_dash_suffix(other, began):
    assert began_with_other_events("dp_1", [other]) is began


def test_notice_is_refused_for_unknown_provider_future_time_or_too_many_notices():
    def refusal(ahead_s=300, *, known=True, others=MAX_NOTICES_PER_PAYMENT - 1):
        at = NOON + timedelta(seconds=ahead_s)
        refused = refuse_notice(at, now=NOON, is_provider_known=known, other_notices=others)
        return refused and refused.detail.split(":")[0]

    assert refusal() is None
    assert refusal(301) == "occurred_at"
    assert refusal(known=False) == "provider"
    assert refusal(others=MAX_NOTICES_PER_PAYMENT) == "provider_reference"


def test_later_notice_that_names_the_same_sellers_replaces_their_shares():
    opened = notice("dispute open", 0, 40_00, A=30_00, B=10_00)
    lost = notice("dispute lost", 1, 40_00, A=10_00, B=30_00)

    assert dict(case_of(lost, opened).shares) == {"A": 10_00, "B": 30_00}


def test_one_chargeback_covering_a_refund_and_a_lost_dispute_ends_both_freezes():
    cart = Cart()
    cart.notify("dashboard", "refund refunded", 10_00, B=10_00)
    cart.notify("dispute", "dispute lost", 30_00, A=30_00)
    cart.book("chargeback", 40_00)

    assert cart.sellers_keep() == {"A": 30_00, "B": 30_00}
    assert cart.freezing_cases() == set()


def test_refunding_a_buyers_overpayment_neither_charges_nor_freezes_the_seller():
    cart = Cart(paid=120_00)
    cart.refund_another_way(A=10_00)
    cart.notify("dashboard", "refund refunded", 20_00, A=20_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 50_00, "B": 40_00}
    assert cart.freezing_cases() == set()


def test_overpayment_refund_leaves_no_freeze_when_a_resolved_complaint_is_charged_back():
    cart = Cart(paid=120_00)
    cart.resolve_complaint(A=20_00)
    cart.notify("dashboard", "refund refunded", 20_00)
    cart.book("chargeback", 20_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 40_00}
    assert cart.freezing_cases() == set()


def test_failed_refund_takes_no_line_of_another_sellers_refund():
    cart = Cart()
    cart.request_refund(A=30_00)
    cart.notify("declared", "refund failed", 30_00)
    cart.notify("dashboard", "refund refunded", 20_00, B=20_00)
    cart.book("refund", 20_00)
    assert cart.sellers_keep() == {"A": 30_00, "B": 20_00}
    assert cart.reserved() == 30_00
    assert cart.freezing_cases() == set()

    cart.notify("again", "refund refunded", 30_00)
    cart.book("refund", 30_00)
    assert cart.sellers_keep() == {"A": 30_00, "B": 20_00}
    assert cart.freezing_cases() == set()


@pytest.mark.parametrize("shares", [{}, {"A": 30_00}])
def test_lost_dispute_takes_the_place_of_its_sellers_failed_refund(shares):
    cart = Cart()
    cart.request_refund(A=30_00, B=20_00)
    cart.notify("declared for A", "refund failed", 30_00, **shares)
    cart.notify("declared for B", "refund refunded", 20_00)
    cart.notify("dispute", "dispute lost", 30_00, A=30_00)
    cart.book("refund", 20_00)
    cart.book("chargeback", 30_00)

    assert cart.sellers_keep() == {"A": 30_00, "B": 20_00}
    assert cart.freezing_cases() == set()


@pytest.mark.parametrize(("shares", "b_keeps", "undivided"), [({"B": 20_00}, 20_00, 0), ({}, 40_00, 20_00)])
def test_charged_back_resolution_takes_no_refund_line(shares, b_keeps, undivided):
    cart = Cart()
    cart.resolve_complaint(A=20_00)
    cart.notify("dispute", "dispute lost", 20_00, A=20_00)
    cart.notify("dashboard", "refund refunded", 20_00, **shares)
    cart.book("chargeback", 20_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": b_keeps}
    assert cart.undivided() == undivided
