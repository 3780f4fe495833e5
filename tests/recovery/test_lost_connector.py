"""Real restores beside the ISO 20022 connector, and with its disk: each seller gets their sales, once."""

from datetime import timedelta

import pytest

from tests.recovery.connector_system import ACCOUNTS, BY_TWO, Site
from tests.recovery.restored_system import report
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.system import WORKERS, sql

pytestmark = pytest.mark.timeout(900)

EVERYTHING = (*WORKERS, "bank")
RESUME = ("recover", "resume", *BY_TWO)


@pytest.fixture
def site(postgres, broker, tmp_path):
    stay_within_one_day(300)
    site = Site(postgres, broker, tmp_path)
    yield site
    site.system.close()


def pay_both(site):
    """Return the requests of two payouts, each in a file of its own, and their statement."""
    requests = site.pay("w-1", "s-a", 20_000), site.pay("w-2", "s-b", 10_000)
    return requests, site.debits(site.files())


def await_settled(site, *withdrawals):
    for withdrawal in withdrawals:
        site.shop.wait_for_event("payout.settled", withdrawal_id=withdrawal, timeout_s=120)


@pytest.mark.parametrize(
    ("kept", "statement_comes", "shop"),
    [
        pytest.param(*case, marks=[] if case == ("backup", "before", "repeats") else [pytest.mark.release])
        for kept in ("backup", "copy")
        for comes in ("before", "after")
        for case in ((kept, comes, "repeats"), (kept, comes, "forgets"))
    ],
)
def test_after_a_lost_machine_each_seller_is_paid_once(site, kept, statement_comes, shop):
    system = site.open(with_copy=kept == "copy").system
    requests, statement = pay_both(site)
    if statement_comes == "before":
        site.deliver(statement)
        await_settled(site, "w-1", "w-2")
    site.restore_database(stopping=EVERYTHING)
    site.restore_folders(site.copy if kept == "copy" else site.folder / "backup" / "kept")
    site.rebuild_broker()
    if statement_comes == "before":
        # The bank sends again what the backup of `done` lacks.
        site.deliver(statement)
    site.start()

    if shop == "repeats":
        site.shop.publish(*requests)
        site.wait(lambda: len(sql(system, "SELECT 1 FROM transfers")) == 2, "both are accepted again")
    # The copy already shows the payments that the shop has not repeated.
    unknown = {"transfer_unknown_to_us": 2} if (kept, shop) == ("copy", "forgets") else {}
    site.await_findings(payments_in_doubt=1, **unknown)
    assert "in doubt" in site.refuses(*RESUME)
    if kept == "backup":
        site.confirm_list()
    else:
        site.confirm_figures()
    if shop == "forgets":
        site.await_findings(transfer_unknown_to_us=2)
        system.holdfast_of_the_owner(site.import_payout("w-1", "s-a"), site.import_payout("w-2", "s-b"))
    site.await_findings()
    system.holdfast(*RESUME)
    if statement_comes == "after":
        site.deliver(statement)
    await_settled(site, "w-1", "w-2")
    site.check_books(a=20_000, b=10_000)


@pytest.mark.release
@pytest.mark.parametrize("connector", ["keeps running", "is restarted"])
def test_payouts_resume_without_the_banks_list_only_if_the_connector_keeps_running(site, connector):
    system = site.open().system
    _, statement = pay_both(site)
    site.restore_database()
    if connector == "is restarted":
        site.connector.kill()
    site.start()
    if connector == "is restarted":
        site.await_findings(payments_in_doubt=1)
        site.confirm_figures()
    site.wait(lambda: sql(system, "SELECT ended_by FROM forgotten") == [("holdfast",)], "payouts resume")
    site.deliver(statement)
    await_settled(site, "w-1", "w-2")
    site.check_books(a=20_000, b=10_000)


@pytest.mark.release
def test_payouts_stay_stopped_after_a_replay_if_the_connectors_folder_is_outdated(site):
    """
    The database and the connector's folder are restored from backups, while the broker survives
    with the statement's debits. Payouts resume once operators confirm the bank's list of payments.
    """
    system = site.open().system
    _, statement = pay_both(site)
    site.deliver(statement)
    await_settled(site, "w-1", "w-2")
    site.restore_database(stopping=EVERYTHING)
    site.restore_folders(site.folder / "backup" / "kept")
    site.deliver(statement)
    site.start()
    # Longer than the payout worker needs to resume by itself.
    waited = "SELECT state FROM forgotten WHERE replayed_at < clock_timestamp() - interval '35 seconds'"
    assert site.wait(lambda: sql(system, waited), "the replay is long over") == [("replayed",)]
    site.await_findings(payments_in_doubt=1)
    site.confirm_list()
    site.wait(lambda: sql(system, "SELECT ended_by FROM forgotten") == [("holdfast",)], "payouts resume")
    site.check_books(a=20_000, b=10_000)


