"""The whole system as an operator runs it: real processes, driven by the `holdfast` command."""

import base64
import itertools
import json
import os
import re
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import httpx
import pika
import psycopg

from banks.keys import make_signing_key, read_signing_key
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from infra.postgres.roles import role_name
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.topology import ORPHANS_QUEUE, QUARANTINE_QUEUE, WORK_QUEUES
from tests.workflow_support.canaries import plant, record_leaks, seen_in
from tests.workflow_support.child_processes import Child, start_process, wait_until
from tests.workflow_support.operator_shell import LOGINS_VARIABLE, OperatorLogins
from tests.workflow_support.outsider import Ed25519Key, HmacKey, Key, Shop, fresh
from tests.workflow_support.passkeys import ORIGIN
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.schemas import in_schema, schema_variable
from tests.workflow_support.shortcuts import cheap_verifier

WORKERS = ("payment", "bank-events", "escrow", "payout", "query", "relay")
START_SECONDS = 120.0
DAY_SECONDS = 1
COOLING_OFF_SECONDS = 3
# A round of the overdue scan is the largest cost of an idle system.
SCAN_SECONDS = 3
SCAN_GRACE_SECONDS = 5
CHECKOUT = Path(__file__).parent.parent.parent


def forked_command(name: str) -> list[str]:
    """Return a process's command in the form that the fork server starts, which saves seconds of imports."""
    return [sys.executable, "-m", PROCESSES[name].module]


class Process:
    """One process of the system, which a test can start, kill and restart."""

    def __init__(self, name: str, command: Sequence[str], environment: dict[str, str], folder: Path) -> None:
        self.name = name
        self._command = command
        self._ready = folder / f"{name}.ready"
        self._log = folder / f"{name}.log"
        self._environment = environment | {"HOLDFAST_READY_FILE": str(self._ready)}
        self._process: subprocess.Popen[bytes] | Child | None = None

    def use(self, **variables: str) -> None:
        """Add these environment variables to every later start."""
        self._environment |= variables

    def start(self) -> None:
        self._ready.unlink(missing_ok=True)
        _, as_module, *run = self._command
        if as_module == "-m":
            self._process = start_process(run, self._environment, self._log)
            return
        # Any other command gets a new interpreter: the installed one, or one that a test has altered.
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(self._command, env=self._environment, stdout=log, stderr=log)

    def wait_until_ready(self, *, timeout_s: float = START_SECONDS) -> None:
        deadline = time.monotonic() + timeout_s
        while not self.is_ready:
            assert self.is_running, f"{self.name} ended:\n{self.log}"
            assert time.monotonic() < deadline, f"{self.name} is not ready:\n{self.log}"
            time.sleep(0.02)

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def is_ready(self) -> bool:
        return self._ready.exists()

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    @property
    def log(self) -> str:
        return "\n".join(self._log.read_text(errors="replace").splitlines()[-40:])

    def kill(self) -> None:
        """`kill -9`: no chance to finish anything."""
        self._end(signal.SIGKILL)

    def stop(self) -> int:
        """Ask it to stop; return its exit code."""
        return self._end(signal.SIGTERM)

    def ends_by_itself(self) -> int:
        """Wait until it has ended; return its exit code."""
        assert self._process is not None
        return self._process.wait(START_SECONDS)

    def _end(self, number: signal.Signals) -> int:
        assert self._process is not None
        self._process.send_signal(number)
        return self._process.wait(40)


