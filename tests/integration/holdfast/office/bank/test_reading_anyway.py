"""Two operators can have a file without balances booked, although its entries look like repeats."""

import pytest

from accounting.errors import CommandFailed
from holdfast.office.bank.files.commands import RetryBankFile
from holdfast.office.bank.files.repeat_commands import ReadBankFileAnyway
from tests.integration.banks.iso20022.exported_ranges import events
from tests.workflow_support.by_hand import BankByHand
from tests.workflow_support.commands import execute
from tests.workflow_support.statement_files import camt054, entry, statement, tx

FILE = "second.xml"


def notification(bank_id):
    return camt054(entry("25.00", tx(text="ACME-100001"), reference=bank_id), id_=f"N-{bank_id}")


@pytest.fixture
def bank(engine, tmp_path):
    """It has booked one transfer, and refused the notification of an equal one."""
    bank = BankByHand.in_folder(engine, tmp_path)
    bank.configure('book_by = "camt.054"')
    bank.receive("first.xml", notification("A"))
    bank.receive(FILE, notification("B"))
    yield bank
    bank.kept.close()


def test_file_is_booked_once_two_operators_agree_and_again_after_a_restore(bank, harness):
    execute(harness, RetryBankFile(file=FILE))
    bank.reader.read_new()
    assert bank.amounts() == [2_500]
    execute(harness, ReadBankFileAnyway(file=FILE, why="the bank shows both"))
    bank.reader.read_new()
    assert bank.amounts() == [2_500, 2_500]
    before = events(bank)
    bank.forget_everything()
    bank.restart()
    bank.reader.start()
    assert events(bank) == before
    bank.receive("third.xml", notification("C"))
    assert bank.amounts() == [2_500, 2_500]


def test_approval_does_not_cover_a_file_that_is_changed_afterwards(bank, harness):
    execute(harness, ReadBankFileAnyway(file=FILE, why="the bank shows both"))
    (bank.profile.folders.refused / FILE).write_bytes(notification("C"))
    bank.reader.read_new()
    assert bank.amounts() == [2_500]


def test_approver_of_an_added_file_is_warned_instead(bank, harness):
    assert "may book entries twice" in bank.add(harness, notification("C")).warning
    bank.read_added()
    assert bank.amounts() == [2_500, 2_500]


@pytest.mark.parametrize(("file", "refusal"), [("first.xml", "not a refused"), ("cut.xml", "another remedy")])
def test_other_files_cannot_be_read_anyway(bank, harness, file, refusal):
    bank.receive("cut.xml", statement("0", "0")[:-20])
    with pytest.raises(CommandFailed, match=refusal):
        execute(harness, ReadBankFileAnyway(file=file, why="x"))
