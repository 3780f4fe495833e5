"""Three PostgreSQL servers under Patroni and one etcd, on loopback, with the shipped Patroni settings."""

import os
import secrets
import shutil
import signal
from contextlib import suppress
from pathlib import Path

import httpx
import psycopg
import yaml

from holdfast.launcher.process_records import (
    children_of,
    find_running,
    last_lines,
    record_of,
    send_signal,
    start_background,
    wait_for_end,
)
from holdfast.sandbox.ports import LOOPBACK, choose_ports
from holdfast.sandbox.postgres import SUPERUSER
from infra.files import write_whole
from tests.workflow_support.child_processes import CHECKOUT, wait_until
from tests.workflow_support.postgres_pair import Member

SHIPPED_SETTINGS = CHECKOUT / "infra/postgres/patroni.yml"
MEMBERS = 3


def _program(name: str) -> str:
    found = shutil.which(name)
    assert found is not None, f"{name} is not on the PATH: run `make test-cluster`, which installs it"
    return found


class PatroniMember(Member):
    """One Patroni process and the PostgreSQL server that it manages."""

    def __init__(self, folder: Path, ports: dict[str, int], password: str) -> None:
        super().__init__(folder)
        self.name = folder.name
        self.api = f"{LOOPBACK}:{ports['api']}"
        self._configuration = self.folder / "patroni"
        self._configuration.mkdir(parents=True)
        write_whole(self._password_file, password, mode=0o600)
        write_whole(self._ports, f'{{"server": {ports["server"]}}}')

    def configure(self, etcd: str, overrides: dict[str, object]) -> None:
        """Link the shipped settings, and add what differs between members or on a test machine."""
        address = f"{LOOPBACK}:{self.port}"
        login = {"username": SUPERUSER, "password": self.password}
        own = {
            "scope": "holdfast",
            "name": self.name,
            "restapi": {"listen": self.api, "connect_address": self.api, "authentication": dict(login)},
            "etcd3": {"host": etcd},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self._data),
                "bin_dir": str(self._programs().folder),
                "pgpass": str(self.folder / "pgpass"),
                "authentication": {"superuser": login, "replication": login | {"username": "replicator"}},
                "pg_hba": [f"host {what} all {LOOPBACK}/32 scram-sha-256" for what in ("all", "replication")],
                "basebackup": {"checkpoint": "fast"},
                # A killed server leaves shared memory files behind; `mmap` keeps them in its data folder.
                "parameters": {"unix_socket_directories": "", "dynamic_shared_memory_type": "mmap"},
            },
            # It would reset this machine when a member is killed.
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": overrides},
        }
        (self._configuration / "holdfast.yml").symlink_to(SHIPPED_SETTINGS)
        write_whole(self._configuration / "member.yml", yaml.safe_dump(own), mode=0o600)
        for path in (self.folder, self._configuration, self._configuration / "member.yml"):
            self._give_to_server(path)

    def start(self) -> None:
        """Start Patroni, which starts PostgreSQL."""
        start_background(
            [*self._as_server_user(), _program("patroni"), self._configuration],
            record=self._record,
            log=self.log,
            environment=self._programs().environment() | {"LC_ALL": "C.UTF-8", "TZ": "UTC"},
            folder=Path("/"),
        )

    def kill(self) -> None:
        """End Patroni and PostgreSQL as a power cut would: the leader's lease has to expire."""
        patroni = find_running(self._record)
        postmaster = record_of(int((self._data / "postmaster.pid").read_text().split()[0]))
        assert patroni is not None
        assert postmaster is not None
        processes = [patroni, postmaster, *children_of(postmaster)]
        # One by one: under Patroni the postmaster does not lead its process group.
        for process in processes:
            send_signal(process, signal.SIGKILL)
        for process in processes:
            assert wait_for_end(process, timeout_s=30), f"{self.name}: process {process.pid} survived"

    def stall_replication(self) -> None:
        """Freeze this primary's WAL senders, so that no standby receives anything more."""
        for pid in self.run("SELECT array_agg(pid) FROM pg_stat_replication"):
            os.kill(pid, signal.SIGSTOP)


