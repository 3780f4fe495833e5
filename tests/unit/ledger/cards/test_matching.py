"""Each seller bears the refunds and disputes of their own items, whatever else happens to the order."""

import random
from collections import Counter

import pytest

from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.cards.division import decide_position, divide_chargeback
from ledger.cards.totals import Share, Totals
from tests.unit.ledger.cards.cart import Cart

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
        shares=tuple(Share(id_, SPLITS[id_], SPLITS[id_] - room) for id_, room in rooms.items()),
        charged_back_minor=chargebacks,
        cases=tuple(cases),
    )
    position = decide_position(totals)
    borne = divide_chargeback(totals, position, rooms).borne_minor
    return {id_: room - borne[id_] for id_, room in rooms.items()}, position.excess_minor


def test_each_seller_bears_their_own_losses_once_all_report_entries_are_booked():
    for seed in range(2_000):
        chance = random.Random(seed)  # noqa: S311
        cases = []
        lines = Counter()
        lost = Counter()
        declared = {id_: chance.choice((0, 0, 5_00)) for id_ in SPLITS}
        surplus = chance.choice((0, 3_50))
        lines["refund"] = sum(declared.values()) + surplus
        for id_, minor in declared.items():
            if minor:
                cases.append(a_case(chance.randrange(10**9), "refund refunded", minor, **{id_: minor}))
        if surplus and chance.random() < 0.7:
            cases.append(a_case(chance.randrange(10**9), "refund refunded", surplus))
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
        ([WON_A, a_case(2, "dispute lost", 40_00, B=40_00)], {"chargebacks": 40_00}, 60_00, 0),
        ([a_case(1, "dispute lost", 20_00, A=20_00)], {"chargebacks": 60_00}, 40_00, 40_00),
        ([a_case(1, "refund failed", 40_00, B=40_00)], {"refunds": 40_00}, 60_00, 0),
        ([WON_A, a_case(2, "dispute won", 10_00, B=10_00)], {"chargebacks": 10_00}, 60_00, 30_00),
        ([a_case(1, "dispute lost", 63_50, A=60_00)], {"chargebacks": 63_50, "surplus": 3_50}, 0, 40_00),
    ],
)
def test_seller_bears_no_other_sellers_loss_while_report_entries_are_outstanding(cases, lines, a, b):
    assert kept(cases, **lines) == ({"A": a, "B": b, "C": 25_00}, 0)


