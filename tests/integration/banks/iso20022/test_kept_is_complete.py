"""
After a data loss, the archive of payment files (`kept`) is trusted only with proof that it is complete.

The proof is a connector that has run through the loss, or the bank's list of received files.
"""

import shutil

import pytest

from accounting.actions.fields import RawFile
from accounting.errors import BadUsage, CommandFailed
from banks.iso20022.book import JournalBook
from banks.iso20022.payments.completeness import Completeness
from banks.iso20022.payments.file_store import give_up_bank_files
from banks.iso20022.payments.writing import FilesMissing
from banks.iso20022.transport import kept_copy
from banks.iso20022.transport.upload_stages import UploadStage
from banks.wire import RequestRefused
from holdfast.office.bank.files.bank_list_commands import ConfirmBankList
from holdfast.office.bank.files.commands import DiscardBankFile
from tests.workflow_support import iso_files as iso
from tests.workflow_support.commands import execute
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.iso_connector import die, written

A = "a" * 32
B = "b" * 32
DETECTED = ("'{}'", "'{}'")
ASSUMED = ("NULL", "'{}'")
DECLARED = ("NULL", """'{"is_declared": true}'""")


@pytest.fixture
def site(connector, harness, tmp_path):
    stay_within_one_day(60)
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

    def confirm(self, *rows, files, total="0.00 EUR", **options):
        """Type the bank's figures; `total` may name several currencies, with commas."""
        content = "\n".join(["file,end_to_end_id,amount,currency,account", *rows]).encode()
        command = ConfirmBankList(
            none_in_transit=True,
            file_count=files,
            totals=total.split(", "),
            received=RawFile.of("l.csv", content) if rows else None,
            evidence="x",
            **options,
        )
        result = execute(self.harness, command)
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
        ("restarts", DETECTED, False),
        ("restarts", ASSUMED, False),
        ("restarts", DECLARED, False),
    ],
)
def test_archive_counts_as_complete_only_if_connector_ran_through_data_loss(site, process, loss, is_proven):
    site.lose(loss, until="now() - interval '1 minute'")
    assert (site.completeness.check() if process == "survives" else site.start()) == is_proven
    with pytest.raises(RequestRefused, match="never_seen" if is_proven else "in_doubt"):
        site.connector.book.find(A)


def test_payment_that_left_after_a_snapshot_of_the_disk_is_not_paid_again(site):
    """A snapshot keeps the files' times, and its stamp is newer than the broker's last checkpoint."""
    site.completeness.stamp()
    file = written(site.connector, A)
    for path in site.kept.glob(f"{file}.*"):
        path.unlink()
    site.lose(until="now() - interval '1 minute'")
    if not site.start():
        site.confirm(row(file, A), files=1, total="10.00 EUR")
    assert site.repeat_and_pay(A) == [A]


def test_payment_that_a_replica_of_the_copy_lacks_is_not_paid_again(site):
    site.start_copying()
    written(site.connector, A)
    replica = shutil.copytree(site.copy, site.folder / "replica")
    file = written(site.connector, B)
    site.lose()
    site.restore(replica)
    # The copy of 0.13 has this file.
    (site.kept / "restored-from-copy").write_text('{"files": 1}')
    if not site.start():
        with pytest.raises(CommandFailed, match=r"2 files for 20.00 EUR .* knows 1 file for 10.00 EUR"):
            site.confirm(files=2, total="20.00 EUR")
        site.confirm(row(file, B), files=2, total="20.00 EUR")
    assert site.repeat_and_pay(A, B) == [A, B]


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
    site.completeness.stamp()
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
    site.confirm(files=0)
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
    site.confirm(row(file, A), files=1, total="10.00 EUR")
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
    site.confirm(row("HFNR6JLFHCQEWMJW", A), files=1, total="10.00 EUR")
    assert site.repeat_and_pay(A) == []


def test_bank_list_needs_a_data_loss_and_the_payments_of_unknown_files(site):
    with pytest.raises(CommandFailed, match="no data loss"):
        site.confirm(files=0)
    site.lose(DECLARED)
    with pytest.raises(CommandFailed, match="does not know HFNR6JLFHCQEWMJW"):
        site.confirm("HFNR6JLFHCQEWMJW,,,,", files=1, total="10.00 EUR")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"file_count": 0}, "confirm that with --none-in-transit"),
        ({"none_in_transit": True}, r"give --count and --total .* since \S+ 00:00 UTC"),
        ({"totals": ["1000"]}, "with its code"),
        ({"totals": ["1.00 EUR", "2.00 EUR"]}, "once for each currency"),
    ],
)
def test_bank_list_needs_the_confirmation_and_clear_figures(site, options, message):
    site.lose(DECLARED)
    with pytest.raises(BadUsage, match=message):
        execute(site.harness, ConfirmBankList(evidence="x", **options))


@pytest.mark.parametrize(
    ("files", "total"),
    [(0, "0.00 EUR"), (2, "10.00 EUR"), (1, "20.00 EUR"), (1, "10.00 USD"), (1, "10.00 EUR, 1.00 USD")],
)
def test_figures_that_differ_leave_payments_in_doubt(site, files, total):
    sent = written(site.connector, A)
    site.lose(DECLARED, journal=False)
    with pytest.raises(CommandFailed, match=rf"knows 1 file for 10.00 EUR: {sent} \(10.00 EUR\)"):
        site.confirm(files=files, total=total)
    assert not site.completeness.check()


