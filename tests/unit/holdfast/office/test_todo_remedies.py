"""Every to-do item says what is wrong and what to do about it."""

import re

import pytest

from holdfast.office.bank.todo import BANK_FILES
from holdfast.office.todo_list import Case, all_kinds


@pytest.mark.parametrize("kind", all_kinds().values(), ids=all_kinds())
def test_todo_item_has_a_problem_and_a_remedy(kind):
    for text in (kind.problem, kind.remedy, *kind.variant_remedies.values()):
        assert re.fullmatch(r"[A-Z`].+ .+\.", text)
    assert kind.variant_remedies.keys() <= kind.buttons.keys()


def test_no_two_kinds_have_the_same_remedy():
    remedies = [kind.remedy for kind in all_kinds().values()]
    assert len(set(remedies)) == len(remedies)


def test_every_variant_of_bank_files_has_a_remedy():
    assert BANK_FILES.variant_remedies.keys() == BANK_FILES.buttons.keys()


def test_list_shows_each_remedy_of_its_cases_once():
    cases = [Case(variant="held"), Case(variant="held")]
    assert BANK_FILES.remedies_of(cases) == [BANK_FILES.variant_remedies["held"]]
