"""A payment reference is found wherever the payer wrote it. An ambiguous one is not used."""

from copy import replace
from random import Random
from textwrap import wrap
from types import SimpleNamespace

import pytest

from banks.iso20022.formats.camt import read_statements
from banks.iso20022.formats.entries import Detail, Entry
from banks.iso20022.formats.references import ReferenceFinder, payer_text, text_of
from banks.iso20022.statements.duplicates import _reads_alike
from ledger.references import comparable
from tests.workflow_support.iso_files import DAY
from tests.workflow_support.statement_files import statement
from tests.workflow_support.typed_references import rf, typed_credit

ENTRY = Entry(line=1, is_credit=True, amount_minor=100, currency="EUR", booked_on=DAY)
PATTERNS = ["ACME-[0-9]{6}", "RF[0-9]{2}ACME[0-9]{6}"]


@pytest.mark.parametrize(
    ("detail", "reference"),
    [
        (Detail(text=("Order ACME-123456, thank you",)), "ACME-123456"),
        (Detail(text=("acme-123 456",)), "ACME-123456"),
        (Detail(text=("x" * 30 + " ACME", "-123456 thanks")), "ACME-123456"),
        (Detail(text=("ACME-123456 and ACME-654321",)), ""),
        (Detail(text=("ACME-1234567",)), "ACME-1234567"),
        (Detail(end_to_end_id="ACME-123456", text=("for you",)), "ACME-123456"),
        (Detail(structured=("RF18 ACME 123456",)), "RF18ACME123456"),
        (Detail(text=("my order",)), "my order"),
        (Detail(), ""),
    ],
)
def test_operating_account_reference_is_found_in_any_spelling(detail: Detail, reference: str) -> None:
    assert ReferenceFinder(PATTERNS).find(ENTRY, detail) == reference


def test_reference_pattern_with_capture_groups_returns_the_whole_match() -> None:
    finder = ReferenceFinder(["(ACME|SHOP)-([0-9]{6})"])
    assert finder.find(ENTRY, Detail(text=("for SHOP-123456",))) == "SHOP-123456"


@pytest.mark.parametrize(
    ("detail", "reference"),
    [
        (Detail(structured=("RF18000",), text=("hello",), end_to_end_id="e"), "RF18000"),
        (Detail(structured=("RF18000", "RF19000")), ""),
        (Detail(text=("ACME-1",), end_to_end_id="e"), "ACME-1"),
        (Detail(end_to_end_id="e"), "e"),
    ],
)
def test_without_patterns_the_reference_fields_are_used(detail: Detail, reference: str) -> None:
    assert ReferenceFinder([]).find(ENTRY, detail) == reference


def test_german_bank_tags_are_not_part_of_the_payers_text() -> None:
    assert payer_text("EREF+NOTPROVIDED SVWZ+ACME-1 IBAN: DE02") == "ACME-1"


def test_full_length_remittance_lines_are_joined_without_a_space() -> None:
    assert text_of(["a" * 35, "b"]) == "a" * 35 + "b"
    assert text_of(["a" * 34, "b"]) == "a" * 34 + " b"


RF = "RF18539007547034"


@pytest.mark.parametrize(
    ("patterns", "lines", "reference"),
    [
        *(
            (["ACME-[0-9]{6}"], lines, "ACME-100001")
            for lines in (
                ["ACME 100001"],
                ["acme100001"],
                ["order Acme.100-001, thanks"],
                ["ACME \u2013 100001 22.12.2026"],
                ["for ACME 100", "001thanks"],
                ["x" * 35, "ACME 100001"],
                ["x" * 23 + " ACME 100001", "22.12.2026"],
                ["acme 100001 " + "and a long story " * 10],
            )
        ),
        (["ACME-[0-9]{3,4}"], ["ACME 1001"], "ACME-1001"),
        ([r"(ACME|SHOP)-[0-9]{4}\.[0-9]{2}"], ["shop 2026 17"], "SHOP-2026.17"),
        ([], ["Invoice rf18-5390-0754-7034, thanks"], RF),
        ([], ["RF 18 5390.0754", "7034 of 22.12.2026"], RF),
        (["ACME-[0-9]{6}"], [f"paid {RF}"], RF),
        (["ACME-[0-9]{6}"], [f"{RF} for ACME-100001"], "ACME-100001"),
        (["ACME-[0-9]{6}"], ["for RF61 ACME 1000 01"], "RF61ACME100001"),
        (["ACME[0-9]{6}"], ["for RF61ACME100001"], "RF61ACME100001"),
    ],
)
def test_a_retyped_reference_is_found(patterns, lines, reference):
    assert ReferenceFinder(patterns).find(ENTRY, Detail(text=tuple(lines))) == reference


