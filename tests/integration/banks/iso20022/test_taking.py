"""
With manual banking, each payment is in at most one downloaded file, despite crashes and restores.

A take is an operator's download of the waiting payments, for upload to online banking.
"""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from sqlalchemy.exc import ProgrammingError

from accounting.actions.context import CommandSession, ExecutedProposal
from accounting.actions.disclosure import ReplyKey
from accounting.errors import BadUsage, CommandFailed
from banks.iso20022.by_hand import check_start_by_hand
from banks.iso20022.payments.take_store import find_taken_file, find_waiting_payments
from banks.iso20022.server import watch_journal
from banks.iso20022.transport.upload_stages import Resolution, UploadStage
from banks.startup_errors import CannotStart
from holdfast.office.bank.files.take_commands import ShowPayees, TakePayments
from infra import failpoints
from infra.postgres.roles import GRANTS, grant_roles, role_name
from infra.settings import Settings
from tests.integration.banks.iso20022.connector_process import START_SECONDS, environment, running
from tests.integration.banks.iso20022.journal_backups import back_up, restore
from tests.workflow_support import iso_files as iso
from tests.workflow_support.commands import execute
from tests.workflow_support.iso_connector import die, shown
from tests.workflow_support.takes import (
    PROFILE_BY_HAND,
    TAKE_PLACES,
    answering,
    ask,
    downloads,
    payments_in,
    problem_of,
    resolve,
    switch,
    take,
    unknown_files,
)

__all__ = ["environment", "running"]

PLACES = ["payments: decided", "payments: kept", "payments: noted", *TAKE_PLACES, "payments: submitted"]
UPLOAD_PLACES = [
    f"payments: {place}"
    for place in ("decided", "kept", "noted", "started", "prepared", "uploaded", "released", "submitted")
]


@pytest.fixture
def connector(connector):
    switch(connector, by_hand=True)
    yield connector
    connector.execute("DELETE FROM payout_pauses; DELETE FROM forgotten; DELETE FROM connector.calendars")


def take_what_waits(harness, connector, operator="ben"):
    connector.write()
    with connector.engine.connect() as connection:
        is_waiting = find_waiting_payments(connection) is not None
    return take(harness, connector, operator) if is_waiting else []


def objections(connector, file):
    with connector.engine.connect() as connection:
        return find_taken_file(connection, file).objections


def lose_data(connector):
    connector.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), now(), '{}')"
    )


def pause(connector):
    connector.execute("INSERT INTO payout_pauses (shop_id, paused_by, reason) VALUES ('*', 'sam', 'fraud')")


def test_no_payment_file_is_written_until_an_operator_requests_one(connector):
    switch(connector, by_hand=True, at_most=1)
    connector.pay("w-1")
    connector.writer.write_due(datetime.now(UTC) + timedelta(days=9))
    assert connector.kept.names() == set()
    assert connector.query("SELECT message_id FROM connector.payment_files") == []


def test_download_splits_waiting_payments_by_the_limit_per_file(connector, harness):
    switch(connector, by_hand=True, at_most=2)
    names = [f"w-{number}" for number in range(5)]
    for name in names:
        connector.pay(name)
    files = take(harness, connector)
    assert sorted(file.taken.payments for file in files) == [1, 2, 2]
    assert payments_in(files) == names
    assert connector.out() == []
    for file in files:
        assert file.content == connector.kept.path(file.taken.file).read_text()
        assert file.name == f"{file.taken.file}.xml"


def test_archive_and_action_log_record_who_downloaded_a_file(connector, harness):
    connector.pay("w-1", 4_000)
    [download] = take(harness, connector, "ben")
    file = download.taken.file
    [logged] = harness.execute("SELECT * FROM operator_actions WHERE subject = :file", file=file)
    assert connector.kept.find_upload(file).taken_by == "ben"
    assert logged.operator == "ben"
    assert logged.action == "bank_file_taken"
    assert logged.details == {"payments": 1, "amount": 4_000, "currency": "EUR"}
    assert shown(connector, file)["state"] == "taken"


def test_only_one_of_two_concurrent_downloads_gets_the_payments(connector, harness):
    connector.pay("w-1")
    connector.pay("w-2")
    with ThreadPoolExecutor(2) as threads:
        takes = [*threads.map(lambda operator: ask(harness, operator), ("ada", "ben"))]
    with answering(connector):
        for sent in takes:
            sent.wait(harness.engine)
    assert sorted(payments_in(downloads(harness, sent)) for sent in takes) == [[], ["w-1", "w-2"]]


