"""Every statement entry gets exactly one classification, without guessing."""

from dataclasses import replace
from pathlib import Path

import pytest

from banks.iso20022.formats.camt import read_statements
from banks.iso20022.formats.entries import Entry
from banks.iso20022.formats.references import ReferenceFinder
from banks.iso20022.statements.decisions import (
    BookedCredit,
    Known,
    Line,
    OurTransfer,
    Rules,
    explain,
)
from banks.iso20022.statements.duplicates import identity_of, statement_line
from tests.workflow_support import iso_files as iso

OUR_OTHER_ACCOUNT = "DE02100500000054540402"
RULES = Rules(ReferenceFinder([]), frozenset({iso.OURS, OUR_OTHER_ACCOUNT}), charge_codes={"808"})
OURS = OurTransfer("w-1", 1000, "EUR", iso.OURS)


@pytest.fixture
def read(tmp_path: Path):
    def read(entry: iso.Entry) -> Entry:
        file = tmp_path / "statement.xml"
        file.write_bytes(iso.statement([entry]))
        [(_, found), _] = read_statements(file)
        assert found is not None
        return found

    return read


def explained(entry: Entry, known: Known | None = None) -> list[tuple[str, int]]:
    return [(line.kind.value, line.amount_minor) for line in lines_of(entry, known)]


def lines_of(entry: Entry, known: Known | None = None) -> list[Line]:
    return explain(entry, iso.OURS, known or Known(), RULES)


@pytest.mark.parametrize(
    ("entry", "lines"),
    [
        (iso.Entry("10.00", text=["ACME-1"]), [("payment", 1000)]),
        (iso.Entry("10.00", payer=OUR_OTHER_ACCOUNT), [("own_transfer", 1000)]),
        (iso.Entry("10.00", return_reason="AC04"), [("other", 1000)]),
        (iso.Entry("10.00", code="PMNT/ICDT/ESCT"), [("other", 1000)]),
        (iso.Entry("10.00", reversal=True), [("other", 1000)]),
        (iso.Entry("10.00", code="ACMT/MCOP/INTR"), [("interest", 1000)]),
        (iso.Entry("10.00", "DBIT", payee=OUR_OTHER_ACCOUNT), [("own_transfer", 1000)]),
        (iso.Entry("10.00", "DBIT", code="PMNT/ICDT/ESCT"), [("other", 1000)]),
        (iso.Entry("10.00", "DBIT", reversal=True), [("reversal", 1000)]),
        (iso.Entry("10.00", "DBIT", code="PMNT/RCDT/ESCT"), [("reversal", 1000)]),
        (iso.Entry("10.00", "DBIT", code="ACMT/MDOP/CHRG"), [("charge", 1000)]),
        (iso.Entry("10.00", "DBIT", code="ACMT/MCOP/INTR"), [("interest", 1000)]),
        (
            iso.Entry("15.50", "DBIT", return_reason="MD06", instructed="10.00", charges="5.50"),
            [("reversal", 1000), ("charge", 550)],
        ),
        (iso.Entry("3.00", parts=[("a", "1.00"), ("b", "2.00")]), [("payment", 100), ("payment", 200)]),
        (iso.Entry("3.00", parts=[("a", "1.00"), ("b", "1.00")]), [("payment", 300)]),
    ],
)
def test_entry_is_classified_by_the_banks_codes_and_parties(
    read, entry: iso.Entry, lines: list[tuple[str, int]]
) -> None:
    assert explained(read(entry)) == lines


@pytest.mark.parametrize(
    ("transfer", "amount", "direction", "lines", "evidence"),
    [
        (OURS, "10.00", "DBIT", [("transfer", 1000)], "settles"),
        (OURS, "9.99", "DBIT", [("other", 999)], None),
        (
            OurTransfer("w-1", 1000, "EUR", iso.OURS, is_debited=True),
            "10.00",
            "DBIT",
            [("other", 1000)],
            None,
        ),
        (OURS, "9.50", "CRDT", [("transfer_return", 950)], "returns"),
        (OURS, "10.01", "CRDT", [("other", 1001)], None),
        (
            OurTransfer("w-1", 1000, "EUR", iso.OURS, returned_minor=1),
            "10.00",
            "CRDT",
            [("other", 1000)],
            None,
        ),
    ],
)
def test_entry_settles_or_returns_a_transfer_once_and_within_its_amount(  # noqa: PLR0917 - a row of the table
    read,
    transfer: OurTransfer,
    amount: str,
    direction: str,
    lines: list[tuple[str, int]],
    evidence: str | None,
) -> None:
    entry = read(iso.Entry(amount, direction, end_to_end_id="w-1", code="PMNT/ICDT/ESCT"))
    known = Known(transfers={"w-1": transfer})
    assert explained(entry, known) == lines
    [line] = lines_of(entry, known)
    named = {"settles": line.settles, "returns": line.returns}
    assert {name for name, value in named.items() if value == "w-1"} == ({evidence} if evidence else set())


def test_batch_without_details_settles_its_file_if_the_total_matches(read) -> None:
    known = Known(files={"HF-1": [OURS, OurTransfer("w-2", 500, "EUR", iso.OURS)]})
    whole = read(iso.Entry("15.00", "DBIT", batch="HF-1", code="PMNT/ICDT/ESCT"))
    assert [line.settles for line in lines_of(whole, known)] == ["w-1", "w-2"]
    less = read(iso.Entry("14.00", "DBIT", batch="HF-1", code="PMNT/ICDT/ESCT"))
    assert explained(less, known) == [("other", 1400)]