@pytest.mark.parametrize(
    ("pattern", "lines"),
    [
        ("ACME-[0-9]{3}", ["ACME 1001"]),
        ("ACME-[0-9]{3}", ["x" * 26 + " ACME 100", "1"]),
        ("ACME-[0-9]+", ["ACME 100 1"]),
        ("ACME-[0-9]+-[0-9]+", ["ACME 123"]),
        ("ACME-[0-9-]+", ["ACME 12-3"]),
        ("ACME-[0-9]{6}", ["ACME 22.12.26"]),
        ("ACME-[0-9]{6}", ["NOTACME 100001"]),
        ("ACME-[0-9]{6}", ["ACME 100001 and ACME 100002"]),
        ("ACME-[0-9]{6}", [f"ACME 100001 and {RF}"]),
        ("ACME-[0-9]{6}", ["RF00 ACME 1000 01"]),
        ("ACME-[0-9]{6}", ["for RF19539007547034"]),
        ("ACME-[0-9]{6}", ["RF18 5390 0754 7034 12"]),
    ],
)
def test_text_with_an_ambiguous_reference_is_published_unchanged(pattern, lines):
    assert ReferenceFinder([pattern]).find(ENTRY, Detail(text=tuple(lines))) == text_of(lines)


def test_another_field_does_not_override_a_reference_of_an_unknown_form():
    finder = ReferenceFinder([])
    assert finder.find(ENTRY, Detail(structured=("B-7",), text=(RF,))) == "B-7"
    assert finder.find(ENTRY, Detail(text=("B-7",), end_to_end_id=RF)) == "B-7"


def test_a_repeated_entry_is_recognised_although_its_reference_was_respelled():
    entry = replace(ENTRY, details=(Detail(text=("acme 100.001",)),))
    booked = SimpleNamespace(bank_reference="ACME-100001", text="acme 100.001")
    assert _reads_alike(entry, booked)


@pytest.mark.parametrize("separator", [" ", "-"])
def test_every_reference_in_groups_of_four_is_found_among_words(separator):
    """
    The first characters of some references have valid check digits too, so a search that stops
    early would find the wrong reference.
    """
    for number in range(1_000):
        reference = rf(f"ACME{number:08d}")
        text = f"Order {separator.join(wrap(reference, 4))}, thank you"
        assert ReferenceFinder([]).find(ENTRY, Detail(text=(text,))) == reference


@pytest.mark.release
def test_10_000_references_in_free_text_are_each_read_correctly(tmp_path):
    random = Random(1)  # noqa: S311 - test data
    finder = ReferenceFinder([])
    bodies = [f"ACME{n:05d}" + "".join(random.choices("0123ABCXYZ", k=n % 13)) for n in range(10_000)]
    orders = dict.fromkeys(map(rf, bodies))
    path = tmp_path / "statement.xml"
    path.write_bytes(statement("", "", *(typed_credit(random, order, "1.00", "R") for order in orders)))
    entries = [entry for _, entry in read_statements(path) if entry]
    for reference, entry in zip(orders, entries, strict=True):
        first = finder.find(entry, *entry.details)
        readings = (comparable(first), *finder.find_others(first, entry, *entry.details))
        assert [reading for reading in readings if reading in orders] == [reference], entry.details


@pytest.mark.parametrize(
    ("text", "others"),
    [
        ("RF10ACME10082", ("RF10ACME10082",)),
        ("RF10ACME10083", ()),
        ("forRF61ACME100001thanks", ("RF61ACME100001",)),
        ("ACME100001", ("ACME100001",)),
        (" ".join(f"ACME{number:06d}" for number in range(65)), ()),
    ],
)
def test_alternative_references_are_neither_cut_short_nor_partly_listed(text, others):
    assert ReferenceFinder(["ACME[0-9]{6}"]).find_others("", ENTRY, Detail(information=text)) == others
