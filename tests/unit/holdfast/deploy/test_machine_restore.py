"""The guards of `holdfast-machine restore`, on folders. `make test-one-machine` runs the real programs."""

import hashlib
import json
import os
import re
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[4]
MARKER = "kept/restored-from-copy"
BANK_LIST_MODULE = "holdfast/office/bank/files/bank_list_commands.py"
OLDER = "20261122-013000F"
NEWEST = "20261122-013000F_20261123-013000D"
# The newest backup's log files cross a boundary of the numbering.
LOGS = {
    OLDER: ["000000010000000000000003"],
    NEWEST: ["0000000100000000000000FE", "0000000100000000000000FF", "000000010000000100000000"],
}
ARCHIVE_A_LOG = "touch $storage/database/archive/new"
TOOK_OVER = "took over the storage"

# Stubs for what would change or inspect the machine. During `sleep`, the old machine may write.
_STAND_INS = """
storage=$FOLDER/storage
backup_script=true
cluster_dir=$FOLDER/cluster
progress_root=$FOLDER/progress
progress_dir=$progress_root/restore
exec 3<&0
write_file() { cat > "$1"; }
require_suitable_machine() { :; }
refuse_started_holdfast() { :; }
require_storage() { :; }
require_backup() { :; }
require_python_for_backup() { :; }
owns_storage() { cmp -s $FOLDER/owner $storage/owner; }
list_bank_folders() { echo $FOLDER/kept; }
installed_venv() { echo $FOLDER/venv; }
list_operators() { printf 'ada\\nben\\n'; }
sql() { echo acme; }
sleep() { echo "slept $1"; eval "$MEANWHILE"; }
"""
_UP_TO_THE_TAKE_OVER = f'mark_done secrets; restore_files() {{ echo "{TOOK_OVER}"; exit; }}; main'
_PROGRAMS = {
    "runuser": 'shift 3; exec "$@"',
    "pgbackrest": """
        case $2 in
            --output=json) cat $FOLDER/info.json ;;
            restore) cp $FOLDER/storage/database/backup/holdfast/${5#--set=} $FOLDER/cluster/backup ;;
            archive-get) cp $FOLDER/storage/database/archive/holdfast/*/*/$3-* $4 ;;
        esac""",
}


class Restore:
    """The script's functions, and a storage with two backups."""

    def __init__(self, folder):
        self.folder = folder
        self.storage = folder / "storage"
        self.backups = self.storage / "database/backup/holdfast"
        self.archive = self.storage / "database/archive/holdfast/15-1"
        (folder / "cluster/pg_wal").mkdir(parents=True)
        for name in ("owner", MARKER, "secrets/1.tar.age"):
            write(self.storage / name, "the old machine's")
        write(folder / MARKER, "the old machine's")
        for name, commands in _PROGRAMS.items():
            write(folder / "bin" / name, f"#!/bin/bash\n{commands}")
            (folder / "bin" / name).chmod(0o755)
        backups = []
        for label, logs in LOGS.items():
            write(self.backups / label, label)
            backups.append({"label": label, "archive": {"start": logs[0], "stop": logs[-1]}})
            for log in logs:
                checksum = hashlib.sha1(log.encode(), usedforsecurity=False).hexdigest()
                write(self.archive / log[:16] / f"{log}-{checksum}.zst", log)
        write(folder / "info.json", json.dumps([{"backup": backups}]))

    def call(self, commands, typed="", meanwhile=""):
        script = f"""
            set -Eeuo pipefail; shopt -s inherit_errexit
            script_dir={CHECKOUT}/one-machine verb=restore venv=/venv
            . $script_dir/common.sh; . $script_dir/python.sh; . $script_dir/restore.sh
            {_STAND_INS}{commands}"""
        variables = {
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "FOLDER": str(self.folder),
            "MEANWHILE": meanwhile,
        }
        return subprocess.run(
            ["bash", "-c", script], input=typed, env=variables, capture_output=True, text=True, check=False
        )

    def find_log(self, name):
        [path] = self.archive.glob(f"*/{name}-*")
        return path

    def read_restored_backup(self):
        return (self.folder / "cluster/backup").read_text()


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.fixture
def restore(tmp_path):
    return Restore(tmp_path)


@pytest.mark.parametrize(
    "change",
    [
        ARCHIVE_A_LOG,
        "touch --date=2001-01-01 $storage/kept/written-by-a-slow-clock",
        "echo longer >> $storage/secrets/1.tar.age",
        "rm $storage/secrets/1.tar.age",
    ],
)
def test_storage_that_is_still_changing_is_not_taken_over(restore, change):
    done = restore.call(_UP_TO_THE_TAKE_OVER, typed="yes\n", meanwhile=change)
    assert done.returncode == 1
    assert "holdfast-machine rehearse" in done.stdout
    assert TOOK_OVER not in done.stdout
    assert (restore.storage / MARKER).exists()


