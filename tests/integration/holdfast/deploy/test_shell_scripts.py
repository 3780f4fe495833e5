"""ShellCheck finds nothing in the scripts that run as root on a user's machine."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.deploy.backup import Backup
from holdfast.deploy.manifests import render_files

CHECKOUT = Path(__file__).parents[4]
WITHOUT_CONNECTOR = Backup(storage=Path("/mnt/backup"), database="holdfast", schema="public", port="5432")


def assert_clean(*scripts):
    program = shutil.which("shellcheck")
    assert program is not None, "shellcheck is missing: tools/setup.sh installs it"
    command = [program, "--norc", "--shell=bash", "--external-sources", "--source-path=SCRIPTDIR", *scripts]
    checked = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr


def test_one_machine_script_passes_shellcheck():
    files = [path for path in sorted((CHECKOUT / "one-machine").rglob("*")) if path.is_file()]
    scripts = [path for path in files if path.suffix == ".sh" or path.read_bytes().startswith(b"#!")]
    assert {"holdfast-machine", "common.sh"} <= {path.name for path in scripts}
    assert_clean(*scripts)


@pytest.mark.parametrize("has_connector", [False, True])
def test_backup_script_passes_shellcheck(tmp_path, has_connector):
    backup = WITHOUT_CONNECTOR
    if has_connector:
        backup = replace(
            backup,
            profile=Path("/var/lib/holdfast-bank/profile.toml"),
            done=Path("/srv/hausbank/done"),
            kept=Path("/var/lib/holdfast-kept/hausbank"),
            bank_secrets=[Path("/var/lib/holdfast-bank")],
            bank_folders=[Path("/srv/hausbank/out")],
        )
    script = tmp_path / "holdfast-backup"
    script.write_text(render_files(backup=backup)["backup/holdfast-backup"])
    assert_clean(script)
