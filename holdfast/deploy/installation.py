"""
`holdfast init`: compares the servers and the secrets folder with this release, and adds what is missing.

Planning only reads, and raises every refusal that it can foresee. The steps then run in an order that is safe
to interrupt: each secret is on disk before a server learns of it, so the next run finds it and continues.
"""

import base64
import fcntl
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from sqlalchemy import Connection
from sqlalchemy.exc import OperationalError

from accounting.actions.policy import Role
from accounting.actions.store import Action, record_actions
from accounting.errors import BadUsage, CommandFailed
from accounting.operators import store as operator_store
from banks.iso20022.profile import BadProfile, Profile, read_profile
from banks.keys import make_signing_key
from holdfast.broker_failures import broker_failures
from holdfast.deploy import database_store as store
from holdfast.deploy.broker_admin import BrokerAdmin, require_listener
from holdfast.deploy.identity import NAME_FILE, Identity, find_name
from holdfast.deploy.processes import AUDIT, BANK, BANK_PORT, SET_UP
from holdfast.deploy.public_addresses import add_public_addresses
from holdfast.deploy.secret_files import CA_FILE, KUBERNETES_SECRETS, OPERATORS, SETTINGS, SecretFiles
from holdfast.deploy.secret_plan import (
    Addresses,
    InUse,
    add_missing_secrets,
    add_monitor,
    broker_user_of,
    secrets_lost,
    stored_login,
)
from holdfast.deploy.trust import SERVICES_FILE, Service, find_services
from holdfast.deploy.urls import Login, login_of, place_of, vhost_of, with_ca_file, with_database, with_login
from holdfast.deploy.verifiers import check_password, make_verifier
from holdfast.environment import refuse_old_database
from holdfast.failures import database_failures
from holdfast.launcher.catalogue import PROCESSES, Process
from holdfast.schema import check_newer_schema, migration_failures, refuse_citus, upgrade_database
from infra import production
from infra.database_hosts import conninfo_of
from infra.files import read_text, write_whole
from infra.keys.own import encryption_key_problem
from infra.keys.senders import key_fingerprint, list_sender_keys
from infra.keys.vault import open_vault
from infra.postgres.deployment import find_day_length
from infra.postgres.engine import create_database_engine
from infra.postgres.migrate import migrate
from infra.postgres.namespace import per_installation
from infra.postgres.roles import GRANTS, role_name
from infra.rabbitmq.access import OPERATOR, BrokerUser, monitor_user, operator_user
from infra.rabbitmq.amqp import connection_parameters
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.declaring import apply, message_size_findings, restore_shop_queues
from infra.rabbitmq.kept_inbound import kept_inbound
from infra.settings import (
    PUBLIC_SCHEMA,
    Environment,
    Settings,
    SettingsError,
    parse_settings,
    read_schema,
    variable_of,
)
from ledger.names import person
from ledger.references import comparable
from workers.banking.account_store import find_bank_accounts

# Where the Compose file and the Kubernetes manifests mount the certificate authority.
CONTAINER_CA_FILE: Final = f"/etc/holdfast/{CA_FILE}"
_PLATFORM_FILE: Final = "platform"
# The folder may be inside a repository, as `deploy/secrets` often is.
_IGNORED_BY_GIT: Final = f"*.env\n*.key\n{KUBERNETES_SECRETS}\n"
_DEFAULT_VHOST: Final = "holdfast"
_MAX_NAME_BYTES: Final = 63
_FIRST_OPERATORS: Final = 2
_ANY_LOGIN: Final = Login("any", "stands-in-for-a-generated-one")


class Platform(StrEnum):
    """Where the processes will run."""

    HOST = "host"
    COMPOSE = "compose"
    KUBERNETES = "kubernetes"


_BANK_HOSTS: Final = {
    Platform.HOST: "127.0.0.1",
    Platform.COMPOSE: "bank",
    Platform.KUBERNETES: "holdfast-bank",
}