def test_typed_confirmation_forces_takeover_of_backup_storage_that_is_still_changing(restore):
    done = restore.call(_UP_TO_THE_TAKE_OVER, typed="shut it out\n", meanwhile=ARCHIVE_A_LOG)
    assert TOOK_OVER in done.stdout


@pytest.mark.parametrize(
    "change",
    ["", "touch $storage/.partial-1; echo another > $storage/owner", "chmod 700 $storage/kept/*"],
    ids=["nothing", "owner", "rights"],
)
def test_idle_storage_is_taken_over_despite_future_timestamps(restore, change):
    os.utime(restore.storage / MARKER, (2**32, 2**32))
    done = restore.call(_UP_TO_THE_TAKE_OVER, meanwhile=change)
    assert TOOK_OVER in done.stdout


def test_restore_watches_storage_for_writes_for_150_percent_of_the_archive_timeout(restore):
    settings = (CHECKOUT / "holdfast/deploy/files/backup/postgresql.conf.j2").read_text()
    timeout_seconds = int(re.search(r"archive_timeout = (\d+)\n", settings)[1])
    watch_seconds = int(re.search(r"slept (\d+)", restore.call("require_quiet_storage").stdout)[1])
    assert watch_seconds >= 1.5 * timeout_seconds


@pytest.mark.parametrize("progress", [":", "mark_done take-over; remember owner $(cat $FOLDER/owner)"])
def test_resumed_restore_skips_waiting_for_writes_on_storage_it_already_owns(restore, progress):
    write(restore.folder / "owner", "ours")
    write(restore.storage / "owner", "ours")
    done = restore.call(f"{progress}; {_UP_TO_THE_TAKE_OVER}", meanwhile=ARCHIVE_A_LOG)
    assert "slept" not in done.stdout
    assert TOOK_OVER in done.stdout


def test_missing_python_stops_the_restore_before_the_take_over(restore):
    write(restore.storage / "release", "holdfast 0.10.1")
    done = restore.call(f"""
        commit_file=$FOLDER/commit
        for name in packages secrets files; do mark_done $name; done
        in_clone() {{ echo "${{4:-}}"; }}
        find_python() {{ false; }}
        find_micromamba() {{ false; }}
        take_over_storage() {{ echo "{TOOK_OVER}"; exit; }}
        restore_files""")
    assert done.returncode == 1
    assert "needs micromamba to install Python" in done.stderr
    assert TOOK_OVER not in done.stdout


@pytest.mark.parametrize(
    ("source", "options"),
    [
        ((CHECKOUT / BANK_LIST_MODULE).read_text(), "--none-in-transit --count COUNT"),
        ("", "--list received.csv"),
    ],
    ids=["this release", "0.13"],
)
def test_restore_prints_the_restored_releases_command_for_the_banks_list(restore, source, options):
    write(restore.folder / "venv/lib/python3/site-packages" / BANK_LIST_MODULE, source)
    printed = restore.call("remember restored_to 2026-11-23T14:05:00Z; mark_done finished; main").stdout
    assert "since 2026-11-23 00:00 UTC" in printed
    assert f"holdfast bank files confirm {options}" in printed


def test_restore_deletes_the_copys_marker_on_the_storage_and_in_kept(restore):
    done = restore.call("step() { :; }; restore_files")
    assert done.returncode == 0
    assert not (restore.storage / MARKER).exists()
    assert not (restore.folder / MARKER).exists()


def test_intact_newest_backup_is_restored_without_a_prompt(restore):
    assert restore.call("restore_base_backup").returncode == 0
    assert restore.read_restored_backup() == NEWEST


def test_damaged_backup_is_reported_and_the_older_one_offered(restore):
    (restore.backups / NEWEST).unlink()
    done = restore.call("restore_base_backup", typed=f"{OLDER}\n")
    assert f"The backup {NEWEST} in" in done.stdout
    assert f"such as {OLDER}," in done.stdout
    assert done.returncode == 0
    assert restore.read_restored_backup() == OLDER


@pytest.mark.parametrize("typed", ["", "yes", NEWEST])
def test_restore_after_damage_stops_unless_an_older_backup_is_chosen(restore, typed):
    (restore.backups / NEWEST).unlink()
    done = restore.call("restore_base_backup", typed=f"{typed}\n")
    assert done.returncode == 1
    assert "no older backup was chosen" in done.stderr


def test_the_restore_stops_when_every_backup_is_damaged(restore):
    (restore.backups / NEWEST).unlink()
    (restore.backups / OLDER).unlink()
    done = restore.call("restore_base_backup", typed=f"{OLDER}\n")
    assert done.returncode == 1
    assert "there is no older backup" in done.stderr


@pytest.mark.parametrize("log", LOGS[NEWEST])
@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_text("?")], ids=["lost", "garbled"])
def test_damaged_wal_file_of_the_backup_is_reported(restore, log, damage):
    damage(restore.find_log(log))
    done = restore.call("restore_base_backup", typed=f"{OLDER}\n")
    assert f"The log file {log} in" in done.stdout
    assert "later bookings would be lost" in done.stdout
    assert restore.read_restored_backup() == OLDER
