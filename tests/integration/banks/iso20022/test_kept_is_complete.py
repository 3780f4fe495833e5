"""
After a data loss, the archive of payment files (`kept`) is trusted only with proof that it is complete.

The proof is its liveness stamp, its copy, or the bank's list of received files.
"""

import shutil
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

from accounting.actions.fields import RawFile
from accounting.errors import CommandFailed
from banks.iso20022.book import JournalBook
from banks.iso20022.payments import completeness
from banks.iso20022.payments.completeness import Completeness
from banks.iso20022.payments.file_store import give_up_bank_files
from banks.iso20022.payments.writing import FilesMissing
from banks.iso20022.transport import kept_copy
from banks.iso20022.transport.upload_stages import UploadStage
from banks.wire import RequestRefused
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.commands import execute
from tests.workflow_support.iso_connector import die, written
from workers.banking.files.commands import ConfirmBankList, DiscardBankFile

A = "a" * 32
B = "b" * 32
DETECTED = ("'{}'", "'{}'")
ASSUMED = ("NULL", "'{}'")
DECLARED = ("NULL", """'{"is_declared": true}'""")


@pytest.fixture
def site(connector, harness, tmp_path):
    connector.execute("INSERT INTO connector.journal (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
    yield Site(connector, harness, tmp_path)
    connector.execute("DELETE FROM forgotten; DELETE FROM high_water_marks; DELETE FROM connector.journal")


class Site:
    def __init__(self, connector, harness, folder):
        self.connector = connector
        self.harness = harness
        self.folder = folder
        self.kept = connector.profile.folders.kept
        self.copy = folder / "copy"
        assert self.start()

    def start(self, **folders):
        """Start a new process; return whether it trusts its folder."""
        connector = self.connector
        connector.restart(folders=connector.profile.folders.model_copy(update=folders))
        parts = connector.engine, connector.vault, connector.profile, connector.kept
        self.completeness = Completeness(
            parts[0],
            *parts[2:],
            recall_payments=connector.writer.recall,
            recall_statements=connector.reader.start,
        )
        connector.book = JournalBook(
            *parts, connector.writer.recall, is_in_doubt=self.completeness.is_in_doubt
        )
        return self.completeness.check()

    def start_copying(self, script=""):
        self.copy.mkdir(exist_ok=True)
        return self.start(
            copy_command=("sh", "-c", f'{script}\ncp "$1" "{self.copy}/$2"', "-", "{path}", "{name}")
        )

    def back_up(self):
        self.completeness.stamp()
        return shutil.copytree(self.kept, self.folder / "backup")

    def restore(self, backup):
        shutil.rmtree(self.kept)
        shutil.copytree(backup, self.kept)

    def lose(self, kind=DETECTED, *, journal=True, until="now()"):
        if journal:
            self.connector.forget_everything()
        self.connector.execute(f"""
            INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, mark, server)
            VALUES (gen_random_uuid(), now() - interval '1 hour', {until}, {kind[0]}, {kind[1]})
        """)

    def resume(self):
        assert self.connector.query("SELECT since FROM unproven_losses") == []
        self.connector.execute("UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'ada'")

    def confirm(self, *rows):
        content = "\n".join(["file,end_to_end_id,amount,currency,account", *rows]).encode()
        result = execute(self.harness, ConfirmBankList(received=RawFile.of("l.csv", content), evidence="x"))
        # The uploader records the listed files in between.
        self.completeness.check()
        self.connector.write()
        assert self.completeness.check()
        assert self.connector.query("SELECT listed FROM connector.loss_checks WHERE listed IS NOT NULL") == []
        return result.data

    def repeat_and_pay(self, *ids):
        """Resume, repeat these requests, and return all that the bank has ever got."""
        self.resume()
        for end_to_end_id in ids:
            self.connector.pay(end_to_end_id)
        self.connector.write()
        return sorted(self.connector.paid())


def row(file, end_to_end_id):
    return f"{file},{end_to_end_id},10.00,EUR,{iso.BUYERS}"


@pytest.mark.parametrize(
    ("process", "loss", "is_proven"),
    [
        ("survives", DETECTED, True),
        ("survives", ASSUMED, True),
        ("survives", DECLARED, False),
        ("stops after the loss", DETECTED, True),
        ("stops after the loss", ASSUMED, False),
        ("stops after the loss", DECLARED, False),
        ("is killed before its end", DETECTED, False),
        ("stops just before its end", DETECTED, True),
        ("never stamped", DETECTED, False),
    ],
)
def test_archive_counts_as_complete_only_if_connector_ran_through_data_loss(site, process, loss, is_proven):
    site.completeness.stamp(is_last=process == "stops just before its end")
    site.lose(loss, until="now() - interval '1 minute'" if process == "stops after the loss" else "now()")
    if process == "never stamped":
        shutil.rmtree(site.kept / ".local")
    assert (site.completeness.check() if process == "survives" else site.start()) == is_proven
    with pytest.raises(RequestRefused, match="never_seen" if is_proven else "in_doubt"):
        site.connector.book.find(A)


def test_uploads_after_restart_wait_until_the_last_liveness_stamps_time(site):
    site.completeness.stamp(is_last=True)
    stamped = datetime.fromisoformat((site.kept / ".local" / "stamp").read_text().split()[0])
    assert site.start()
    wait_until(site.completeness.allows_uploads, what="uploads are allowed")
    assert datetime.now(UTC) > stamped - timedelta(seconds=0.1)


def test_restored_archive_stays_untrusted_while_the_connector_runs_on_it(site):
    """
    The archive is untrusted before a relay has checked the database for data loss, and stays
    untrusted when a second loss occurs during the recovery.
    """
    backup = site.back_up()
    written(site.connector, A)
    site.connector.forget_everything()
    site.restore(backup)
    site.connector.execute("""
        INSERT INTO high_water_marks (mark_id, at, server_started_at, database_oid, outbox_id, link_id)
        VALUES (gen_random_uuid(), now(), '2001-01-01', 1, 0, 0)
    """)
    assert not site.start()
    site.lose()
    site.connector.execute("DELETE FROM high_water_marks")
    site.completeness.stamp(is_last=True)
    assert not site.start()
    site.connector.execute("UPDATE forgotten SET forgotten_until = now()")
    site.completeness.stamp()
    assert not site.completeness.check()
    assert not site.completeness.allows_uploads()


def test_archive_replaced_under_a_running_connector_is_not_trusted(site):
    backup = site.back_up()
    written(site.connector, A)
    site.completeness.stamp()
    site.restore(backup)
    site.lose()
    assert not site.completeness.check()


def test_confirmed_bank_list_does_not_cover_a_later_data_loss(site):
    site.lose(DECLARED)
    site.confirm()
    site.connector.execute("UPDATE forgotten SET forgotten_until = now()")
    assert not site.completeness.check()


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("place", ["before", "decided", "kept", "noted", "started", "uploaded", "submitted"])
def test_banks_list_of_received_files_prevents_paying_twice_after_an_archive_restore(site, place):
    connector = site.connector
    connector.pay(A)
    assert place == "before" or die(connector, f"payments: {place}")
    backup = site.back_up()
    connector.execute("""
        CREATE TABLE files_then AS TABLE connector.payment_files;
        CREATE TABLE transfers_then AS TABLE connector.transfers
    """)
    if place == "started":
        # Only this process knows that nothing has left.
        [file] = connector.kept.names()
        connector.writer._uploader._advance(file, connector.kept.find_upload(file), UploadStage.NOT_STARTED)
    connector.write()
    [file] = connector.kept.names()
    assert connector.paid() == [A]
    collected = connector.out()[0].rename(site.folder / "collected")

    site.lose()
    connector.execute("""
        INSERT INTO connector.payment_files TABLE files_then;
        INSERT INTO connector.transfers OVERRIDING SYSTEM VALUE TABLE transfers_then;
        DROP TABLE files_then, transfers_then
    """)
    site.restore(backup)
    assert not site.start()
    site.confirm(row(file, A))
    assert site.repeat_and_pay(A, B) == [B], f"the bank has {collected}"
    debit = iso.Entry("10.00", "DBIT", batch=file, code="PMNT/ICDT/ESCT", servicer_reference="D")
    connector.receive("day.xml", iso.statement([debit], "10.00", "0.00"))
    assert connector.state(A) == ("settled", None)


def test_payment_file_is_not_sent_if_a_restore_lost_its_replacement(site):
    connector = site.connector
    connector.pay(A)
    assert die(connector, "payments: noted")
    [discarded] = connector.kept.names()
    site.lose(journal=False)
    assert not site.start()
    with pytest.raises(CommandFailed, match="in doubt"):
        execute(site.harness, DiscardBankFile(file=discarded, why="x"))
    site.confirm(row("HFNR6JLFHCQEWMJW", A))
    assert site.repeat_and_pay(A) == []


def test_bank_list_must_itemise_unknown_files_and_warns_of_omitted_files(site):
    sent = written(site.connector, A)
    with pytest.raises(CommandFailed, match="no data loss"):
        site.confirm()
    site.lose(DECLARED, journal=False)
    with pytest.raises(CommandFailed, match="does not know HFNR6JLFHCQEWMJW"):
        site.confirm("HFNR6JLFHCQEWMJW,,,,")
    assert site.confirm()["submitted_but_not_listed"] == [sent]
    assert site.confirm(f"{sent},,,,")["submitted_but_not_listed"] == []


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize(
    "place", ["kept", "noted", "started", "prepared", "uploaded", "released", "submitted"]
)
@pytest.mark.parametrize("loss", [ASSUMED, DECLARED], ids=["assumed", "declared"])
def test_archive_copy_has_every_payment_that_may_have_been_sent(site, place, loss):
    connector = site.connector
    older = "c" * 32
    written(connector, older)
    site.start_copying()
    connector.pay(A)
    assert die(connector, f"payments: {place}")
    site.lose(loss)
    site.restore(site.copy)
    assert site.start()
    paid = site.repeat_and_pay(older, A, B)
    # Nothing shows whether the first bytes left, so that file waits for operators.
    assert paid == ([B, older] if place == "started" else [A, B, older])


def test_backup_of_a_restored_archive_copy_is_not_trusted(site):
    site.start_copying()
    written(site.connector, A)
    site.lose()
    site.restore(site.copy)
    assert site.start()
    site.resume()
    backup = site.back_up()
    written(site.connector, B)
    site.lose()
    site.restore(backup)
    assert not site.start()


def test_older_archive_never_overwrites_the_archive_copy(site):
    connector = site.connector
    site.start_copying()
    connector.pay(A)
    assert die(connector, "payments: noted")
    backup = site.back_up()
    connector.write()
    site.lose()
    site.restore(backup)
    assert not site.start()
    connector.write()
    site.restore(site.copy)
    assert site.start()
    assert site.repeat_and_pay(A) == [A]
    [file] = connector.kept.names()
    assert connector.kept.find_upload(file).stage is UploadStage.SUBMITTED


@pytest.mark.parametrize("fails_for", ["true", 'grep -q CstmrCdtTrfInitn "$1"', 'grep -q \'"started\' "$1"'])
def test_failing_archive_copy_delays_the_upload(site, fails_for):
    connector = site.connector
    broken = site.folder / "broken"
    broken.touch()
    site.start_copying(f'if [ -e "{broken}" ] && {fails_for}; then echo no space >&2; exit 3; fi')
    connector.pay(A)
    for _ in range(2):
        with pytest.raises(OSError, match=r"copy_command did not copy .*: exit code 3: no space"):
            connector.write()
    assert [*connector.profile.folders.out.iterdir()] == []
    assert {connector.kept.find_upload(name).stage for name in connector.kept.names()} <= {
        UploadStage.NOT_STARTED
    }
    broken.unlink()
    connector.write()
    assert connector.paid() == [A]


def test_hanging_copy_command_times_out(site, monkeypatch):
    monkeypatch.setattr(kept_copy, "_TIMEOUT_SECONDS", 0.2)
    site.start_copying("sleep 60")
    with pytest.raises(OSError, match="took more than"):
        site.connector.write()


def test_copy_equals_the_archive_and_a_restart_copies_no_old_files(site, monkeypatch):
    connector = site.connector
    log = site.folder / "copied"
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", "secret")
    site.start_copying(f'echo "$2$HOLDFAST_ENCRYPTION_KEY" >> {log}')
    first = written(connector, A)
    connector.receive("1.xml", iso.statement([iso.Entry("1.00")], "0.00", "1.00"))
    written(connector, B)
    connector.write()

    def contents(folder):
        return {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file()}

    copied = contents(site.copy)
    assert copied.pop(kept_copy.COPY_MARKER)
    assert copied | {".lock": b""} == contents(site.kept)
    assert "secret" not in log.read_text()
    for restored in (False, True):
        if restored:
            site.restore(site.copy)
        log.write_text("")
        site.start()
        connector.write()
        assert first not in log.read_text()


def test_archive_backup_is_not_trusted_despite_a_recent_liveness_stamp(site, monkeypatch):
    """
    A backup's stamp can be later than the database's last checkpoint although files are missing:
    the relays may have been down, or the backup may have read the stamp long after listing files.
    """
    monkeypatch.setattr(completeness, "_WRITE_SECONDS", 0)
    backup = site.back_up()
    written(site.connector, A)
    site.lose(until="now() - interval '1 minute'")
    site.restore(backup)
    assert not site.start()


def give_up_missing_files(site):
    with pytest.raises(FilesMissing):
        site.start()
    with site.connector.engine.begin() as connection:
        assert give_up_bank_files(connection)


@pytest.mark.parametrize("then", ["survives", "restarts", "restores the copy"])
def test_archive_with_abandoned_missing_files_is_untrusted_for_earlier_data_loss(site, then):
    backup = site.back_up()
    file = written(site.connector, A)
    site.restore(backup)
    give_up_missing_files(site)
    assert site.start_copying()
    site.connector.write()
    site.lose(until="now() - interval '1 minute'")
    if then == "restores the copy":
        site.restore(site.copy)
    assert not (site.completeness.check() if then == "survives" else site.start())
    site.confirm(row(file, A))
    assert site.repeat_and_pay(A) == [A]


def test_archive_copy_that_lacks_a_journalled_file_is_not_trusted(site):
    site.start_copying()
    site.connector.write()
    site.start(copy_command=None)
    written(site.connector, A)
    site.start_copying()
    site.lose(journal=False)
    site.restore(site.copy)
    give_up_missing_files(site)
    assert not site.start()


def test_rolled_back_archive_copy_is_untrusted_once_its_marker_is_deleted(site):
    site.start_copying()
    written(site.connector, A)
    snapshot = shutil.copytree(site.copy, site.folder / "snapshot")
    file = written(site.connector, B)
    shutil.rmtree(site.copy)
    snapshot.rename(site.copy)
    (site.copy / "restored-from-copy").unlink()
    site.lose()
    for _ in range(2):
        site.restore(site.copy)
        assert not site.start()
        site.connector.write()
    site.confirm(row(file, B))
    assert site.repeat_and_pay(A, B) == [A, B]


def test_partly_restored_archive_copy_is_not_trusted(site):
    site.start_copying()
    written(site.connector, A)
    file = written(site.connector, B)
    site.lose()
    site.restore(site.copy)
    (site.kept / f"{file}.xml").unlink()
    assert not site.start()
    site.restore(site.copy)
    assert site.start()
    assert site.repeat_and_pay(A, B) == [A, B]


@pytest.mark.parametrize("old_copy", ["deleted", "left"])
def test_re_enabled_copy_command_must_copy_the_whole_archive_again(site, old_copy):
    connector = site.connector
    broken = site.folder / "broken"
    script = f'if [ -e "{broken}" ] && grep -q CstmrCdtTrfInitn "$1"; then exit 3; fi'
    site.start_copying(script)
    written(connector, A)
    connector.write()
    site.start(copy_command=None)
    written(connector, B)
    if old_copy == "deleted":
        shutil.rmtree(site.copy)
    else:
        broken.touch()
    site.start_copying(script)
    with suppress(OSError):
        connector.write()
    site.lose()
    site.restore(site.copy)
    assert site.start() == (old_copy == "deleted")
    if old_copy == "deleted":
        assert site.repeat_and_pay(A, B) == [A, B]


@pytest.mark.parametrize("repeated_first", [False, True])
def test_omitted_payment_added_by_second_bank_list_is_not_paid_twice(site, repeated_first):
    connector = site.connector
    backup = site.back_up()
    file = written(connector, A, B)
    site.lose()
    site.restore(backup)
    assert not site.start()
    site.confirm(row(file, A))
    for end_to_end_id in (A, B) if repeated_first else (A,):
        connector.pay(end_to_end_id)
    site.confirm(row(file, A), row(file, B))
    assert site.repeat_and_pay(A, B) == [A, B]
    debit = iso.Entry("20.00", "DBIT", batch=file, code="PMNT/ICDT/ESCT", servicer_reference="D")
    connector.receive("day.xml", iso.statement([debit], "20.00", "0.00"))
    assert connector.state(A) == connector.state(B) == ("settled", None)


def test_payment_listed_under_the_wrong_file_is_not_sent_again(site):
    first = written(site.connector, A)
    backup = site.back_up()
    written(site.connector, B)
    site.lose()
    site.restore(backup)
    assert not site.start()
    site.confirm(row(first, A), row(first, B))
    assert site.repeat_and_pay(A, B) == [A, B]
    assert site.connector.kept.path(first).read_bytes() == (backup / f"{first}.xml").read_bytes()


@pytest.mark.parametrize("payment", ["10.00,USD,12345678", "1000,JPY,A-1"])
def test_bank_list_may_have_any_currency_and_account_format(site, payment):
    site.lose(DECLARED)
    site.confirm(f"HFNR6JLFHCQEWMJW,{A},{payment}")
    assert site.start()
    assert site.connector.state(A) == ("pending", None)


def test_reusing_archived_payment_id_for_an_unpayable_account_is_a_conflict(site):
    written(site.connector, A)
    site.lose()
    assert site.completeness.check()
    plain = {"account_number": "12345678", "bank_code": "200000", "country": "GB", "holder_name": "Another"}
    with pytest.raises(RequestRefused, match="conflicting_duplicate"):
        site.connector.pay(A, type="bank_account", **plain)


def test_refund_with_archived_id_and_unknown_payer_is_refused_as_in_doubt(site):
    written(site.connector, A)
    site.lose(ASSUMED)
    assert not site.start()
    with pytest.raises(RequestRefused, match="in_doubt"):
        site.connector.pay(A, type="return_of_credit", bank_reference="R", statement_line="unread")
    assert site.connector.query("SELECT payee_check FROM connector.transfers") == ["due"]


def test_replaced_file_is_not_sent_after_a_second_restore(site):
    connector = site.connector
    connector.pay(A)
    connector.pay(B)
    assert die(connector, "payments: noted")
    connector.execute("""
        CREATE TABLE files_then AS TABLE connector.payment_files;
        CREATE TABLE transfers_then AS TABLE connector.transfers
    """)
    site.lose(journal=False)
    assert not site.start()
    site.confirm(row("HFNR6JLFHCQEWMJW", A))

    connector.execute("DELETE FROM forgotten")
    site.lose()
    connector.execute("""
        INSERT INTO connector.payment_files TABLE files_then;
        INSERT INTO connector.transfers OVERRIDING SYSTEM VALUE TABLE transfers_then;
        DROP TABLE files_then, transfers_then
    """)
    assert site.completeness.check()
    assert site.repeat_and_pay(A, B) == [B]