@dataclass(frozen=True, slots=True)
class InstallRequest:
    """
    What to install, and where.

    Attributes:
        database_url: an administrator's, with CREATEROLE.
        management_url: an administrator's, with that tag.
        platform: by default that of the first run, or else `HOST`.
        schema: by default that of the first run, or else `public`.
        ca_for: the servers to verify against `ca_file`; by default those of the first run, or else all.
        hashes_passwords: whether new logins' passwords are sent to PostgreSQL as verifiers.
        operators: each operator's login, with its verifier if one was supplied.
        broker_streams: the value of HOLDFAST_BROKER_STREAMS; by default that of the first run.
        public_urls: where each web server is reached, by process.
        proxies: the addresses of the TLS proxy in front of them, if there is one.
        name: the installation's; by default the one that the folder remembers, or else none.
    """

    folder: Path
    database_url: str = field(repr=False)
    management_url: str = field(repr=False)
    platform: Platform | None = None
    broker_url: str | None = None
    bank_url: str | None = None
    bank_profile: Path | None = None
    ca_file: Path | None = None
    operators: Mapping[str, str | None] = field(default_factory=dict, repr=False)
    is_production: bool = True
    schema: str | None = None
    broker_streams: str | None = None
    ca_for: Collection[Service] = ()
    hashes_passwords: bool = True
    public_urls: Mapping[str, str] = field(default_factory=dict)
    proxies: str | None = None
    name: str | None = None