def test_dispute_naming_no_seller_is_shared_pro_rata_by_unrefunded_amounts():
    """B's refund leaves A 60.00 and B 20.00, so they bear 15.00 and 5.00 of the 20.00 dispute."""
    cart = Cart()
    cart.let_all_share()
    cart.request_refund(B=20_00)
    cart.notify("declared", "refund refunded", 20_00, B=20_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.book("refund", 20_00)
    cart.book("chargeback", 20_00)

    assert cart.sellers_keep() == {"A": 45_00, "B": 15_00}


def test_overpayment_covers_a_dispute_while_the_named_seller_bears_a_refund():
    """The buyer overpaid by 20.00, which covers the lost dispute. A still bears the refund of 10.00."""
    cart = Cart(paid=120_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.notify("dashboard", "refund refunded", 10_00, A=10_00)
    cart.book("chargeback", 20_00)
    cart.book("refund", 10_00)

    assert cart.sellers_keep() == {"A": 50_00, "B": 40_00}


def test_refund_naming_a_seller_is_not_charged_before_its_entry_is_booked():
    """
    Seller A's refund of 10.00 is notified but not yet in a settlement report, so it is not
    deducted. A loses only 15.00, a proportional share of a separate chargeback of 20.00.
    """
    cart = Cart()
    cart.let_all_share()
    cart.request_refund(B=20_00)
    cart.notify("declared", "refund refunded", 20_00)
    cart.notify("dashboard", "refund refunded", 10_00, A=10_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.book("refund", 20_00)
    cart.book("chargeback", 20_00)

    assert cart.sellers_keep() == {"A": 45_00, "B": 15_00}


def test_seller_bears_both_a_shop_requested_refund_and_a_provider_dashboard_refund():
    """
    B bears both refunds of 10.00. The chargeback of 20.00 settles the complaint that the shop resolved
    against A, so A bears that amount only once.
    """
    cart = Cart()
    cart.resolve_complaint(A=20_00)
    cart.request_refund(B=10_00)
    cart.notify("dispute", "dispute lost", 20_00)
    cart.notify("declared", "refund refunded", 10_00, B=10_00)
    cart.notify("dashboard", "refund refunded", 10_00, B=10_00)
    cart.book("chargeback", 20_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 20_00}


def test_refund_beyond_the_declared_ones_freezes():
    cart = Cart()
    cart.request_refund(A=20_00, B=10_00)
    cart.notify("declared for A", "refund refunded", 20_00, A=20_00)
    cart.notify("declared for B", "refund refunded", 10_00)
    cart.notify("dashboard", "refund refunded", 10_00, B=10_00)
    cart.book("refund", 30_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 30_00}
    assert cart.freezing_cases() == {"declared for B"}


def test_failed_refunds_entry_is_not_matched_to_a_shop_requested_refund():
    """
    The shop requested 20.00 for seller A. The provider also deducted 10.00 for a failed refund of
    seller B, who bears that until the provider reverses it.
    """
    cart = Cart()
    cart.request_refund(A=20_00)
    cart.notify("declared", "refund refunded", 20_00)
    cart.notify("dashboard", "refund failed", 10_00, B=10_00)
    cart.book("refund", 20_00)
    cart.book("refund", 10_00)

    assert cart.sellers_keep() == {"A": 40_00, "B": 30_00}


def test_refund_made_at_the_provider_without_naming_a_seller_is_split_among_the_sellers():
    """
    After A's requested refund, each seller has 40.00 left and bears 5.00 of the dashboard refund.
    B's failed refund was never deducted, so it costs B nothing.
    """
    cart = Cart()
    cart.let_all_share()
    cart.request_refund(A=20_00)
    cart.notify("declared", "refund refunded", 20_00)
    cart.notify("dashboard", "refund refunded", 10_00)
    cart.notify("failed", "refund failed", 10_00, B=10_00)
    cart.book("refund", 20_00)
    cart.book("refund", 10_00)

    assert cart.sellers_keep() == {"A": 35_00, "B": 35_00}


def test_refund_reported_as_a_chargeback_is_borne_by_the_named_seller():
    cart = Cart()
    cart.notify("first", "refund refunded", 10_00, A=10_00)
    cart.notify("second", "refund refunded", 20_00, B=20_00)
    cart.book("refund", 10_00)
    cart.book("chargeback", 20_00)

    assert cart.sellers_keep() == {"A": 50_00, "B": 20_00}


def test_unassigned_part_of_a_dispute_is_shared_among_the_sellers():
    """
    Only 20.00 of the first dispute of 30.00 is assigned to A. After their own losses, A has 40.00 and
    B 10.00, so they bear 8.00 and 2.00 of the unassigned 10.00.
    """
    cart = Cart()
    cart.let_all_share()
    cart.notify("first", "dispute lost", 30_00)
    cart.assign("first", A=20_00)
    cart.notify("second", "dispute lost", 30_00, B=30_00)
    cart.book("chargeback", 30_00)
    cart.book("chargeback", 30_00)

    assert cart.sellers_keep() == {"A": 32_00, "B": 8_00}


def test_chargeback_is_shared_among_sellers_although_a_refund_is_assigned_to_one():
    """The refunds leave A 40.00 and B 20.00, so they bear 20.00 and 10.00 of the 30.00 chargeback."""
    cart = Cart()
    cart.let_all_share()
    cart.notify("dashboard", "refund refunded", 20_00)
    cart.assign("dashboard", A=20_00)
    cart.request_refund(B=20_00)
    cart.notify("declared", "refund refunded", 20_00, B=20_00)
    cart.notify("dispute", "dispute lost", 30_00)
    cart.book("refund", 40_00)
    cart.book("chargeback", 30_00)

    assert cart.sellers_keep() == {"A": 20_00, "B": 10_00}


def test_deducted_failed_refund_is_borne_by_its_seller_despite_an_assigned_dispute():
    cart = Cart()
    cart.notify("dispute", "dispute lost", 30_00)
    cart.assign("dispute", A=30_00)
    cart.notify("dashboard", "refund failed", 20_00, B=20_00)
    cart.book("chargeback", 30_00)
    cart.book("refund", 20_00)

    assert cart.sellers_keep() == {"A": 30_00, "B": 20_00}


def test_a_new_chargeback_is_shared_once_a_won_dispute_is_reversed():
    cart = Cart()
    cart.let_all_share()
    cart.notify("dispute", "dispute won", 20_00, A=20_00)
    cart.book("chargeback", 20_00)
    cart.book("chargeback_reversal", 20_00)
    cart.book("chargeback", 10_00)

    assert cart.sellers_keep() == {"A": 54_00, "B": 36_00}


def test_chargeback_reversal_is_credited_to_the_older_of_two_won_disputes():
    """
    The reversal returns A's 20.00, while B still bears 10.00. That leaves A 60.00 and B 30.00, so they
    bear 6.00 and 3.00 of the new chargeback of 9.00.
    """
    cart = Cart()
    cart.let_all_share()
    cart.notify("older", "dispute won", 20_00, A=20_00)
    cart.notify("newer", "dispute won", 10_00, B=10_00)
    cart.book("chargeback", 30_00)
    cart.book("chargeback_reversal", 20_00)
    cart.book("chargeback", 9_00)

    assert cart.sellers_keep() == {"A": 54_00, "B": 27_00}


def test_chargeback_amount_exceeding_a_won_dispute_is_shared_among_the_sellers():
    """
    Of the 40.00 chargeback, B bears the won dispute's 20.00 until it is reversed. Of the other 20.00,
    A bears 15.00 and B 5.00.
    """
    cart = Cart()
    cart.let_all_share()
    cart.notify("dispute", "dispute won", 20_00, B=20_00)
    cart.book("chargeback", 40_00)

    assert cart.sellers_keep() == {"A": 45_00, "B": 15_00}


def test_part_that_is_returned_of_one_of_two_disputes_waits_until_the_shop_says_which():
    cart = Cart()
    cart.notify("first", "dispute lost", 30_00, A=30_00)
    cart.notify("second", "dispute lost", 20_00, B=20_00)
    cart.book("chargeback", 50_00)
    cart.book("chargeback_reversal", 5_00)
    assert cart.sellers_keep() == {"A": 35_00, "B": 25_00}
    assert cart.undivided() == 5_00

    cart.name("first", A=25_00)
    assert cart.sellers_keep() == {"A": 35_00, "B": 20_00}
    assert cart.undivided() == 0