def test_downloaded_files_accounts_are_never_stored_or_logged_in_plaintext(
    connector, harness, capsys, caplog
):
    connector.pay("w-1")
    [download] = take(harness, connector)
    ask(harness, "ben", ShowPayees(file=download.taken.file))
    connector.write()
    actions = connector.query("SELECT CAST(a AS text) FROM operator_actions AS a")
    stored = json.dumps([back_up(connector), actions])
    assert iso.BUYERS in download.content
    assert iso.BUYERS not in stored
    assert iso.BUYERS not in "".join(capsys.readouterr()) + caplog.text


@pytest.mark.parametrize(("stop", "message"), [(pause, "payouts are paused"), (lose_data, "lost data")])
def test_download_is_refused_during_a_pause_or_a_data_loss(connector, harness, stop, message):
    connector.pay("w-1")
    stop(connector)
    with pytest.raises(CommandFailed, match=message):
        ask(harness)


@pytest.mark.parametrize("stop", [pause, lose_data])
def test_download_request_from_before_a_payout_stop_never_gets_a_file(connector, harness, stop):
    connector.pay("w-1")
    sent = ask(harness)
    stop(connector)
    connector.write()
    connector.execute("DELETE FROM payout_pauses; DELETE FROM forgotten")
    connector.write()
    assert downloads(harness, sent) == []
    assert connector.kept.names() == set()


def test_payment_download_is_refused_unless_the_profile_enables_manual_banking(connector, harness):
    switch(connector, by_hand=False)
    connector.pay("w-1")
    with pytest.raises(CommandFailed, match=r"does not set `bank\.by_hand`"):
        ask(harness)


@pytest.mark.parametrize("reply_key", ["", "short", "A" * 43])
def test_download_with_an_unusable_reply_key_is_refused(connector, harness, reply_key):
    connector.pay("w-1")
    with pytest.raises(BadUsage, match="not an X25519 public key"):
        execute(harness, TakePayments(reply_key=reply_key))


def test_download_with_another_requests_reply_key_is_refused(connector, harness):
    connector.pay("w-1")
    sent = ask(harness)
    with pytest.raises(BadUsage, match="another request has used it"):
        execute(harness, TakePayments(reply_key=sent.key.public), operator="ben")


def age_requests(connector, seconds):
    connector.execute(
        f"UPDATE connector.file_requests SET requested_at = requested_at - interval '{seconds} seconds'"
    )


def test_download_request_expires_after_a_minute(connector, harness):
    connector.pay("w-1")
    sent = ask(harness)
    age_requests(connector, 61)
    connector.write()
    assert "lapsed" in problem_of(harness, sent)
    assert connector.kept.names() == set()


def test_file_whose_request_expires_during_copying_goes_to_the_next_download(connector, harness, monkeypatch):
    connector.pay("w-1")
    sent = ask(harness)
    with monkeypatch.context() as slow:
        slow.setattr("banks.iso20022.payments.uploading.seal_reply", lambda *_: age_requests(connector, 61))
        connector.write()
    assert "lapsed" in problem_of(harness, sent)
    assert downloads(harness, sent) == []
    assert payments_in(take(harness, connector, "ben")) == ["w-1"]


@pytest.mark.parametrize("cause", ["a minute", "a restore"])
def test_download_request_expires_while_queued_for_approvals(connector, harness, cause):
    connector.pay("w-1")
    proposed_at = harness.value("SELECT now()") - timedelta(seconds=61 if cause == "a minute" else 0)
    if cause == "a restore":
        lose_data(connector)
        connector.execute("UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'ada'")
    command = TakePayments(reply_key=ReplyKey().public)
    queued = ExecutedProposal(1, "ada", proposed_at)
    session = CommandSession(
        harness.engine, Settings.model_construct(), command.policy, why="", operator="ada", request=queued
    )
    with pytest.raises(CommandFailed, match="has lapsed"):
        command.run(session)


def test_download_request_missing_from_the_action_log_gets_no_file(connector, harness):
    connector.pay("w-1")
    sent = ask(harness)
    connector.execute("UPDATE connector.file_requests SET request_id = DEFAULT")
    connector.write()
    assert downloads(harness, sent) == []


def test_only_connector_writes_download_answers_and_only_approvals_writes_requests(connector):
    with connector.engine.begin() as connection:
        grant_roles(connection)

    def holders(condition):
        query = f"SELECT {condition}"
        return {name for name in GRANTS if connector.query(query.format(role=role_name(name))) == [True]}

    may_ask = holders("has_any_column_privilege('{role}', 'connector.file_requests', 'INSERT')")
    assert may_ask == {"approvals", "bank"}
    assert holders("has_any_column_privilege('{role}', 'connector.file_requests', 'UPDATE')") == {"bank"}
    assert holders("has_any_column_privilege('{role}', 'connector.file_answers', 'INSERT, UPDATE')") == {
        "bank"
    }
    for name in ("note_file_taken", "pause_for_debit"):
        function = f"CAST('{name}' AS regproc)"
        assert holders(f"has_function_privilege('{{role}}', {function}, 'EXECUTE')") == {"bank"}
    with pytest.raises(ProgrammingError, match="permission denied"):
        connector.execute(f"SET LOCAL ROLE {role_name('viewer')}; SELECT * FROM connector.file_answers")