@dataclass(frozen=True, slots=True)
class Step:
    """One installation step: its description, and a `run` that may raise `CommandFailed` or `OSError`."""

    description: str
    run: Callable[[], object]


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Create and lock the secrets folder, so that a concurrent `holdfast init` cannot write other secrets."""
    with ExitStack() as leaving:
        # Processes read the certificate authority as other users. Each secret has its own mode.
        leaving.callback(os.umask, os.umask(0o022))
        folder.mkdir(parents=True, exist_ok=True)
        descriptor = os.open(folder, os.O_RDONLY)
        leaving.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CommandFailed(f"another `holdfast init` is writing {folder}: wait for it") from None
        yield


class Installation:
    """One run of `holdfast init`."""

    def __init__(self, request: InstallRequest) -> None:
        """
        Read the folder and the servers, and generate the missing secrets in memory.

        Raises:
            CommandFailed: the request is refused; nothing was changed.
        """
        self._request = request
        self._files = SecretFiles(request.folder.absolute())
        self._platform = self._find_platform()
        self.identity = Identity(find_name(self._files.folder, request.name))
        stored_ca = self._files.folder / CA_FILE
        ca_file = request.ca_file or (stored_ca if stored_ca.exists() else None)
        self._ca_file = None if ca_file is None else str(ca_file.absolute())
        self._ca_for = find_services(self._files.folder, request.ca_for)
        if request.ca_for and ca_file is None:
            raise BadUsage("--ca-for needs --ca-file")
        self._database = conninfo_of(request.database_url).get("dbname", "")
        self._admin_url = self._trusting(Service.DATABASE, request.database_url, self._ca_file)
        self._require_same_environment()
        self.schema = self._find_schema()
        self._addresses = self._find_addresses()
        self._refuse_unencrypted()
        self._profile = self._read_bank_profile()
        self._store_broker_streams()
        is_host = self._platform is Platform.HOST
        add_public_addresses(self._files, request.public_urls, request.proxies, is_host=is_host)
        self._processes = [
            SET_UP,
            *(process for process in PROCESSES.values() if process != BANK or self._profile is not None),
            AUDIT,
        ]
        management_url = self._trusting(Service.BROKER, request.management_url, self._ca_file)
        self._api = BrokerAdmin(management_url, vhost_of(self._addresses.broker))
        self._broker = self._api.read()
        self._server = self._read_server()
        self._addresses = replace(self._addresses, login_suffix=self._find_login_suffix())
        self._require_chosen_schema()
        self._require_own_vhost()
        self._require_owner_of_schema()
        in_use = InUse(self._server.roles, self._broker.users, self._server.has_schema)
        add_missing_secrets(self._files, self._processes, self._addresses, in_use, self._bank_id)
        add_monitor(self._files, self._monitor_urls(), self.schema, in_use)
        for process in self._processes:
            if is_host and process.host_port:
                self._files.add(process.name, "metrics_port", str(process.host_port))
        self._settings = {
            process: self._settings_of(process) for process in self._processes if process.role is not None
        }
        require_listener(str(self._settings[SET_UP].broker_url))
        self._newer_revision = self._find_newer_revision() if self._server.has_schema else None
        self._registered = self._inspect_schema() if self._server.has_schema else set()

    @property
    def operator_url(self) -> str:
        """The database URL that an operator uses, with placeholders for the credentials."""
        return with_login(self._admin_url, Login("NAME" + self._addresses.login_suffix, "PASSWORD"))

    @property
    def bank_key(self) -> str | None:
        """The connector's public key, after the steps have run."""
        profile = self._profile
        return None if profile is None else make_signing_key(profile.bank.signing_key)

    def find_bank_commands(self) -> list[str]:
        """
        Return the commands that register the connector's key and accounts, after the steps have run.

        Those that were ever registered are left out, so that nobody is asked to restore a revoked key.
        """
        profile = self._profile
        if profile is None:
            return []
        bank = profile.bank.id
        key = make_signing_key(profile.bank.signing_key)
        with self._as_owner() as connection:
            keys = {registered["fingerprint"] for registered in list_sender_keys(connection, "bank", bank)}
            accounts = {
                (account["bank"], comparable(account["account"]))
                for account in find_bank_accounts(connection)
            }
        commands = []
        # The key comes first, because it registers the bank.
        if key_fingerprint(base64.b64decode(key)) not in keys:
            commands.append(f"holdfast bank key add {bank} --ed25519 {key}")
        for account in profile.accounts:
            if (bank, comparable(number := profile.registered_id(account))) not in accounts:
                options = f"--currency {account.currency} --purpose clients"
                commands.append(f"holdfast bank account add {bank} {number} {options}")
        return commands

    def find_warnings(self) -> list[str]:
        """Return what an upgrade leaves unprotected, and what is wrong with the servers' own settings."""
        settings = self._settings[SET_UP]
        warnings = [] if self._newer_revision else self._api.find_sender_warnings()
        with self._blaming(SET_UP), broker_failures(settings):
            findings = message_size_findings(str(settings.broker_url))
        if findings is None:
            return [*warnings, "max_message_size was not checked, because the broker blocks publishers"]
        return [*warnings, *(finding.detail for finding in findings)]

    def plan(self, ask_for_password: Callable[[str], str]) -> list[Step]:
        """
        Return the steps in their order. `ask_for_password` is called for new operators without a verifier.

        Raises:
            CommandFailed: a step would be refused.
        """
        operators = self._new_operators()
        steps = [*self._file_steps(), *self._database_steps(operators, ask_for_password)]
        migrating = "migrate the schema, and grant the group roles their privileges"
        if self._newer_revision:
            migrating = (
                "leave the schema, its privileges and the broker users' permissions unchanged: revision"
                f" {self._newer_revision} is a newer release's, and still admits this one"
            )
        steps.append(Step(migrating, self._migrate))
        if operators:
            names = (
                f"{name} (password unchanged)" if name in self._server.roles else name for name in operators
            )
            steps.append(
                Step(f"register the operators {', '.join(names)}", partial(self._register, operators))
            )
        return [*steps, *self._broker_steps(), Step("check that every process can log in", self._log_in)]

    # --- reading ---

    @property
    def _bank_id(self) -> str | None:
        return None if self._profile is None else self._profile.bank.id

    def _trusting(self, service: Service, url: str, ca_file: str | None) -> str:
        """Return a server's URL, with verification against the CA file if that is meant for the server."""
        return with_ca_file(url, ca_file if service in self._ca_for else None)

    def _monitor_urls(self) -> dict[str, str]:
        ca_file = self._ca_file and str(self._files.folder / CA_FILE)
        urls = {"broker_url": self._addresses.broker, "broker_management_url": self._request.management_url}
        return {setting: self._trusting(Service.BROKER, url, ca_file) for setting, url in urls.items()}

    def _find_login_suffix(self) -> str:
        """Return what a pooler strips from the administrator's name: Supabase's takes `ROLE.PROJECT`."""
        name = login_of(self._admin_url).name
        role = self._server.administrator
        return name.removeprefix(role) if name.startswith(f"{role}.") else ""

    def _login_of(self, process: Process) -> Login:
        """Return a process's database login, under the name that PostgreSQL knows."""
        login = stored_login(self._files, process, "database_url")
        return Login(login.name.removesuffix(self._addresses.login_suffix), login.password)

    def _require_same_environment(self) -> None:
        wanted = Environment.PRODUCTION if self._request.is_production else Environment.DEVELOPMENT
        stored = self._files.add(SETTINGS, "environment", wanted.value)
        if stored != wanted:
            raise BadUsage(
                f"{self._files.path(SETTINGS)} says {stored}, and this run is for {wanted}: pass"
                " --development only if the first run had it, or change HOLDFAST_ENVIRONMENT in that file"
            )

    def _find_schema(self) -> str:
        given = self._request.schema
        files = self._files
        if given not in {None, PUBLIC_SCHEMA} and files.get(SET_UP.name, "database_url") is None:
            files.add(SETTINGS, "database_schema", given or PUBLIC_SCHEMA)
        stored = read_schema(files.environment(SET_UP.name))
        if given not in {None, stored}:
            raise BadUsage(
                f"{files.folder} is for the schema {stored}, not {given}: use another folder for another"
                " installation, or unset HOLDFAST_DATABASE_SCHEMA"
            )
        return stored

    def _find_platform(self) -> Platform:
        path = self._files.folder / _PLATFORM_FILE
        given = self._request.platform
        stored = read_text(path).strip() if path.exists() else given or Platform.HOST
        if stored not in {*Platform} or given not in {None, stored}:
            raise BadUsage(f"{path} says {stored}: leave out --for, or correct the URLs and that file")
        return Platform(stored)

    def _find_addresses(self) -> Addresses:
        """Return the database, broker and bank addresses: those stored, else given, else default."""
        request = self._request
        if not self._database:
            raise BadUsage("HOLDFAST_DATABASE_URL must name a database, such as …/holdfast")
        management = urlsplit(request.management_url)
        host = f"[{management.hostname}]" if ":" in (management.hostname or "") else management.hostname
        vhost = per_installation(_DEFAULT_VHOST, self.schema)
        broker = f"{'amqps' if management.scheme == 'https' else 'amqp'}://{host}/{vhost}"
        is_remote = self._platform is not Platform.HOST
        scheme = "https" if is_remote and self._request.is_production else "http"
        bank = f"{scheme}://{_BANK_HOSTS[self._platform]}:{BANK_PORT}"
        ca_file = self._ca_file and (CONTAINER_CA_FILE if is_remote else str(self._files.folder / CA_FILE))
        found = []
        for name, service, given, default in (
            (SET_UP.name, Service.DATABASE, request.database_url, ""),
            (SET_UP.name, Service.BROKER, request.broker_url, broker),
            ("payout", Service.BANK, request.bank_url, bank),
        ):
            stored = self._files.get(name, f"{service}_url")
            if stored and given and place_of(stored) != place_of(given):
                raise CommandFailed(
                    f"{self._files.path(name)} is for {place_of(stored)}, not {place_of(given)}: use another"
                    " folder for another installation, or correct the files if the server has moved"
                )
            found.append(with_login(stored or self._trusting(service, given or default, ca_file), None))
        database, broker, bank = found
        return Addresses(database, broker, bank, self.schema)

    def _refuse_unencrypted(self) -> None:
        """Apply the production checks before an administrator's password is sent anywhere."""
        problems = [
            *production.database_problems("HOLDFAST_DATABASE_URL", with_login(self._admin_url, _ANY_LOGIN)),
            *production.http_problems("HOLDFAST_BROKER_MANAGEMENT_URL", self._request.management_url),
        ]
        if problems and self._request.is_production:
            raise BadUsage("; ".join(problems))

    def _store_broker_streams(self) -> None:
        given = self._request.broker_streams
        if given is not None and (stored := self._files.add(SETTINGS, "broker_streams", given)) != given:
            raise BadUsage(
                f"{self._files.path(SETTINGS)} has HOLDFAST_BROKER_STREAMS={stored}, not {given}: unset the"
                " variable, or change it in that file"
            )

    def _read_bank_profile(self) -> Profile | None:
        given = self._request.bank_profile
        if given is not None:
            self._files.add(BANK.name, "bank_profile", str(given.absolute()))
        path = self._files.get(BANK.name, "bank_profile")
        if given is not None and path != str(given.absolute()):
            raise BadUsage(
                f"{self._files.path(BANK.name)} names the profile {path}: leave out --bank-profile"
            )
        try:
            return None if path is None else read_profile(Path(path))
        except BadProfile as error:
            raise BadUsage(f"the bank's profile {path}: {error}") from None

    def _read_server(self) -> store.Server:
        settings = _admin_settings(self._admin_url, self.schema)
        with database_failures(settings):
            try:
                with _connection(settings) as connection:
                    return store.read_server(connection, self._database)
            except OperationalError:
                # A refused connection has no SQLSTATE, and its message is in the server's language.
                with suppress(OperationalError), _connection(self._maintenance_settings()) as connection:
                    if not store.has_database(connection, self._database):
                        return store.read_server(connection, self._database)
                raise

    def _require_chosen_schema(self) -> None:
        asked = self._server.asked_schema
        if asked not in {None, self.schema} and self._request.schema is None and not self._server.has_schema:
            raise BadUsage(
                f"the search_path of the URL or role begins with `{asked}`, which Holdfast ignores: set"
                " HOLDFAST_DATABASE_SCHEMA to the schema to use, even if that is `public`"
            )

    def _require_own_vhost(self) -> None:
        """Refuse a virtual host whose queues another installation's workers would consume too."""
        own_user = operator_user().of_installation(self.schema).name
        others = sorted(name for name in self._broker.permitted if name.partition(".")[0] == OPERATOR)
        if others and own_user not in others:
            raise CommandFailed(
                f"the virtual host {vhost_of(self._addresses.broker)} belongs to the installation of the"
                f" broker user {others[0]}: name another in --broker-url"
            )

    def _require_owner_of_schema(self) -> None:
        """Refuse a dump that was loaded without its roles: a new login would own none of the tables."""
        if not self._server.has_schema or self._files.get(SET_UP.name, "database_url") is None:
            return
        if (owner := self._login_of(SET_UP).name) not in self._server.roles:
            raise CommandFailed(
                f"{self._database} has Holdfast's tables, but its server lacks their owner {owner}, the"
                f" login in {self._files.path(SET_UP.name)}: if it was loaded from a dump, drop it, and load"
                " the roles and then the database as in docs/operate/move.md"
            )

    def _maintenance_settings(self) -> Settings:
        return _admin_settings(with_database(self._admin_url, "postgres"), self.schema)

    def _settings_of(self, process: Process) -> Settings:
        """Validate a process's files; return its settings with the URLs that work on this machine."""
        files = self._files
        name = process.name
        variables = files.environment(name)
        local = {}
        for service in Service:
            setting = f"{service}_url"
            url = files.get(name, setting)
            if url is not None:
                local[variable_of(setting)] = self._trusting(service, url, self._ca_file)
        for variable in local:
            variables.pop(f"{variable}_FILE", None)
        try:
            return parse_settings(variables | local)
        except SettingsError as error:
            raise BadUsage(f"the settings of {name} would be invalid: {error}") from error

    def _find_newer_revision(self) -> str | None:
        with self._as_owner() as connection:
            refuse_old_database(connection)
            return check_newer_schema(connection)

    def _inspect_schema(self) -> set[str]:
        """Check the keys against the existing schema, and return the registered operators' logins."""
        with self._as_owner() as connection:
            if "HOLDFAST_ENCRYPTION_KEY" in self._files.added.get(BANK.name, {}) and store.has_connector_run(
                connection
            ):
                where = f"HOLDFAST_ENCRYPTION_KEY in {self._files.path(BANK.name)}"
                raise secrets_lost([f"{where} (the connector's journal depends on it)"])
            if _is_new(connection):
                return set()
            if store.has_relation(connection, "signing_keys") and (
                problem := encryption_key_problem(connection, open_vault(self._settings[SET_UP]))
            ):
                raise CommandFailed(problem)
            if not store.has_relation(connection, "operators"):
                return set()
            return {
                operator.login for operator in operator_store.find_operators(connection, standing_only=True)
            }

    def _new_operators(self) -> list[str]:
        new = [login for login in self._request.operators if login not in self._registered]
        count = len(self._registered) + len(new)
        if new and count > _FIRST_OPERATORS:
            raise BadUsage(
                "init registers only the first two operators: add others with `holdfast operator add`"
            )
        if (count < _FIRST_OPERATORS and not self._registered) or len({*map(person, new)}) < len(new):
            raise BadUsage("dual control needs two operators: give --operator twice, with different names")
        reserved = {self._login_of(process).name for process in self._settings}
        reserved |= {role_name(name, self.schema) for name in GRANTS if name not in {"operator", "viewer"}}
        for login in new:
            role = self._server.roles.get(login)
            is_unfit = role and (role.can_manage_roles or not role.can_log_in or role.member_of & reserved)
            if login in reserved or is_unfit:
                raise BadUsage(
                    f"--operator {login}: an operator needs a personal login that can log in, and has"
                    " neither a process's rights nor the right to manage roles"
                )
        return new

    # --- planning ---

    def _file_steps(self) -> Iterator[Step]:
        files = self._files
        folder = files.folder
        if (name := self.identity.name) and not (marker := folder / NAME_FILE).exists():
            yield Step(f"write {marker}", partial(write_whole, marker, f"{name}\n", durable=True))
        if not (marker := folder / _PLATFORM_FILE).exists():
            yield Step(f"write {marker}", partial(write_whole, marker, f"{self._platform}\n", durable=True))
        if not (ignored := folder / ".gitignore").exists():
            yield Step(f"write {ignored}", partial(write_whole, ignored, _IGNORED_BY_GIT))
        if self._request.ca_for and not (marker := folder / SERVICES_FILE).exists():
            services = " ".join(sorted(self._ca_for))
            yield Step(f"write {marker}", partial(write_whole, marker, f"{services}\n", durable=True))
        ca_file = self._request.ca_file
        if ca_file is not None and not (
            (folder / CA_FILE).exists() and read_text(folder / CA_FILE) == read_text(ca_file)
        ):
            yield Step(
                f"write {folder / CA_FILE}", partial(write_whole, folder / CA_FILE, read_text(ca_file))
            )
        # The set-up file comes first: it fixes the addresses and the key for a run that continues this one.
        for name in sorted(files.added, key=lambda name: (name != SETTINGS, name != SET_UP.name)):
            yield Step(
                f"write {files.path(name)}: {', '.join(files.added[name])}", partial(files.write, name)
            )
        if self._profile is not None and not (key := self._profile.bank.signing_key).exists():
            if (user := stored_login(files, BANK, "broker_url").name) in self._broker.users:
                raise secrets_lost(
                    [f"the connector's signing key {key} (the broker user {user} exists)"],
                    f"If it is lost for good, run `python -m banks.iso20022 keygen {key}`, and then `init`,"
                    " which prints the command that registers the new key",
                )
            yield Step(f"write {key}", partial(make_signing_key, key))
        if self._platform is Platform.KUBERNETES:
            yield Step(f"write {folder / KUBERNETES_SECRETS}", self._write_kubernetes_secrets)

    def _database_steps(self, operators: list[str], ask_for_password: Callable[[str], str]) -> Iterator[Step]:
        server = self._server
        logins = {process: self._login_of(process) for process in self._settings}
        wanted = {
            login.name: role_name(process.role, self.schema)
            for process, login in logins.items()
            if process != SET_UP and process.role is not None
        }
        wanted |= dict.fromkeys(operators, role_name("operator", self.schema))
        members = {
            login: role
            for login, role in wanted.items()
            if login not in server.roles or role not in server.roles[login].member_of
        }
        all_groups = [role_name(role, self.schema) for role in GRANTS]
        groups = [group for group in all_groups if group not in server.roles]
        new_logins = {
            login.name: login.password for login in logins.values() if login.name not in server.roles
        }
        self._require_rights([*new_logins, *members, *groups], members.values())
        encode = make_verifier if self._request.hashes_passwords else check_password
        verifiers = {name: encode(password) for name, password in new_logins.items()}
        for login in operators:
            if login not in server.roles:
                verifiers[login] = self._request.operators[login] or encode(ask_for_password(login))
        if not server.has_database:
            yield Step(f"create the database {self._database}", self._create_database)
        changes = {
            "create the group roles": groups,
            "create the logins": verifiers,
            "grant a group role to": members,
        }
        described = [f"{change} {', '.join(names)}" for change, names in changes.items() if names]
        if not server.has_schema:
            described.append(f"let {logins[SET_UP].name} create tables")
        if server.is_unused:
            described.append(f"revoke CONNECT on {self._database} from PUBLIC")
        if operators and not described:
            described.append(f"let {', '.join(operators)} connect")
        if described:
            yield Step(
                "; ".join(described),
                partial(self._create_roles, verifiers, members, operators, groups=bool(groups)),
            )

    def _require_rights(self, changed_roles: list[str], granted: Iterable[str]) -> None:
        server = self._server
        name = server.administrator
        database = self._database
        if too_long := [role for role in changed_roles if len(role.encode()) > _MAX_NAME_BYTES]:
            raise BadUsage(f"PostgreSQL would truncate the login {too_long[0]}: use a shorter name")
        if changed_roles and not server.roles[name].can_manage_roles:
            raise CommandFailed(f"{name} may not create roles: use an administrator with CREATEROLE")
        if not (server.has_database or server.may_create_database):
            raise CommandFailed(
                f"there is no database {database}, and {name} may not create it: have it created with"
                f" CREATE DATABASE {database} OWNER {name} ENCODING 'UTF8' TEMPLATE template0"
            )
        if not (server.has_schema or server.may_grant_create):
            raise CommandFailed(
                f"{name} may not let others create tables in {database}: make {name} the owner of the"
                f" database and of its schema {self.schema}"
            )
        foreign = sorted(
            {role for role in granted if role in server.roles and not server.roles[role].is_grantable}
        )
        if foreign:
            raise CommandFailed(
                f"{name} lacks the ADMIN option on group roles that another installation on this server"
                f" created: have their creator run GRANT {', '.join(foreign)} TO {name} WITH ADMIN TRUE,"
                " INHERIT FALSE"
            )

    def _broker_steps(self) -> Iterator[Step]:
        if not self._broker.has_vhost:
            yield Step(f"create the virtual host {vhost_of(self._addresses.broker)}", self._api.create_vhost)
        # The operator user declares the topology, and RabbitMQ 4.3 refuses permissions on a missing exchange.
        users = {
            process.name: broker_user_of(process, self._bank_id, self.schema) for process in self._settings
        }
        yield from self._user_steps({SET_UP.name: users.pop(SET_UP.name)})
        yield Step("declare missing exchanges, queues and bindings", self._declare_topology)
        yield from self._user_steps(users | {OPERATORS: monitor_user().of_installation(self.schema)})
        if (senders := ", ".join(self._broker.outdated_senders)) and not self._newer_revision:
            yield Step(f"let {senders} publish this release's event types", self._api.renew_senders)

    def _user_steps(self, by_file: Mapping[str, BrokerUser | None]) -> Iterator[Step]:
        users: list[BrokerUser] = []
        passwords: dict[str, str] = {}
        # A newer release's permissions serve both releases, and its processes may still run.
        kept = self._broker.permitted if self._newer_revision else self._broker.up_to_date
        for name, user in by_file.items():
            login = login_of(self._files.get(name, "broker_url") or "")
            # A user with another name was made by hand, and several processes may share it.
            if user is not None and user.name == login.name and user.name not in kept:
                users.append(user)
                passwords |= {} if user.name in self._broker.users else {user.name: login.password}
        if users:
            names = ", ".join(user.name + (" (new)" if user.name in passwords else "") for user in users)
            yield Step(f"set the broker permissions of {names}", partial(self._api.permit, users, passwords))

    # --- changing ---

    def _write_kubernetes_secrets(self) -> None:
        more = {}
        if self._profile is not None:
            profile = Path(self._files.get(BANK.name, "bank_profile") or "")
            more[BANK.name] = {
                "profile": read_text(profile),
                "signing-key": read_text(self._profile.bank.signing_key),
            }
        self._files.write_kubernetes_secrets(self._processes, namespace=self.identity.namespace, more=more)

    def _create_database(self) -> None:
        settings = self._maintenance_settings()
        with database_failures(settings), _connection(settings, autocommit=True) as connection:
            store.create_database(connection, self._database)

    def _create_roles(
        self, verifiers: Mapping[str, str], members: Mapping[str, str], operators: list[str], *, groups: bool
    ) -> None:
        """Make all changes in one transaction. Of two runs with different folders, only one can commit."""
        settings = _admin_settings(self._admin_url, self.schema)
        with database_failures(settings), _connection(settings) as connection:
            if groups:
                store.create_group_roles(connection)
            for login, verifier in verifiers.items():
                store.create_login(connection, login, verifier)
            for login, role in members.items():
                store.add_member(connection, role, login)
            for login in {*verifiers, *members, *operators}:
                store.allow_connecting(connection, self._database, login)
            if self._server.is_unused:
                store.restrict_connecting(connection, self._database)
            if not self._server.has_schema:
                store.allow_migrations(connection, self._database, self._login_of(SET_UP).name)

    def _migrate(self) -> None:
        settings = self._settings[SET_UP]
        with self._as_owner() as connection:
            refuse_citus(connection)
            is_new = _is_new(connection)
        with self._blaming(SET_UP), migration_failures(settings):
            if is_new and not self._newer_revision:
                # After an interrupted first run, `migrate` would defer migrations for workers that never ran.
                migrate(settings.database_url, schema=self.schema, to="head")
            # Operators are identified by their logins from the start, also without TLS.
            upgraded = upgrade_database(settings.model_copy(update={"environment": Environment.PRODUCTION}))
            if upgraded.roles_problem is not None:
                raise CommandFailed(upgraded.roles_problem)

    def _register(self, logins: list[str]) -> None:
        administrator = self._server.administrator
        roles = sorted(role.value for role in Role)
        with self._as_owner() as connection:
            operator_store.lock_operators(connection)
            for login in logins:
                if not operator_store.may_register_alone(connection):
                    raise CommandFailed(
                        f"two operators are registered: add {login} with `holdfast operator add`"
                    )
                operator_store.insert_operator(connection, login, login, roles, by=administrator)
                record_actions(
                    connection,
                    [
                        Action(
                            operator=administrator,
                            action="operator_added",
                            subject=login,
                            why="",
                            details={"login": login, "roles": roles},
                        )
                    ],
                )

    def _declare_topology(self) -> None:
        settings = self._settings[SET_UP]
        with self._as_owner() as connection:
            shop_ids = store.find_shop_ids(connection)
        with self._blaming(SET_UP), broker_failures(settings):
            apply(
                str(settings.broker_url),
                settings.protection_day_seconds,
                kept_inbound(settings),
                streams=settings.broker_streams,
            )
            restore_shop_queues(str(settings.broker_url), shop_ids)

    def _log_in(self) -> None:
        for process, settings in self._settings.items():
            with self._blaming(process), database_failures(settings), _connection(settings):
                pass
            if broker_user_of(process, self._bank_id, self.schema) is not None:
                with self._blaming(process), broker_failures(settings):
                    BrokerConnection(connection_parameters(str(settings.broker_url), name="init")).close()

    @contextmanager
    def _as_owner(self) -> Iterator[Connection]:
        settings = self._settings[SET_UP]
        with self._blaming(SET_UP), database_failures(settings), _connection(settings) as connection:
            yield connection

    @contextmanager
    def _blaming(self, process: Process) -> Iterator[None]:
        """Prefix a `CommandFailed` with the path of the process's environment file, where the cause is."""
        try:
            yield
        except CommandFailed as error:
            raise CommandFailed(f"{self._files.path(process.name)}: {error}") from error


def _is_new(connection: Connection) -> bool:
    """Whether no `migrate` has ever completed in this database."""
    return not store.has_relation(connection, "deployment") or find_day_length(connection) is None


@contextmanager
def _connection(settings: Settings, *, autocommit: bool = False) -> Iterator[Connection]:
    engine = create_database_engine(settings, application_name="holdfast-init")
    try:
        with (
            engine.execution_options(isolation_level="AUTOCOMMIT") if autocommit else engine
        ).begin() as connection:
            yield connection
    finally:
        engine.dispose()


def _admin_settings(database_url: str, schema: str) -> Settings:
    """Return settings for an administrator's session; the production checks are meant for processes."""
    unused = {"HOLDFAST_BROKER_URL": "amqp://unused.invalid", "HOLDFAST_ENCRYPTION_KEY": "A" * 43 + "="}
    return parse_settings(
        unused | {"HOLDFAST_DATABASE_URL": database_url, "HOLDFAST_DATABASE_SCHEMA": schema}
    )
