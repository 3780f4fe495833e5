"""Payouts settle and return however a bank quotes our ids, but never because of a payee's text alone."""

import re

import pytest

from banks.iso20022.formats.pain001 import read_payment_file
from tests.workflow_support import iso_files as iso
from tests.workflow_support.statement_files import entry, mt940, statement, tag, tx

ONE = "0cc175b9c0f1b6a831c399e269772661"
TWO = "92eb5ffee6ae2fec3ad71c777531578f"
OLD_FILE = "HF-20261218-4a8a08f09d37b737"


@pytest.fixture
def file_id(bank):
    """Two payouts of 25.00 and 15.00 are in one file."""
    bank.configure('book_by = "mt940"')
    bank.pay(ONE, 2500)
    bank.pay(TWO, 1500)
    bank.write()
    return read_payment_file(bank.out()[0]).message_id


def send(bank, movement, narrative):
    """Deliver an entry whose text is wrapped at 65 characters; return the kinds of the lines."""
    wrapped = "\r\n".join(re.findall(".{1,65}", narrative))
    mark, amount = re.match(r"(R?[CD])([\d,]+)", movement).groups()
    closing = ("" if mark in ("C", "RD") else "-") + amount.replace(",", ".")
    bank.send(mt940("0", closing, f":61:2612181218{movement}", f":86:{wrapped}"))
    return [line["kind"] for line in bank.emitted()]


def states(bank):
    return bank.state(ONE)[0], bank.state(TWO)[0]


def test_a_new_file_has_an_id_that_fits_the_swift_reference(bank, file_id):
    assert re.fullmatch("[A-Z0-9]{16}", file_id)
    assert send(bank, f"D40,00NTRF{file_id}//B1", "Batch") == ["transfer"] * 2


@pytest.mark.parametrize("is_old", [False, True], ids=["new id", "earlier id"])
@pytest.mark.parametrize(
    "narrative", ["191?00SEPA?20KREF+{0}?21{1}", "/TRCD/586/PREF/{0}{1}/", "batch {0} {1}ok"]
)
def test_a_debit_of_the_total_settles_the_file_that_its_text_names(bank, file_id, narrative, is_old):
    if is_old:
        kept = bank.kept.path(file_id)
        bank.kept.path(OLD_FILE).write_text(kept.read_text().replace(file_id, OLD_FILE))
        kept.unlink()
        bank.forget_everything()
    quoted = (OLD_FILE if is_old else file_id).swapcase()
    assert send(bank, "D40,00NTRFKREF+", narrative.format(quoted[:9], quoted[9:])) == ["transfer"] * 2
    assert states(bank) == ("settled", "settled")


@pytest.mark.parametrize(
    ("movement", "narrative", "kind", "state"),
    [
        (
            "D25,00NTRFNONREF",
            f"/NAME/OTTO FERN/REMI/A PAYOUT WITH A LONG TEXT/EREF/{ONE.upper()}",
            "transfer",
            "settled",
        ),
        ("D25,00NTRFNONREF", f"Otto Fern 2026 {ONE} Dec", "transfer", "settled"),
        ("D25,00NTRFNONREF", f"116?20EREF+{ONE[:22]}?21{ONE[22:]}?22TAN1:123456", "transfer", "settled"),
        ("D24,00NTRFNONREF", f"payout {ONE}", "other", "pending"),
        ("D25,00NCHGNONREF", f"fee for {ONE}", "charge", "pending"),
        ("D25,00NDDTNONREF", f"collected by the payee {ONE}", "other", "pending"),
        ("RC25,00NTRFNONREF", f"reversal of a credit {ONE}", "reversal", "pending"),
        ("D40,00NDDTNONREF", "collected by a stranger FILE", "other", "pending"),
        ("D39,00NTRFNONREF", "batch FILE", "other", "pending"),
        (
            "C25,00NTRFNONREF",
            f"159?20EREF+{ONE[:22]}?21{ONE[22:]}?22MTLG:closed",
            "transfer_return",
            "returned",
        ),
        ("C25,00NRTINONREF", f"RETURN {ONE.upper()} AC04", "transfer_return", "returned"),
        ("C25,00NTRFNONREF", f"166?20SVWZ+RETURN {ONE} ACME-100001", "other", "pending"),
        ("C25,00NRTINONREF", f"RETURN {ONE} {TWO}", "other", "pending"),
        ("C26,00NRTINONREF", f"RETURN {ONE}", "other", "pending"),
        ("RD25,00NTRFNONREF", f"reversal of {ONE}", "transfer_return", "returned"),
        ("RD0,50NCHGNONREF", f"fee for {ONE} waived", "other", "pending"),
        ("RD0,50NCHGNONREF", f"/EREF/{ONE}/REMI/fee waived", "other", "pending"),
    ],
)
def test_quoted_id_changes_a_payout_only_if_amount_and_type_match(
    bank, file_id, *, movement, narrative, kind, state
):
    assert send(bank, movement, narrative.replace("FILE", file_id)) == [kind]
    assert states(bank) == (state, "pending")


def test_camt_entry_text_is_searched_for_our_ids(bank, file_id):
    bank.configure()
    debits = (
        entry("-25.00", more=tag("AddtlNtryInf", ONE.upper())),
        entry("-15.00", tx("15.00", e2e=TWO.upper())),
    )
    bank.send(statement("40", "0", *debits))
    assert [line["end_to_end_id"] for line in bank.emitted()] == [ONE, TWO]
    bank.send(statement("0", "25", entry("25.00", tx("25.00", ONE, more="<RtrInf/>")), id_="S-2"))
    assert states(bank) == ("returned", "settled")


def test_status_report_ids_are_matched_case_insensitively(bank, file_id):
    bank.send(iso.status_report(file_id.lower(), "PART", payments=[(ONE.upper(), "RJCT")]))
    assert states(bank) == ("rejected", "pending")
    assert bank.query("SELECT bank_status FROM connector.transfers WHERE state = 'pending'") == ["ACCP"]
