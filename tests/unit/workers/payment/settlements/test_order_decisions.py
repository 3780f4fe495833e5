"""Who has a card order's money after its settlement lines; see docs/reference/card-losses.md."""

import itertools
from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import structs

from ledger.cards.totals import Position, Share
from tests.unit.workers.payment.settlements.builders import (
    booked,
    capture_reversal,
    card_order,
    chargeback,
    chargeback_reversal,
    paid_order,
    payment,
    refund,
    refund_reversal,
)
from workers.payment.settlements.order_decisions import change_order


class Balances(NamedTuple):
    sellers: int = 0
    reserved: int = 0
    buyer_surplus: int = 0
    shop_cost: int = 0


def balances(order):
    """Read a funded order's balances, before commission."""
    totals = order.totals
    position = order.position
    return Balances(
        sellers=position.credited_minor - totals.declared_minor - totals.reimbursed_minor,
        reserved=totals.declared_minor - position.settled_minor,
        buyer_surplus=position.surplus_minor,
        shop_cost=position.excess_minor,
    )


def apply(order, *reports):
    """Book reports in turn, retrying the lines in review; return the order and the lines still in review."""
    review = []
    for report in reports:
        change, left = change_order(order, [*review, *report])
        order = booked(order, [effect.line for effect in change.effects], change.totals)
        review = [line for line, _ in left]
    return order, review


def reasons(order, *lines):
    return [reason for _, reason in change_order(order, lines)[1]]


@pytest.mark.parametrize(
    ("declared", "lines", "expected"),
    [
        (0, [], Balances(sellers=100_00)),
        (50_00, [refund(30_00)], Balances(sellers=50_00, reserved=20_00)),
        (50_00, [refund(30_00), refund(20_00)], Balances(sellers=50_00)),
        (
            50_00,
            [refund(30_00), refund(20_00), refund_reversal(20_00)],
            Balances(sellers=50_00, reserved=20_00),
        ),
        (0, [refund(30_00)], Balances(sellers=70_00)),
        (30_00, [refund(30_00)], Balances(sellers=70_00)),
        (30_00, [chargeback(40_00)], Balances(sellers=30_00, reserved=30_00)),
        (30_00, [refund(30_00), chargeback(40_00)], Balances(sellers=30_00)),
        (30_00, [refund(30_00), chargeback(100_00)], Balances(shop_cost=30_00)),
        (0, [chargeback(40_00), chargeback_reversal(40_00)], Balances(sellers=100_00)),
        (0, [chargeback(40_00), chargeback_reversal(15_00)], Balances(sellers=75_00)),
    ],
)
def test_sellers_bear_each_refund_and_chargeback_once(declared, lines, expected):
    for arrival in itertools.permutations([payment(100_00), *lines]):
        for reports in ([arrival], [[line] for line in arrival]):
            order, review = apply(card_order(declared=declared), *reports)
            assert balances(order) == expected
            assert review == []


@pytest.mark.parametrize(
    ("declared", "lines", "expected"),
    [
        (0, [payment(60_00), payment(40_00)], Balances(sellers=100_00)),
        (40_00, [payment(60_00)], Balances(sellers=60_00)),
        (40_00, [payment(70_00)], Balances(sellers=60_00, reserved=10_00)),
        (0, [payment(110_00)], Balances(sellers=100_00, buyer_surplus=10_00)),
        (0, [payment(110_00), refund(4_00)], Balances(sellers=100_00, buyer_surplus=6_00)),
        (0, [payment(110_00), chargeback(15_00)], Balances(sellers=95_00)),
        (0, [payment(100_00), payment(100_00), refund(100_00)], Balances(sellers=100_00)),
        (0, [payment(100_00), payment(100_00), refund(30_00)], Balances(sellers=100_00, buyer_surplus=70_00)),
        (0, [payment(100_00), capture_reversal(100_00), payment(100_00)], Balances(sellers=100_00)),
    ],
)
def test_underpayment_counts_as_a_deduction_and_overpayment_as_buyer_surplus(declared, lines, expected):
    for arrival in itertools.permutations(lines):
        order, review = apply(card_order(declared=declared), *([line] for line in arrival))
        assert balances(order) == expected
        assert review == []