class System:
    """Workers, relay and a simulated bank on one broker and one database; a protection day is a second."""

    def __init__(
        self,
        *,
        broker_url: str,
        database_url: str,
        folder: Path,
        users: Mapping[str, str] | None = None,
        day_seconds: int = DAY_SECONDS,
    ) -> None:
        """Describe the system; `users` holds the broker URLs of processes that log in as themselves."""
        self.broker_url = broker_url
        port = choose_ports(folder / "bank-ports.json", ["bank"])["bank"]
        self.bank_url = f"http://127.0.0.1:{port}"
        self._key_file = folder / "bank.key"
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")},
            "HOLDFAST_BROKER_URL": broker_url,
            "HOLDFAST_DATABASE_URL": database_url,
            **schema_variable(),
            "HOLDFAST_BANK_URL": self.bank_url,
            "HOLDFAST_ENCRYPTION_KEY": plant(base64.b64encode(secrets.token_bytes(32)).decode()),
            "HOLDFAST_PASSWORD_PEPPERS": f"1:{plant(base64.b64encode(secrets.token_bytes(32)).decode())}",
            "HOLDFAST_PROTECTION_DAY_SECONDS": str(day_seconds),
            # Long enough to be seen, short enough to be waited for.
            "HOLDFAST_COOLING_OFF_SECONDS": str(COOLING_OFF_SECONDS),
            "HOLDFAST_BANK_POLL_SECONDS": "2",
            "HOLDFAST_LOG_FORMAT": "json",
            # What a killed process leaves behind is taken over soon enough for a test to wait for.
            "HOLDFAST_OUTBOX_GRACE_SECONDS": "1",
            "HOLDFAST_SWEEP_SECONDS": str(SCAN_SECONDS),
            "HOLDFAST_SWEEP_GRACE_SECONDS": str(SCAN_GRACE_SECONDS),
            "SIMULATED_BANK_JOURNAL": str(folder / "bank"),
            "SIMULATED_BANK_KEY_FILE": str(self._key_file),
        }
        commands = {name: forked_command(name) for name in WORKERS}
        commands["bank"] = [sys.executable, "-m", "banks.simulated"]
        self.processes = {
            name: Process(
                name,
                command,
                self.environment | {"HOLDFAST_BROKER_URL": (users or {}).get(name, broker_url)},
                folder,
            )
            for name, command in commands.items()
        }
        self.processes["payout"].use(HOLDFAST_SELLERS_URL=ORIGIN)
        self._terminal = Terminal(self.environment)
        self._folder = folder
        self._owner_url = database_url
        self._logins: list[str] = []
        self.operators: OperatorLogins | None = None
        self._holdfast_keys: list[dict[str, str]] = []
        self._shops: list[Shop] = []
        self._shop_ids: list[str] = []

    def set_up(self) -> None:
        """Set up broker and database as for a first deployment."""
        self.holdfast("migrate")
        self._use_least_privilege_logins()
        self.holdfast("topology", "apply")
        public = make_signing_key(self._key_file)
        plant(self._key_file.read_text(encoding="ascii").strip())
        self.holdfast("bank", "key", "add", "sim", "--ed25519", public)
        self._holdfast_keys = self.holdfast_json("keys", "public")["keys"]

    def start(self, *, timeout_s: float = START_SECONDS) -> None:
        """Set up, then start everything."""
        self.set_up()
        for process in self.processes.values():
            process.start()
        for process in self.processes.values():
            process.wait_until_ready(timeout_s=timeout_s)

    def stop(self) -> dict[str, int]:
        """Stop every process; return their exit codes."""
        for shop in self._shops:
            shop.close()
        self._shops.clear()
        codes = {name: process.stop() for name, process in self.processes.items() if process.is_running}
        self._search_queues_for_secrets()
        return codes

    def _search_queues_for_secrets(self) -> None:
        """Search the queues of the stopped workers and of the shops for leaked secrets."""
        connection = BrokerConnection(pika.URLParameters(self.broker_url))
        try:
            events = [f"events.{shop_id}" for shop_id in self._shop_ids]
            dead = [f"{queue}.XQ" for queue in WORK_QUEUES]
            # Closing the connection returns whatever was got.
            channel = connection.channel()
            for queue in (*WORK_QUEUES, *dead, QUARANTINE_QUEUE, ORPHANS_QUEUE, *events):
                while (got := channel.basic_get(queue))[0] is not None:
                    text = f"{got[1].headers} {got[2].decode('utf-8', 'replace')}"
                    record_leaks(f"queue {queue}: {secret}" for secret in seen_in(text))
        finally:
            connection.close()

    def close(self) -> None:
        self.stop()
        self._terminal.close()
        if self.operators is not None:
            self.operators.close()
        with psycopg.connect(self._owner_url, autocommit=True) as connection:
            for login in self._logins:
                connection.execute(f'DROP ROLE "{login}"'.encode())

    def _use_least_privilege_logins(self) -> None:
        """Give each worker and operator a least-privilege login from now on."""
        self.operators = OperatorLogins(self._owner_url)
        self.environment |= self.operators.variables
        self._terminal.close()
        self._terminal = Terminal(self.environment | {"HOLDFAST_DATABASE_URL": self.operators.urls["ada"]})
        for name in self.processes.keys() & WORKERS:
            login = fresh(f"hf-{name}")
            password = plant(secrets.token_hex(16))
            verifier = cheap_verifier(password)
            role = role_name(name.replace("-", "_"))
            with psycopg.connect(self._owner_url, autocommit=True) as connection:
                connection.execute(
                    f"CREATE ROLE \"{login}\" LOGIN PASSWORD '{verifier}' IN ROLE {role}".encode()
                )
            self._logins.append(login)
            _, _, place = self._owner_url.rpartition("@")
            self.processes[name].use(HOLDFAST_DATABASE_URL=f"postgresql://{login}:{password}@{place}")

    def a_shop(self, *terms: str, scheme: str = "v1a", days: int = 3) -> Shop:
        """Register a shop with one key for everything; return its external client."""
        shop_id = fresh("shop")
        prefix = f"S{shop_id.rpartition('-')[2]}/"
        self.holdfast(
            "shop",
            "create",
            *PLAIN,
            shop_id,
            "--protection-days",
            str(days),
            "--reference-prefix",
            prefix,
            *terms,
        )
        key: Key
        if scheme == "v1a":
            key = ed25519 = Ed25519Key()
            how = ["--ed25519", ed25519.public]
        else:
            key = shared = HmacKey()
            secret_file = self._folder / f"{shop_id}.secret"
            secret_file.write_text(plant(shared.secret))
            how = ["--hmac-file", str(secret_file)]
        self.holdfast("shop", "key", "add", shop_id, "--scope", "orders", "--scope", "sellers", *how)
        shop = Shop(self.broker_url, shop_id, key, self._holdfast_keys, prefix=prefix)
        self._shops.append(shop)
        self._shop_ids.append(shop_id)
        return shop

    def buyers_pay(self, *orders: dict[str, Any]) -> None:
        """Pay these orders at the simulated bank, which reports the credits to Holdfast."""
        credits_ = [
            {name: order[name] for name in ("bank_reference", "amount", "currency")} for order in orders
        ]
        httpx.post(f"{self.bank_url}/credits", json=credits_, timeout=30).raise_for_status()

    @property
    def bank_key(self) -> Key:
        """The bank's signing key."""
        return Ed25519Key(read_signing_key(self._key_file))

    def bank_behaves(self, behaviour: str, **rule: Any) -> None:
        httpx.put(
            f"{self.bank_url}/behaviour", json={"behaviour": behaviour, **rule}, timeout=30
        ).raise_for_status()

    def accepted_by_bank(self, end_to_end_id: str) -> int:
        """Return how many transfers the bank made under an id, by its own journal."""
        return self.made_by_bank()[end_to_end_id]

    def made_by_bank(self) -> Counter[str]:
        """Return how many transfers the bank made under each id."""
        return Counter(entry["end_to_end_id"] for entry in self.transfers_at_bank())

    def transfers_at_bank(self) -> list[dict[str, Any]]:
        journal = httpx.get(f"{self.bank_url}/journal", timeout=30).raise_for_status().json()
        return [entry for entry in journal if entry["kind"] == "transfer_accepted"]

    def balances(self, shop: Shop, seller: str) -> dict[str, int]:
        """Return a seller's CNY balances from `holdfast balances`."""
        emitted = self.holdfast_json("balances", "--shop", shop.id, "--seller", seller)
        return dict(emitted["balances"]["CNY"])

    def broken_promises(self) -> list[dict[str, Any]]:
        """Return the violations that `holdfast audit` finds."""
        exit_code, output = self._terminal.run(["audit", "--json"])
        assert output.startswith("{"), output
        emitted = json.loads(output)
        assert (exit_code == 0) == emitted["ok"]
        return [check for check in emitted["checks"] if not check["ok"]]

    def holdfast_json(self, *arguments: str) -> Any:
        return json.loads(self.holdfast(*arguments, "--json"))

    def holdfast(self, *arguments: str) -> str:
        return _succeed(self._terminal, arguments)

    def holdfast_of_the_owner(self, *commands: tuple[str, ...]) -> None:
        """Run commands with all rights in the database, as `migrate` and `recover` need them."""
        terminal = Terminal(self.environment)
        try:
            for arguments in commands:
                _succeed(terminal, arguments)
        finally:
            terminal.close()


