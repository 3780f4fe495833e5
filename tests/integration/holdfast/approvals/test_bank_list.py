"""Operators end the doubt after a data loss, in the console and with a proposal of the previous release."""

import pytest

from tests.integration.holdfast.console.office import text_of, value_of

FORM = "/actions/bank-files-confirm"
FILE = "HFNR6JLFHCQEWMJW"
LISTED = f"file,end_to_end_id,amount,currency,account\n{FILE},{'a' * 32},200.00,EUR,12345678\n"
TYPED = {"none_in_transit": "on", "file_count": "1", "totals": "200.00 EUR", "evidence": "x", "why": "x"}


@pytest.fixture(autouse=True)
def _payments_in_doubt(staff):
    staff.harness.execute("INSERT INTO connector.journal (bank_id) VALUES ('sim')")
    staff.harness.execute("""
        INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, server)
        VALUES (gen_random_uuid(), '2026-11-23 14:05Z', now(), '{}')
    """)
    yield
    staff.harness.execute("TRUNCATE forgotten, connector.journal, connector.loss_checks")


def find_listed_files(staff):
    query = "SELECT jsonb_array_elements(listed) ->> 'message_id' FROM connector.loss_checks"
    return [name for (name,) in staff.harness.execute(query)]


def test_console_asks_for_the_missing_files_payments(staff):
    ada = staff.browser(staff.ada)
    assert "Confirm the bank's list" in ada.read("/todo?kind=data_loss")
    assert "All files received since 2026-11-23 00:00 UTC" in ada.read(FORM)
    refusal = text_of(ada.run(FORM, **TYPED))
    assert "1 file for 200.00 EUR since 2026-11-23 00:00 UTC, but Holdfast knows 0 files" in refusal
    assert "each missing file in “Payments of missing files”" in refusal

    review = ada.post(FORM, data=TYPED | {"csrf": ada.csrf}, files={"received": ("received.csv", LISTED)})
    ada.submit("/confirm", token=value_of(review, "token"))
    number = staff.harness.value("SELECT max(proposal_id) FROM proposals")
    ben = staff.browser(staff.ben)
    proposal = ben.read(f"/proposal?id={number}")
    assert "Files received since 2026-11-23 00:00 UTC" in proposal
    assert f"Entered file {FILE} 200.00 EUR" in proposal
    assert find_listed_files(staff) == []
    ben.approve(number, staff.ben.password)
    assert find_listed_files(staff) == [FILE]
    assert "Confirm the bank's list" not in ada.read("/todo?kind=data_loss")


def test_proposal_of_release_0_13_has_the_whole_list_and_no_figures(staff):
    command = ("bank", "files", "confirm", "--list", "-", "--evidence", "a letter")
    assert "--none-in-transit" in staff.run(staff.ada, *command, stdin=LISTED).err
    figures = ("--none-in-transit", "--count", "1", "--total", "200.00 EUR")
    number, approval = staff.propose(staff.ada, *command, *figures, stdin=LISTED)
    staff.harness.execute(
        "UPDATE proposals SET content = content - 'none_in_transit' - 'file_count' - 'totals',"
        " effect = effect #- '{0,details,period}'"
        " WHERE proposal_id = :id",
        id=number,
    )
    assert FILE in staff.browser(staff.ben).read(f"/proposal?id={number}")
    approved = staff.run_printed(staff.ben, approval)
    assert approved.exit_code == 0, approved.err
    assert find_listed_files(staff) == [FILE]