def split(kind, total):
    """Draw up to three lines that add up to `total`."""
    cuts = st.sets(st.integers(1, total - 1), max_size=2).map(lambda inner: [0, *sorted(inner), total])
    return cuts.map(lambda at: [kind(end - start) for start, end in itertools.pairwise(at)])


@settings(max_examples=40)
@given(
    st.tuples(
        split(payment, 100_00),
        split(refund, 30_00),
        split(chargeback, 90_00),
        split(chargeback_reversal, 50_00),
    ).flatmap(lambda parts: st.permutations(list(itertools.chain(*parts))))
)
def test_balances_do_not_depend_on_how_report_entries_are_split_or_ordered(lines):
    order, review = apply(card_order(declared=30_00), *([line] for line in lines))
    assert balances(order) == Balances(sellers=30_00)
    assert review == []


@pytest.mark.parametrize(
    ("order", "lines", "from_clearing", "shop_pays", "needs_cover"),
    [
        (card_order(), [payment(100_00, fee=2_00)], 98_00, 2_00, True),
        (card_order(), [payment(100_00, fee=2_00, is_fee_open=False)], 100_00, 0, True),
        # A deduction's fee is booked separately.
        (card_order(), [payment(100_00, fee=2_00), chargeback(40_00, fee=15_00)], 58_00, 2_00, True),
        (paid_order(), [chargeback(100_00, fee=15_00)], -100_00, 0, False),
        # The shop pays for deductions beyond the order's amount once, and gets their reversal.
        (paid_order(), [chargeback(100_01)], -100_01, 1, True),
        (paid_order(refund(30_00)), [chargeback(100_00)], -100_00, 30_00, True),
        (paid_order(chargeback(130_00)), [refund(5_00)], -5_00, 5_00, True),
        (paid_order(chargeback(130_00)), [chargeback_reversal(100_00)], 100_00, -30_00, True),
        (card_order(), [payment(100_00, fee=2_00), chargeback(130_00)], -32_00, 32_00, True),
    ],
)
def test_the_shop_pays_fees_and_excess_deductions(order, lines, from_clearing, shop_pays, needs_cover):
    change, _ = change_order(order, lines)
    assert (change.net_minor, change.fee_minor, change.funds) == (from_clearing, shop_pays, needs_cover)


def test_reversed_total_of_an_order_counts_chargeback_reversals_but_not_refund_reversals():
    before = paid_order(chargeback(40_00), refund(30_00), chargeback_reversal(10_00))
    order, _ = apply(before, [chargeback_reversal(15_00), refund_reversal(30_00)])
    assert order.totals.reversed_minor == 25_00


# --- lines in review ---


@pytest.mark.parametrize(
    ("order", "line", "cause"),
    [
        (card_order(), payment(99_99), "below its amount"),
        (card_order(declared=40_00), payment(59_99), "below its amount"),
        (card_order(), chargeback(40_00), "below its amount"),
        (card_order(is_cancelled=True), payment(100_00), "cancelled"),
    ],
)
def test_report_entry_that_leaves_its_order_unfunded_goes_to_review(order, line, cause):
    assert apply(order, [line]) == (order, [line])
    assert cause in reasons(order, line)[0]


@pytest.mark.parametrize("order", [card_order(), card_order(is_cancelled=True)])
def test_payment_and_equal_refund_neither_need_review_nor_fund_the_order(order):
    after, review = apply(order, [payment(60_00), refund(60_00)])
    assert (after.position, review) == (Position(), [])


def test_reversed_capture_unfunds_the_order_and_the_remainder_is_refundable():
    order, review = apply(paid_order(), [capture_reversal(40_00)])
    assert order.is_paid is False
    assert order.position == Position(rest_minor=60_00)
    assert review == []
    order, review = apply(order, [refund(25_00)])
    assert (order.position, review) == (Position(rest_minor=35_00), [])


