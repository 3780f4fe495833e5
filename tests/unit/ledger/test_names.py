"""Different spellings of an operator's name identify the same person."""

import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.names import is_same_person, person

ANNA = [
    "Anna",
    " anna ",
    "ANNA",
    "anna\n",
    "\uff21\uff4e\uff4e\uff41",
    "an\u200bna",
    "\ufeffanna",
    "anna\u00a0",
    "\tanna\u2003",
]


@pytest.mark.parametrize("name", ANNA)
def test_spelling_variants_of_a_name_are_the_same_person(name: str) -> None:
    assert is_same_person("anna", name)


@pytest.mark.parametrize(
    ("name", "other"),
    [
        ("Zoë", "ZOE\u0308"),
        ("Groß", "GROSS"),
        ("ΣΊΣΥΦΟΣ", "σίσυφος"),
        ("Mary  Ann", "mary\u00a0ann"),
        ("ﬁona", "Fiona"),
        ("\u0345\u0301", "\u0301\u0345"),  # case folding undoes the order of marks
    ],
)
def test_unicode_composition_case_and_spaces_are_ignored_in_names(name: str, other: str) -> None:
    assert is_same_person(name, other)


@pytest.mark.parametrize(
    ("name", "other"), [("anna", "hanna"), ("anna", "ann a"), ("zoë", "zoe"), ("a", "á")]
)
def test_names_with_different_letters_are_different_people(name: str, other: str) -> None:
    assert not is_same_person(name, other)


@pytest.mark.parametrize("name", ["", " ", "\n\t", "\u200b", "\u00a0\ufeff", "\x00\x1b"])
def test_invisible_name_normalizes_to_the_empty_string(name: str) -> None:
    assert person(name) == ""


@given(st.text(max_size=20))
def test_normalizing_a_name_is_idempotent(name: str) -> None:
    assert person(person(name)) == person(name)
    assert person(f" {name.swapcase().swapcase()}\u200b") == person(name.swapcase().swapcase())
    assert person(unicodedata.normalize("NFD", name)) == person(name)
