"""Improved reference matching changes no entry that is already booked."""

from tests.integration.banks.iso20022.earlier_releases import read_as_release
from tests.workflow_support.statement_files import mt940

CREDIT = ":61:2612181218C25,00NTRFNONREF"
FILE = mt940("0", "50", CREDIT, ":86:ACME 100001", CREDIT, ":86:166?20SVWZ+ACME-100002?2122.12.2026")


def test_files_read_by_version_0_4_keep_entries_when_resent_or_restored(bank):
    bank.configure('book_by = "mt940"')
    read_as_release(bank, "0.4", FILE)
    before = bank.emitted()
    assert bank.booked() == [(2500, "ACME 100001"), (2500, "ACME-10000222.12.2026")]
    bank.configure('book_by = "mt940"\nignore_separators = true')

    assert bank.send(FILE + b"\n").startswith("0 lines booked")
    bank.forget_everything()
    bank.reader.start()
    assert bank.emitted() == before

    bank.send(mt940("50", "75", CREDIT, ":86:ACME 100003", number="8"))
    assert bank.booked()[2:] == [(2500, "ACME-100003")]


def test_existing_profile_keeps_the_payers_spelling_of_a_reference(bank):
    bank.configure('book_by = "mt940"')
    bank.send(FILE)
    assert bank.booked() == [(2500, "ACME 100001"), (2500, "ACME-100002")]
