"""Which credit confirms which payment, and which debit reverses which credit."""

import itertools
from dataclasses import replace
from datetime import UTC, datetime
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from workers.payment.statement_entries.decisions import (
    Credited,
    OpenCredit,
    OpenDebit,
    ReversibleCredit,
    UnfundedPayment,
    decide_matches,
    decide_reversals,
    decide_shortages,
    decide_sum,
    leave_out_freed,
    left_after,
    remaining_after,
    reversal_of,
    share_reversal,
)


def a_credit(number: int, reference: str = "R", amount: int = 100, currency: str = "CNY") -> OpenCredit:
    return OpenCredit(UUID(int=number), reference, amount, currency)


def a_payment(
    number: int, reference: str = "R", amount: int = 100, currency: str = "CNY", shop: str = "acme"
) -> UnfundedPayment:
    return UnfundedPayment(
        payment_id=UUID(int=number),
        shop_id=shop,
        order_id=f"o-{number}",
        reference=reference,
        amount_minor=amount,
        currency=currency,
        order_minor=amount,
    )


def pairs(credits_: list[OpenCredit], payments: list[UnfundedPayment]) -> list[tuple[int, int]]:
    return [
        (match.credit.credit_id.int, match.payment.payment_id.int)
        for match in decide_matches(credits_, payments)
    ]


_few = st.integers(0, 2)


def test_a_credit_confirms_the_payment_of_its_reference_amount_and_currency() -> None:
    assert pairs([a_credit(1)], [a_payment(9)]) == [(1, 9)]


@pytest.mark.parametrize(
    "credit",
    [
        a_credit(1, reference="r"),
        a_credit(1, amount=99),
        a_credit(1, amount=101),
        a_credit(1, currency="EUR"),
    ],
)
def test_credit_with_another_reference_amount_or_currency_confirms_nothing(credit: OpenCredit) -> None:
    assert pairs([credit], [a_payment(9)]) == []


def test_first_of_two_credits_confirms_the_payment() -> None:
    assert pairs([a_credit(2), a_credit(1)], [a_payment(9)]) == [(1, 9)]


def test_credit_matching_orders_of_two_shops_confirms_neither() -> None:
    assert pairs([a_credit(1)], [a_payment(8, shop="acme"), a_payment(9, shop="other")]) == []


def test_reference_shared_by_two_shops_matches_nothing_even_with_two_credits() -> None:
    payments = [a_payment(9, shop="other"), a_payment(8, shop="acme")]
    assert pairs([a_credit(2), a_credit(1)], payments) == []


@given(st.lists(st.tuples(_few, _few), max_size=8), st.lists(st.tuples(_few, _few), max_size=8))
def test_matching_is_one_to_one_and_independent_of_input_order(
    arrived: list[tuple[int, int]], waiting: list[tuple[int, int]]
) -> None:
    credits_ = [a_credit(n, f"R{ref}", 100 + amount) for n, (ref, amount) in enumerate(arrived)]
    payments = [
        a_payment(n, f"R{ref}", 100 + amount, shop=f"shop-{n}") for n, (ref, amount) in enumerate(waiting)
    ]
    found = pairs(credits_, payments)
    assert len({credit for credit, _ in found}) == len({payment for _, payment in found}) == len(found)
    for credit, payment in found:
        assert arrived[credit] == waiting[payment]
    assert sorted(pairs(credits_[::-1], payments[::-1])) == sorted(found)
    # Payments that await the same reference and amount are confirmed all together or not at all.
    confirmed = {payment for _, payment in found}
    in_groups = sorted(range(len(waiting)), key=waiting.__getitem__)
    for _, group in itertools.groupby(in_groups, waiting.__getitem__):
        assert len({payment in confirmed for payment in group}) == 1


def a_debit(number: int, amount: int, *, named: str | None = None, account: str | None = None) -> OpenDebit:
    moment = datetime(2026, 1, 1, tzinfo=UTC)
    return OpenDebit(
        debit_id=UUID(int=number),
        bank_id="sim",
        reference="R",
        amount_minor=amount,
        currency="CNY",
        reason="MD06",
        booked_at=moment,
        account=account,
        takes_back=named,
    )