@pytest.mark.parametrize(
    ("payments", "in_review", "surplus"),
    [
        ([100_00, 100_00], [100_00], 0),
        ([100_00, 100_00, 100_00], [100_00, 100_00], 0),
        ([60_00, 40_00, 40_00], [40_00], 0),
        ([110_00, 100_00], [100_00], 10_00),
        ([99_99, 99_99], [], 99_98),
    ],
)
def test_further_payment_for_a_fully_paid_order_goes_to_review(payments, in_review, surplus):
    order, review = apply(card_order(), [payment(amount) for amount in payments])
    assert [line.gross_minor for line in review] == in_review
    assert balances(order) == Balances(sellers=100_00, buyer_surplus=surplus)


REVERSIBLE = [(payment, capture_reversal), (refund, refund_reversal), (chargeback, chargeback_reversal)]


@pytest.mark.parametrize(("original", "reversal"), REVERSIBLE)
def test_reversal_goes_to_review_if_reversals_would_exceed_the_original_entries(original, reversal):
    order = card_order(original(100_00), reversal(30_00))
    assert reasons(order, reversal(70_00)) == []
    assert "reverses more" in reasons(order, reversal(70_01))[0]


def test_reversal_without_a_chargeback_goes_to_review_while_other_entries_are_booked():
    wrong = chargeback_reversal(30_00)
    order, review = apply(card_order(), [wrong, refund(30_00), payment(100_00)])
    assert balances(order) == Balances(sellers=70_00)
    assert review == [wrong]


@pytest.mark.parametrize(
    ("chargebacks", "reversals", "sellers_keep", "in_review"),
    [
        (2, 0, 60_00, [-40_00]),
        (1, 2, 100_00, [40_00]),
        (2, 1, 60_00, []),
        (3, 1, 60_00, [-40_00]),
        (2, 2, 100_00, []),
        (3, 2, 60_00, []),
    ],
)
def test_chargeback_repeating_an_entry_id_waits_until_the_first_is_reversed(
    chargebacks, reversals, sellers_keep, in_review
):
    lines = [chargeback(40_00, line_id="dp_1") for _ in range(chargebacks)]
    lines += [chargeback_reversal(40_00, line_id="dp_1") for _ in range(reversals)]
    for reports in ([lines], [[line] for line in lines]):
        order, review = apply(paid_order(), *reports)
        assert balances(order) == Balances(sellers=sellers_keep)
        assert [line.gross_minor for line in review] == in_review


def test_a_duplicate_reversal_does_not_reverse_another_chargeback():
    order = paid_order(chargeback(40_00), chargeback(40_00), chargeback_reversal(40_00, line_id="dp_1"))
    assert "already applied" in reasons(order, chargeback_reversal(40_00, line_id="dp_1"))[0]


@pytest.mark.parametrize(
    ("paid", "declared", "line", "needs_review", "sellers_keep"),
    [
        (100_00, 0, refund(30_00), True, 70_00),
        (100_00, 0, refund(10_00), True, 70_00),
        # These cannot be the refund that the shop paid.
        (100_00, 0, refund(30_01), False, 39_99),
        (100_00, 0, chargeback(30_00), False, 40_00),
        # Another request explains the line, or the buyer's surplus does, or both together.
        (100_00, 20_00, refund(20_00), False, 50_00),
        (100_00, 20_00, refund(20_01), True, 50_00),
        (110_00, 0, refund(10_00), False, 70_00),
        (110_00, 0, refund(10_01), True, 70_00),
        (110_00, 15_00, refund(25_00), False, 55_00),
        (110_00, 15_00, refund(25_01), True, 55_00),
        # The short capture has already settled 15.00 of the request.
        (85_00, 20_00, refund(5_00), False, 50_00),
        (85_00, 20_00, refund(5_01), True, 50_00),
    ],
)
def test_sellers_are_not_charged_twice_for_a_manually_paid_refund(
    paid, declared, line, needs_review, sellers_keep
):
    order, review = apply(card_order(payment(paid), declared=declared, reimbursed=30_00), [line])
    assert bool(review) == needs_review
    assert balances(order).sellers == sellers_keep


