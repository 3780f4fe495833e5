"""Each seller bears the refunds and disputes of their own items, whatever else happens to the order."""

import random
from collections import Counter

import pytest

from ledger.card_cases import Case, CaseKind, CaseOutcome
from ledger.card_totals import Share, Totals, decide_position, divide_chargeback
from tests.unit.ledger.card_cart import Cart

SPLITS = {"A": 60_00, "B": 40_00, "C": 25_00}
_STANDING = ("refund refunded", "dispute lost", "dispute open")


def a_case(number, state, amount, **shares):
    kind, outcome = state.split()
    return Case(
        case_id=str(number),
        kind=CaseKind(kind),
        outcome=CaseOutcome(outcome),
        amount_minor=amount,
        occurred_at_us=number,
        shares=tuple(sorted(shares.items())),
    )


def kept(cases, *, refunds=0, chargebacks=0, declared=None, surplus=0):
    """Return what each seller keeps, and the shop's cost."""
    rooms = {id_: minor - (declared or {}).get(id_, 0) for id_, minor in SPLITS.items()}
    amount = sum(SPLITS.values())
    totals = Totals(
        amount,
        amount + surplus,
        amount - sum(rooms.values()),
        refunds + chargebacks,
        shares=tuple(Share(id_, room, 0, 0) for id_, room in rooms.items()),
        charged_back_minor=chargebacks,
        cases=tuple(cases),
    )
    position = decide_position(totals)
    borne = divide_chargeback(totals, position, rooms)
    return {id_: room - borne[id_] for id_, room in rooms.items()}, position.excess_minor


def test_each_seller_bears_their_own_losses_once_all_lines_are_booked():
    for seed in range(2_000):
        chance = random.Random(seed)  # noqa: S311
        cases = []
        lines = Counter()
        lost = Counter()
        declared = {id_: chance.choice((0, 0, 5_00)) for id_ in SPLITS}
        surplus = chance.choice((0, 3_50))
        for minor in filter(None, (*declared.values(), surplus)):
            lines["refund"] += minor
            if chance.random() < 0.7:
                cases.append(a_case(chance.randrange(10**9), "refund refunded", minor))
        for _ in range(chance.randint(1, 5)):
            state = chance.choice(
                (*_STANDING, "refund failed", "dispute won", "dispute ended", "inquiry open")
            )
            shares = {
                id_: chance.randint(1, SPLITS[id_]) for id_ in chance.sample([*SPLITS], chance.randint(1, 2))
            }
            cases.append(a_case(chance.randrange(10**9), state, sum(shares.values()), **shares))
            if state in _STANDING:
                lines[state.split()[0]] += sum(shares.values())
                lost.update(shares)
        left = {id_: minor - declared[id_] - lost[id_] for id_, minor in SPLITS.items()}
        expected = (
            {id_: max(0, minor) for id_, minor in left.items()},
            -sum(min(0, amount) for amount in left.values()),
        )
        found = kept(
            cases, refunds=lines["refund"], chargebacks=lines["dispute"], declared=declared, surplus=surplus
        )
        assert found == expected, seed


OPEN_A = a_case(1, "dispute open", 60_00, A=60_00)
WON_A = a_case(1, "dispute won", 60_00, A=60_00)
REFUND_B = a_case(2, "refund refunded", 40_00, B=40_00)


@pytest.mark.parametrize(
    ("cases", "lines", "a", "b"),
    [
        ([OPEN_A, REFUND_B], {"refunds": 40_00}, 60_00, 0),
        ([OPEN_A, REFUND_B], {"chargebacks": 60_00}, 0, 40_00),
        ([WON_A, REFUND_B], {"chargebacks": 60_00}, 0, 40_00),
        ([a_case(1, "dispute lost", 20_00, A=20_00)], {"chargebacks": 60_00}, 0, 40_00),
        ([a_case(1, "refund failed", 40_00, B=40_00)], {"refunds": 40_00}, 60_00, 0),
        ([WON_A, a_case(2, "dispute won", 10_00, B=10_00)], {"chargebacks": 10_00}, 60_00, 30_00),
        ([a_case(1, "dispute lost", 63_50, A=60_00)], {"chargebacks": 63_50, "surplus": 3_50}, 0, 40_00),
    ],
)
def test_seller_bears_no_other_sellers_line_while_lines_are_outstanding(cases, lines, a, b):
    assert kept(cases, **lines) == ({"A": a, "B": b, "C": 25_00}, 0)


