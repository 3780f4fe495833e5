"""Runs Holdfast for benchmarks as `make up` does: private servers, per-process logins, default settings."""

import base64
import json
import os
import shutil
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from lifecycle import System, warm_up
from measuring import pid_of, server_pids
from proxy import Proxy, Route, running_proxy
from sqlalchemy import Engine, create_engine, text

from accounting.journal.chain import chain_postings, chain_records
from clients import (
    PROTECTION_SECONDS,
    REFERENCE_PREFIX,
    SHOP,
    Sender,
    publishing,
    publishing_as_shop,
    reading,
)
from holdfast.launcher.supervisor import Plan
from holdfast.sandbox.installation import LOCAL, Installation
from holdfast.sandbox.private_bank import BANK_ID
from holdfast.sandbox.process_states import BANK_PROCESS
from holdfast.sandbox.services import services_in
from holdfast.sandbox.variables import (
    BANK_KEY_VARIABLE,
    BANK_VARIABLE,
    BROKER_VARIABLE,
    DATABASE_VARIABLE,
    DAY_VARIABLE,
)

# `make clean` stops whatever a killed run has left in `.local/*/run-*`.
FOLDER = LOCAL / "bench" / f"run-{os.getpid()}"
KEPT_LOGS = LOCAL / "log" / "bench"
DATABASE_LOG = FOLDER / "postgres" / "server.log"
REAL_DAYS = {DAY_VARIABLE: "86400"}
# Expected whenever credits arrive after the protection period.
_EXPECTED_WARNING = "holds_await_credit"
_POLL_SECONDS = 0.05


@dataclass(frozen=True, slots=True)
class StartUp:
    """The time of a first `holdfast up`, and of its last step, which starts the processes."""

    seconds: float
    workers_seconds: float


@dataclass(frozen=True, slots=True)
class Network:
    """The round-trip times from Holdfast's processes to PostgreSQL and RabbitMQ, and to the bank."""

    servers_ms: float
    bank_ms: float = 0


class ProxiedInstallation(Installation):
    """With a `network`, its processes connect through a proxy. Commands and clients connect directly."""

    _proxy: Proxy

    def __init__(self, variables: dict[str, str], network: Network | None, stack: ExitStack) -> None:
        super().__init__(FOLDER, caller=clean_environment() | {DAY_VARIABLE: "1"} | variables)
        self._network, self._stack = network, stack

    def database_round_trips(self, processes: Iterable[str]) -> dict[str, int]:
        """Count these processes' round trips so far; it needs a `network`."""
        counts = self._proxy.round_trips()
        return {process: counts[f"{process} {DATABASE_VARIABLE}"] for process in processes}

    def _process_environments(self, names: Iterable[str]) -> tuple[dict[str, str], dict[str, dict[str, str]]]:
        shared, own = super()._process_environments(names)
        if self._network is None:
            return shared, own
        routes = {
            f"{process} {variable}": Route(port, self._network.servers_ms)
            for process, variables in own.items()
            for variable in (DATABASE_VARIABLE, BROKER_VARIABLE)
            if (port := urlsplit(variables.get(variable, "")).port)
        }
        routes[f"payout {BANK_VARIABLE}"] = Route(urlsplit(self.bank_url).port, self._network.bank_ms)
        self._proxy = self._stack.enter_context(running_proxy(routes))
        for route, port in self._proxy.ports.items():
            process, variable = route.split()
            url = urlsplit(own[process][variable])
            own[process][variable] = url._replace(netloc=f"{url.netloc.rpartition(':')[0]}:{port}").geturl()
        return shared, own


@dataclass(frozen=True, slots=True)
class Holdfast:
    """A running installation; `owner` connects to its database as the owner; `ready_at` is monotonic."""

    installation: ProxiedInstallation
    system: System
    owner: Engine
    start_up: StartUp
    ready_at: float

    def run_approved(self, *command: str) -> None:
        """Run a command, and have the second operator approve it if it needs that."""
        proposal = json.loads(self.installation.run_command(*command, "--json")).get("proposal")
        if proposal is not None:
            self.installation.run_command("proposal", "approve", str(proposal), as_second=True)

    def alter_system(self, *changes: str) -> None:
        """Change PostgreSQL's settings, also for open sessions."""
        with self.owner.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            for change in changes:
                connection.execute(text(f"ALTER SYSTEM {change}"))
            connection.execute(text("SELECT pg_reload_conf()"))

    def warnings(self) -> Counter[str]:
        """Count the warnings and errors that its processes have logged, by event."""
        lines = (
            json.loads(line)
            for log in self.installation.folders.log.glob("*.log")
            for line in log.read_text().splitlines()
            if line.startswith("{") and '"level": "info"' not in line
        )
        return Counter(
            line["event"]
            for line in lines
            if line.get("level") in {"warning", "error", "critical"} and line["event"] != _EXPECTED_WARNING
        )