def reversible(
    number: int, left: int, *, pays: int | None = None, account: str | None = None
) -> ReversibleCredit:
    paid = None if pays is None else UUID(int=pays)
    return ReversibleCredit(
        bank_id="sim",
        statement_line=f"line-{number}",
        account=account,
        credit=a_credit(number, amount=left),
        payment_id=paid,
    )


def taken(debits: list[OpenDebit], credits_: list[ReversibleCredit]) -> list[tuple[int, int]]:
    return [
        (pair.debit.debit_id.int, pair.credit.credit_id.int) for pair in decide_reversals(debits, credits_)
    ]


def test_debit_naming_a_credit_reverses_at_most_its_remainder() -> None:
    debits = [a_debit(1, 40, named="line-9"), a_debit(2, 61, named="line-9"), a_debit(3, 60, named="line-9")]
    assert taken(debits, [reversible(9, 100, pays=5)]) == [(1, 9), (3, 9)]


def test_debit_naming_no_credit_reverses_an_equal_credit_only_if_unambiguous() -> None:
    assert taken([a_debit(1, 40)], [reversible(9, 100, pays=5)]) == []
    assert taken([a_debit(1, 60)], [reversible(9, 60, pays=5)]) == [(1, 9)]
    assert taken([a_debit(1, 60)], [reversible(8, 60, pays=5), reversible(9, 60, pays=6)]) == []
    assert taken([a_debit(1, 60)], [reversible(8, 60, pays=5), reversible(9, 60)]) == [(1, 9)]
    both = [reversible(8, 60, pays=5, account="A"), reversible(9, 60, pays=6, account="B")]
    assert taken([a_debit(1, 60, account="B")], both) == [(1, 9)]


def test_closest_underpayment_within_the_shops_tolerance_funds_the_order() -> None:
    tolerances = {("acme", "CNY"): 3}
    credits_ = [a_credit(number, amount=amount) for number, amount in ((1, 96), (2, 97), (3, 98), (4, 101))]
    [match] = decide_shortages(credits_, [a_payment(9)], tolerances)
    assert (match.credit.credit_id.int, match.short_minor) == (3, 2)
    assert decide_shortages(credits_, [a_payment(9, shop="other")], tolerances) == []
    assert decide_shortages(credits_, [a_payment(8), a_payment(9, shop="other")], tolerances) == []


# --- whose credit it is: docs/internals/bank.md#matching-credits-to-orders ---


def credit_of(shop, number, amount=100):
    return replace(a_credit(number, amount=amount), shop_id=shop)


@pytest.mark.parametrize(
    ("owner", "accepts_unassigned", "is_unmatchable", "matches"),
    [
        ("acme", False, False, True),
        ("other", True, False, False),
        (None, True, False, True),
        (None, False, False, False),
        (None, True, True, False),
    ],
)
def test_a_credit_funds_only_its_own_shops_order(owner, accepts_unassigned, is_unmatchable, matches):
    payments = [replace(a_payment(9), accepts_unassigned=accepts_unassigned)]
    exact = replace(credit_of(owner, 1), is_unmatchable=is_unmatchable)
    assert bool(decide_matches([exact], payments)) is matches
    assert (
        bool(decide_shortages([replace(exact, amount_minor=99)], payments, {("acme", "CNY"): 1})) is matches
    )


def test_credit_of_no_known_shop_is_matched_after_credits_of_known_shops():
    payments = [a_payment(8, shop="acme"), a_payment(9, shop="other")]
    assert pairs([a_credit(1), credit_of("acme", 2)], payments) == [(2, 8), (1, 9)]


def test_credit_matching_two_equal_orders_confirms_neither():
    assert pairs([credit_of("acme", 1)], [a_payment(8), a_payment(9)]) == []


def test_a_match_that_operators_undid_is_not_made_again():
    undone = replace(a_credit(1), freed_from=frozenset({UUID(int=9)}))
    assert leave_out_freed([undone, a_credit(2)], [a_payment(9)]) == [a_credit(2)]
    assert leave_out_freed([undone], [a_payment(8), a_payment(9, reference="OTHER")]) == [undone]