# --- refunds and chargebacks ---


@pytest.mark.parametrize(
    ("order", "is_paid", "charged_back"),
    [
        (card_order(), False, 0),
        (paid_order(), True, 0),
        (paid_order(chargeback(40_00)), True, 40_00),
        (paid_order(chargeback(100_00)), True, 100_00),
        (paid_order(chargeback(40_00), declared=30_00), True, 40_00),
        (card_order(payment(60_00), declared=40_00), True, 0),
        (paid_order(is_cancelled=True), False, 0),
    ],
)
def test_charged_back_amount_is_the_provider_deductions_beyond_shop_requested_refunds(
    order, is_paid, charged_back
):
    assert (order.is_paid, order.chargeback_minor) == (is_paid, charged_back)


def test_requesting_a_refund_of_the_shortfall_does_not_mark_an_order_paid():
    short = paid_order(capture_reversal(40_00))
    order = structs.replace(short, totals=structs.replace(short.totals, declared_minor=40_00))
    assert order.is_paid is False
    assert order.chargeback_minor == 0


@pytest.mark.parametrize(
    ("requested", "expected"),
    [
        ({"B": 10_00}, Balances(sellers=70_00)),
        ({"B": 30_00}, Balances(sellers=70_00)),
        ({"A": 20_00, "B": 30_00}, Balances(sellers=50_00, reserved=20_00)),
    ],
)
def test_balances_are_equal_whether_a_refund_request_precedes_or_follows_its_entry(requested, expected):
    late = paid_order(refund(30_00)).with_refund(requested, is_resolution=False)
    early = paid_order(refund(30_00), declared=sum(requested.values()))
    assert balances(late) == balances(early) == expected


def test_refund_request_reduces_only_the_named_sellers_split():
    cart = paid_order(refund(30_00), shares=(Share("A", 60_00), Share("B", 40_00)))
    refunded = cart.with_refund({"B": 30_00}, is_resolution=False)
    assert [share.room_minor for share in refunded.totals.shares] == [60_00, 10_00]


@pytest.mark.parametrize(
    ("is_resolution", "expected"),
    [(True, Balances(sellers=60_00)), (False, Balances(sellers=30_00, reserved=30_00))],
)
def test_only_a_resolution_takes_over_a_chargeback(is_resolution, expected):
    order = paid_order(chargeback(40_00)).with_refund({"A": 30_00}, is_resolution=is_resolution)
    assert balances(order) == expected


@pytest.mark.parametrize(
    ("order", "line", "is_unrequested"),
    [
        (paid_order(), refund(30_00), True),
        (paid_order(declared=30_00), refund(30_00), False),
        (paid_order(declared=30_00), refund(30_01), True),
        (card_order(payment(110_00)), refund(10_00), False),
        (paid_order(), chargeback(30_00), False),
    ],
)
def test_refund_entry_is_flagged_as_unrequested_if_it_exceeds_requests_and_overpayment(
    order, line, is_unrequested
):
    change, _ = change_order(order, [line])
    assert change.find_unrequested_refunds() == ([line] if is_unrequested else [])


# --- orders that keep the rule of release 0.3.1 ---


def paired(order, credited, **open_refunds):
    """The order as the legacy line-pairing rule booked it, with its open refunds by name."""
    return structs.replace(
        order, follows_totals=False, position=Position(credited), refunds=tuple(open_refunds.items())
    )


@pytest.mark.parametrize(
    ("order", "lines", "credited_after_each"),
    [
        (paired(card_order(), 0), [payment(100_00)], [100_00]),
        (paired(paid_order(), 100_00), [chargeback(100_00)], [0]),
        (paired(paid_order(), 100_00, first=30_00), [chargeback(30_00)], [70_00]),
        (paired(paid_order(reimbursed=30_00), 100_00), [refund(30_01)], [69_99]),
        (paired(paid_order(reimbursed=30_00), 100_00), [chargeback(30_00)], [70_00]),
        (
            paired(card_order(), 0),
            [chargeback_reversal(40_00), chargeback(40_00), payment(100_00)],
            [100_00, 60_00, 100_00],
        ),
    ],
)
def test_legacy_pairing_rule_updates_the_credited_amount_after_each_report_entry(
    order, lines, credited_after_each
):
    change, review = change_order(order, lines)
    assert ([effect.credited_minor for effect in change.effects], review) == (credited_after_each, [])


