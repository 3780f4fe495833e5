"""A private PgBouncer in front of a test's PostgreSQL."""

import os
import shutil
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from holdfast.launcher.process_records import last_lines, start_background, stop_recorded
from holdfast.sandbox.ports import LOOPBACK, choose_ports

_TIMEOUT_SECONDS = 90.0
_POLL_SECONDS = 0.02


@contextmanager
def pgbouncer(url: str, folder: Path, **settings: str) -> Iterator[str]:
    """Run PgBouncer with default settings in front of the URL's server; return the pooled URL."""
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin"
    program = shutil.which("pgbouncer", path=path)
    assert program is not None, "pgbouncer is missing: tools/setup.sh installs it"
    server: Mapping[str, object] = conninfo_to_dict(url)
    user = str(server["user"])
    password = str(server["password"])
    folder.mkdir(parents=True, exist_ok=True)
    port = choose_ports(folder / "ports.json", ["pooler"])["pooler"]
    users = folder / "users.txt"
    configuration = folder / "pgbouncer.ini"
    users.write_text(f'"{user}" "{password}"\n')
    given = {
        "listen_addr": LOOPBACK,
        "listen_port": str(port),
        "unix_socket_dir": "",
        "auth_type": "scram-sha-256",
        "auth_file": str(users),
        **settings,
    }
    lines = [f"[databases]\n* = host={server['host']} port={server['port']}\n[pgbouncer]\n"]
    configuration.write_text("".join([*lines, *(f"{name} = {value}\n" for name, value in given.items())]))
    record = folder / "pgbouncer.json"
    log = folder / "pgbouncer.log"
    as_whom = ["-u", "nobody"] if os.geteuid() == 0 else []
    start_background(
        [program, *as_whom, str(configuration)],
        record=record,
        log=log,
        environment={"PATH": path},
        folder=Path("/"),
    )
    try:
        pooled = f"postgresql://{user}:{password}@{LOOPBACK}:{port}/{server['dbname']}"
        _wait_until_ready(pooled, log)
        yield pooled
    finally:
        stop_recorded(record, signal.SIGTERM, timeout_s=10)


def _wait_until_ready(url: str, log: Path) -> None:
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while True:
        try:
            psycopg.connect(make_conninfo(url), connect_timeout=5).close()
        except psycopg.OperationalError as error:
            if time.monotonic() > deadline:
                raise AssertionError(f"PgBouncer does not answer:\n{last_lines(log)}") from error
            time.sleep(_POLL_SECONDS)
        else:
            return
