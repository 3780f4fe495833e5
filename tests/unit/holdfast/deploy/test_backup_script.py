"""The rules of `holdfast-backup`, with folders and a PostgreSQL server of the test's own."""

import os
import shutil
import stat
import time
from pathlib import Path

import pytest

from tests.workflow_support.backup_script import Script
from tests.workflow_support.postgres_pair import Member

pytestmark = pytest.mark.system

GERMAN = (Path(__file__).parents[4] / "examples/banks/german.toml").read_text()
DAY_SECONDS = 86400
# A file can be created, but nothing written to it.
_FULL_DISK = "ulimit -f 0"


@pytest.fixture
def script(tmp_path):
    return Script(tmp_path)


@pytest.mark.parametrize(
    ("setting", "deleted"),
    [("keep_done_days = 40", {"old and absent.xml"}), ("", set()), ("keep_done_days = 1", set())],
    ids=["set", "unset", "invalid"],
)
def test_statement_is_deleted_only_if_past_retention_and_gone_from_the_machine(script, setting, deleted):
    script.profile.write_text(f"{GERMAN}{setting}\n")
    ages_days = {"old and absent.xml": 40.1, "young and absent.xml": 39.9, "old and present.xml": 400}
    for name, age_days in ages_days.items():
        written_at = time.time() - age_days * DAY_SECONDS
        (script.storage / "done" / name).touch()
        os.utime(script.storage / "done" / name, (written_at, written_at))
    (script.done / "old and present.xml").touch()
    assert script.call("delete_expired_statements").returncode == 0
    assert {path.name for path in (script.storage / "done").iterdir()} == ages_days.keys() - deleted


@pytest.fixture
def server(script):
    server = Member(script.folder / "postgres", settings={"fsync": "off"})
    try:
        server.start()
        server.wait_until_ready()
        (script.folder / "cluster.conf").write_text(f"pg1-path={server.run('SHOW data_directory')}\n")
        yield server
    finally:
        server.stop()
        shutil.rmtree(server.folder, ignore_errors=True)


def test_storage_takeover_is_refused_only_for_an_older_database_timeline(script, server):
    archives = script.storage / "database/archive/holdfast"
    data_folder = Path(server.run("SHOW data_directory"))

    def may_take_over():
        (script.storage / "owner").write_text("another machine")
        done = script.call("take_over")
        is_owner = (script.storage / "owner").read_text() != "another machine"
        assert (done.returncode == 0) == is_owner, done.stderr
        assert ("timeline" not in done.stderr) == is_owner, done.stderr
        return is_owner

    (archives / "15-1/0000000100000000").mkdir(parents=True)
    (archives / "15-1/0000000A.history").touch()
    assert may_take_over(), "an empty machine may restore"
    server.create_database("holdfast")
    assert not may_take_over()
    server.stop()
    assert not may_take_over()
    for signal_file in (data_folder / "recovery.signal", data_folder / "standby.signal"):
        signal_file.touch()
        assert may_take_over(), "an unfinished restore will follow the newest timeline"
        signal_file.unlink()
    (archives / "16-2/0000000100000000").mkdir(parents=True)
    assert may_take_over(), "a major upgrade begins with timeline 1 again"


def test_failed_write_leaves_no_partial_cluster_file(script):
    cluster_file = script.folder / "cluster.conf"
    create = "sql() { echo /data; }; create_cluster_file"
    assert script.call(f"{_FULL_DISK}; {create}").returncode != 0
    assert not cluster_file.exists()
    assert script.call(create).returncode == 0
    assert cluster_file.read_text().startswith("[holdfast]\npg1-path=/data\nrepo1-cipher-pass=")
    assert stat.S_IMODE(cluster_file.stat().st_mode) == 0o640


def test_valid_backup_key_is_accepted_with_debian_13s_age_program(script):
    # Like age 1.2, it refuses an output that is also an input.
    age = 'age() { [[ $* != *"-o /dev/null /dev/null" ]] && grep -q ^age1 "$2"; }'
    recipients = script.folder / "etc/backup.recipients"
    recipients.write_text("age1key\n")
    assert script.call(f"{age}; require_recipients").returncode == 0
    recipients.write_text("AGE-SECRET-KEY-1\n")
    assert "public half" in script.call(f"{age}; require_recipients").stderr


def test_failed_storage_takeover_keeps_the_previous_owner(script):
    assert script.call("take_over").returncode == 0
    assert script.call(f"{_FULL_DISK}; take_over").returncode != 0
    assert script.call("require_owner").returncode == 0
    # PostgreSQL and the connector read both.
    for owner_file in (script.folder / "state/owner", script.storage / "owner"):
        assert stat.S_IMODE(owner_file.stat().st_mode) == 0o644


def test_alert_delivery_check_fails_until_a_later_delivery_succeeds(script):
    def is_delivering(*, attempts, failed, started=1):
        (script.folder / "metrics").write_text(
            f'alertmanager_notification_requests_failed_total{{integration="email"}} {failed}\n'
            f'alertmanager_notification_requests_total{{integration="email"}} {attempts}\n'
            f'alertmanager_notification_requests_total{{integration="webhook"}} {attempts}\n'
            f"process_start_time_seconds {started}e+09\n"
        )
        done = script.call(f"fetch() {{ cat {script.folder}/metrics; }}; check_deliveries email")
        assert done.stderr == ""
        return done.returncode == 0

    assert is_delivering(attempts=0, failed=0)
    assert is_delivering(attempts=3, failed=1), "a retry has succeeded"
    assert not is_delivering(attempts=4, failed=2)
    assert not is_delivering(attempts=4, failed=2), "nothing shows that it works again"
    assert not is_delivering(attempts=0, failed=0, started=2), "nor does a restart"
    assert is_delivering(attempts=1, failed=0, started=2)
    assert not is_delivering(attempts=1, failed=1, started=3)
