"""The database's data disk fills up while orders arrive; the WAL disk still has space."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.crash.bank_at_edge import ExternalBank
from tests.crash.crash_places import FaultySite, assert_recovered, causes, diagnose, start_under_load
from tests.crash.crash_sites import open_site, prepare_database
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh
from tests.workflow_support.postgres_pair import Member

ORDERS = 400
_SIZE = "64m"
_LARGE = 1 << 20
_SMALL = 512

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]


class SmallDisk:
    """A file system for one database. Without the right to mount one, the server fakes the error."""

    def __init__(self, server: Member) -> None:
        # PostgreSQL asks access(2), so each folder above has to be open to the server's user.
        self._folder = Path(tempfile.mkdtemp(prefix="small-disk-", dir="/tmp"))
        self._server = server
        mount = ["mount", "-t", "tmpfs", "-o", f"size={_SIZE},mode=0700", "tmpfs", str(self._folder)]
        self.is_real = subprocess.run(mount, check=False, capture_output=True).returncode == 0

    def close(self) -> None:
        if self.is_real:
            subprocess.run(["umount", "--lazy", str(self._folder)], check=True)
        self._folder.rmdir()

    def create_database(self, name: str) -> None:
        if not self.is_real:
            self._server.create_database(name)
            return
        self._server._give_to_server(self._folder)
        self._server.run(f"CREATE TABLESPACE small LOCATION '{self._folder}'")
        self._server.run(f'CREATE DATABASE "{name}" TEMPLATE template0 TABLESPACE small')

    @contextmanager
    def full(self, name: str) -> Iterator[None]:
        """Leave no room until the end of the block."""
        if self.is_real:
            ballast = self._folder / "ballast"
            _fill(ballast)
            yield
            ballast.unlink()
            return
        with psycopg.connect(self._server.url(name), autocommit=True) as owner:
            owner.execute("""
                CREATE FUNCTION disk_is_full() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                    RAISE EXCEPTION 'could not extend file: No space left on device' USING ERRCODE = '53100';
                END $$
            """)
            # One table in each transaction: locking both could deadlock with a worker.
            tables = ("operator_actions", "outbox")
            for table in tables:
                owner.execute(
                    f"CREATE TRIGGER disk_is_full BEFORE INSERT ON {table} EXECUTE FUNCTION disk_is_full()"
                )
            yield
            for table in tables:
                owner.execute(f"DROP TRIGGER disk_is_full ON {table}")
            owner.execute("DROP FUNCTION disk_is_full")


def _fill(file: Path) -> None:
    with file.open("wb", buffering=0) as ballast:
        for size in (_LARGE, _SMALL):
            with contextlib.suppress(OSError):
                while True:
                    ballast.write(bytes(size))
        assert not os.statvfs(file).f_bavail


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Member]:
    server = Member(tmp_path / "postgres")
    try:
        server.start()
        server.wait_until_ready()
        yield server
    finally:
        server.stop()


@pytest.fixture
def disk(server: Member) -> Iterator[SmallDisk]:
    disk = SmallDisk(server)
    yield disk
    server.stop()
    disk.close()


def test_no_order_is_lost_while_the_database_disk_is_full(
    server: Member, disk: SmallDisk, make_vhost: Callable[[], str], tmp_path: Path
) -> None:
    name = fresh("holdfast").replace("-", "_")
    disk.create_database(name)
    prepare_database(server.url(name))
    # Nothing is paid out here, and the bank is unavailable.
    bank = ExternalBank(tmp_path, "", url="http://127.0.0.1:9")
    with open_site(
        broker_url=make_vhost(),
        database_url=server.url(name),
        bank=bank,
        folder=tmp_path / "site",
        sellers=False,
    ) as site:
        faulty_site = FaultySite(site)
        child, before = start_under_load(faulty_site)
        with disk.full(name):
            during = faulty_site.orders(ORDERS)
            wait_until(lambda: _is_full(faulty_site), what="the disk is full", log=site.read_log)
            found: dict[str, Any] = diagnose(faulty_site)["writes"]
            assert not found["ok"]
            assert "No space left on device" in found["detail"]
        after = faulty_site.orders(10)
        assert_recovered(faulty_site, child, [*before, *during, *after])


def _is_full(faulty_site: FaultySite) -> bool:
    return any(cause.startswith("53100") for cause in causes(faulty_site))
