"""How references are compared, in Python and in SQL alike."""

import pytest

from ledger.references import comparable, derive_reference, identifying_part, is_prefix


@pytest.mark.parametrize(
    ("text", "compared"),
    [
        ("acme o-1", "ACMEO-1"),
        ("ACME  O - 1", "ACMEO-1"),
        ("straße ü", "STRAßEü"),
        ("a\tb", "A\tB"),
        ("  ", ""),
    ],
)
def test_blanks_and_ascii_case_are_ignored(text: str, compared: str) -> None:
    assert comparable(text) == compared


@pytest.mark.parametrize(
    ("reference", "part"), [("RF18ACME1", "ACME1"), ("RFXACME", "RFXACME"), ("RF1", "RF1"), ("ACME", "ACME")]
)
def test_identifying_part_of_a_reference_skips_the_rf_check_digits(reference: str, part: str) -> None:
    assert identifying_part(reference) == part


@pytest.mark.parametrize(
    ("text", "right"),
    [
        ("A", True),
        ("ACME/", True),
        ("A" * 12, True),
        ("RF", True),
        ("RFX", True),
        ("A" * 13, False),
        ("", False),
        ("RF18", False),
        ("RF18ACME", False),
        ("a", False),
        ("A B", False),
        ("Ü", False),
    ],
)
def test_prefix_is_up_to_twelve_uppercase_characters_without_rf_check_digits(text: str, right: bool) -> None:  # noqa: FBT001
    assert is_prefix(text) is right


def test_a_derived_reference_matches_the_example_in_the_manual():
    assert derive_reference("ACME", "acme", "o-1") == "RF41ACME65KENK9NCXNW4"


@pytest.mark.parametrize("prefix", ["", "ACME/", "ABCDEFGHI"])
def test_deriving_needs_a_prefix_of_at_most_eight_letters_and_digits(prefix):
    assert derive_reference(prefix, "acme", "o-1") is None