@pytest.mark.parametrize(
    ("entry", "transfer", "kind"),
    [
        (iso.Entry("0.01", end_to_end_id="w-1"), OURS, "payment"),
        (iso.Entry("0.01", end_to_end_id="w-1", return_reason="AC04"), OURS, "transfer_return"),
        (
            iso.Entry("0.01", end_to_end_id="w-1", return_reason="AC04"),
            replace(OURS, is_written=False),
            "other",
        ),
        (iso.Entry("10.00", "DBIT", end_to_end_id="w-1", code="PMNT/RDDT/ESDD"), OURS, "other"),
        (iso.Entry("10.00", "DBIT", end_to_end_id="w-1", code="PMNT/RCDT/ESCT"), OURS, "reversal"),
    ],
)
def test_unrelated_entry_quoting_our_transfers_id_is_not_classified_as_that_transfer(
    read,
    entry: iso.Entry,
    transfer: OurTransfer,
    kind: str,
) -> None:
    """A payment of one cent that quotes the id of an unpaid payout must not count as its return."""
    [(found, _)] = explained(read(entry), Known(transfers={"w-1": transfer}))
    assert found == kind


def test_batch_debit_settles_only_undebited_transfers_that_match_its_total(read) -> None:
    """A rejected transfer is settled too if the debited total includes it."""
    other = OurTransfer("w-2", 500, "EUR", iso.OURS)
    batch = read(iso.Entry("10.00", "DBIT", batch="HF-1", code="PMNT/ICDT/ESCT"))
    settled = {True: ["w-1"], False: [""]}
    for changed in ({"is_debited": True}, {"is_refused": True}):
        known = Known(files={"HF-1": [OURS, replace(other, **changed)]})
        assert [line.settles for line in lines_of(batch, known)] == settled[True]
    twice = Known(files={"HF-1": [replace(OURS, is_debited=True)]})
    assert explained(batch, twice) == [("other", 1000)], "the bank took it twice, and people must see that"
    elsewhere = Known(files={"HF-1": [replace(OURS, account=OUR_OTHER_ACCOUNT)]})
    assert [line.settles for line in lines_of(batch, elsewhere)] == settled[False]
    whole = read(iso.Entry("15.00", "DBIT", batch="HF-1", code="PMNT/ICDT/ESCT"))
    known = Known(files={"HF-1": [OURS, replace(other, is_refused=True)]})
    assert [line.settles for line in lines_of(whole, known)] == ["w-1", "w-2"]


def test_reference_of_one_transaction_is_not_applied_to_the_whole_batch_entry(read) -> None:
    """
    Otherwise an order of 1,000.00 could be funded by 1.00 with its reference, batched with 999.00
    from other payers.
    """
    entry = read(iso.Entry("1000.00", text=["ACME-1"], parts=[("a", "1.00"), ("b", "10.12345")]))
    [line] = lines_of(entry)
    assert (line.amount_minor, line.bank_reference) == (100_000, "")


def test_two_batch_parts_with_one_id_settle_the_transfer_once(read) -> None:
    entry = read(iso.Entry("20.00", "DBIT", parts=[("w-1", "10.00")] * 2, code="PMNT/ICDT/ESCT"))
    assert explained(entry, Known(transfers={"w-1": OURS})) == [("transfer", 1000), ("other", 1000)]


@pytest.mark.parametrize(
    ("named", "collecting"), [("0000202051", ""), (iso.OURS, ""), ("9000202051", "9000202051")]
)
def test_own_ibans_account_number_is_not_a_collection_account(read, named: str, collecting: str) -> None:
    """
    Otherwise a credit that names the domestic number of our own IBAN would be attributed to a
    collection account that no shop has.
    """
    [line] = lines_of(read(iso.Entry("10.00", payee=named)))
    assert line.collection_account == collecting


def test_reversal_is_linked_to_its_credit_only_if_unambiguous(read) -> None:
    entry = read(iso.Entry("10.00", "DBIT", return_reason="MD06", end_to_end_id="e-1"))
    credit = BookedCredit("line-1", 1000)
    other = BookedCredit("line-2", 1000)
    assert lines_of(entry, Known(credits={"e-1": [credit]}))[0].takes_back == "line-1"
    assert lines_of(entry, Known(credits={"e-1": [credit, other]}))[0].takes_back == ""


def test_entry_id_is_stable_across_files_and_distinct_for_identical_entries(read) -> None:
    named = read(iso.Entry("1.00", servicer_reference="R-1", text=["a"]))
    reworded = read(iso.Entry("1.00", servicer_reference="R-1", text=["A "]))
    assert identity_of(named, iso.OURS, "0") == identity_of(reworded, iso.OURS, "100")
    for no_reference in ("", "NONREF", "NOTPROVIDED"):
        nameless = read(iso.Entry("1.00", servicer_reference=no_reference, text=["a"]))
        assert identity_of(nameless, iso.OURS, "0") != identity_of(nameless, iso.OURS, "100")
    identity = identity_of(named, iso.OURS, "")
    names = {statement_line(identity, iso.DAY, ordinal, part) for ordinal in (1, 2) for part in (0, 1, 2)}
    assert len(names) == 6
    assert max(map(len, names)) + len("credited-") <= 64
