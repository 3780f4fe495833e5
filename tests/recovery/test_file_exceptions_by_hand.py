"""Two ordinary exceptions of banking by hand, in Chromium with real processes. Each loses the machine."""

import re
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from banks.calendars import is_target_holiday
from banks.iso20022.formats.pain001 import with_execution_day
from tests.console import banking_by_hand as steps
from tests.console.browser import chromium
from tests.recovery.by_hand_site import site
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.system import sql

__all__ = ["site"]

pytestmark = [pytest.mark.timeout(1_800), pytest.mark.release]

ISSUED = "PMNT/ICDT/ESCT"


@pytest.fixture
def open_tab():
    stay_within_one_day(600)
    with chromium() as open_tab:
        yield open_tab


def last_business_days():
    today = datetime.now(UTC).date()
    past = [today - timedelta(days=age) for age in range(9, 0, -1)]
    return [day for day in past if day.weekday() < 5 and not is_target_holiday(day)][-2:]


def statement(number, day, opening, closing, *entries):
    return iso.statement(entries, opening, closing, day=day, sequence=number, message_id=f"M-{number}")


def debit(amount, file, day):
    return iso.Entry(amount, "DBIT", day=day, batch=file, code=ISSUED, payer="", servicer_reference="R-9")


def fund(site, operators, day):
    """Buyers pay 100.00 for each seller."""
    credits_ = [
        iso.Entry("100.00", day=day, text=[site.sell(f"o-{number}", f"s-{number}", 10_000)])
        for number in (1, 2)
    ]
    operators.add(statement(1, day, "0.00", "200.00", *credits_))
    site.wait_for_event("hold.released", order_id="o-1")
    site.wait_for_event("hold.released", order_id="o-2")


def take_on(site, operators, day):
    """Take the payments, and make their file one of an earlier day; return its id and content."""
    file, content = operators.take()
    content = with_execution_day(content, day)
    for path in site.kept_copies(file):
        path.write_bytes(content)
    query = "UPDATE connector.payment_files SET execution_day = %s, created_at = %s WHERE message_id = %s"
    sql(site.system, query, day, day, file)
    return file, content


def restore(site, open_tab, total):
    """The bank has received one file today."""
    site.lose_the_machine()
    site.restore()
    operators = steps.Operators(open_tab, site.ada, site.ben, inspects=True)
    operators.confirm_received_files(1, total)
    site.end_the_data_loss()
    # The timers of the next status checks are lost too, and the overdue scan asks after an hour.
    sql(site.system, "UPDATE transfers SET touched_at = touched_at - interval '1 day' WHERE ended_at IS NULL")
    return operators


def wait_for_transfers(site, *expected):
    def find_transfers():
        query = """SELECT w.amount_minor, t.state FROM withdrawals AS w JOIN transfers AS t USING (payout_id)
                   ORDER BY w.amount_minor"""
        return sql(site.system, query)

    wait_until(
        lambda: find_transfers() == [*expected], "the transfers end", log=find_transfers, timeout_s=180
    )


def test_signer_removes_one_payment(site, open_tab):
    funded_on, paid_on = last_business_days()
    operators = steps.Operators(open_tab, site.ada, site.ben, inspects=True)
    ada = operators.ada
    fund(site, operators, funded_on)
    left_out_id = site.withdraw("s-1", 1_000)
    site.withdraw("s-2", 2_000)
    site.withdraw("s-2", 4_000)
    operators.wait_for_payments("3 payments, in all 70.00 EUR")
    file, _ = take_on(site, operators, paid_on)
    operators.add(statement(2, paid_on, "200.00", "140.00", debit("60.00", file, paid_on)))
    operators.wait_for_text("/suspense", "The debit names this file")
    expect(ada.get_by_role("link", name="Book as a charge")).to_have_count(0)
    operators.check_screen(ada, "left-out-suspense")
    site.back_up()

    ada.get_by_role("link", name="Open the file").click()
    operators.check_screen(ada, "left-out-file")
    ada.get_by_role("button", name="Tick the payments that were left out").click()
    ada.get_by_role("row").filter(has_text=steps.FIRST_ACCOUNT).get_by_role("checkbox").check()
    ada.get_by_label("Evidence").fill("Deleted in the online banking")
    operators.check_screen(ada, "left-out-ticks")
    operators.confirm("The name did not match")
    operators.open_proposal()
    operators.check_screen(operators.ben, "left-out-proposal")
    with operators.ben.context.expect_page() as opened:
        operators.ben.get_by_role("button", name="Show the payees").click()
    expect(opened.value.get_by_role("row").filter(has_text="Left out")).to_contain_text(steps.FIRST_ACCOUNT)
    operators.check_screen(opened.value, "left-out-payees")
    operators.approve()
    site.wait_for_event("payout.failed", withdrawal_id=left_out_id)
    ended = ((1_000, "failed"), (2_000, "settled"), (4_000, "settled"))
    wait_for_transfers(site, *ended)
    site.check_books(operators, paid_on)
    assert site.count("payout_pauses") == 0

    operators = restore(site, open_tab, "70.00 EUR")
    wait_for_transfers(site, *ended)
    operators.wait_for_text(f"/bank/file?id={file}", "The bank has paid 2 of this file's 3 payments")
    operators.check_screen(operators.ada, "left-out-done")
    operators.wait_for_text("/bank", "No payment waits to be taken.")
    site.check_books(operators, paid_on)


def test_file_is_a_day_old(site, open_tab):
    funded_on, missed_on = last_business_days()
    operators = steps.Operators(open_tab, site.ada, site.ben, inspects=True)
    ada = operators.ada
    fund(site, operators, funded_on)
    site.withdraw("s-1", 4_000)
    operators.wait_for_payments("1 payment, in all 40.00 EUR")
    file, stale = take_on(site, operators, missed_on)
    operators.add(statement(2, missed_on, "200.00", "200.00"))
    operators.wait_for_text("/bank", "0 lines booked")
    site.back_up()

    operators.wait_for_text(f"/bank/file?id={file}", f"Its execution day, {missed_on}, has passed.")
    operators.check_screen(ada, "late-file")
    ada.get_by_role("link", name="Resolve").click()
    ada.get_by_label("Outcome").select_option("resend")
    ada.get_by_label("Evidence").fill("The bank refuses the day")
    operators.confirm("Ben was ill")
    operators.open_proposal()
    operators.check_screen(operators.ben, "late-proposal")
    operators.approve()
    operators.wait_for_payments("1 payment, in all 40.00 EUR")
    again, content = operators.take()
    [(fresh_day,)] = sql(site.system, "SELECT execution_day FROM connector.payment_files")
    assert again == file
    assert fresh_day > missed_on
    assert content == with_execution_day(stale, fresh_day)
    operators.check_before_signing(file, steps.FIRST_ACCOUNT)

    operators = restore(site, open_tab, "40.00 EUR")
    operators.wait_for_text("/bank", "No payment waits to be taken.")
    assert sql(site.system, "SELECT execution_day FROM connector.payment_files") == [(fresh_day,)]
    today = datetime.now(UTC).date()
    operators.add(statement(3, today, "200.00", "160.00", debit("40.00", file, today)))
    wait_for_transfers(site, (4_000, "settled"))
    operators.wait_for_text(f"/bank/file?id={file}", re.compile("The bank has paid this file"))
    operators.check_screen(operators.ada, "paid-file")
    site.check_books(operators, today)
