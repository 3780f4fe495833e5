"""
A whole Holdfast under one folder: private servers, simulated bank, workers; for `up` and the demo.

Servers that the caller's environment names are used as they are, and only what is missing is started here.
"""

import fcntl
import hashlib
import json
import os
import shlex
import signal
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from urllib.parse import quote, urlencode

from holdfast.launcher.catalogue import PROCESSES, SCALE_VARIABLE, python_command, read_scale
from holdfast.launcher.env_files import write_folder
from holdfast.launcher.process_records import (
    ProcessRecord,
    find_running,
    send_signal,
    start_background,
    stop_recorded,
)
from holdfast.launcher.supervisor import (
    READY_FILE_VARIABLE,
    STOP_MARGIN_SECONDS,
    Folders,
    Plan,
    ProcessState,
    stop_seconds,
)
from holdfast.sandbox.command_runner import CommandRunner
from holdfast.sandbox.day_length import remembered_day_length, settle_day_length
from holdfast.sandbox.env_files import programs, without_generated, write_env_file
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.logins import OPERATOR, SECOND_OPERATOR, BrokerLogins, DatabaseLogins
from holdfast.sandbox.operators import (
    has_key,
    needs_finalizing,
    prepare_for_operators,
    register_operators,
)
from holdfast.sandbox.ports import LOOPBACK, choose_ports, remembered_ports
from holdfast.sandbox.private_bank import BANK_ID, PrivateBank, random_key
from holdfast.sandbox.process_states import (
    ACCOUNTS_PROCESS,
    API_PROCESS,
    BANK_PROCESS,
    CONSOLE_PROCESS,
    SELLERS_PROCESS,
    process_states,
)
from holdfast.sandbox.programs import fetch_missing
from holdfast.sandbox.readiness import wait_until_ready
from holdfast.sandbox.services import is_private_url, services_in, start_services
from holdfast.sandbox.variables import (
    API_CHECK_VARIABLE,
    API_PORT_VARIABLE,
    BANK_VARIABLE,
    BROKER_VARIABLE,
    CONFINED,
    CONSOLE_PORT_VARIABLE,
    DATABASE_VARIABLE,
    DAY_VARIABLE,
    ENCRYPTION_KEY_VARIABLE,
    MANAGEMENT_VARIABLE,
    PAGE_KEY_VARIABLE,
    PEPPERS_VARIABLE,
    PUBLIC_PAGE_KEY_VARIABLE,
    SECOND_VARIABLE,
    SELLERS_PORT_VARIABLE,
    SELLERS_URL_VARIABLE,
    SHOPS_API_VARIABLE,
    SHOPS_VARIABLE,
    SIMULATED_BANK_VARIABLE,
)
from infra.crypto.page_keys import public_page_key
from infra.database_hosts import conninfo_of
from infra.files import read_json_object, secret, write_whole
from infra.rabbitmq.access import shop_user
from infra.settings import read_schema
from ledger.ids import ShopId

# Meaningful only where Holdfast runs from a checkout.
CHECKOUT = Path(__file__).parents[2]
LOCAL = CHECKOUT / ".local"
_FOLDER_NAME = ".holdfast"

DATABASE = "holdfast"

Announce = Callable[[str], None]


def local_folder() -> Path:
    """
    Return the folder of the local installation and the demo.

    It is `.local` in a checkout. An installed Holdfast uses the user's nearest `.holdfast`, in the working
    directory or above it, or else a new one in the working directory.
    """
    if (CHECKOUT / "tools" / "setup.sh").is_file():
        return LOCAL
    here = Path.cwd()
    candidates = (parent / _FOLDER_NAME for parent in (here, *here.parents))
    # Another user's folder would decide which processes are signalled and which secrets are used.
    owned_folders = (
        folder for folder in candidates if folder.is_dir() and folder.stat().st_uid == os.geteuid()
    )
    return next(owned_folders, here / _FOLDER_NAME)


