"""A private PostgreSQL with production-style backups: a base backup and archived WAL."""

import shutil
import time
from datetime import datetime
from pathlib import Path

import psycopg

from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.postgres import PrivatePostgres
from tests.workflow_support.child_processes import wait_until

_POLL_SECONDS = 0.05
_ARCHIVE_SECONDS = 60.0


class ArchivedPostgres(PrivatePostgres):
    """A PostgreSQL server that archives its WAL and supports point-in-time recovery."""

    def __init__(self, folder: Path) -> None:
        """Configure the server; nothing runs or is written before `start`."""
        super().__init__(folder)
        self._archive = self.folder / "archive"
        self._base = self.folder / "base"
        self.settings |= {
            "archive_mode": "on",
            # Never overwrite a segment: a server on another timeline must not replace it.
            "archive_command": f'test ! -f "{self._archive}/%f" && cp "%p" "{self._archive}/%f"',
        }

    def start(self) -> None:
        """Start the server without waiting for it."""
        self._belongs_to_server(self._archive)
        super().start()

    def back_up(self) -> None:
        """
        Take a base backup while the server works.

        Raises:
            LocalServiceError: `pg_basebackup` failed.
        """
        self._belongs_to_server(self._base)
        self.run_program(
            "pg_basebackup",
            f"--dbname={self.url('postgres')}",
            "--checkpoint=fast",
            # The archive holds the WAL that the backup needs.
            "--wal-method=none",
            f"--pgdata={self._base}",
        )

    def archive_all(self) -> None:
        """Wait until every committed transaction is archived."""
        with psycopg.connect(self.url("postgres"), autocommit=True) as connection:
            # Recovery stops at the first commit after the target time, so there must be one.
            connection.execute("SELECT pg_catalog.txid_current()")
            row = connection.execute("SELECT pg_walfile_name(pg_switch_wal())").fetchone()
        segment = self._archive / str(row[0] if row else "")
        wait_until(segment.exists, f"{segment.name} is archived, see {self.log}", timeout_s=_ARCHIVE_SECONDS)

    def restore(self, moment: datetime) -> None:
        """Restore the database to a point in time and restart it.

        Raises:
            LocalServiceError: the server does not start.
        """
        self.stop()
        shutil.rmtree(self._data)
        shutil.copytree(self._base, self._data, symlinks=True)
        (self._data / "recovery.signal").touch()
        for path in (self._data, *self._data.rglob("*")):
            self._give_to_server(path)
        archiving = self.settings
        self.settings = archiving | {
            "restore_command": f'cp "{self._archive}/%f" "%p"',
            "recovery_target_time": moment.isoformat(),
            "recovery_target_action": "promote",
        }
        self.start()
        self.wait_until_ready()
        self._wait_until_recovered()
        self.settings = archiving

    def _wait_until_recovered(self) -> None:
        deadline = time.monotonic() + _ARCHIVE_SECONDS
        while True:
            with psycopg.connect(self.url("postgres"), autocommit=True) as connection:
                row = connection.execute("SELECT pg_is_in_recovery()").fetchone()
            if row == (False,):
                return
            if time.monotonic() > deadline:
                raise LocalServiceError(f"PostgreSQL did not end its recovery, see {self.log}")
            time.sleep(_POLL_SECONDS)

    def _belongs_to_server(self, folder: Path) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        folder.mkdir(exist_ok=True, mode=0o700)
        self._give_to_server(folder)
