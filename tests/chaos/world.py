"""Three broker nodes, two databases and every Procfile process, connected through breakable proxies."""

import contextlib
import json
import os
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

import psycopg

from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.ports import choose_ports
from holdfast.sandbox.rabbitmq import RabbitMQCluster
from tests.chaos.cables import Address, Cable
from tests.workflow_support.broker_nodes import CLUSTER_REQUEUE_SECONDS
from tests.workflow_support.postgres_pair import Member, PostgresPair, eventually
from tests.workflow_support.system import DAY_SECONDS, Process, System, forked_command

DATABASE = "holdfast"
NODES = 3
HTTP_PROCESSES = ("api", "webhooks")
_START_TRIES = 5
# All processes and four servers start at once; on a busy machine that takes its time.
_START_SECONDS = 300
_WATCH_SECONDS = 0.1
# As soon as a supervisor would.
_RESTART_SECONDS = 0.5

# Outages last seconds here, so what is waited for is seconds too; everything else is as in production.
_SHORT_TIMES = {
    "HOLDFAST_BANK_TIMEOUT_SECONDS": "2",
    "HOLDFAST_PUBLISH_TIMEOUT_SECONDS": "5",
    "HOLDFAST_BROKER_REQUEUE_SECONDS": str(CLUSTER_REQUEUE_SECONDS),
}


def _address(url: str) -> Address:
    parts = urlsplit(url)
    assert parts.hostname is not None
    assert parts.port is not None
    return parts.hostname, parts.port


