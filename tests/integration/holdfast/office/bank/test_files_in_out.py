"""An uncollected payment file is removed from the folder `out` before it is cancelled or resent."""

import pytest

from holdfast.office.bank.todo import BANK_FILES
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support.iso_connector import die

WAITS = "still waits in the folder `out`"
CRASH_POINTS = ("resolution: withdrawn", "resolution: recorded")


@pytest.fixture
def file(market):
    """A file with 100.00 for `s-a`, which has been in `out` for more than a day."""
    file = market.withdraw(a=10_000)
    market.end_days(2)
    return file


def resolve(file, outcome):
    return "bank", "files", "resolve", file, "--outcome", outcome, *EVIDENCE


def back_up_journal(market):
    query = "SELECT CAST(jsonb_agg(saved) AS text) FROM connector.{} AS saved"
    return {table: market.harness.value(query.format(table)) for table in ("payment_files", "transfers")}


def restore_journal(market, backup):
    for table in reversed(backup):
        market.harness.execute(f"DELETE FROM connector.{table}")
    for table, rows in backup.items():
        saved = f"jsonb_populate_recordset(CAST(NULL AS connector.{table}), CAST(:rows AS jsonb))"
        insert = f"INSERT INTO connector.{table} OVERRIDING SYSTEM VALUE SELECT * FROM {saved}"
        market.harness.execute(insert, rows=rows)


def test_cancelled_file_is_not_paid_when_the_bank_client_resumes(market, file):
    market.succeed(*resolve(file, "cancel"))
    market.run_connector()
    assert market.available()["a"] == SALES

    market.withdraw(a=10_000)
    market.run_client()
    assert market.paid()["a"] == 10_000
    assert market.available()["a"] == SALES - 10_000
    assert [*market.connector.profile.folders.out.iterdir()] == []


@pytest.mark.parametrize("outcome", ["cancel", "resend"])
def test_file_is_removed_under_its_old_name_after_a_profile_change(market, file, outcome):
    folders = market.connector.profile.folders
    market.connector.restart(folders=folders.model_copy(update={"name": "new-{message_id}.xml"}))
    market.succeed(*resolve(file, outcome))
    market.run_connector()
    market.run_client()
    assert market.paid()["a"] == SALES - market.available()["a"]
    assert market.paid()["a"] == (10_000 if outcome == "resend" else 0)


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("outcome", ["cancel", "resend"])
@pytest.mark.parametrize("collected", ["before the approval", "unnoticed before the approval", "after it"])
def test_cancel_or_resend_does_nothing_if_the_file_is_collected_first(market, file, outcome, collected):
    [path] = market.connector.out()
    proposal = market.propose(*resolve(file, outcome))
    if collected != "after it":
        path.unlink()
    if collected == "before the approval":
        market.run_connector()
    approved = market.approve(proposal)
    path.unlink(missing_ok=True)
    market.run_connector()

    assert market.connector.out() == []
    assert market.transfer_states(file) == ["submitted"]
    assert market.available()["a"] == SALES - 10_000
    shown = market.cli("bank", "files", "show", file).out
    assert "ask the bank again" in (approved.err if collected == "before the approval" else shown)


@pytest.mark.parametrize("outcome", ["cancel", "resend"])
def test_cancel_or_resend_survives_a_restore_of_an_older_journal(market, file, outcome):
    backup = back_up_journal(market)
    market.succeed(*resolve(file, outcome))
    market.connector.writer.start()
    restore_journal(market, backup)
    market.restart_connector()
    market.run_connector()
    market.run_client()
    assert market.paid()["a"] == SALES - market.available()["a"]
    assert market.paid()["a"] == (10_000 if outcome == "resend" else 0)


def test_collected_file_can_be_cancelled_with_a_warning(market, file):
    market.run_client()
    result = market.succeed(*resolve(file, "cancel"))
    market.run_connector()
    assert "may still be on its way" in result.err
    assert market.available()["a"] == SALES


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("loses_journal", [False, True])
@pytest.mark.parametrize("outcome", ["cancel", "resend"])
@pytest.mark.parametrize("crash_point", CRASH_POINTS)
def test_crash_during_cancel_or_resend_pays_the_seller_at_most_once(
    market, file, crash_point, outcome, loses_journal
):
    market.succeed(*resolve(file, outcome))
    assert die(market.connector, crash_point, market.write)
    market.restart_connector(loses_journal=loses_journal)
    market.run_connector()
    if loses_journal and crash_point == "resolution: withdrawn":
        # The decision is lost, and the file is not at the bank.
        assert WAITS in market.cli("bank", "files", "show", file).out
        market.end_days(2)
        market.succeed(*resolve(file, outcome))
        market.run_connector()
    market.run_client()

    paid_minor = 10_000 if outcome == "resend" else 0
    assert market.paid()["a"] == paid_minor
    assert market.available()["a"] == SALES - paid_minor
    assert [*market.connector.profile.folders.out.iterdir()] == []


def test_file_cancelled_by_version_0_11_is_removed_at_startup(market, file):
    [path] = market.connector.out()
    content = path.read_bytes()
    market.succeed(*resolve(file, "cancel"))
    market.run_connector()
    # That release's connector leaves it there.
    path.write_bytes(content)
    market.restart_connector()

    market.withdraw(a=10_000)
    market.run_client()
    assert market.paid()["a"] == 10_000
    assert market.available()["a"] == SALES - 10_000


def test_cancellation_waits_while_the_out_folder_is_not_mounted(market, file, tmp_path):
    out = market.connector.profile.folders.out
    out.rename(tmp_path / "unmounted")
    market.succeed(*resolve(file, "cancel"))
    market.run_connector()
    assert market.transfer_states(file) == ["submitted"]

    (tmp_path / "unmounted").rename(out)
    market.run_connector()
    market.run_client()
    assert market.paid()["a"] == 0
    assert market.available()["a"] == SALES


def test_waiting_file_is_shown_until_the_client_collects_it(market, file):
    [payment] = market.payments(file)
    query = "SELECT withdrawal_id FROM withdrawals JOIN transfers USING (payout_id) WHERE end_to_end_id = :id"
    withdrawal = market.harness.value(query, id=payment)

    def read_views():
        return (
            market.cli("bank", "files", "show", file).out,
            market.cli("trace", "--shop", market.shop.id, "--withdrawal", withdrawal, "--json").out,
            market.cli("trace", "--transfer", payment).out,
            " ".join(case.detail for case in market.to_do(BANK_FILES)),
        )

    for view in read_views():
        assert WAITS in view
        assert "bank accepted" not in view
    market.run_client()
    for view in read_views():
        assert WAITS not in view


@pytest.mark.parametrize("names", ["the file", "the payment"])
def test_debit_of_a_cancelled_file_is_booked_as_paid_late(market, file, names):
    market.run_client()
    market.succeed(*resolve(file, "cancel"))
    market.run_connector()
    market.withdraw(a=SALES)
    ids = {"batch": file} if names == "the file" else {"end_to_end_id": market.payments(file)[0]}
    day = market.end_day(debit(10_000, **ids))

    assert market.transfer_states(file) == ["settled"]
    assert market.available()["a"] == -10_000
    assert market.reconciles(day)