class PatroniCluster:
    """The members and their etcd. `overrides` replace shipped settings, to show that the run then fails."""

    def __init__(self, folder: Path, overrides: dict[str, object]) -> None:
        self._folder = folder
        self._is_synchronous = overrides.get("synchronous_mode", True)
        names = [f"db{number}" for number in range(1, MEMBERS + 1)]
        folder.mkdir(parents=True)
        self._ports = choose_ports(
            folder / "ports.json",
            ["etcd", "etcd-peer", *(f"{name}-{port}" for name in names for port in ("server", "api"))],
        )
        password = secrets.token_urlsafe(24)
        self.members = [
            PatroniMember(
                folder / name, {port: self._ports[f"{name}-{port}"] for port in ("server", "api")}, password
            )
            for name in names
        ]
        for member in self.members:
            member.configure(f"{LOOPBACK}:{self._ports['etcd']}", overrides)
        self._http = httpx.Client(auth=(SUPERUSER, password), timeout=5, trust_env=False)

    def start(self) -> None:
        """Start everything without waiting. The members wait for etcd, and elect one to run initdb."""
        clients, peers = (f"http://{LOOPBACK}:{self._ports[name]}" for name in ("etcd", "etcd-peer"))
        start_background(
            [
                _program("etcd"),
                "--name=etcd",
                f"--data-dir={self._folder / 'etcd'}",
                f"--listen-client-urls={clients}",
                f"--advertise-client-urls={clients}",
                f"--listen-peer-urls={peers}",
                f"--initial-advertise-peer-urls={peers}",
                f"--initial-cluster=etcd={peers}",
            ],
            record=self._folder / "etcd.pid.json",
            log=self._folder / "etcd.log",
            environment={},
            folder=self._folder,
        )
        for member in self.members:
            member.start()

    def url(self, database: str, login: str = SUPERUSER, password: str | None = None) -> str:
        """Return the multi-host URL that docs/operate/servers.md#postgresql recommends."""
        hosts = ",".join(f"{LOOPBACK}:{member.port}" for member in self.members)
        password = password or self.members[0].password
        return f"postgresql://{login}:{password}@{hosts}/{database}?target_session_attrs=read-write"

    def with_role(self, role: str) -> list[PatroniMember]:
        """Return the running members to which Patroni gives this role; none if no member answers."""
        for member in self.members:
            with suppress(httpx.HTTPError):
                listed = self._http.get(f"http://{member.api}/cluster").raise_for_status().json()["members"]
                names = {
                    member["name"]
                    for member in listed
                    if member["role"] == role and member.get("state") in {"running", "streaming"}
                }
                return [member for member in self.members if member.name in names and member.is_running]
        return []

    @property
    def leader(self) -> PatroniMember:
        [leader] = self.with_role("leader")
        return leader

    def switch_over(self) -> None:
        """Make the synchronous standby the leader, as `patronictl switchover` does."""
        old = self.leader
        [new] = self.with_role("sync_standby")
        request = {"leader": old.name, "candidate": new.name}
        answer = self._http.post(f"http://{old.api}/switchover", json=request, timeout=60)
        # Patroni reports an unknown status if the switchover takes longer than a few of its loops.
        assert answer.is_success or "status unknown" in answer.text, answer.text
        wait_until(lambda: self.with_role("leader") == [new], what="the switchover ends", poll_seconds=0.5)

    def wait_until_healthy(self) -> None:
        """Wait until both standbys stream from the leader, and Patroni may promote one of them."""
        wait_until(self._is_healthy, what="a leader and two standbys", log=self._logs, poll_seconds=0.5)

    def _is_healthy(self) -> bool:
        assert all(member.is_running for member in self.members), f"Patroni has exited:\n{self._logs()}"
        for leader in self.with_role("leader"):
            with suppress(psycopg.OperationalError):
                streaming = leader.run("""
                    SELECT array_agg(sync_state ORDER BY sync_state) FROM pg_stat_replication
                    WHERE state = 'streaming' AND application_name LIKE 'db_'
                """)
                if self._is_synchronous:
                    return streaming == ["async", "sync"] and bool(self.with_role("sync_standby"))
                return streaming == ["async", "async"]
        return False

    def _logs(self) -> str:
        return "\n".join(f"{member.name}:\n{last_lines(member.log)}" for member in self.members)
