"""`holdfast-backup` for an installation in a folder, without root, a mount, systemd or pgBackRest."""

import shutil
import subprocess
import sys
from pathlib import Path

from holdfast.deploy.backup import Backup
from holdfast.deploy.host import Host
from holdfast.deploy.manifests import render_files

# Of the machine's files, the archive of secrets gets only the installation's own.
_STAND_INS = """
state={folder}/state
cluster_file={folder}/cluster.conf
mountpoint() {{ :; }}
chown() {{ :; }}
chgrp() {{ :; }}
as_connector() {{ "$@"; }}
as_postgres() {{ :; }}
pack_secrets() {{ tar --create --sort=name --directory {folder} etc; }}
rsync() {{ :; }}
"""


class Script:
    def __init__(self, folder):
        self.folder = folder
        self.storage = folder / "storage"
        self.state = folder / "state"
        self.done = folder / "done"
        self.profile = folder / "profile.toml"
        self.path = folder / "holdfast-backup"
        self.file_key = folder / "etc/backup-files.key"
        for path in (self.storage / "done", self.done, self.state, folder / "etc"):
            path.mkdir(parents=True)
        backup = Backup(
            storage=self.storage,
            database="holdfast",
            schema="public",
            port="5432",
            done=self.done,
            script=str(self.path),
            profile=self.profile,
        )
        host = Host(folder / "etc", programs=Path(sys.executable).parent)
        script = render_files(host=host, backup=backup)["backup/holdfast-backup"]
        age = shutil.which("age")
        assert age is not None, "age is missing: tools/setup.sh installs it"
        functions, _, verbs = script.rpartition("\ncase ")
        self._functions = f"{functions}\nPATH=$PATH:{Path(age).parent}{_STAND_INS.format(folder=folder)}"
        self.path.write_text(f"{self._functions}case {verbs}")
        self.path.chmod(0o755)

    def call(self, commands):
        """Run shell commands that may use the script's functions."""
        script = f"{self._functions}{commands}"
        return subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)

    def attempt(self, *arguments):
        return subprocess.run([self.path, *arguments], capture_output=True, text=True, check=False)

    def run(self, *arguments):
        done = self.attempt(*arguments)
        assert done.returncode == 0, done.stderr

    def switch_on(self):
        """Do what `start` does to the storage."""
        self.replace_backup_key()
        done = self.call("take_over; locked jobs archive_secrets; touch $state/last")
        assert done.returncode == 0, done.stderr

    def replace_backup_key(self):
        command = f"age-keygen | tee {self.folder}/backup.key | age-keygen -y > $recipients"
        assert self.call(command).returncode == 0

    def take_snapshot(self):
        shutil.copytree(self.state, self.folder / "snapshot")

    def roll_back(self):
        shutil.rmtree(self.state)
        shutil.copytree(self.folder / "snapshot", self.state)

    def read_storage(self):
        files = [path for path in self.storage.rglob("*") if path.is_file()]
        return {str(path.relative_to(self.storage)): path.read_bytes() for path in files}
