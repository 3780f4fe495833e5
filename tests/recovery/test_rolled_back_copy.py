"""The copy of `kept` is restored from a storage that was rolled back. Each seller is still paid once."""

import shutil

import pytest

from tests.recovery.connector_system import ACCOUNTS, BY_TWO, Site
from tests.recovery.restored_system import database_time
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.system import WORKERS, sql

pytestmark = pytest.mark.timeout(900)

PAYOUT = 20_000


@pytest.fixture
def site(postgres, broker, tmp_path):
    stay_within_one_day(300)
    site = Site(postgres, broker, tmp_path)
    try:
        site.open(with_copy=True, statements="every_business_day = false")
        site.register_account()
        yield site
    finally:
        site.system.close()


def pay_after_a_snapshot(site):
    """Pay each seller 200.00, and roll the storage back to when only `w-1` waited; return `w-2`'s request."""
    system = site.system
    system.holdfast("payouts", "pause", "--why", "so that one waits")
    site.request("w-1", "s-a", PAYOUT)
    site.wait(lambda: sql(system, "SELECT FROM transfers"), "w-1 waits")
    site.wait((site.copy / ".id").exists, "the copy has begun")
    shutil.copytree(site.copy, site.folder / "snapshot")
    site.moment = database_time(site.postgres)
    system.holdfast("payouts", "resume", "--why", "the snapshot is taken")
    site.wait(site.files, "the bank has w-1")
    return site.pay("w-2", "s-b", PAYOUT)


def declare_loss(site):
    since = site.moment.isoformat()
    site.system.holdfast_of_the_owner(("recover", "declare", "--since", since, "--why", "restored"))


def restore_from_the_snapshot(site):
    """Restore as `holdfast-machine restore` does."""
    site.restore_database(stopping=(*WORKERS, "bank"))
    shutil.rmtree(site.copy)
    shutil.copytree(site.folder / "snapshot", site.copy)
    site.restore_folders(site.copy)
    site.rebuild_broker()
    declare_loss(site)
    site.start()
    site.await_findings(payments_in_doubt=1)


def write_single_debits(site):
    payments = [payment for file in site.files() for payment in file.payments]
    details = [{"end_to_end_id": payment.end_to_end_id, "code": "PMNT/ICDT/ESCT"} for payment in payments]
    return site.statement(*(("-200.00", of_payment) for of_payment in details))


def write_batch_debits(site):
    return site.debits(site.files())


def assign_debits(site):
    """Assign the debits in suspense, which are alike, to the two files."""
    debits = sql(site.system, "SELECT statement_line, end_to_end_id FROM bank_debits")
    files = {file.payments[0].end_to_end_id: file.message_id for file in site.files()}
    for line, end_to_end_id in debits:
        file = files.pop(end_to_end_id or next(iter(files)))
        site.system.holdfast("suspense", "match-file", "sim", line, "--file", file, *BY_TWO)


def resume_and_check(site):
    site.await_findings()
    site.system.holdfast_of_the_owner(("recover", "resume", *BY_TWO), ("payouts", "resume", "--why", "known"))
    for withdrawal in ("w-1", "w-2"):
        site.shop.wait_for_event("payout.settled", withdrawal_id=withdrawal, timeout_s=120)
    assert site.paid() == dict.fromkeys(ACCOUNTS, PAYOUT)
    site.check_books(a=PAYOUT, b=PAYOUT)
    site.check_day()


@pytest.mark.release
def test_banks_figures_reveal_the_rollback_and_each_seller_is_paid_once(site):
    request = pay_after_a_snapshot(site)
    statement = write_batch_debits(site)
    restore_from_the_snapshot(site)
    site.deliver(statement)
    refusal = site.refuses(*site.confirm_command(*site.figures_of_the_bank()))
    assert "2 files for 400.00 EUR" in refusal

    site.confirm_list()
    site.await_findings(transfer_unknown_to_us=1)
    site.shop.publish(request)
    resume_and_check(site)


def test_debits_reveal_wrong_figures_and_each_seller_is_paid_once(site):
    request = pay_after_a_snapshot(site)
    statement = write_single_debits(site)
    restore_from_the_snapshot(site)
    site.system.holdfast(*site.confirm_command("--count", "0"))
    site.shop.publish(request)
    site.deliver(statement)
    site.wait(lambda: len(sql(site.system, "SELECT FROM bank_debits")) == 2, "both debits are in suspense")
    site.await_findings(debit_without_payment=2)

    site.confirm_list()
    site.await_findings()
    assign_debits(site)
    resume_and_check(site)


@pytest.mark.release
def test_debits_reveal_an_undeclared_rollback_and_each_seller_is_paid_once(site):
    system = site.system
    request = pay_after_a_snapshot(site)
    statement = write_batch_debits(site)
    site.restore_database(stopping=(*WORKERS, "bank"))
    site.restore_folders(site.folder / "snapshot")
    site.rebuild_broker()
    # As in a snapshot of the whole machine, nothing shows a loss.
    sql(system, "DELETE FROM high_water_marks")
    site.start_processes()
    site.deliver(statement)
    site.wait(lambda: len(sql(system, "SELECT FROM bank_debits")) == 2, "both debits are in suspense")
    assert sql(system, "SELECT FROM forgotten") == []

    system.holdfast("payouts", "resume", "--why", "the snapshot's own pause")
    site.wait(lambda: sql(system, "SELECT FROM payout_pauses"), "the debits pause payouts")
    assert "which Holdfast has not sent" in system.holdfast("payouts", "status")

    declare_loss(site)
    site.confirm_list()
    site.await_findings(transfer_unknown_to_us=1)
    site.shop.publish(request)
    assign_debits(site)
    resume_and_check(site)