def test_a_credit_that_is_matched_again_posts_under_a_new_id():
    assert a_credit(1).cause_id == UUID(int=1)
    assert replace(a_credit(1), match_id=UUID(int=7)).cause_id == UUID(int=7)


# --- underpayments and overpayments of an order of 100.00: docs/finance/unmatched-credits.md ---

ORDER = a_payment(9, amount=100_00)


@pytest.mark.parametrize(
    ("paid", "tolerance", "refund", "shortages"),
    [
        (98_50, 2_00, 0, [1_50]),
        (98_00, 2_00, 0, [2_00]),
        (97_99, 2_00, 0, []),
        (99_99, 0, 0, []),
        (100_00, 2_00, 0, []),
        (101_00, 2_00, 0, []),
        (90_00, 0, 20_00, [10_00]),
        (80_00, 2_00, 20_00, [20_00]),
        (79_50, 0, 20_00, []),
    ],
)
def test_underpayment_is_accepted_up_to_the_shops_tolerance_or_an_unsent_refund(
    paid, tolerance, refund, shortages
):
    matches = decide_shortages(
        [a_credit(1, amount=paid)], [ORDER], {("acme", "CNY"): tolerance}, {ORDER.payment_id: refund}
    )
    assert [match.short_minor for match in matches] == shortages


def test_the_tolerance_does_not_apply_after_a_partial_chargeback():
    order = replace(ORDER, amount_minor=40_00, charged_back=True)
    credits_ = [a_credit(1, amount=39_00), a_credit(2, amount=99_00)]
    assert decide_shortages(credits_, [order], {("acme", "CNY"): 2_00}) == []


@pytest.mark.parametrize(
    ("paid", "excused", "used", "shop_bears", "surplus"),
    [
        ([105_00], 0, [105_00], 0, 5_00),
        ([60_00, 40_00], 0, [60_00, 40_00], 0, 0),
        ([60_00, 50_00], 0, [60_00, 50_00], 0, 10_00),
        ([60_00, 40_00, 10_00], 0, [60_00, 40_00], 0, 0),
        ([60_00, 39_50], 2_00, [60_00, 39_50], 50, 0),
        ([60_00, 38_00], 2_00, [60_00, 38_00], 2_00, 0),
        ([60_00, 37_99], 2_00, [], 0, 0),
        # The shop bears nothing that the buyer has paid.
        ([99_00, 1_00], 2_00, [99_00, 1_00], 0, 0),
        ([], 100_00, [], 0, 0),
    ],
)
def test_credits_fund_an_order_together_in_any_order(paid, excused, used, shop_bears, surplus):
    for arrival in itertools.permutations(paid):
        matches = decide_sum([a_credit(n, amount=amount) for n, amount in enumerate(arrival)], ORDER, excused)
        assert [match.credit.amount_minor for match in matches] == used
        assert sum(match.short_minor for match in matches) == shop_bears
        assert sum(match.surplus_minor for match in matches) == surplus
        assert all(match.reported_credit == matches[0].credit.credit_id for match in matches[1:])


# --- chargebacks: docs/finance/ledger.md ---

OVERPAID = replace(reversible(1, 110_00, pays=9), surplus_minor=10_00)
FUNDED = Credited(ORDER.payment_id, "acme", "o-9", amount_minor=100_00, missing_minor=0)


@pytest.mark.parametrize(
    ("amounts", "from_surplus", "order_keeps"),
    [
        ([4_00], [4_00], []),
        ([10_00], [10_00], []),
        ([15_00], [10_00], [95_00]),
        ([4_00, 11_00], [4_00, 6_00], [95_00]),
        ([11_00, 4_00], [10_00, 0], [99_00, 95_00]),
        ([110_00], [10_00], [0]),
    ],
)
def test_successive_chargebacks_use_up_the_buyers_overpayment_before_the_orders_money(
    amounts, from_surplus, order_keeps
):
    debits = [a_debit(n, amount, named="line-1") for n, amount in enumerate(amounts)]
    reversals = decide_reversals(debits, [OVERPAID])
    assert [reversal.surplus_minor for reversal in reversals] == from_surplus
    assert list(remaining_after({ORDER.payment_id: FUNDED}, reversals).values()) == order_keeps