def test_file_that_the_bank_lacks_is_named_and_not_sent_again(site):
    sent = written(site.connector, A)
    site.lose(DECLARED, journal=False)
    with pytest.raises(CommandFailed, match="has not sent HFNR6JLFHCQEWMJW"):
        site.confirm(files=0, not_received=["HFNR6JLFHCQEWMJW"])
    assert site.confirm(files=0, not_received=[sent])["submitted_but_not_listed"] == [sent]
    assert site.repeat_and_pay(A) == [A]


def test_file_from_before_the_lost_day_counts_only_if_it_is_listed(site):
    """An operator may take a file on Friday, and upload it on Monday."""
    sent = written(site.connector, A)
    site.connector.execute("UPDATE connector.payment_files SET handed_over_at = now() - interval '3 days'")
    site.lose(DECLARED, journal=False)
    assert site.confirm(files=0)["known"] == []
    assert site.confirm(f"{sent},,,,", files=1, total="10.00 EUR")["known"] == [sent]


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize(
    "place", ["kept", "noted", "started", "prepared", "uploaded", "released", "submitted"]
)
def test_count_and_total_are_enough_after_restoring_the_copy(site, place):
    connector = site.connector
    older = "c" * 32
    written(connector, older)
    site.start_copying()
    connector.pay(A)
    assert die(connector, f"payments: {place}")
    site.lose(DECLARED)
    site.restore(site.copy)
    assert not site.start()
    at_bank = connector.paid()
    # Its upload has begun, so Holdfast expects it at the bank.
    lacking = connector.query("SELECT message_id FROM connector.payment_files WHERE upload_stage = 'started'")
    site.confirm(
        files=len(at_bank), total=f"{10 * len(at_bank)}.00 EUR", not_received=[] if A in at_bank else lacking
    )
    paid = site.repeat_and_pay(older, A, B)
    # Nothing shows whether the first bytes left, so that file waits for operators.
    assert paid == ([B, older] if place == "started" else [A, B, older])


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
    assert not site.start()
    site.confirm(files=1, total="10.00 EUR")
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

    assert contents(site.copy) | {".lock": b""} == contents(site.kept)
    assert "secret" not in log.read_text()
    log.write_text("")
    site.start()
    connector.write()
    assert first not in log.read_text()


def give_up_missing_files(site):
    with pytest.raises(FilesMissing):
        site.start()
    with site.connector.engine.begin() as connection:
        assert give_up_bank_files(connection)


def test_archive_with_abandoned_missing_files_is_untrusted_for_earlier_data_loss(site):
    backup = site.back_up()
    file = written(site.connector, A)
    site.restore(backup)
    give_up_missing_files(site)
    assert site.start_copying()
    site.connector.write()
    site.lose(until="now() - interval '1 minute'")
    assert not site.completeness.check()
    site.confirm(row(file, A), files=1, total="10.00 EUR")
    assert site.repeat_and_pay(A) == [A]


def test_re_enabled_copy_command_copies_the_whole_archive_again(site):
    connector = site.connector
    site.start_copying()
    first = written(connector, A)
    connector.write()
    site.start(copy_command=None)
    second = written(connector, B)
    shutil.rmtree(site.copy)
    site.start_copying()
    connector.write()
    assert {path.stem for path in site.copy.glob("*.xml")} == {first, second}


@pytest.mark.parametrize("repeated_first", [False, True])
def test_omitted_payment_added_by_second_bank_list_is_not_paid_twice(site, repeated_first):
    connector = site.connector
    backup = site.back_up()
    file = written(connector, A, B)
    site.lose()
    site.restore(backup)
    assert not site.start()
    site.confirm(row(file, A), files=1, total="10.00 EUR")
    for end_to_end_id in (A, B) if repeated_first else (A,):
        connector.pay(end_to_end_id)
    site.confirm(row(file, A), row(file, B), files=1, total="20.00 EUR")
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
    site.confirm(row(first, A), row(first, B), files=1, total="20.00 EUR")
    # The file in which the connector has stored the second payment is none of the bank's.
    site.confirm(files=1, total="20.00 EUR")
    assert site.repeat_and_pay(A, B) == [A, B]
    assert site.connector.kept.path(first).read_bytes() == (backup / f"{first}.xml").read_bytes()


@pytest.mark.parametrize("payment", ["10.00,USD,12345678", "1000,JPY,A-1"])
def test_bank_list_may_have_any_currency_and_account_format(site, payment):
    site.lose(DECLARED)
    site.confirm(f"HFNR6JLFHCQEWMJW,{A},{payment}", files=1, total=" ".join(payment.split(",")[:2]))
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
    site.confirm(row("HFNR6JLFHCQEWMJW", A), files=1, total="10.00 EUR")

    connector.execute("DELETE FROM forgotten")
    site.lose()
    connector.execute("""
        INSERT INTO connector.payment_files TABLE files_then;
        INSERT INTO connector.transfers OVERRIDING SYSTEM VALUE TABLE transfers_then;
        DROP TABLE files_then, transfers_then
    """)
    assert site.completeness.check()
    assert site.repeat_and_pay(A, B) == [B]