@pytest.mark.release
def test_declaring_data_loss_after_restoring_a_machine_snapshot_pays_each_seller_once(site):
    system = site.open().system
    requests, statement = pay_both(site)
    site.restore_database(stopping=EVERYTHING)
    site.restore_folders(site.folder / "backup" / "kept")
    site.rebuild_broker()
    # As in a snapshot, the database shows no loss: a relay finds nothing to compare.
    sql(system, "DELETE FROM high_water_marks")
    since = (site.moment - timedelta(seconds=1)).isoformat()
    system.holdfast_of_the_owner(("recover", "declare", "--since", since, "--why", "a snapshot"))
    site.start()
    site.shop.publish(requests[0])
    site.wait(lambda: sql(system, "SELECT 1 FROM transfers"), "one is accepted again")
    site.await_findings(payments_in_doubt=1)
    assert "in doubt" in site.refuses(*site.import_payout("w-2", "s-b"))
    site.confirm_list()
    site.await_findings(transfer_unknown_to_us=1)
    system.holdfast_of_the_owner(site.import_payout("w-2", "s-b"))
    site.await_findings()
    system.holdfast(*RESUME)
    site.deliver(statement)
    await_settled(site, "w-1", "w-2")
    site.check_books(a=20_000, b=10_000)


@pytest.mark.release
def test_lost_payout_does_not_settle_a_withdrawal_that_reuses_its_id(site):
    system = site.open().system
    shop = site.shop
    site.pay("w-1", "s-a", 90_000)
    site.deliver(site.debits(site.files()))
    await_settled(site, "w-1")
    site.restore_database()
    site.rebuild_broker()
    site.request("w-1", "s-b", 90_000)
    site.start()
    site.await_findings(transfer_to_another_account=1)
    site.wait(
        lambda: sql(system, "SELECT 1 FROM transfers WHERE doubted_at IS NOT NULL"), "it can be resolved"
    )
    assert "another account" in site.refuses("payouts", "resume", "--why", "restored")

    [(debit,)] = site.wait(lambda: sql(system, "SELECT statement_line FROM bank_debits"), "its debit")
    system.holdfast_of_the_owner(
        ("clawback", "add", "--shop", shop.id, "--seller", "s-a", "--amount", "900.00 EUR", *BY_TWO),
        ("withdrawal", "resolve", shop.id, "w-1", "--not-paid", "--evidence", "the file", *BY_TWO),
        ("book", "write-off", "sim", debit, *BY_TWO),
    )
    shop.wait_for_event("payout.failed", withdrawal_id="w-1", seller_id="s-b")
    site.await_findings()
    system.holdfast_of_the_owner(RESUME, ("payouts", "resume", "--why", "restored"))
    site.check_books(a=90_000, b=0)
    assert shop.count_received("payout.settled", withdrawal_id="w-1") == 0


@pytest.mark.release
def test_lost_payout_with_an_unknown_withdrawal_id_is_charged_to_its_seller(site):
    """
    The withdrawal id can be unknown if the seller withdrew on the seller page and the shop had not
    fetched that event before the restore.
    """
    system = site.open(with_copy=True).system
    shop = site.shop
    site.pay("w-1", "s-a", 20_000)
    statement = site.debits(site.files())
    site.restore_database(stopping=EVERYTHING)
    site.restore_folders(site.copy)
    site.rebuild_broker()
    site.start()
    site.confirm_figures()
    site.await_findings(transfer_unknown_to_us=1)
    [[finding]] = report(system)[1].values()
    transfer = finding["subject"]
    [file] = [path.read_text() for path in (site.disk / "kept").glob("*.xml") if transfer in path.read_text()]
    assert ACCOUNTS["s-a"] in file

    by_transfer = ("recover", "import", "payout", "--shop", shop.id, "--transfer", transfer, *BY_TWO)
    assert "does not have the account" in site.refuses(*by_transfer, "--seller", "s-b")
    system.holdfast_of_the_owner((*by_transfer, "--seller", "s-a"))
    site.await_findings()
    system.holdfast(*RESUME)
    site.deliver(statement)
    await_settled(site, f"imported-{transfer}")
    site.check_books(a=20_000, b=0)