class World:
    """All servers and processes. `system` controls them, and the cables break their connections."""

    def __init__(self, folder: Path, draw: random.Random, copies: dict[str, int]) -> None:
        """Configure everything; nothing runs before `start`."""
        self.cluster = RabbitMQCluster(folder / "rabbitmq", size=NODES)
        self.pair = PostgresPair(folder / "postgres")
        self.broker_cable = Cable(self._broker_addresses, draw)
        self.database_cable = Cable(self._database_addresses, draw, database=True)
        self.outside_cable = Cable(self._broker_addresses, draw)
        # Never cut on purpose: by this one it is measured what the others have done.
        self.clean_cable = Cable(self._broker_addresses, draw)
        self._folder = folder
        self._copies = copies
        self._stopping = threading.Event()
        self._guard: threading.Thread | None = None
        self._system: System | None = None
        self.kills: Counter[str] = Counter()
        self.api_urls: list[str] = []
        self.ended: list[tuple[str, int]] = []
        self._held_back: set[str] = set()
        # From before the standby is cut off until payouts resume. No shop sends conflicting events
        # meanwhile, since the database may have lost the first of the two.
        self.data_loss_possible = threading.Event()
        # Withdrawals that a replay has withheld; their shops resend them.
        self.withheld: set[str] = set()
        # The periods whose commits a promoted standby had not received.
        self.loss_windows: list[tuple[datetime, datetime]] = []

    def start(self) -> None:
        """Start servers, set them up as for a first deployment, and start the workers."""
        booting = threading.Thread(target=self.pair.start)
        booting.start()
        self.cluster.start()
        booting.join()
        self.postgres.ensure_database(DATABASE)
        broker_url = self.cluster.nodes[0].url()
        folder = self._folder / "processes"
        folder.mkdir(parents=True)
        self._system = System(
            broker_url=self.clean_cable.url(broker_url),
            database_url=self.pair.url(DATABASE),
            folder=folder,
        )
        programs = Path(sys.executable).parent
        self.system.environment |= _SHORT_TIMES
        environment = self.system.environment | {
            "PATH": f"{programs}{os.pathsep}{os.environ.get('PATH', os.defpath)}",
            "HOLDFAST_BROKER_URL": self.broker_cable.url(broker_url),
            "HOLDFAST_DATABASE_URL": self.database_cable.url(self.postgres.url(DATABASE)),
        }
        self.outside_url = self.outside_cable.url(broker_url)
        bank = environment | {"HOLDFAST_BROKER_URL": self.outside_url}
        self.system.processes = {
            f"{name}.{number}": Process(f"{name}.{number}", forked_command(name), environment, folder)
            for name, process in PROCESSES.items()
            if not process.optional or name in HTTP_PROCESSES
            for number in range(1, self._copies.get(name, 1) + 1)
        }
        copies = [name for name in self.system.processes if name.startswith("api.")]
        for name, port in choose_ports(folder / "api-ports.json", copies).items():
            # The shop waits for each response, so a short wait for answers keeps up its load.
            self.system.processes[name].use(HOLDFAST_API_PORT=str(port), HOLDFAST_API_WAIT_SECONDS="1")
            self.api_urls.append(f"http://127.0.0.1:{port}")
        self.system.processes["bank"] = Process(
            "bank", [sys.executable, "-m", "banks.simulated"], bank, folder
        )
        self.system.start(timeout_s=_START_SECONDS)
        self._guard = threading.Thread(target=self._keep_running, daemon=True)
        self._guard.start()

    @property
    def system(self) -> System:
        assert self._system is not None
        return self._system

    @property
    def cables(self) -> tuple[Cable, ...]:
        """The proxies whose connections faults may cut."""
        return self.broker_cable, self.database_cable, self.outside_cable

    @property
    def workers(self) -> list[str]:
        return [name for name in self.system.processes if name != "bank"]

    @property
    def postgres(self) -> Member:
        """The primary, whichever of the two it is by now."""
        return self.pair.primary

    def find_unprocessed(self) -> None:
        """Note the withdrawals that a replay has withheld, as the relays' logs name them."""
        for log in (self._folder / "processes").glob("relay.*.log"):
            for line in log.read_text(errors="replace").splitlines():
                # One that was killed may have left half a line.
                if "replay_withholds_withdrawal" in line and line.startswith("{") and line.endswith("}"):
                    self.withheld.update(json.loads(line)["events"])

    def kill(self, name: str) -> None:
        """`kill -9` a process; it is started again soon, as a supervisor would."""
        process = self.system.processes[name]
        with contextlib.suppress(AssertionError, ProcessLookupError):
            if process.is_running:
                self.kills[name] += 1
                process.kill()

    @property
    def workers_at_work(self) -> list[str]:
        processes = self.system.processes
        return [name for name in self.workers if processes[name].is_running and processes[name].is_ready]

    @contextlib.contextmanager
    def workers_down(self) -> Iterator[None]:
        """Kill every worker, and let none be started again during the block."""
        self._held_back.update(self.workers)
        try:
            for name in self.workers:
                self.kill(name)
            yield
        finally:
            self._held_back.difference_update(self.workers)

    def find_holds_due_soon(self) -> list[tuple[str, str, datetime]]:
        """Return shop, order and release time of some holds whose period is not over."""
        with psycopg.connect(self.postgres.url(DATABASE)) as connection:
            return connection.execute("""
                SELECT DISTINCT shop_id, order_id, release_at FROM holds
                WHERE state = 'held' AND release_at > clock_timestamp() + interval '1 second' LIMIT 20
            """).fetchall()

    def stop_permanently(self, name: str) -> None:
        """Stop a worker gracefully, and do not restart it."""
        self._held_back.add(name)
        process = self.system.processes[name]
        if process.is_running:
            process.stop()

    def kill_database(self) -> None:
        self.kills["PostgreSQL"] += 1
        self.postgres.kill()

    def start_database(self) -> None:
        for attempt in range(_START_TRIES):
            self.postgres.start()
            try:
                self.postgres.wait_until_ready()
            except LocalServiceError:
                if attempt == _START_TRIES - 1:
                    raise
            else:
                return

    def fail_over(self) -> None:
        """Kill the primary for good and promote its standby with what that has received."""
        self.kills["PostgreSQL"] += 1
        self.pair.fail_over()

    def cut_off_standby(self) -> None:
        """Let the standby lag, so that the next failover loses all commits from now on."""
        self.pair.wait_until_caught_up()
        self._cut_off_at = datetime.now(UTC)
        self.pair.cut_off_standby()

    def wait_for_unreplicated_checkpoints(self) -> None:
        """Wait for checkpoints that the standby lacks: without a running relay, a loss cannot be detected."""

        def has_checkpoints() -> bool:
            with psycopg.connect(self.postgres.url(DATABASE)) as connection:
                query = "SELECT count(*) FROM high_water_marks WHERE at > %s + interval '1 second'"
                # A checkpoint reaches the broker after its commit, so the newest one does not count.
                return connection.execute(query, [self._cut_off_at]).fetchone()[0] > 2

        eventually(has_checkpoints, "a relay writes marks", poll_seconds=0.5)

    def fail_over_lagging(self) -> None:
        self.fail_over()
        self.loss_windows.append((self._cut_off_at, datetime.now(UTC)))

    def wait_until_healthy(self) -> None:
        """Heal everything: servers up, cables plugged, processes running."""
        for cable in self.cables:
            cable.disarm()
        self.start_database()
        self.cluster.start()

    def stop(self) -> None:
        """Stop everything that was started, whatever state it is in."""
        with contextlib.ExitStack() as leaving:
            leaving.callback(self.pair.stop)
            leaving.callback(self.cluster.stop)
            for cable in (*self.cables, self.clean_cable):
                leaving.callback(cable.close)
            self._stopping.set()
            if self._guard is not None:
                self._guard.join()
            if self._system is not None:
                leaving.callback(self._system.close)

    def _keep_running(self) -> None:
        """Restart processes that have exited, and record those that exited without being killed."""
        ended: dict[str, float] = {}
        counted: Counter[str] = Counter()
        while not self._stopping.wait(_WATCH_SECONDS):
            for name, process in self.system.processes.items():
                if process.is_running or name in self._held_back:
                    continue
                if name not in ended:
                    ended[name] = time.monotonic()
                    if self.kills[name] == counted[name]:
                        self.ended.append((name, process.ends_by_itself()))
                    counted[name] = self.kills[name]
                elif time.monotonic() - ended[name] > _RESTART_SECONDS:
                    del ended[name]
                    process.start()

    def _broker_addresses(self) -> list[Address]:
        return [_address(node.url()) for node in self.cluster.nodes]

    def _database_addresses(self) -> list[Address]:
        return [_address(self.postgres.url(DATABASE))]


assert DAY_SECONDS == 1, "a whole life has to fit between two faults"
