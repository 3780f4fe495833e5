"""A payer's name never becomes a reference, which the hash chain would keep for ever."""

import json

import pytest

from tests.integration.banks.iso20022.earlier_releases import read_as_release
from tests.workflow_support.statement_files import camt054, entry, size, statement, tag, tx

NAME = "Erika Mustermann, Heidestr. 17"
REVERSAL = "PMNT/RCDT/RRTN"


def credit(text, bank_id="A"):
    return entry("25.00", tx(text=text), reference=bank_id)


def reversal(text):
    return entry("-25.00", tx(text=text), reference="R", kind=REVERSAL)


def without_text(line):
    return json.dumps({name: value for name, value in line.items() if name != "text"}).upper()


@pytest.mark.parametrize(
    "named",
    [
        credit(NAME),
        credit("Mustermann"),
        credit("Erika-Mustermann-Heidestrasse-17-Koeln"),
        credit(f"{NAME}, ACME 1000012"),
        entry("-25.00", tx(text=NAME)),
        reversal(NAME),
        entry("25.00", tx(more=tag("AddtlTxInf", "Mustermann"))),
        entry("25.00", tx(more=tag("RmtInf/Strd/AddtlRmtInf", NAME)), more=tag("AddtlNtryInf", "SEPA")),
    ],
    ids=["name", "no digit", "long", "no pattern's", "debit", "reversal", "remark", "other remittance"],
)
def test_name_is_published_only_in_the_text(bank, named):
    bank.send(statement("", "", named))
    [line] = bank.emitted()
    assert line["bank_reference"] == ""
    assert "Mustermann" in line["text"]
    assert "MUSTERMANN" not in without_text(line)


@pytest.mark.parametrize(
    ("detail", "reference"),
    [
        (tx(text="INV-2026/17"), "INV-2026/17"),
        (tx(text=f"{NAME} acme-100001"), "ACME-100001"),
        (tx(text="ACME 100001"), "ACME 100001"),
        (tx(text=f"{NAME} RF18 5390 0754 7034"), "RF18539007547034"),
        (tx(text="RF10ACME1008 2"), "RF10ACME1008 2"),
        (tx(text=NAME, more=tag("RmtInf/Strd/CdtrRefInf/Ref", "ACME order")), "ACME order"),
    ],
)
def test_references_stay(bank, detail, reference):
    bank.send(statement("0", "25", entry("25.00", detail)))
    assert bank.booked() == [(2_500, reference)]


def test_reference_in_another_field_is_still_found_beside_a_name(bank):
    bank.send(statement("0", "25", entry("25.00", tx(text=NAME, e2e="rf18-5390-0754-7034"))))
    [line] = bank.emitted()
    assert line["other_references"] == ["RF18539007547034"]


@pytest.mark.parametrize("read", ["in the same file", "in an earlier file", "by release 0.13"])
def test_reversal_that_repeats_only_the_text_takes_back_its_credit(bank, read):
    credits_ = (credit("Max Meier", "A"), credit(NAME, "B"))
    if read == "in the same file":
        bank.send(statement("0", "25", *credits_, reversal(NAME)))
    else:
        if read == "by release 0.13":
            read_as_release(bank, "0.13", statement("0", "50", *credits_))
        else:
            bank.send(statement("0", "50", *credits_))
        bank.send(statement("50", "25", reversal(NAME), id_="S-2"))
    _, paid, taken = bank.emitted()
    assert taken["takes_back"] == paid["statement_line"]


def test_reversal_takes_back_the_credit_whose_structured_reference_is_its_text(bank):
    bank.send(statement("0", "25", entry("25.00", tx(more=tag("RmtInf/Strd/CdtrRefInf/Ref", "ACME order")))))
    bank.send(statement("25", "0", reversal("acme order"), id_="S-2"))
    paid, taken = bank.emitted()
    assert taken["takes_back"] == paid["statement_line"]


def test_reversal_takes_back_neither_of_two_credits_with_its_text(bank):
    bank.send(statement("0", "25", credit(NAME, "A"), credit(NAME, "B"), reversal(NAME)))
    assert "takes_back" not in bank.emitted()[-1]


def test_texts_tell_which_of_two_equal_amounts_is_booked(bank):
    """The booked credit is the second, and has the bank reference that the first has in the whole day."""
    bank.send(statement("25", "50", credit("Max Meier", "A")))
    bank.send(statement("0", "50", credit(NAME, "A"), credit("Max Meier", "B"), id_="S-2"))
    assert [line["text"] for line in bank.emitted()] == ["Max Meier", NAME]


@pytest.mark.parametrize("is_of_release_0_13", [False, True])
def test_notification_adds_the_transaction_that_the_statement_has_left_out(bank, is_of_release_0_13):
    shown = tx("25.00", NAME)
    batch = statement("0", "50", entry("50.00", size(2), shown, reference="B"))
    if is_of_release_0_13:
        read_as_release(bank, "0.13", batch)
    else:
        bank.send(batch)
        assert "Mustermann" not in str(bank.query("SELECT shown FROM connector.open_batches"))
    bank.send(camt054(entry("50.00", tx("25.00", "Max Meier"), shown, reference="B")))
    assert bank.emitted()[-1]["text"] == "Max Meier"