def clean_environment() -> dict[str, str]:
    """Return this process's environment without settings that were meant for another installation."""
    settings = ("HOLDFAST_", "SIMULATED_", "PYTHONDONTWRITEBYTECODE")
    return {name: value for name, value in os.environ.items() if not name.startswith(settings)}


@contextmanager
def running_holdfast(*terms: str, network: Network | None = None, **variables: str) -> Iterator[Holdfast]:
    """Start and warm up a new installation whose shop has these further `terms`; only its logs are kept."""
    # The proxy ends after the processes that use it.
    with ExitStack() as of_proxy, ExitStack() as stack:
        installation = ProxiedInstallation(variables, network, of_proxy)
        stack.callback(_remove, installation)
        start_up = _start(installation)
        shop_key = add_shop(installation, SHOP, REFERENCE_PREFIX, *terms)
        shop_url = installation.shop_broker_url(SHOP)
        of_bank = Plan.load(installation.folders.plan).variables[BANK_PROCESS]
        bank_key = Ed25519PrivateKey.from_private_bytes(
            base64.b64decode(Path(of_bank[BANK_KEY_VARIABLE]).read_bytes())
        )
        owner_url = installation.owner_environment()[DATABASE_VARIABLE]
        owner = create_engine(owner_url.replace("postgresql:", "postgresql+psycopg:", 1))
        stack.callback(owner.dispose)
        system = System(
            name="Holdfast",
            shop=Sender(f"/shops/{SHOP}", shop_key, stack.enter_context(publishing_as_shop(shop_url))),
            bank=Sender(
                f"/banks/{BANK_ID}", bank_key, stack.enter_context(publishing(of_bank[BROKER_VARIABLE]))
            ),
            answers=stack.enter_context(reading(shop_url)),
            pids={"workers": pid_of(installation.folders.record), **server_pids(FOLDER)},
            catch_up=lambda: _catch_up_chain(owner),
            has_real_days=REAL_DAYS.items() <= variables.items(),
        )
        if not system.has_real_days:
            warm_up(system)
        yield Holdfast(installation, system, owner, start_up, time.monotonic())


def _start(installation: Installation) -> StartUp:
    steps = [time.monotonic()]
    installation.up(announce=lambda _step: steps.append(time.monotonic()))
    ready_at = time.monotonic()
    return StartUp(ready_at - steps[0], ready_at - steps[-1])


def add_shop(installation: Installation, shop: str, reference_prefix: str, *terms: str) -> Ed25519PrivateKey:
    """
    Add a shop with the recommended terms, the shortest protection period, and these further `terms`.

    Returns its signing key.
    """
    key = Ed25519PrivateKey.generate()
    public = base64.b64encode(key.public_key().public_bytes_raw()).decode()
    terms += ("--protection-days", str(PROTECTION_SECONDS), "--reference-prefix", reference_prefix)
    # The URL makes it a shop that uses AMQP. It goes only into the shop's file, which nothing reads.
    connection = ("--broker-url", "amqps://broker.invalid/holdfast", "--out", str(FOLDER / f"{shop}.json"))
    installation.run_command(
        "shop", "create", shop, "--period-starts", "funding", "--ed25519", public, *terms, *connection
    )
    return key


def _catch_up_chain(owner: Engine) -> None:
    """Add all committed postings to the hash chain now; the relay would take up to ten seconds."""
    with owner.begin() as connection:
        latest = connection.scalar(text("SELECT CAST(pg_current_xact_id() AS text)"))
    is_chained = text(
        "SELECT least(chained_below, records_below) > CAST(:latest AS xid8) FROM chain_progress"
    )
    while True:
        with owner.begin() as connection:
            chain_postings(connection)
            chain_records(connection)
            if connection.scalar(is_chained, {"latest": latest}):
                return
        time.sleep(_POLL_SECONDS)


def _remove(installation: Installation) -> None:
    installation.down()
    if installation.folders.log.is_dir():
        shutil.copytree(installation.folders.log, KEPT_LOGS, dirs_exist_ok=True)
        shutil.copy(DATABASE_LOG, KEPT_LOGS / "postgres.log")
    services_in(FOLDER).discard()
    shutil.rmtree(FOLDER, ignore_errors=True)