class Terminal:
    """Runs `holdfast` commands one after another; with `OperatorLogins`, as operator_shell.py describes."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._folder = tempfile.TemporaryDirectory(prefix="holdfast-terminal-")
        self._numbers = itertools.count(1)

    def run(self, arguments: Sequence[str]) -> tuple[int, str]:
        """Run one command; return its exit code and what it printed."""
        printed = Path(self._folder.name, str(next(self._numbers)))
        program = (
            "tests.workflow_support.operator_shell" if LOGINS_VARIABLE in self._environment else "holdfast"
        )
        exit_code = start_process([program, *arguments], self._environment, printed).wait()
        return exit_code, printed.read_text()

    def close(self) -> None:
        self._folder.cleanup()


def sql(system, statement, *values):
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"], autocommit=True) as connection:
        cursor = connection.execute(in_schema(statement), values or None)
        return cursor.fetchall() if cursor.description is not None else []


def _succeed(terminal: Terminal, arguments: tuple[str, ...]) -> str:
    """
    Run a command that must succeed, and return its output.

    A transfer is a finding from its submission until its account is compared, seconds later. That can begin
    after a clean report, so `recover resume` is repeated, as the finding's remedy says.
    """

    def run() -> tuple[int, str] | None:
        exit_code, output = terminal.run(arguments)
        is_early = exit_code == 1 and re.search(r"with `--override transfer_not_compared=\d+`", output)
        return None if is_early else (exit_code, output)

    exit_code, output = wait_until(run, what="the accounts are compared", backs_off=True)
    assert exit_code == 0, f"holdfast {' '.join(arguments)}: {output}"
    return output
