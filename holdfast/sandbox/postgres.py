"""A private PostgreSQL: own data folder, loopback port and password; nothing shared with the system's."""

import os
import pwd
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

import psycopg
from psycopg import sql

from holdfast.launcher.process_records import (
    children_of,
    find_running,
    kill_group,
    last_lines,
    start_background,
    stop_recorded,
)
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.ports import LOOPBACK, choose_ports, remembered_ports
from holdfast.sandbox.programs import Programs, find_database
from infra.files import secret

SUPERUSER = "holdfast"
_POLL_SECONDS = 0.02

# PostgreSQL cannot run as root, and another user cannot enter a checkout under /root. A capability to
# traverse folders avoids changing any permission outside the data folder. Which of the two capabilities is
# available depends on the container; the weaker is tried first.
_WAYS_THROUGH = ("dac_read_search", "dac_override")


class PrivatePostgres:
    """One PostgreSQL server with all its state in `folder`."""

    def __init__(self, folder: Path, *, settings: Mapping[str, str] | None = None) -> None:
        """Configure the server, with extra PostgreSQL settings; nothing runs or is written before `start`."""
        self.folder = folder.resolve()
        self.settings = dict(settings or {})
        self.log = self.folder / "server.log"
        self._data = self.folder / "data"
        self._record = self.folder / "server.pid.json"
        self._ports = self.folder / "ports.json"
        self._password_file = self.folder / "password"

    @property
    def is_running(self) -> bool:
        return find_running(self._record) is not None

    @property
    def is_set_up(self) -> bool:
        """Whether the data folder has been initialised."""
        return (self._data / "PG_VERSION").is_file()

    def url(self, database: str) -> str:
        """Return the owner's URL for a database on this server, which need not be running."""
        password = secret(self._password_file, lambda: secrets.token_urlsafe(24))
        return self.url_of(SUPERUSER, password, database)

    def url_of(self, login: str, password: str, database: str) -> str:
        """Return a login's URL of a database."""
        port = remembered_ports(self._ports).get("server", 0)
        return f"postgresql://{login}:{password}@{LOOPBACK}:{port}/{database}"

    def start(self) -> None:
        """Start the server without waiting for it; a new data folder is set up first."""
        if self.is_running:
            return
        programs = self._programs()
        self.folder.mkdir(parents=True, exist_ok=True)
        port = choose_ports(self._ports, ["server"])["server"]
        prefix = self._as_server_user()
        self._set_up_data_folder()
        settings = {
            "listen_addresses": LOOPBACK,
            "port": str(port),
            "unix_socket_directories": "",
            "max_connections": "300",
            "shared_buffers": "256MB",
            "max_wal_size": "4GB",
            "fsync": "on",
            "synchronous_commit": "on",
            "timezone": "UTC",
            "log_timezone": "UTC",
            "log_line_prefix": "%m [%p] %q%u@%d ",
            **self.settings,
        }
        options = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
        start_background(
            [*prefix, programs.folder / "postgres", "-D", self._data, *options],
            record=self._record,
            log=self.log,
            environment=_server_environment(programs),
            folder=Path("/"),
        )

    def wait_until_ready(self, *, timeout_s: float = 60) -> None:
        """Return when the server answers queries."""
        deadline = time.monotonic() + timeout_s
        while True:
            try:
                psycopg.connect(self.url("postgres"), connect_timeout=5).close()
            except psycopg.OperationalError as error:
                if not self.is_running or time.monotonic() > deadline:
                    raise LocalServiceError(
                        f"PostgreSQL did not start, see {self.log}:\n{last_lines(self.log)}"
                    ) from error
                time.sleep(_POLL_SECONDS)
            else:
                return

    def stop(self) -> None:
        """Stop the server, keeping its data."""
        # SIGINT is PostgreSQL's fast shutdown: it ends sessions instead of waiting for them.
        stop_recorded(self._record, signal.SIGINT, timeout_s=30)

    def kill(self) -> None:
        """Kill the server and all its sessions with SIGKILL, to simulate a power cut."""
        running = find_running(self._record)
        if running is not None:
            # Each session has its own process group, and a surviving one would block the next start.
            sessions = children_of(running)
            kill_group(running)
            for session in sessions:
                kill_group(session)

    def create_database(self, name: str, *, template: str = "template0") -> None:
        """Create a database as a copy of another that nobody is connected to."""
        # Copy files directly: the default strategy goes through the WAL and would write gigabytes twice.
        strategy = sql.SQL("" if template == "template0" else " STRATEGY file_copy")
        self._execute(
            sql.SQL("CREATE DATABASE {} TEMPLATE {}{}").format(
                sql.Identifier(name), sql.Identifier(template), strategy
            )
        )

    def ensure_database(self, name: str) -> None:
        """Create a database unless it is there."""
        with psycopg.connect(self.url("postgres"), autocommit=True) as connection:
            found = connection.execute("SELECT FROM pg_database WHERE datname = %s", [name]).fetchone()
        if found is None:
            self.create_database(name)

    def ensure_login(self, login: str, password: str, *, member_of: str) -> None:
        """Create a login if it is missing; set its password, and make it a member of one group role."""
        name = sql.Identifier(login)
        with psycopg.connect(self.url("postgres")) as connection:
            found = connection.execute("SELECT FROM pg_roles WHERE rolname = %s", [login]).fetchone()
            if found is None:
                connection.execute(sql.SQL("CREATE ROLE {}").format(name))
            connection.execute(sql.SQL("ALTER ROLE {} LOGIN PASSWORD {}").format(name, password))
            connection.execute(sql.SQL("GRANT {} TO {}").format(sql.Identifier(member_of), name))

    def run_program(self, name: str, *arguments: str, given: bytes = b"") -> bytes:
        """
        Run a program of this server's, as its user and with its libraries; return what it printed.

        Raises:
            LocalServiceError: it did not exit 0.
        """
        programs = self._programs()
        done = subprocess.run(  # noqa: S603 - the command is ours, no shell is involved
            [*self._as_server_user(), programs.folder / name, *arguments],
            input=given,
            check=False,
            capture_output=True,
            env=_server_environment(programs),
            cwd="/",
        )
        if done.returncode != 0:
            raise LocalServiceError(f"{name} failed: {done.stderr.decode(errors='replace').strip()[-2000:]}")
        return done.stdout

    def _execute(self, statement: sql.Composed) -> None:
        with psycopg.connect(self.url("postgres"), autocommit=True) as connection:
            connection.execute(statement)

    def _set_up_data_folder(self) -> None:
        if self.is_set_up:
            return
        # What an interrupted set-up left behind would make initdb refuse.
        shutil.rmtree(self._data, ignore_errors=True)
        self.url("postgres")  # makes the password
        self._data.mkdir(mode=0o700)
        password = self.folder / "password.once"
        shutil.copyfile(self._password_file, password)
        password.chmod(0o600)
        for path in (self._data, password):
            self._give_to_server(path)
        try:
            self.run_program(
                "initdb",
                f"--pgdata={self._data}",
                f"--username={SUPERUSER}",
                f"--pwfile={password}",
                "--auth=scram-sha-256",
                "--encoding=UTF8",
                # Text compares by its bytes: the same order everywhere, and the cheapest.
                "--locale=C",
                "--no-instructions",
            )
        except LocalServiceError as error:
            shutil.rmtree(self._data, ignore_errors=True)
            raise LocalServiceError(f"PostgreSQL could not be set up: {error}") from None
        finally:
            password.unlink(missing_ok=True)

    def _programs(self) -> Programs:
        """Return the newest PostgreSQL, or the data's major version: a server cannot read another version's
        data.
        """
        kept = self._data / "PG_VERSION"
        major = kept.read_text(encoding="ascii").strip() if kept.is_file() else None
        programs = find_database(major)
        if programs is not None:
            return programs
        newest = find_database()
        if newest is None or major is None:
            raise LocalServiceError(
                "PostgreSQL is not installed: run `holdfast up`, or set HOLDFAST_DATABASE_URL to your server"
            )
        raise LocalServiceError(
            f"the data in {self._data} are of PostgreSQL {major}, and {newest.folder} can't read "
            f"them; nothing was changed. To keep them, also install PostgreSQL {major}, which is "
            "then used for them, or dump them with it (pg_dumpall) and restore them elsewhere. To "
            f"start over: run `holdfast down`, then delete {self.folder.parent}"
        )

    def _give_to_server(self, path: Path) -> None:
        """When running as root, give a path to the server's user, who must own what it reads and writes."""
        if os.geteuid() == 0:
            owner = _server_user()
            os.chown(path, owner.pw_uid, owner.pw_gid)

    def _as_server_user(self) -> list[str]:
        """Return the command prefix that runs PostgreSQL as a non-root user; empty if we are not root."""
        if os.geteuid() != 0:
            return []
        owner = _server_user()
        switch = ["setpriv", f"--reuid={owner.pw_uid}", f"--regid={owner.pw_gid}", "--clear-groups"]
        lent = [[f"--inh-caps=+{way}", f"--ambient-caps=+{way}"] for way in _WAYS_THROUGH]
        for capability in ([], *lent):
            # Try real access: `test -x` uses access(2), which ignores capabilities.
            probe = subprocess.run(  # noqa: S603 - the command is ours, no shell is involved
                [*switch, *capability, "stat", f"{self.folder}/."],
                check=False,
                capture_output=True,
                cwd="/",
            )
            if probe.returncode == 0:
                return [*switch, *capability]
        raise LocalServiceError(
            f"PostgreSQL can't run as root, and the user {owner.pw_name} can't reach {self.folder}: work in "
            "a folder that others may pass through, run as an ordinary user, or set "
            "HOLDFAST_DATABASE_URL"
        )


def _server_user() -> pwd.struct_passwd:
    for name in ("postgres", "nobody"):
        try:
            return pwd.getpwnam(name)
        except KeyError:
            continue
    raise LocalServiceError("PostgreSQL can't run as root, and there is neither a user postgres nor nobody")


def _server_environment(programs: Programs) -> dict[str, str]:
    # The caller's PG* variables and locale must not affect this server.
    return {**programs.environment(), "LC_ALL": "C", "TZ": "UTC"}