@pytest.mark.parametrize(
    ("order", "line"),
    [
        (paired(card_order(), 0), payment(99_99)),
        (paired(card_order(), 0), payment(100_01)),
        (paired(card_order(is_cancelled=True), 0), payment(100_00)),
        (paired(card_order(), 0, first=30_00), refund(30_00)),
        (paired(paid_order(), 100_00), payment(100_00)),
        (paired(paid_order(), 100_00), chargeback(100_01)),
        (paired(paid_order(), 100_00), capture_reversal(100_00)),
        (paired(paid_order(reimbursed=30_00), 100_00), refund(30_00)),
        (paired(paid_order(chargeback(40_00)), 60_00), payment(40_00)),
        (paired(paid_order(chargeback(40_00)), 60_00), chargeback_reversal(39_99)),
        (paired(paid_order(chargeback(40_00, line_id="dp_1")), 60_00), chargeback(40_00, line_id="dp_1")),
        (paired(paid_order(refund(40_00)), 60_00), chargeback_reversal(40_00)),
        (paired(paid_order(refund(40_00)), 60_00), refund_reversal(40_00)),
    ],
)
def test_legacy_pairing_rule_sends_an_unmatched_report_entry_to_review(order, line):
    change, [(left, reason)] = change_order(order, [line])
    assert (change.effects, left) == ((), line)
    assert ("cancelled" if order.totals.is_cancelled else "earlier release's rule") in reason


@pytest.mark.parametrize(
    ("amounts", "settled", "credited", "unrequested"),
    [
        ([30_00], ["first"], 100_00, 0),
        ([20_00], ["second"], 100_00, 0),
        ([20_00, 20_00], ["second", "third"], 100_00, 0),
        ([70_00], ["first", "second", "third"], 100_00, 0),
        ([25_00], [], 75_00, 1),
        ([30_00, 30_00], ["first"], 70_00, 1),
    ],
)
def test_legacy_rule_pairs_a_refund_with_one_equal_request_or_all_together(
    amounts, settled, credited, unrequested
):
    order = paired(paid_order(declared=70_00), 100_00, first=30_00, second=20_00, third=20_00)
    change, _ = change_order(order, [refund(amount) for amount in amounts])
    assert [key for effect in change.effects for key in effect.refund_keys] == settled
    assert change.effects[-1].credited_minor == credited
    assert len(change.find_unrequested_refunds()) == unrequested


@pytest.mark.parametrize(
    ("order", "credited", "taken_from_refunds", "sellers_have", "sellers_should_have"),
    [
        (paid_order(chargeback(40_00)), 60_00, 0, 60_00, 60_00),
        (paid_order(refund(30_00), declared=50_00), 70_00, 0, 20_00, 50_00),
        (paid_order(chargeback(40_00), declared=30_00, settled_by_any_minor=30_00), 60_00, 0, 30_00, 60_00),
        # The line emptied the holds; its remainder came out of the open refund, or was the shop's loss.
        (paid_order(refund(30_00), declared=80_00), 70_00, 10_00, 0, 20_00),
        (paid_order(refund(50_00), declared=60_00, reimbursed=10_00), 50_00, 0, 0, 30_00),
        # The sellers' 50.00 was released, so the line came out of the open refund first.
        (paid_order(refund(30_00), declared=50_00), 70_00, 30_00, 50_00, 50_00),
    ],
)
def test_overcharged_amount_is_what_the_legacy_pairing_rule_deducted_twice_from_sellers(
    order, credited, taken_from_refunds, sellers_have, sellers_should_have
):
    order = structs.replace(paired(order, credited), taken_from_refunds_minor=taken_from_refunds)
    assert sellers_have + order.overcharged_minor == sellers_should_have
