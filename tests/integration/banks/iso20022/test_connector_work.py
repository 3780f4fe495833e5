"""The connector's periodic work does not grow with its history, and it still detects lost data."""

import os
from collections import Counter
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import patch

import pytest
from sqlalchemy import event

from banks.iso20022.payments.file_store import find_bank_files
from banks.iso20022.payments.writing import FilesMissing
from banks.iso20022.retention import RetentionPass
from banks.iso20022.transport.sftp import SftpSide
from banks.wire import RequestRefused
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.old_bank_files import add_old_bank_files

pytestmark = [pytest.mark.custom_plans, pytest.mark.release]

ROWS_READ = """
    SELECT relname, pg_stat_get_xact_tuples_returned(oid) FROM pg_class
    WHERE CAST(CAST(relnamespace AS regnamespace) AS text) LIKE '%connector'
"""


@contextmanager
def work_of(connector):
    """Count the journal's rows and index entries that are read, and the files that are listed or read."""
    work = Counter()
    listdir = os.listdir

    def rows(connection):
        return dict(connection.connection.driver_connection.execute(ROWS_READ).fetchall())

    def counting(owner, name, count):
        function = getattr(owner, name)
        return patch.object(owner, name, lambda path: work.update({name: count(path)}) or function(path))

    listeners = {
        "begin": lambda connection: work.subtract(rows(connection)),
        "commit": lambda connection: work.update(rows(connection)),
    }
    for listener in listeners.items():
        event.listen(connector.engine, *listener)
    try:
        with (
            counting(os, "scandir", lambda folder: len(listdir(folder))),
            counting(os, "listdir", lambda folder: len(listdir(folder))),
            counting(Path, "read_bytes", lambda _: 1),
        ):
            yield work
    finally:
        for listener in listeners.items():
            event.remove(connector.engine, *listener)


def test_connector_database_work_does_not_grow_with_ten_times_the_history(bank):
    bank.pay("at-the-bank")
    work = []
    for count in (400, 3_600):
        add_old_bank_files(bank.engine, bank.profile, bank.vault, count)
        bank.write()
        bank.run_round()
        day = datetime.now(UTC).date()
        entries = [iso.Entry(f"{count}.00", text=["ACME-000001"], day=day)]
        with work_of(bank) as counted:
            bank.receive(
                f"{count}.xml", iso.statement(entries, "0.00", f"{count}.00", day=day, sequence=count)
            )
            bank.closed()
            with bank.engine.begin() as connection:
                newest = find_bank_files(connection, limit=10)
                assert find_bank_files(connection, limit=5, after=newest[4]["file"]) == newest[5:]
            with pytest.raises(RequestRefused):
                bank.book.find("unknown")
            # PostgreSQL changes to a generic plan after some runs.
            for _ in range(12):
                bank.run_round()
        assert bank.emitted()[-1]["amount"] == count * 100
        work.append(+counted)
    assert work[1].total() < min(1.5 * work[0].total(), 1_000), work


def test_retention_work_does_not_grow_with_history(bank):
    bank.keep_for_30_days("other")
    bank.execute("ALTER TABLE connector.lines ALTER seq RESTART")
    work = []
    # The last page of lines is read each time.
    for count in (100, 2_000):
        add_old_bank_files(bank.engine, bank.profile, bank.vault, count)
        for path in bank.profile.folders.done.iterdir():
            path.unlink()
        (bank.profile.folders.kept / f".later-{count}").touch()
        bank.restart()
        bank.apply_retention()
        assert bank.query("SELECT count(payer) FROM connector.lines") == [0]
        # In place of autovacuum.
        bank.execute("REINDEX TABLE connector.breakdowns")
        with work_of(bank) as counted:
            bank.apply_retention()
        # `kept` is listed, to find files that came back from a backup.
        del counted["scandir"]
        work.append(+counted)
    assert work[1].total() < 1.5 * work[0].total(), work


def test_later_retention_pass_erases_payer_data_that_was_previously_too_recent(bank):
    bank.keep_for_30_days("other")
    add_old_bank_files(bank.engine, bank.profile, bank.vault, 2_100)
    for path in bank.profile.folders.done.iterdir():
        path.unlink()
    earlier = RetentionPass(bank.engine, bank.profile, bank.kept, datetime.now(UTC) - timedelta(days=1_100))
    list(earlier.steps())
    assert 0 < bank.query("SELECT count(payer) FROM connector.lines")[0] < 2_100
    bank.progress = earlier.progress
    bank.apply_retention()
    assert bank.query("SELECT count(payer) FROM connector.lines") == [0]


def test_archive_is_fully_checked_before_a_payment_file_is_written(connector):
    for name in ("w-1", "w-2"):
        connector.pay(name)
        connector.write()
    connector.run_round()
    # No restore loses only an older row, so an idle round cannot tell.
    connector.execute("""
        WITH gone AS (DELETE FROM connector.transfers WHERE end_to_end_id = 'w-1' RETURNING message_id)
        DELETE FROM connector.payment_files WHERE message_id IN (SELECT message_id FROM gone)
    """)
    connector.pay("w-1")
    connector.write()
    assert sorted(connector.paid()) == ["w-1", "w-2"]


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_idle_connector_rebuilds_a_restored_journal_and_detects_a_missing_archive_file(
    connector, is_snapshot
):
    connector.run_round()
    connector.pay("w-1")
    connector.receive("day.xml", iso.statement([iso.Entry("5.00")], closing="5.00"))
    for _ in range(2):
        connector.run_round()
    if is_snapshot:
        for table in (
            "transfers",
            "payment_files",
            "open_batches",
            "lines",
            "statements",
            "extracts",
            "received_files",
        ):
            connector.execute(f"DELETE FROM connector.{table}")
    else:
        connector.forget_everything()
    for _ in range(2):
        connector.run_round()
    assert connector.query("SELECT end_to_end_id FROM connector.transfers") == ["w-1"]
    assert len(connector.emitted()) == 1
    connector.kept.path(*connector.kept.names()).unlink()
    with pytest.raises(FilesMissing):
        connector.run_round()


def test_file_left_on_banks_server_is_not_downloaded_again_until_changed(connector, server):
    incoming = connector.profile.folders.incoming
    side = SftpSide(server.terms(server.key).model_copy(update={"every_seconds": 0}))
    server.forbidden = {"remove"}
    (server.folder / "in" / "day.xml").write_text("first")
    wait_until(lambda: side.fetch(incoming) or (incoming / "day.xml").exists(), what="the download")
    with patch("asyncssh.SFTPServer.stat", autospec=True, side_effect=FileNotFoundError) as stat:
        side.fetch(incoming)
    assert not [call for call in stat.call_args_list if call.args[1].endswith(b"day.xml")]
    (server.folder / "in" / "day.xml").write_text("another day")
    wait_until(lambda: side.fetch(incoming) or (incoming / "day.2.xml").exists(), what="the new content")
