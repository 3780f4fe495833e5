"""
A primary and its streaming standby: two private PostgreSQL servers on loopback, for failover tests.

The faults are real: SIGKILL, SIGSTOP, a server that refuses writes, interrupted replication, a promotion.
`url` names both servers and selects the writable one.
"""

import os
import shutil
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from holdfast.launcher.process_records import children_of, find_running
from holdfast.sandbox.ports import LOOPBACK, choose_ports, remembered_ports
from holdfast.sandbox.postgres import SUPERUSER, PrivatePostgres
from tests.workflow_support.child_processes import wait_until

eventually = partial(wait_until, timeout_s=240, poll_seconds=0.02, backs_off=True)
_CONNECT_SECONDS = 5


class Member(PrivatePostgres):
    """One of the two servers."""

    @property
    def port(self) -> int:
        return remembered_ports(self._ports)["server"]

    @property
    def password(self) -> str:
        self.url("postgres")  # makes it
        return self._password_file.read_text().strip()

    def run(self, *statements: str) -> Any:
        """Run statements as the superuser, each by itself; return the first value of the last one."""
        with psycopg.connect(
            self.url("postgres"), autocommit=True, connect_timeout=_CONNECT_SECONDS
        ) as connection:
            # A server that refuses writes still lets its owner change that.
            connection.execute("SET default_transaction_read_only = off")
            value = None
            for statement in statements:
                cursor = connection.execute(statement.encode())
                row = cursor.fetchone() if cursor.description else None
                value = row[0] if row else None
            return value

    @property
    def is_standby(self) -> bool:
        return bool(self.run("SELECT pg_is_in_recovery()"))

    @property
    def timeline(self) -> int:
        """The timeline that a primary writes; each promotion begins another."""
        return int(self.run("SELECT pg_walfile_name(pg_current_wal_lsn())")[:8], 16)

    def set_up_as_standby_of(self, primary: Member) -> None:
        """Throw all data away and take a base backup of a primary, to follow it from the next start."""
        self.folder.mkdir(parents=True, exist_ok=True)
        choose_ports(self._ports, ["server"])
        # Roles and their passwords are the primary's.
        shutil.copyfile(primary._password_file, self._password_file)
        shutil.rmtree(self._data, ignore_errors=True)
        self._data.mkdir(mode=0o700)
        self._give_to_server(self._data)
        self.run_program(
            "pg_basebackup",
            f"--dbname={primary.url('postgres')}",
            "--checkpoint=fast",
            "--wal-method=stream",
            "--write-recovery-conf",
            "--no-sync",
            f"--pgdata={self._data}",
        )

    def follow_on_next_start(self, primary: Member) -> None:
        """Have this stopped server start as a standby with the data that it has."""
        (self._data / "standby.signal").touch()
        self._give_to_server(self._data / "standby.signal")
        with (self._data / "postgresql.auto.conf").open("a") as settings:
            settings.write(f"primary_conninfo = '{primary.url('postgres')}'\n")

    def signal_all(self, number: signal.Signals) -> None:
        """Send a signal to the postmaster and all of its processes."""
        postmaster = find_running(self._record)
        assert postmaster is not None, "the server runs"
        os.kill(postmaster.pid, number)
        for child in children_of(postmaster):
            # A session whose client has left ends as soon as it runs.
            with suppress(ProcessLookupError):
                os.kill(child.pid, number)


