"""Three ways in which a payment file goes wrong, in a whole installation. Each seller is paid once."""

import pytest

from tests.recovery.connector_system import BY_TWO, SALES, Site
from tests.recovery.restored_system import database_time, replay
from tests.workflow_support import iso_files as iso
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.system import WORKERS, sql

pytestmark = pytest.mark.timeout(900)

EVIDENCE = ("--evidence", "the bank's letter")
# Longer than three business days, whatever the holidays.
AGE_FILE = """
    UPDATE connector.payment_files SET execution_day = execution_day - 10,
        handed_over_at = handed_over_at - interval '10 days', left_out_at = left_out_at - interval '10 days'
    WHERE message_id = %s
"""


@pytest.fixture
def site(postgres, broker, tmp_path):
    stay_within_one_day(300)
    site = Site(postgres, broker, tmp_path)
    try:
        site.open(statements="every_business_day = false")
        site.register_account()
        yield site
    finally:
        site.system.close()


def show(site, file):
    return site.system.holdfast_json("bank", "files", "show", file)


def await_file_in_out(site):
    query = "SELECT message_id FROM connector.payment_files WHERE out_name IS NOT NULL"
    [(file,)] = site.wait(lambda: sql(site.system, query), "a file waits in `out`")
    return file


def collect(site):
    site.files()
    query = "SELECT FROM connector.payment_files WHERE out_name IS NOT NULL"
    site.wait(lambda: not sql(site.system, query), "the connector has seen the file leave")


def leave_file_in_out(site):
    """The bank's client is down with 100.00 for `s-a`; return the command that cancels the file."""
    site.request("w-out", "s-a", 10_000)
    file = await_file_in_out(site)
    sql(site.system, AGE_FILE, file)
    return "bank", "files", "resolve", file, "--outcome", "cancel", *EVIDENCE


def pay_under_another_id(site):
    """The bank debits a file of 30.00 under another id; return the command that assigns the debit."""
    site.request("w-debited", "s-b", 3_000)
    file = await_file_in_out(site)
    collect(site)
    site.deliver(site.statement(("-30.00", {"batch": "THE-BANKS-OWN", "code": "PMNT/ICDT/ESCT"})))
    [debit] = site.wait(lambda: site.system.holdfast_json("suspense", "list"), "the debit is in suspense")
    assert [fit["file"] for fit in debit["files"]] == [file]
    return "suspense", "match-file", "sim", debit["statement_line"], "--file", file


def let_order_lapse(site):
    """The bank accepts 10.00 for `s-a`, and nobody signs; return the command that cancels the payment."""
    site.request("w-lapsed", "s-a", 1_000)
    file = await_file_in_out(site)
    # The bank has deleted the order, so it is not among the files that it executes.
    (site.disk / "out" / f"{file}.xml").unlink()
    collect(site)
    site.deliver(iso.status_report(file, "ACTC"))
    site.wait(lambda: show(site, file)["state"] == "answered", "the bank's answer is read")
    command = "bank", "files", "cancel", file, *EVIDENCE
    assert "may still pay it" in site.refuses(*command, *BY_TWO)
    sql(site.system, AGE_FILE, file)
    return command


# Each with the withdrawal, the event that ends it, and what the sellers have been paid by then.
CASES = {
    leave_file_in_out: ("w-out", "payout.failed", {"a": 0, "b": 0}),
    pay_under_another_id: ("w-debited", "payout.settled", {"a": 0, "b": 3_000}),
    let_order_lapse: ("w-lapsed", "payout.failed", {"a": 0, "b": 0}),
}


def await_end(site, withdrawal, event):
    site.shop.wait_for_event(event, withdrawal_id=withdrawal, timeout_s=120)
    query = """SELECT FROM withdrawals JOIN transfers AS t USING (payout_id)
               WHERE withdrawal_id = %s AND t.ended_at IS NOT NULL"""
    site.wait(lambda: sql(site.system, query, withdrawal), f"{withdrawal} has ended")


def test_each_seller_is_paid_once_after_three_files_went_wrong(site):
    for go_wrong, (withdrawal, event, _) in CASES.items():
        site.system.holdfast(*go_wrong(site), *BY_TWO)
        await_end(site, withdrawal, event)
    assert site.available() == {"s-a": SALES, "s-b": SALES - 3_000}
    site.check_books(a=0, b=3_000)
    site.check_day()


@pytest.mark.release
@pytest.mark.parametrize("restored_to", ["before the decision", "before the withdrawal"])
@pytest.mark.parametrize("go_wrong", CASES)
def test_operators_decision_on_a_payment_file_survives_a_restore(site, go_wrong, restored_to):
    withdrawal, event, paid = CASES[go_wrong]
    site.moment = database_time(site.postgres)
    command = go_wrong(site)
    if restored_to == "before the decision":
        site.moment = database_time(site.postgres)
    site.system.holdfast(*command, *BY_TWO)
    await_end(site, withdrawal, event)

    site.restore_database(stopping=WORKERS)
    site.start()
    site.await_findings()
    replay(site.system, site.moment)
    # A replayed withdrawal is a finding until its account has been compared with the lost payment's.
    replayed = "SELECT FROM withdrawals JOIN transfers USING (payout_id) WHERE withdrawal_id = %s"
    site.wait(lambda: sql(site.system, replayed, withdrawal), f"{withdrawal} has its transfer")
    site.await_findings()
    # The operators' action is lost, so payouts do not resume by themselves.
    site.system.holdfast("recover", "resume", *BY_TWO)
    # The timer of the next status check is lost too, and the overdue scan asks after an hour.
    sql(site.system, "UPDATE transfers SET touched_at = touched_at - interval '1 day' WHERE ended_at IS NULL")
    await_end(site, withdrawal, event)
    site.check_books(**paid)
    site.check_day()