def test_download_answers_are_deleted_after_an_hour(connector, harness):
    connector.pay("w-1")
    take(harness, connector)
    age_requests(connector, 3_601)
    watch_journal(connector.engine, connector.profile, connector.vault)
    assert connector.query("SELECT sealed FROM connector.file_answers") == []


def test_resent_file_goes_unchanged_to_the_next_download_only(connector, harness):
    connector.pay("w-1")
    sent = ask(harness)
    connector.write()
    [first] = downloads(harness, sent)
    resolve(harness, first.taken.file, Resolution.RESEND)
    with pytest.raises(CommandFailed, match="every earlier download is void"):
        downloads(harness, sent)
    connector.pay("w-2")
    connector.write()
    again, new = take(harness, connector, "ben")
    assert again.content == first.content
    assert again.taken.taken_by == "ben"
    assert payments_in([new]) == ["w-2"]
    assert downloads(harness, sent) == []


def test_cancelling_a_downloaded_file_fails_its_payments_and_warns_the_signer(connector, harness):
    connector.pay("w-1")
    [download] = take(harness, connector)
    file = download.taken.file
    assert objections(connector, file) == []
    resolve(harness, file, Resolution.CANCEL)
    assert objections(connector, file) == ["it is cancelled"]
    connector.write()
    assert objections(connector, file) == ["it is cancelled"]
    assert connector.state("w-1") == ("rejected", "CANC")


def test_signer_is_warned_of_payments_already_debited_or_stopped(connector, harness):
    connector.pay("w-1")
    connector.pay("w-2")
    [download] = take(harness, connector)
    debit = iso.Entry("10.00", "DBIT", "w-1", code="PMNT/ICDT/ESCT")
    connector.receive("day.xml", iso.statement([debit], "10.00", "0.00"))
    pause(connector)
    assert objections(connector, download.taken.file) == [
        "the bank has already debited 1 of its 2 payments",
        "Holdfast has stopped 1 of its 2 payments since the take",
    ]


def test_signer_sees_the_archived_files_payees_and_the_access_is_logged(connector, harness):
    connector.pay("w-1", 4_000)
    [download] = take(harness, connector)
    file = download.taken.file
    sent = ask(harness, "ben", ShowPayees(file=file))
    connector.write()
    with harness.engine.connect() as connection:
        [payee] = sent.open_payees(connection, file)
    assert payee["name"] == "A Seller"
    assert payee["account"] == iso.BUYERS
    assert payee["amount_minor"] == 4_000
    looks = "SELECT operator FROM operator_actions WHERE subject = :f AND action = 'bank_file_payees_shown'"
    assert harness.value(looks, f=file) == "ben"


def test_payees_are_shown_only_for_a_downloaded_file_with_pending_payments(connector, harness):
    connector.pay("w-1")
    [download] = take(harness, connector)
    resolve(harness, download.taken.file, Resolution.CANCEL)
    switch(connector, by_hand=False)
    connector.pay("w-2")
    connector.write()
    switch(connector, by_hand=True)
    assert len(connector.kept.names()) == 2
    for file in (*connector.kept.names(), "../bank.key"):
        with pytest.raises(CommandFailed, match="nothing is to sign"):
            ask(harness, "ben", ShowPayees(file=file))


def copy_to(connector, folder, script=""):
    folder.mkdir(exist_ok=True)
    command = ("sh", "-c", f'{script}\ncp "$1" "{folder}/$2"', "-", "{path}", "{name}")
    connector.restart(folders=connector.profile.folders.model_copy(update={"copy_command": command}))


def test_no_file_is_downloaded_while_the_archive_copy_fails(connector, harness, tmp_path):
    copy_to(connector, tmp_path / "copy", 'case "$2" in *.xml) exit 1;; esac')
    connector.pay("w-1")
    sent = ask(harness)
    with pytest.raises(OSError, match="did not copy"):
        connector.write()
    assert downloads(harness, sent) == []
    assert "connector has failed" in problem_of(harness, sent)
    copy_to(connector, tmp_path / "copy")
    assert payments_in(take(harness, connector)) == ["w-1"]


def test_payment_downloaded_before_a_machine_loss_is_not_offered_again(connector, harness, tmp_path):
    copy_to(connector, tmp_path / "copy")
    connector.pay("w-1")
    backup = back_up(connector)
    sent = ask(harness)
    assert die(connector, "takes: given")
    [download] = downloads(harness, sent)
    shutil.rmtree(connector.kept.folder)
    shutil.copytree(tmp_path / "copy", connector.kept.folder)
    restore(connector, backup)
    connector.pay("w-2")
    assert payments_in(take(harness, connector, "ben")) == ["w-2"]
    assert shown(connector, download.taken.file)["sentence"].startswith("ada may have taken it")


