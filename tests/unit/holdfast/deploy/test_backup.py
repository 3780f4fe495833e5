"""`deploy write --backup-to`. `make test-one-machine` runs these files with the real programs."""

import re
import subprocess
from pathlib import Path

import pytest

from holdfast.cli import app as cli
from tests.unit.holdfast.deploy.deployment_files import Unit

CHECKOUT = Path(__file__).parents[4]
COPY_COMMAND = re.search(r"copy_command = \[.*\]", (CHECKOUT / "docs/operate/one-machine.md").read_text())[0]
GERMAN = (CHECKOUT / "examples/banks/german.toml").read_text()
PROFILE = f"{GERMAN}{COPY_COMMAND}\n"
LOCAL = "postgresql://owner:secret-password@127.0.0.1:5544/money"


def write(folder, *options, profile=PROFILE, database_url=LOCAL):
    """Run `deploy write` for an installation in `folder`; return its exit code."""
    (folder / "settings.env").write_text("HOLDFAST_DATABASE_SCHEMA=staging\n")
    (folder / "set-up.env").write_text(f"HOLDFAST_DATABASE_URL={database_url}\n")
    if profile:
        (folder / "profile.toml").write_text(profile)
        (folder / "bank.env").write_text(f"HOLDFAST_BANK_PROFILE={folder}/profile.toml\n")
    return cli.main(["deploy", "write", str(folder / "deploy"), "--env-dir", str(folder), *options])


def read_files(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def test_backup_option_only_adds_a_separate_backup_folder(tmp_path):
    """The backup units are kept out of the systemd folder, so copying that folder enables no backups."""
    assert write(tmp_path) == 0
    before = read_files(tmp_path / "deploy")
    assert [name for name in before if name.startswith(("backup/", "systemd/holdfast-backup"))] == []
    assert write(tmp_path, "--backup-to", "/mnt/backup") == 0
    backup = read_files(tmp_path / "deploy" / "backup")
    assert read_files(tmp_path / "deploy") == before | {
        f"backup/{name}": content for name, content in backup.items()
    }
    assert "secret-password" not in "".join(backup.values())
    assert "pg1-port=5544\nrepo1-path=/mnt/backup/database\n" in backup["pgbackrest.conf"]
    assert "holdfast-backup count-wal && pgbackrest" in backup["postgresql.conf"]
    assert "-p 5544 -d money" in backup["holdfast-backup"]
    assert r"\"staging\".sweep_marks" in backup["holdfast-backup"]
    assert Unit(backup["connector.conf"]).single("Service", "ReadWritePaths") == (
        "-/mnt/backup -/var/lib/holdfast-backup/counts/connector"
    )
    for name in ("holdfast-backup", "holdfast-backup-files"):
        assert Unit(backup[f"{name}.timer"]).single("Install", "WantedBy") == "holdfast.target"
        assert Unit(backup[f"{name}.service"]).single("Unit", "RequiresMountsFor") == "/mnt/backup"


@pytest.mark.parametrize(
    ("storage", "installation", "expected"),
    [
        ("backup", {}, "must be an absolute path"),
        ("/mnt/my backup", {}, "must be an absolute path"),
        ("/root/backup", {}, "the connector may not write"),
        ("/mnt/backup", {"profile": GERMAN}, COPY_COMMAND),
        ("/mnt/backup", {"database_url": LOCAL.replace("127.0.0.1", "db.example.com")}, "on this machine"),
        ("/mnt/backup", {"database_url": f"{LOCAL}%20box"}, "only letters, digits"),
    ],
)
def test_unsafe_backup_configuration_is_refused(tmp_path, capsys, storage, installation, expected):
    assert write(tmp_path, "--backup-to", storage, **installation) == 2
    assert expected in " ".join(capsys.readouterr().err.split())
    assert not (tmp_path / "deploy").exists()


def test_backup_to_option_is_refused_without_env_dir(tmp_path, capsys):
    assert cli.main(["deploy", "write", str(tmp_path), "--backup-to", "/mnt/backup"]) == 2
    assert "needs --env-dir" in capsys.readouterr().err


def test_secrets_backup_includes_external_keys_and_excludes_outgoing_payment_files(tmp_path):
    """A restored outgoing file would be sent to the bank again."""
    profile = PROFILE.replace('"hausbank.key" ', '"/etc/keys/bank.key" ')
    write(tmp_path, "--backup-to", "/mnt/backup", profile=profile.replace("/srv/hausbank/out", "out"))
    script = (tmp_path / "deploy/backup/holdfast-backup").read_text()
    assert {"/etc/keys/bank.key", f"{tmp_path}/profile.toml", f"--exclude={tmp_path}/out"} <= {
        *script.split()
    }


@pytest.mark.system
@pytest.mark.parametrize("profile", [PROFILE, ""], ids=["connector", "none"])
def test_backup_script_prints_its_usage_without_arguments(tmp_path, profile):
    write(tmp_path, "--backup-to", "/mnt/backup", profile=profile)
    done = subprocess.run([tmp_path / "deploy/backup/holdfast-backup"], capture_output=True, check=False)
    assert done.returncode == 2, done.stderr
    assert b"kept PATH NAME" in done.stderr, done.stderr
