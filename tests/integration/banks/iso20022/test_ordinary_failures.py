"""After each common failure, a running connector pays once and needs no operator."""

import re
import signal
import threading
from contextlib import closing
from datetime import UTC, datetime

import asyncssh
import pytest
from sqlalchemy.exc import OperationalError

from banks.iso20022.lock import ConnectorLock
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.sftp import SftpSide
from banks.startup_errors import CannotStart
from holdfast.doctor.bank import check_bank, check_bank_files
from holdfast.doctor.diagnosis import merge_by_name
from tests.integration.banks.iso20022.connector_process import START_SECONDS, environment, running
from tests.workflow_support.frozen_link import FrozenLink
from tests.workflow_support.iso_connector import die
from tests.workflow_support.openssh import openssh

__all__ = ["environment", "running"]


@pytest.mark.release
def test_dropped_connections_and_a_refused_login_delay_payment_by_minutes(running, server, monkeypatch):
    for name in ("HOLDFAST_BANK_URL", "HOLDFAST_DATABASE_URL"):
        monkeypatch.setenv(name, running.environment[name])
    server.mishaps = [*["drop"] * 4, "refuse"]
    running.configure("sftp", server.terms(server.key))
    running.start("tests.integration.banks.iso20022.hurried_connector")
    running.pay("w-1")
    [warning, *_] = running.wait(
        lambda: [finding for finding in check_bank() if "refused the login" in finding.detail]
    )
    assert warning.level == "warning"
    next_at = re.search("the next attempt is after (.*) UTC", warning.detail)[1]
    assert 200 < (datetime.fromisoformat(f"{next_at}Z") - datetime.now(UTC)).total_seconds() <= 300
    running.wait_for_log(next_at)
    running.settle(["w-1"], server.folder)
    bank, files = merge_by_name([*check_bank(), *check_bank_files()])
    assert (bank.level, files.level) == ("ok", "ok")
    assert "last SFTP login: 20" in bank.detail
    assert re.fullmatch("last sent: 20.* UTC; last received: 20.* UTC", files.detail)


@pytest.mark.release
def test_connector_waits_for_the_database_and_stale_locks_after_a_reboot(running, connector):
    lingering = ConnectorLock(connector.engine, "haus")
    lingering.hold()
    with closing(FrozenLink(running.environment["HOLDFAST_DATABASE_URL"], is_up=False)) as link:
        with closing(KeptFiles(running.folder / "kept")):
            running.start(until="database_awaited", HOLDFAST_DATABASE_URL=link.url)
            link.come_up()
            running.wait_for_log("another connector is using this database")
            connector.end_lock_session()
            running.wait_for_log(f"another connector is using {running.folder}")
        running.wait_for_log("bank_ready")
        running.pay("w-1")
        running.settle(["w-1"], running.folder)
        assert running.child.terminate() == 0
    with pytest.raises(OperationalError):
        lingering.hold()


def test_connector_survives_a_database_error_while_publishing(running, connector):
    connector.execute("ALTER TABLE connector.lines RENAME TO away")
    try:
        running.start(until='"what": "publishing"')
    finally:
        connector.execute("ALTER TABLE connector.away RENAME TO lines")
    running.pay("w-1")
    running.settle(["w-1"], running.folder)


@pytest.mark.release
@pytest.mark.parametrize("event", ["SIGTERM", "lost lock"])
def test_stopping_connector_finishes_its_upload_and_starts_no_other(running, connector, server, event):
    opened = threading.Event()
    may_go_on = threading.Event()
    server.on_open = lambda _path: opened.set() or may_go_on.wait(START_SECONDS)
    running.configure("sftp", server.terms(server.key).model_copy(update={"submit": "direct"}))
    # Two files wait in the archive, so that one login would upload both.
    unused = connector.profile.folders
    connector.restart(folders=unused.model_copy(update={"kept": running.folder / "kept"}))
    for name in ("w-1", "w-2"):
        connector.pay(name)
        assert die(connector, "payments: noted")
    connector.kept.close()
    connector.kept = KeptFiles(unused.kept)
    running.start()
    running.wait(opened.is_set)
    if event == "SIGTERM":
        running.child.send_signal(signal.SIGTERM)
        with pytest.raises(TimeoutError):
            running.child.wait(4)
        may_go_on.set()
        assert running.child.wait(START_SECONDS) == 0
    else:
        connector.end_lock_session()
        successor = ConnectorLock(connector.engine, "haus")
        successor.hold()
        may_go_on.set()
        assert running.child.wait(START_SECONDS) == 1
        connector.end_lock_session()
        with pytest.raises(OperationalError):
            successor.hold()
    stages = connector.query("SELECT upload_stage FROM connector.payment_files ORDER BY created_at")
    assert stages == ["submitted", "not_started"]
    running.start()
    running.settle(["w-1", "w-2"], server.folder)


@pytest.mark.parametrize("denied", ["", "stat,lstat,fstat"])
def test_connector_pays_through_openssh_with_a_passphrase_protected_key(running, tmp_path, denied):
    key = asyncssh.generate_private_key("ssh-ed25519")
    key.write_private_key(tmp_path / "sftp.key", passphrase=" größer ", rounds=1, ignore_few_rounds=True)
    with openssh(tmp_path / "sftp.key", key.export_public_key().decode(), denied=denied) as (folder, without):
        terms = without.model_copy(update={"passphrase_file": tmp_path / "passphrase"})
        terms.passphrase_file.write_text("another")
        for wrong in (without, terms):
            with pytest.raises(CannotStart, match=r"(?i)passphrase.*sftp\.passphrase_file"):
                SftpSide(wrong)
        terms.passphrase_file.write_text(" größer \r\n")
        (folder / "in/archive").mkdir()
        running.configure("sftp", terms)
        running.start()
        running.pay("w-1")
        running.settle(["w-1"], folder)
        assert running.child.terminate() == 0
        assert [path.name for path in (folder / "in").iterdir()] == ["archive"]
    assert "bank_pass_failed" not in running.log.read_text()