@pytest.mark.parametrize(("debited", "left", "surplus_left"), [(4_00, 106_00, 6_00), (15_00, 95_00, 0)])
def test_credits_remaining_overpayment_is_reduced_first_by_a_chargeback(debited, left, surplus_left):
    after = left_after(OVERPAID, reversal_of(a_debit(1, debited), OVERPAID, 10_00))
    assert (after.credit.amount_minor, after.surplus_minor) == (left, surplus_left)


def test_orders_remaining_funds_exclude_bank_reversals_and_the_accepted_underpayment():
    # The buyer paid 98.50. The bank has reversed 30.00, and now reverses another 20.00.
    order = replace(FUNDED, missing_minor=30_00, short_minor=1_50)
    reversals = decide_reversals([a_debit(2, 20_00, named="line-1")], [reversible(1, 68_50, pays=9)])
    assert remaining_after({ORDER.payment_id: order}, reversals) == {UUID(int=2): 48_50}


SPLIT = (reversible(1, 60_00, pays=8), reversible(2, 40_00, pays=9), reversible(3, 20_00))
REPAYMENT = replace(reversible(4, 70_00), is_repayment=True)


@pytest.mark.parametrize(
    ("parts", "debited", "shares"),
    [
        (SPLIT, 15_00, [0, 0, 15_00]),
        (SPLIT, 20_00, [0, 0, 20_00]),
        (SPLIT, 45_00, [15_00, 10_00, 20_00]),
        (SPLIT, 120_00, [60_00, 40_00, 20_00]),
        ((REPAYMENT, reversible(5, 30_00)), 40_00, [10_00, 30_00]),
    ],
)
def test_split_credit_is_reversed_from_suspense_first_and_then_proportionally(parts, debited, shares):
    assert share_reversal(debited, parts) == shares


def test_debit_is_fully_divided_among_a_credits_parts_without_exceeding_any():
    parts = [reversible(1, 7, pays=7), reversible(2, 11, pays=8), reversible(3, 1, pays=9), reversible(4, 5)]
    for debited in range(1, 25):
        shares = share_reversal(debited, parts)
        assert sum(shares) == debited
        assert all(0 <= share <= part.credit.amount_minor for share, part in zip(shares, parts, strict=True))


@pytest.mark.parametrize(
    ("credit", "restores_debt"),
    [
        (REPAYMENT, True),
        (replace(reversible(6, 100_00), parts=(REPAYMENT, reversible(5, 30_00))), True),
        (replace(reversible(6, 120_00), parts=SPLIT), False),
        (OVERPAID, False),
    ],
)
def test_a_reversal_reports_whether_its_credit_repaid_a_debt(credit, restores_debt):
    [reversal] = decide_reversals([a_debit(1, credit.credit.amount_minor)], [credit])
    assert reversal.touches_a_repayment is restores_debt


@pytest.mark.parametrize("used", [REPAYMENT, replace(reversible(6, 120_00), parts=SPLIT)])
def test_debit_prefers_an_unmatched_credit_to_a_repayment_or_split_credit(used):
    amount = used.credit.amount_minor
    assert taken([a_debit(1, amount)], [used, reversible(9, amount)]) == [(1, 9)]


def test_debit_naming_the_credit_is_matched_before_an_unnamed_one():
    assert taken([a_debit(1, 100), a_debit(2, 100, named="line-9")], [reversible(9, 100, pays=5)]) == [(2, 9)]


@pytest.mark.parametrize(
    ("debited", "credited", "matches"),
    [("A", "A", True), ("A", None, True), (None, "A", True), ("A", "B", False)],
)
def test_a_debit_does_not_reverse_a_credit_on_another_account(debited, credited, matches):
    assert bool(taken([a_debit(1, 100, account=debited)], [reversible(9, 100, account=credited)])) is matches


def test_a_blank_reference_identifies_no_credit():
    blank = replace(reversible(9, 100), credit=a_credit(9, reference=""))
    assert taken([replace(a_debit(1, 100), reference="")], [blank]) == []


def test_debit_sharing_only_a_reference_does_not_reverse_a_split_credits_part():
    assert taken([a_debit(1, 100)], [replace(reversible(9, 100), is_part=True)]) == []