@pytest.mark.matrix(keep=len(PLACES))
@pytest.mark.parametrize("is_restored", [False, True], ids=["restarted", "restored"])
@pytest.mark.parametrize("place", PLACES)
def test_crashed_download_delivers_a_payment_once_or_needs_a_resend(connector, harness, place, is_restored):
    connector.pay("w-1")
    backup = back_up(connector)
    sent = ask(harness)
    assert die(connector, place)
    connector.restart()
    connector.write()
    files = downloads(harness, sent)
    if is_restored:
        restore(connector, backup)
    files += take_what_waits(harness, connector)
    if place in ("takes: started", "takes: answered"):
        assert files == []
        [file] = unknown_files(connector)
        resolve(harness, file, Resolution.RESEND)
        files = take_what_waits(harness, connector)
    assert payments_in(files) == ["w-1"]


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("place", ["the request", *PLACES])
def test_restore_during_a_download_repeats_neither_request_nor_payment(
    connector, harness, monkeypatch, place
):
    connector.pay("w-1")
    sent = ask(harness)
    backups = {"the request": back_up(connector)}
    with monkeypatch.context() as watching:
        watching.setattr(
            failpoints, "_at_each", lambda reached: backups.update({reached: back_up(connector)})
        )
        connector.write()
    [download] = downloads(harness, sent)
    restore(connector, backups[place])
    connector.pay("w-2")
    connector.write()
    assert connector.kept.names() == {download.taken.file}
    assert shown(connector, download.taken.file)["sentence"] == "taken by ada"
    assert payments_in(take(harness, connector, "ben")) == ["w-2"]


def test_restored_resend_decision_does_not_offer_the_file_again(connector, harness):
    connector.pay("w-1")
    [download] = take(harness, connector)
    resolve(harness, download.taken.file, Resolution.RESEND)
    backups = [back_up(connector)]
    connector.write()
    backups.append(back_up(connector))
    take(harness, connector, "ben")
    for backup in backups:
        restore(connector, backup)
        assert take_what_waits(harness, connector, "ada") == []


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("place", [*PLACES, None])
def test_switch_to_automatic_upload_during_a_download_pays_once(connector, harness, place):
    connector.pay("w-1")
    sent = ask(harness)
    die(connector, place)
    switch(connector, by_hand=False)
    connector.write()
    for file in unknown_files(connector):
        resolve(harness, file, Resolution.RESEND)
        connector.write()
        assert connector.kept.find_upload(file).taken_by is None
    assert payments_in(downloads(harness, sent)) + connector.paid() == ["w-1"]


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("place", UPLOAD_PLACES)
@pytest.mark.parametrize("by_sftp", [False, True], ids=["folder", "sftp"])
def test_switch_to_manual_banking_during_an_upload_pays_once(connector, harness, server, place, by_sftp):
    out = server.folder / "out" if by_sftp else connector.profile.folders.out
    switch(connector, by_hand=False)
    connector.restart(sftp=server.terms(server.key) if by_sftp else None)
    connector.pay("w-1")
    assert die(connector, place)
    at_bank = ["w-1" for _ in out.glob("HF*.xml")]
    connector.restart(sftp=None)
    switch(connector, by_hand=True)
    files = take_what_waits(harness, connector)
    for file in unknown_files(connector):
        resolve(harness, file, Resolution.RECEIVED if at_bank else Resolution.RESEND)
        files += take_what_waits(harness, connector)
    assert at_bank + payments_in(files) == ["w-1"]
    assert {connector.kept.find_upload(file).stage for file in connector.kept.names()} == {
        UploadStage.SUBMITTED
    }


@pytest.mark.parametrize("place", ["payments: uploaded", "payments: submitted"])
def test_manual_banking_is_refused_while_a_payment_file_awaits_upload(connector, place):
    switch(connector, by_hand=False)
    connector.pay("w-1")
    assert die(connector, place)
    check_start_by_hand(connector.profile)
    [path] = connector.profile.folders.out.iterdir()
    (path.parent / "README").touch()
    switch(connector, by_hand=True)
    with pytest.raises(CannotStart, match=f"holds the payment file {path.name}"):
        check_start_by_hand(connector.profile)
    path.unlink()
    check_start_by_hand(connector.profile)


def test_connector_process_exits_in_manual_banking_mode_while_a_file_awaits_upload(running):
    (running.folder / "bank.toml").write_text(PROFILE_BY_HAND)
    (running.folder / "out" / "HFNR6JLFHCQEWMJW.xml").touch()
    running.start(until="holds the payment file HFNR6JLFHCQEWMJW.xml")
    assert running.child.wait(START_SECONDS) != 0
    running.child = None
