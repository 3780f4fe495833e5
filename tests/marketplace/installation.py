"""The running Holdfast and its command line. No other file of the simulation imports Holdfast."""

import asyncio
import io
import json
import multiprocessing
import os
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager, redirect_stdout
from dataclasses import dataclass
from urllib.parse import urlsplit

from holdfast.cli.app import run_command
from holdfast.cli.output import silence_logs
from holdfast.sandbox.installation import LOCAL, Installation
from holdfast.sandbox.ports import choose_ports, remembered_ports
from holdfast.sandbox.private_bank import BANK_ID
from holdfast.sandbox.process_states import process_states
from holdfast.sandbox.services import services_in
from tests.marketplace.clock import DAY_SECONDS
from tests.workflow_support import monitoring, outsider, shortcuts
from tests.workflow_support.iso_files import OURS
from tests.workflow_support.stretched_days import SCHEMA, stretched_days

RUNS = LOCAL / "marketplace"
_TERMINALS = 4

_PROFILE = f"""
[bank]
id = "{BANK_ID}"
time_zone = "UTC"
holidays = []
signing_key = "../secrets/bank.key"

[[accounts]]
id = "{OURS}"
currency = "EUR"
holder = "Escrow Ltd"

[payments]
initiating_party = "Escrow Ltd"
every_seconds = {DAY_SECONDS}

[statements]
every_business_day = false
references = ["M[A-Z]{{4}}-[0-9]{{6}}"]
ignore_separators = true

[folders]
settle_seconds = 0
"""
# Every setting that differs from its default, with the reason.
_SETTINGS = {
    # The sandbox would otherwise run the simulated bank.
    "HOLDFAST_BANK": "iso20022",
    # A day lasts seconds, and each period shrinks with it. `HOLDFAST_ENVIRONMENT=production` forbids that.
    "HOLDFAST_PROTECTION_DAY_SECONDS": DAY_SECONDS,
    "HOLDFAST_COOLING_OFF_SECONDS": 2 * DAY_SECONDS,
    "HOLDFAST_CLOSING_NOTICE_SECONDS": DAY_SECONDS,
    "HOLDFAST_DISPUTE_ALARM_SECONDS": 5 * DAY_SECONDS,
    # Returns and standing rules must be noticed within such a day.
    "HOLDFAST_BANK_POLL_SECONDS": 1,
    "HOLDFAST_SWEEP_SECONDS": 2,
    # A minute here is weeks of trading.
    "HOLDFAST_QUESTIONS_PER_MINUTE": 60_000,
    # Sellers enter thousands of passwords here.
    "HOLDFAST_ARGON2_MEMORY_KIB": 64,
    # The logs of a failed run are searched by field.
    "HOLDFAST_LOG_FORMAT": "json",
}


@dataclass(frozen=True)
class Outcome:
    """A command's exit code, its JSON output and its error message."""

    exit_code: int
    output: object
    error: str


class Holdfast:
    """A whole installation under one folder, with the ISO 20022 connector and two operators' logins."""

    bank_id = BANK_ID

    def __init__(self, folder, *, is_monitored=False, settings=None):
        self.folder = folder
        self.is_monitored = is_monitored
        self._monitoring = ExitStack()
        self.bank_folder = folder / "bank"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
        scale = {"HOLDFAST_SCALE": f"exporter={is_monitored:d},bank-accounts=0"}
        settings = {name: str(value) for name, value in (_SETTINGS | scale | (settings or {})).items()}
        self._installation = Installation(folder, caller=inherited | settings)
        self._terminals = ProcessPoolExecutor(
            _TERMINALS, multiprocessing.get_context("forkserver"), shortcuts.cache_setup_work
        )

    def start(self):
        self.bank_folder.mkdir(parents=True, exist_ok=True)
        (self.bank_folder / "profile.toml").write_text(_PROFILE)
        self._installation.up(lambda _line: None)
        self.connect()
        if self.is_monitored:
            self.prometheus = self._monitoring.enter_context(self._prometheus())

    def _prometheus(self):
        self._installation.run_command("deploy", "write", str(self.folder / "deploy"))
        folders = self._installation.folders
        jobs = {
            f"holdfast-{name.partition('.')[0]}": remembered_ports(folders.instance_port(name))["metrics"]
            for name in process_states(folders)
        }
        port = choose_ports(self.folder / "deploy" / "ports.json", ["http"])["http"]
        return monitoring.prometheus(self.folder / "deploy" / "monitoring", port, jobs, seconds=15)

    def connect(self):
        installation = self._installation
        self._logins = {"first": installation.environment(), "second": installation.second_environment()}
        self.api_url = installation.api_url
        self.console_url = installation.console_url
        self.sellers_url = self._logins["first"]["HOLDFAST_SELLERS_URL"]
        login = urlsplit(installation.database_url)
        self.console_login = {"login": login.username, "password": login.password}

    def stop(self):
        self._monitoring.close()
        self._terminals.shutdown(cancel_futures=True)
        self._installation.down()

    def stop_workers(self):
        """Leave only the servers running."""
        self._installation._stop_supervisor()

    def owner_environment(self):
        return self._installation.owner_environment()

    @contextmanager
    def stretched(self, started_at, midnights):
        """Yield the days that end at these midnights; the login `stretched` sees the run as those days."""
        owner = self.owner_environment()
        self._logins["stretched"] = owner | {"HOLDFAST_DATABASE_SCHEMA": SCHEMA}
        with stretched_days(owner["HOLDFAST_DATABASE_URL"], started_at, midnights) as days:
            yield days

    def broker_url(self, shop_id):
        """Create the shop's broker user, as RabbitMQ's administrator would."""
        return self._installation.shop_broker_url(shop_id)

    async def run(self, *arguments, login="first", as_json=True):
        """Run `holdfast ARGUMENTS` with an operator's login."""
        command_line = [*map(str, arguments), *(["--json"] if as_json else [])]
        return await asyncio.wrap_future(self._terminals.submit(_run, self._logins[login], command_line))

    def delete_queue(self, name):
        broker = outsider.Amqp(self._installation.broker_url)
        broker.channel.queue_delete(name)
        broker.close()

    def stop_database(self):
        services_in(self.folder).postgres.stop()

    def start_database(self):
        server = services_in(self.folder).postgres
        server.start()
        server.wait_until_ready(timeout_s=240)


def _run(environment, command_line):
    os.environ.clear()
    os.environ.update(environment)
    silence_logs()
    with tempfile.TemporaryFile("w+") as errors, redirect_stdout(io.StringIO()) as printed:
        os.dup2(errors.fileno(), sys.stderr.fileno())
        ended = run_command(command_line)
        errors.seek(0)
        error = ended.message or errors.read().strip()
    text = printed.getvalue()
    return Outcome(ended.exit_code, json.loads(text) if text.startswith(("{", "[")) else text, error)