def make_folder(folder: Path) -> None:
    """Create an installation's folder, and keep its secrets out of any Git repository around it."""
    folder.mkdir(parents=True, exist_ok=True)
    if not (folder / ".gitignore").exists():
        write_whole(folder / ".gitignore", "*\n")


def shown_path(path: Path) -> str:
    """Return a path for pasting into a shell in the working directory."""
    here = Path.cwd()
    return shlex.quote(str(path.relative_to(here) if path.is_relative_to(here) else path))


class Installation:
    """Everything that `holdfast up` runs; all its state is stored in `folder`."""

    def __init__(self, folder: Path | None = None, *, caller: Mapping[str, str] | None = None) -> None:
        """
        Describe an installation; nothing runs or is written before `up`.

        Args:
            folder: where all data, logs, secrets and process records go; by default `local_folder()`.
            caller: the environment whose HOLDFAST_* variables win; by default this process's. The
                addresses and secrets that `. .local/env` put there are ignored.
        """
        self.folder = (folder or local_folder()).resolve()
        self.folders = Folders(self.folder / "run", self.folder / "log")
        self.env_file = self.folder / "env"
        self.second_env_file = self.folder / "second-env"
        self.owner_env_file = self.folder / "owner-env"
        self.env_dir = self.folder / "env.d"
        self._caller = without_generated(os.environ if caller is None else caller)
        self.schema = read_schema(self._caller)
        # An explicit environment may name another installation's private servers on purpose.
        self._private_folders = (self.folder, local_folder()) if caller is None else (self.folder,)
        self._services = services_in(
            self.folder,
            broker=self._given(BROKER_VARIABLE) is None,
            database=self._given(DATABASE_VARIABLE) is None,
        )
        self.bank_folder = self.folder / "bank"
        self._console_ports = self.folder / "console" / "ports.json"
        self._api_ports = self.folder / "api" / "ports.json"
        self._sellers_ports = self.folder / "sellers" / "ports.json"
        self._secrets = self.folder / "secrets"
        self._bank = PrivateBank(self.bank_folder, self._secrets, self._caller)
        self._bank_is_known = True
        self._commands = CommandRunner()
        broker = self._services.rabbitmq
        database = self._services.postgres
        self._broker_logins = BrokerLogins(broker, self._secrets, BANK_ID) if broker else None
        self._database_logins = (
            DatabaseLogins(database, self._secrets, DATABASE, self.schema) if database else None
        )

    @property
    def broker_url(self) -> str:
        """The broker's URL with the operator's credentials."""
        logins = self._broker_logins
        return self._given(BROKER_VARIABLE) or (logins.operator_url if logins else "")

    @property
    def broker_management_url(self) -> str | None:
        """The management API's URL; for a caller's broker, only if the caller configures one."""
        logins = self._broker_logins
        return self._given(MANAGEMENT_VARIABLE) or (logins.management_url if logins else None)

    @property
    def database_url(self) -> str:
        """The database's URL with the operator's login."""
        return self.database_url_of(OPERATOR)

    def database_url_of(self, process: str) -> str:
        """Return the database's URL with the login of a process."""
        logins = self._database_logins
        return self._given(DATABASE_VARIABLE) or (logins.url_of(process) if logins else "")

    @property
    def second_database_url(self) -> str | None:
        """The database's URL with the second operator's login; None if an external database has none set.

        For a caller's database, only if the caller configures one.
        """
        logins = self._database_logins
        return logins.url_of(SECOND_OPERATOR) if logins else self._given(SECOND_VARIABLE)

    @property
    def shops_broker_url(self) -> str:
        """The broker's URL with the credentials of the local test shops."""
        logins = self._broker_logins
        return self._given(BROKER_VARIABLE) or (logins.shops_url if logins else "")

    @property
    def bank_broker_url(self) -> str:
        """The broker's URL with the bank's credentials."""
        logins = self._broker_logins
        return logins.url_of_process(BANK_PROCESS, bank=True) if logins else self.broker_url

    @property
    def bank_url(self) -> str:
        port = remembered_ports(self.bank_folder / "ports.json").get("bank", 0)
        return self._given(BANK_VARIABLE) or f"http://{LOOPBACK}:{port}"

    @property
    def api_url(self) -> str | None:
        """The HTTP API's address, if it runs."""
        variables = read_json_object(self.folders.plan).get("variables")
        if f"{API_PROCESS}.1" not in process_states(self.folders) or not isinstance(variables, dict):
            return None
        return f"http://{LOOPBACK}:{variables[API_PROCESS][API_PORT_VARIABLE]}"

    @property
    def _api_port(self) -> str:
        return self._caller.get(API_PORT_VARIABLE) or str(remembered_ports(self._api_ports).get("http", 0))

    @property
    def _sellers_port(self) -> str:
        remembered = remembered_ports(self._sellers_ports).get("http", 0)
        return self._caller.get(SELLERS_PORT_VARIABLE) or str(remembered)

    @property
    def _page_key(self) -> str:
        return secret(self._secrets / "sellers.key", random_key)

    @property
    def console_url(self) -> str | None:
        """The web console's address, if it runs."""
        variables = read_json_object(self.folders.plan).get("variables")
        if f"{CONSOLE_PROCESS}.1" not in process_states(self.folders) or not isinstance(variables, dict):
            return None
        return f"http://{LOOPBACK}:{variables[CONSOLE_PROCESS][CONSOLE_PORT_VARIABLE]}"

    def describe_console(self) -> list[str]:
        """Return the lines that tell a user where the web console is and how to log in."""
        if self.console_url is None:
            return []
        logins = self._database_logins
        how = (
            [
                f"  log in as {login} with the password in {shown_path(file)}"
                for login, file in map(logins.credentials_of, (OPERATOR, SECOND_OPERATOR))
            ]
            if logins
            else ["  log in with an operator's database login and password"]
        )
        return [f"the console is at {self.console_url}", *how]

    def shop_broker_url(self, shop_id: str) -> str:
        """Give a shop its own user of the private broker, and return its URL."""
        if self._broker_logins is None:
            return self.broker_url
        user = shop_user(ShopId(shop_id), {"orders", "sellers", "compliance"})
        self._broker_logins.admit([user])
        return self._broker_logins.url_of(user)

    def environment(self) -> dict[str, str]:
        """Return the whole environment that the operator's commands run in."""
        is_simulated = self._given(BANK_VARIABLE) is None and not self._bank.is_connector
        variables = {
            ENCRYPTION_KEY_VARIABLE: secret(self._secrets / "encryption.key", random_key),
            PEPPERS_VARIABLE: "1:" + secret(self._secrets / "pepper.key", random_key),
            **remembered_day_length(self._services.postgres),
            # An empty variable counts as unset.
            **{
                name: value
                for name, value in self._caller.items()
                if value or not name.startswith("HOLDFAST_")
            },
            BROKER_VARIABLE: self.broker_url,
            MANAGEMENT_VARIABLE: self.broker_management_url or "",
            DATABASE_VARIABLE: self.database_url,
            BANK_VARIABLE: self.bank_url,
            SIMULATED_BANK_VARIABLE: self.bank_url if is_simulated else "",
            SHOPS_VARIABLE: self.shops_broker_url,
            SHOPS_API_VARIABLE: f"http://{LOOPBACK}:{self._api_port}",
            # Browsers refuse passkeys at an IP address.
            SELLERS_URL_VARIABLE: f"http://localhost:{self._sellers_port}",
            PUBLIC_PAGE_KEY_VARIABLE: public_page_key(self._page_key),
            **self._bank.environment(),
            "PATH": f"{programs()}{os.pathsep}{self._caller.get('PATH', os.defpath)}",
        }
        for only_for_us in (SCALE_VARIABLE, READY_FILE_VARIABLE, SECOND_VARIABLE, PAGE_KEY_VARIABLE):
            variables.pop(only_for_us, None)
        if not variables[MANAGEMENT_VARIABLE]:
            del variables[MANAGEMENT_VARIABLE]
        return variables

    def owner_environment(self) -> dict[str, str]:
        """Return the environment of `holdfast migrate` and `holdfast recover`, which need the owner."""
        private = self._services.postgres
        owned = {DATABASE_VARIABLE: private.url(DATABASE)} if private else {}
        return self.environment() | owned

    def second_environment(self) -> dict[str, str] | None:
        """Return the environment of a second operator, who approves what the first has proposed."""
        url = self.second_database_url
        return None if url is None else self.environment() | {DATABASE_VARIABLE: url}

    def _process_environments(self, names: Iterable[str]) -> tuple[dict[str, str], dict[str, dict[str, str]]]:
        """Return the environment shared by all processes, and each process's additions."""
        environment = self.environment()
        shared = {name: value for name, value in environment.items() if name not in CONFINED}
        additions = {}
        for name in names:
            additions[name] = {
                variable: environment[variable]
                for variable, knowing in CONFINED.items()
                if name in knowing and variable in environment
            }
            if name == ACCOUNTS_PROCESS:
                # It acts as two operators and needs nothing else.
                additions[name][DATABASE_VARIABLE] = self.database_url
                additions[name][SECOND_VARIABLE] = self.second_database_url or self.database_url
                continue
            if name == CONSOLE_PROCESS:
                additions[name] |= self._console_variables()
                continue
            if name == API_PROCESS:
                additions[name] |= {ENCRYPTION_KEY_VARIABLE: "", API_PORT_VARIABLE: self._api_port}
            if name == SELLERS_PROCESS:
                additions[name] |= {
                    ENCRYPTION_KEY_VARIABLE: "",
                    SELLERS_PORT_VARIABLE: self._sellers_port,
                    PAGE_KEY_VARIABLE: self._page_key,
                }
            is_bank = name == BANK_PROCESS
            has_database = not is_bank or self._bank.is_connector
            broker = self._broker_logins
            additions[name][BROKER_VARIABLE] = (
                broker.url_of_process(name, bank=is_bank) if broker else self.broker_url
            )
            if has_database:
                additions[name][DATABASE_VARIABLE] = self.database_url_of(name)
        return shared, additions

    def _console_variables(self) -> dict[str, str]:
        """Return the console's port and database; it acts only with the logins of its users."""
        place = conninfo_of(self.database_url)
        place = {name: value for name, value in place.items() if name not in {"user", "password"}}
        ports = remembered_ports(self._console_ports)
        if self._supervisor() is None or not ports:
            ports = choose_ports(self._console_ports, ["http"])
        return {
            DATABASE_VARIABLE: f"postgresql://?{urlencode(place, quote_via=quote)}",
            ENCRYPTION_KEY_VARIABLE: "",
            CONSOLE_PORT_VARIABLE: self._caller.get(CONSOLE_PORT_VARIABLE) or str(ports["http"]),
        }

    def up(self, announce: Announce = lambda _line: None) -> None:
        """
        Start what does not run yet and return when everything is ready.

        Raises:
            LocalServiceError: something can't start; what this call started is stopped again.
        """
        make_folder(self.folder)
        with self._alone():
            was_running = self._supervisor() is not None
            try:
                self._start(announce)
            except BaseException:
                if not was_running:
                    self._stop()
                raise

    def down(self) -> None:
        """Stop everything; data is kept."""
        if self.folder.exists():
            with self._alone():
                self._stop()

    def run_command(
        self, *arguments: str, as_owner: bool = False, as_second: bool = False, may_say_no: bool = False
    ) -> str:
        """Run `holdfast` as the operator, the second operator or the database owner; return its output.

        Raises:
            LocalServiceError: it exited non-zero; exit code 1 is accepted with `may_say_no`.
        """
        environment = self.second_environment() if as_second else None
        done = self._commands.run(
            arguments, self.owner_environment() if as_owner else environment or self.environment()
        )
        if done.returncode != 0 and not (may_say_no and done.returncode == 1):
            said = "\n".join(part for part in (done.stdout.strip(), done.stderr.strip()) if part)
            raise LocalServiceError(f"`holdfast {' '.join(arguments)}` failed ({done.returncode}):\n{said}")
        return done.stdout

    def _start(self, announce: Announce) -> None:
        commands = {name: process.command for name, process in PROCESSES.items()}
        if self._given(BANK_VARIABLE) is not None:
            # A bank that the caller provides has its own connector.
            del commands[BANK_PROCESS]
        else:
            commands |= self._bank.commands()
        counts = read_scale(self._caller.get(SCALE_VARIABLE, ""), commands)
        settle_day_length(self._services.postgres, self._caller.get(DAY_VARIABLE))
        fetch_missing(
            announce, broker=self._services.rabbitmq is not None, database=self._services.postgres is not None
        )
        private = [
            name
            for name, service in (
                ("RabbitMQ", self._services.rabbitmq),
                ("PostgreSQL", self._services.postgres),
            )
            if service is not None and not service.is_running
        ]
        if private:
            announce(f"starting private {' and '.join(private)}")
        self._choose_ports()
        with ThreadPoolExecutor(max_workers=1) as beside:
            schema: list[Future[None]] = []
            start_services(
                self._services, database_ready=lambda: schema.append(beside.submit(self._prepare_database))
            )
            self._write_env_files()
            announce("bringing schema and topology up to date")
            if self._services.postgres is None:
                # Migrate first: it may reject the day length, and then no topology may be declared for it.
                schema[0].result()
            if self._broker_logins is not None:
                self._broker_logins.admit_operator()
            self.run_command("topology", "apply")
            if self._broker_logins is not None:
                self._broker_logins.admit_installation()
            for prepared in schema:
                prepared.result()

        announce("starting the bank and the workers")
        shared, additions = self._process_environments(commands)
        if counts[API_PROCESS]:
            own_api = f"http://{LOOPBACK}:{self._api_port}"
            additions["relay"][API_CHECK_VARIABLE] = self._caller.get(API_CHECK_VARIABLE, own_api)
        self._write_env_dir(shared, additions)
        plan = Plan(commands, counts, stop_seconds(self._caller), additions)
        if not self._bank_is_known:
            # Registering the bank needs the `approvals` process, and its earlier events would be rejected.
            others = {name: 0 if name in self._bank.commands() else count for name, count in counts.items()}
            without_bank = replace(plan, counts=others)
            self._supervise(without_bank, shared)
            wait_until_ready(without_bank, self.folders)
            self._register_bank()
        self._supervise(plan, shared)
        wait_until_ready(plan, self.folders)

    def _choose_ports(self) -> None:
        state, crashes = process_states(self.folders).get(f"{BANK_PROCESS}.1", (None, 0))
        # A bank that cannot restart may have lost its port.
        if self._supervisor() is None or (crashes and state is not ProcessState.READY):
            choose_ports(self.bank_folder / "ports.json", ["bank"])
        for ports in (self._api_ports, self._sellers_ports):
            if self._supervisor() is None or not remembered_ports(ports):
                choose_ports(ports, ["http"])

    def _prepare_database(self) -> None:
        if self._services.postgres is not None:
            self._services.postgres.ensure_database(DATABASE)
        owner_url = self.owner_environment()[DATABASE_VARIABLE]
        if needs_finalizing(owner_url, self.schema):
            self._finalize_old_database(owner_url)
        self.run_command("migrate", as_owner=True)
        self._admit_database_logins()
        self._bank_is_known = has_key(owner_url, self.schema, BANK_ID, self._bank.public_key())
        self._register_operators(owner_url)

    def _finalize_old_database(self, owner_url: str) -> None:
        """Stop an older release, and lock it out. Finalizing needs operators, which release 0.1 has not."""
        self._stop_supervisor()
        prepare_for_operators(owner_url, self.schema)
        self._admit_database_logins()
        self._register_operators(owner_url)
        self.run_command("migrate", "--finalize", as_owner=True)

    def _admit_database_logins(self) -> None:
        if self._database_logins is not None:
            self._database_logins.admit()

    def _register_operators(self, owner_url: str) -> None:
        second = self.second_database_url
        others = [(SECOND_OPERATOR, second)] if second else []
        register_operators(owner_url, [(OPERATOR, self.database_url), *others], self.schema)

    def _register_bank(self) -> None:
        self.run_command("bank", "key", "add", BANK_ID, "--ed25519", self._bank.public_key())

    def _supervise(self, plan: Plan, environment: Mapping[str, str]) -> None:
        """Start a supervisor with this plan, or pass the plan to the running one."""
        # A digest, because the environment holds secrets.
        ours = {name: value for name, value in environment.items() if name.startswith("HOLDFAST_")}
        both = json.dumps([ours, plan.variables], sort_keys=True)
        digest = hashlib.sha256(both.encode()).hexdigest()
        kept_digest = self.folders.run / "environment.sha256"
        running = self._supervisor()
        if running is not None and (
            not kept_digest.exists() or kept_digest.read_text(encoding="ascii").strip() != digest
        ):
            # Processes keep their initial environment, so a change requires a restart.
            self._stop_supervisor()
            running = None
        plan.save(self.folders.plan)
        if running is not None:
            send_signal(running, signal.SIGHUP)
            return
        self.folders.state.unlink(missing_ok=True)
        write_whole(kept_digest, digest + "\n")
        self.folders.log.mkdir(parents=True, exist_ok=True)
        start_background(
            [*python_command("holdfast.sandbox.background"), self.folders.run, self.folders.log],
            record=self.folders.record,
            log=self.folders.supervisor_log,
            environment=environment,
            folder=Path.cwd(),
        )

    def _supervisor(self) -> ProcessRecord | None:
        return find_running(self.folders.record)

    def _stop_supervisor(self) -> None:
        stop_recorded(self.folders.record, timeout_s=stop_seconds(self._caller) + STOP_MARGIN_SECONDS)
        self.folders.stop_orphans()
        self.folders.state.unlink(missing_ok=True)

    def _stop(self) -> None:
        self._commands.close()
        self._stop_supervisor()
        # Stop all private servers, including any that were started under a different environment.
        services_in(self.folder).stop()

    def _given(self, variable: str) -> str | None:
        url = self._caller.get(variable)
        if not url or any(is_private_url(url, folder) for folder in self._private_folders):
            return None
        return url

    def _write_env_files(self) -> None:
        environment = self.environment()
        generated = {name for name, value in environment.items() if value != self._given(name)}
        # The day's length is the user's choice, also if it is only remembered from an earlier `up`.
        generated.discard(DAY_VARIABLE)
        if self._services.postgres is None:
            # The user's database outlasts `make clean`, and is unreadable without these.
            generated -= {ENCRYPTION_KEY_VARIABLE, PEPPERS_VARIABLE}
        write_env_file(self.env_file, environment, generated=generated)
        write_env_file(self.owner_env_file, self.owner_environment(), generated=generated)
        second = self.second_environment()
        if second is not None:
            write_env_file(self.second_env_file, second, generated=generated)

    def _write_env_dir(self, shared: Mapping[str, str], additions: Mapping[str, Mapping[str, str]]) -> None:
        """Write the workers' own logins and settings, for copies that a Procfile runner starts."""
        settings = {name: value for name, value in shared.items() if name.startswith("HOLDFAST_")}
        workers = {name: additions[name] for name, process in PROCESSES.items() if process.is_worker}
        write_folder(self.env_dir, settings, workers)

    @contextmanager
    def _alone(self) -> Iterator[None]:
        """Hold a file lock, so that a concurrent `holdfast up` or `holdfast down` on this folder waits."""
        self.folders.run.mkdir(parents=True, exist_ok=True)
        with (self.folders.run / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield


def installations() -> list[Installation]:
    """Return every installation that may be running: that of `up`, and a kept or interrupted demo."""
    local = local_folder()
    return [Installation(folder) for folder in (local, local / "demo") if (folder / "run").is_dir()]