class PostgresPair:
    """
    Two servers, of which one is the primary and the other its hot standby.

    `primary` and `standby` reflect the last injected fault. After `promote` they are swapped, and the old
    primary stays as it was: dead, stopped, read-only, or an unfenced second primary.
    """

    def __init__(
        self, folder: Path, *, synchronous: bool = False, settings: Mapping[str, str] | None = None
    ) -> None:
        """Describe the pair; nothing runs before `start`. `settings` are both servers'."""
        both = {"wal_keep_size": "1GB", "max_wal_size": "1GB", "shared_buffers": "64MB", **(settings or {})}
        self.primary = Member(folder / "first", settings=both)
        self.standby = Member(folder / "second", settings=both)
        self._synchronous = synchronous

    @contextmanager
    def running(self) -> Iterator[PostgresPair]:
        try:
            self.start()
            yield self
        finally:
            self.stop()

    def start(self) -> None:
        """Start both and return when the standby follows."""
        self.primary.start()
        self.primary.wait_until_ready()
        self.standby.set_up_as_standby_of(self.primary)
        self.standby.start()
        self.standby.wait_until_ready()
        self.wait_until_caught_up()
        if self._synchronous:
            self.make_synchronous()

    def stop(self) -> None:
        """Stop both, whatever state they are in."""
        for member in (self.standby, self.primary):
            if member.is_running:
                member.signal_all(signal.SIGCONT)
            member.stop()

    def url(self, database: str, *, login: str = SUPERUSER, password: str | None = None) -> str:
        """Return a multi-host URL, for libpq and Holdfast, that selects the writable server."""
        first = self.primary.port
        second = self.standby.port
        return (
            f"postgresql://{login}:{password or self.primary.password}@{LOOPBACK}:{first}/{database}"
            f"?host={LOOPBACK},{LOOPBACK}&port={first},{second}"
            "&target_session_attrs=read-write"
        )

    def make_synchronous(self) -> None:
        """Have a commit wait for the standby from now on."""
        self.primary.run("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        eventually(
            lambda: self.primary.run("SELECT sync_state FROM pg_stat_replication") in {"sync", "quorum"},
            "a synchronous standby",
        )
        # Commits wait only once the checkpointer has read the setting, too.
        self.primary.run("CHECKPOINT")

    def wait_until_caught_up(self) -> None:
        """Return when the standby shows everything that the primary has committed until now."""
        position = self.primary.run("SELECT pg_current_wal_lsn()")
        eventually(
            lambda: self.standby.run(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") is True,
            "the standby has caught up",
        )

    def cut_off_standby(self) -> None:
        """Let the standby lag: it receives nothing more, and keeps what it has."""
        self.standby.run("ALTER SYSTEM SET primary_conninfo = ''", "SELECT pg_reload_conf()")
        eventually(
            lambda: self.standby.run("SELECT count(*) FROM pg_stat_wal_receiver") == 0,
            "the standby is cut off",
        )

    def reconnect_standby(self) -> None:
        """Let the standby follow again."""
        self.standby.run(
            f"ALTER SYSTEM SET primary_conninfo = '{self.primary.url('postgres')}'", "SELECT pg_reload_conf()"
        )

    def pause_replay(self) -> None:
        """Make the standby receive WAL without applying it; a promotion replays what was received."""
        self.standby.run("SELECT pg_wal_replay_pause()")

    def resume_replay(self) -> None:
        self.standby.run("SELECT pg_wal_replay_resume()")

    def kill_primary(self) -> None:
        """End the primary as a power cut does."""
        self.primary.kill()

    def freeze(self, member: Member) -> None:
        """Stop all processes of a server while its kernel goes on taking connections and bytes."""
        member.signal_all(signal.SIGSTOP)

    def thaw(self, member: Member) -> None:
        member.signal_all(signal.SIGCONT)

    def refuse_writes(self, member: Member) -> None:
        """Have a server refuse writes with 25006, in sessions that are open too, as managed servers do."""
        member.run("ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
        with psycopg.connect(member.url("postgres"), autocommit=True) as connection:
            eventually(lambda: _is_read_only(connection), "the server refuses writes")

    def allow_writes(self, member: Member) -> None:
        member.run("ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
        with psycopg.connect(member.url("postgres"), autocommit=True) as connection:
            eventually(lambda: not _is_read_only(connection), "the server takes writes")

    @contextmanager
    def read_only(self) -> Iterator[None]:
        """Have the primary refuse writes for a while."""
        self.refuse_writes(self.primary)
        try:
            yield
        finally:
            self.allow_writes(self.primary)

    def promote(self) -> None:
        """Make the standby the primary, with what it has received; the old primary is not asked."""
        self.standby.run("SELECT pg_promote(wait => true)")
        eventually(lambda: not self.standby.is_standby, "the standby is promoted")
        self.primary, self.standby = self.standby, self.primary

    def fail_over(self) -> None:
        """Kill the primary and promote the standby."""
        self.kill_primary()
        self.promote()

    def switch_over(self) -> None:
        """Promote the standby cleanly; the old primary keeps its sessions and becomes read-only."""
        self.refuse_writes(self.primary)
        self.wait_until_caught_up()
        self.promote()

    def demote(self, member: Member) -> None:
        """
        Restart a server in recovery mode, so that writes fail with SQLSTATE 25006.

        It serves the data it has. After a failover it may be unable to follow; use `rebuild_standby`.
        """
        assert member is not self.primary, "the primary is promoted first"
        member.stop()
        member.follow_on_next_start(self.primary)
        member.start()
        member.wait_until_ready()

    def rebuild_standby(self) -> None:
        """Make the standby anew from the primary, whatever it was before."""
        if self.standby.is_running:
            self.standby.kill()
        self.standby.set_up_as_standby_of(self.primary)
        self.standby.start()
        self.standby.wait_until_ready()
        self.wait_until_caught_up()


def _is_read_only(connection: psycopg.Connection[Any]) -> bool:
    row = connection.execute("SHOW transaction_read_only").fetchone()
    return row == ("on",)
