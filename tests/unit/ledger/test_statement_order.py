"""A day's statements are ordered by their balances, in whatever order they arrive."""

from dataclasses import dataclass
from datetime import date
from itertools import pairwise, permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.statement_order import in_order


@dataclass(frozen=True, eq=False)
class Statement:
    opening_minor: int
    closing_minor: int
    last_day: date = date(2026, 12, 21)
    sequence: int | None = None

    @property
    def first_day(self):
        return self.last_day


FRIDAY = date(2026, 12, 18)
# Few values, so that balances recur.
BALANCES = st.lists(st.integers(-1, 3), min_size=2, max_size=12)


def day_through(*balances):
    return [Statement(opening, closing) for opening, closing in pairwise(balances)]


def is_chain(statements):
    return all(before.closing_minor == after.opening_minor for before, after in pairwise(statements))


@given(BALANCES, st.data(), st.sampled_from(["previous close", "registered", "nothing", "missing day"]))
def test_shuffled_statements_are_chained_to_the_banks_closing_balance(balances, data, known):
    shuffled = data.draw(st.permutations(day_through(*balances)))
    if known == "registered":
        ordered = in_order(shuffled, opening_minor=balances[0], opening_day=FRIDAY)
    elif known == "nothing":
        ordered = in_order(shuffled)
    else:
        closed_at = balances[0] if known == "previous close" else data.draw(st.integers(-1, 3))
        _, *ordered = in_order([*shuffled, Statement(0, closed_at, FRIDAY)])
    assert sorted(ordered, key=id) == sorted(shuffled, key=id)
    assert is_chain(ordered)
    # A day that ends where it began can be read from any of its balances, unless one is known.
    if known in ("previous close", "registered") or balances[0] != balances[-1]:
        assert ordered[-1].closing_minor == balances[-1]


@given(BALANCES)
def test_a_day_that_arrives_in_order_stays_in_order(balances):
    statements = day_through(*balances)
    assert in_order(statements) == statements


@given(st.lists(st.builds(Statement, st.integers(0, 3), st.integers(0, 3)), max_size=8))
def test_ordering_keeps_every_statement_even_if_the_balances_do_not_chain(statements):
    assert sorted(in_order(statements), key=id) == sorted(statements, key=id)


def test_day_with_a_gap_is_ordered_from_the_previous_closing_balance():
    friday = Statement(0, 5, FRIDAY)
    first, second = day_through(5, 9, 2)
    after_gap = Statement(7, 8)
    for arrived in permutations([first, second, after_gap]):
        assert in_order([friday, *arrived]) == [friday, first, second, after_gap]


def test_statements_with_a_sequence_gap_keep_their_order_although_balances_chain_backwards():
    friday = Statement(0, 0, FRIDAY)
    numbered = [Statement(0, 200, sequence=5), Statement(50, 0, sequence=7)]
    assert in_order([friday, *numbered]) == [friday, *numbered]


@pytest.mark.parametrize("numbers", [(1, 2), (1, 1), (1, 7), (1, None)])
def test_balances_take_precedence_over_sequence_numbers(numbers):
    second = Statement(100, 1000, sequence=numbers[0])
    first = Statement(0, 100, sequence=numbers[1])
    assert in_order([second, first]) == [first, second]


@pytest.mark.parametrize(("opening_day", "closing_minor"), [(17, 100), (18, 0), (20, 0), (21, 100)], ids=str)
def test_registered_opening_balance_applies_only_to_the_first_day_after_it(opening_day, closing_minor):
    statements = [Statement(7, 7, FRIDAY), *day_through(100, 0, 100)]
    ordered = in_order(statements, opening_minor=0, opening_day=date(2026, 12, opening_day))
    assert ordered[-1].closing_minor == closing_minor


def test_a_day_of_very_many_statements_is_ordered():
    statements = day_through(*range(20_000))
    assert in_order(reversed(statements)) == statements