def test_an_unnamed_dispute_is_shared_beside_a_named_declared_refund():
    """The refund leaves A 60.00 and B 20.00, so they bear 15.00 and 5.00 of the dispute."""
    cart = Cart()
    cart.request_refund(B=20_00)
    cart.notify("declared", "refund refunded", 20_00, B=20_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.book("refund", 20_00)
    cart.book("chargeback", 20_00)

    assert cart.sellers_keep() == {"A": 45_00, "B": 15_00}


def test_a_named_refund_stays_with_its_seller_beside_a_surplus():
    """The buyer has paid 20.00 too much, which covers the dispute."""
    cart = Cart(paid=120_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.notify("dashboard", "refund refunded", 10_00, A=10_00)
    cart.book("chargeback", 20_00)
    cart.book("refund", 10_00)

    assert cart.sellers_keep() == {"A": 50_00, "B": 40_00}


def test_a_named_refund_costs_nothing_until_its_own_line_is_booked():
    """The provider has settled B's refund but not A's, so A bears only a share of the lost dispute."""
    cart = Cart()
    cart.request_refund(B=20_00)
    cart.notify("declared", "refund refunded", 20_00)
    cart.notify("dashboard", "refund refunded", 10_00, A=10_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.book("refund", 20_00)
    cart.book("chargeback", 20_00)

    assert cart.sellers_keep() == {"A": 45_00, "B": 15_00}


def test_a_seller_with_two_named_refunds_bears_the_undeclared_one_too():
    """The dispute is the chargeback of A's resolution."""
    cart = Cart()
    cart.resolve_complaint(A=20_00)
    cart.request_refund(B=10_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.notify("declared", "refund refunded", 10_00, B=10_00)
    cart.notify("dashboard", "refund refunded", 10_00, B=10_00)
    cart.book("chargeback", 20_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 20_00}


def test_a_dashboard_refund_freezes_once_other_notices_report_all_declared_refunds():
    cart = Cart()
    cart.request_refund(A=20_00, B=10_00)
    cart.notify("declared for A", "refund refunded", 20_00, A=20_00)
    cart.notify("declared for B", "refund refunded", 10_00)
    cart.notify("dashboard", "refund refunded", 10_00, B=10_00)
    cart.book("refund", 30_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 30_00}
    assert cart.freezing_cases() == {"dashboard"}


def test_the_notice_of_a_declared_refund_takes_no_other_refunds_line():
    """B bears the failed refund until its line is reversed."""
    cart = Cart()
    cart.request_refund(A=20_00)
    cart.notify("declared", "refund refunded", 20_00)
    cart.notify("dashboard", "refund failed", 10_00, B=10_00)
    cart.book("refund", 20_00)
    cart.book("refund", 10_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 30_00}


def test_an_unnamed_refund_beyond_the_declared_sum_is_shared():
    """Each seller has 40.00 left, and bears 5.00. B's failed refund was never deducted."""
    cart = Cart()
    cart.request_refund(A=20_00)
    cart.notify("declared", "refund refunded", 20_00)
    cart.notify("dashboard", "refund refunded", 10_00)
    cart.notify("failed", "refund failed", 10_00, B=10_00)
    cart.book("refund", 20_00)
    cart.book("refund", 10_00)

    assert cart.sellers_keep() == {"A": 35_00, "B": 35_00}


def test_a_refund_reported_as_a_chargeback_falls_on_its_own_seller():
    cart = Cart()
    cart.notify("first", "refund refunded", 10_00, A=10_00)
    cart.notify("second", "refund refunded", 20_00, B=20_00)
    cart.book("refund", 10_00)
    cart.book("chargeback", 20_00)

    assert cart.sellers_keep() == {"A": 50_00, "B": 20_00}


def test_the_unassigned_part_of_a_dispute_is_shared():
    """After their own losses A has 40.00 and B 10.00, so they bear 8.00 and 2.00 of the other 10.00."""
    cart = Cart()
    cart.notify("first", "dispute lost", 30_00)
    cart.assign("first", A=20_00)
    cart.notify("second", "dispute lost", 30_00, B=30_00)
    cart.book("chargeback", 30_00)
    cart.book("chargeback", 30_00)

    assert cart.sellers_keep() == {"A": 32_00, "B": 8_00}


def test_a_fully_assigned_dispute_takes_no_further_chargeback():
    """B's dispute is lost with 10.00, but the provider has deducted 30.00 for it."""
    cart = Cart()
    cart.notify("first", "dispute lost", 20_00)
    cart.assign("first", A=20_00)
    cart.notify("second", "dispute lost", 10_00, B=10_00)
    cart.book("chargeback", 20_00)
    cart.book("chargeback", 30_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 10_00}


def test_an_assigned_refund_leaves_the_chargeback_to_the_dispute():
    """The refunds leave A 40.00 and B 20.00, so they bear 20.00 and 10.00 of the dispute."""
    cart = Cart()
    cart.notify("dashboard", "refund refunded", 20_00)
    cart.assign("dashboard", A=20_00)
    cart.request_refund(B=20_00)
    cart.notify("declared", "refund refunded", 20_00, B=20_00)
    cart.notify("dispute", "dispute lost", 30_00)
    cart.book("refund", 40_00)
    cart.book("chargeback", 30_00)

    assert cart.sellers_keep() == {"A": 20_00, "B": 10_00}


def test_an_assigned_dispute_leaves_the_refund_line_to_the_failed_refund():
    cart = Cart()
    cart.notify("dispute", "dispute lost", 30_00)
    cart.assign("dispute", A=30_00)
    cart.notify("dashboard", "refund failed", 20_00, B=20_00)
    cart.book("chargeback", 30_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 30_00, "B": 20_00}


def test_a_new_chargeback_is_shared_once_a_won_dispute_is_reversed():
    cart = Cart()
    cart.notify("dispute", "dispute won", 20_00, A=20_00)
    cart.book("chargeback", 20_00)
    cart.book("chargeback_reversal", 20_00)
    cart.book("chargeback", 10_00)

    assert cart.sellers_keep() == {"A": 54_00, "B": 36_00}


def test_a_reversal_counts_for_the_older_of_two_won_disputes():
    """B still bears 10.00. Of the new chargeback of 9.00, A bears 6.00 and B 3.00."""
    cart = Cart()
    cart.notify("older", "dispute won", 20_00, A=20_00)
    cart.notify("newer", "dispute won", 10_00, B=10_00)
    cart.book("chargeback", 30_00)
    cart.book("chargeback_reversal", 20_00)
    cart.book("chargeback", 9_00)

    assert cart.sellers_keep() == {"A": 54_00, "B": 27_00}


def test_a_chargeback_beyond_a_won_dispute_is_shared():
    """B bears 20.00 until the reversal. Of the other 20.00, A bears 15.00 and B 5.00."""
    cart = Cart()
    cart.notify("dispute", "dispute won", 20_00, B=20_00)
    cart.book("chargeback", 40_00)

    assert cart.sellers_keep() == {"A": 45_00, "B": 15_00}


def test_a_chargeback_beyond_a_lost_dispute_empties_its_seller_first():
    cart = Cart()
    cart.notify("dispute", "dispute lost", 30_00, B=30_00)
    cart.book("chargeback", 50_00)

    assert cart.sellers_keep() == {"A": 50_00, "B": 0}
    assert cart.shop_bears() == 0
