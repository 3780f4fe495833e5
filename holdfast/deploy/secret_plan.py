"""Finds and generates the secrets that the environment files lack; one in use is never replaced."""

import base64
import secrets
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from accounting.errors import CommandFailed
from holdfast.deploy.processes import APPROVALS, AUDIT, BANK, SELLERS, SET_UP, secrets_of
from holdfast.deploy.secret_files import OPERATORS, SecretFiles
from holdfast.deploy.urls import Login, login_of, with_login
from holdfast.launcher.catalogue import PROCESSES, Process
from infra.crypto.page_keys import public_page_key
from infra.database_hosts import conninfo_of
from infra.postgres.namespace import per_installation
from infra.rabbitmq.access import BrokerUser, bank_user, installation_users, monitor_user, operator_user
from infra.settings import ENCRYPTION_KEY_BYTES, PUBLIC_SCHEMA, variable_of

# Every process needs a well-formed broker URL, even the exporter, which never connects.
_NO_BROKER: Final = "amqps://unused:never-connects@unused.invalid/"
_KEY_HOLDERS: Final = [
    process.name for process in (SET_UP, *PROCESSES.values(), AUDIT) if process.has_shared_key
]
# An interrupted first run may have written only the set-up file.
_BANK_CLIENTS: Final = [process.name for process in (*PROCESSES.values(), SET_UP) if process.has_bank_url]
_IRREPLACEABLE: Final = "A key or pepper is never generated again"
_NEW_PASSWORD: Final = (
    "If a password is lost for good, and no other installation uses its login or broker user, set a new"  # noqa: S105
    " one with `ALTER ROLE` or `rabbitmqctl change_password`, and write the URL with it into that file"
)


@dataclass(frozen=True, slots=True)
class Addresses:
    """Where the processes reach their servers; no URL has credentials."""

    database: str
    broker: str
    bank: str
    schema: str = PUBLIC_SCHEMA
    login_suffix: str = ""
    """What a connection pooler needs after each login's name, to know its server."""


@dataclass(frozen=True, slots=True)
class InUse:
    """The existing logins, broker users and schema, whose secrets must not be generated anew."""

    logins: Collection[str]
    broker_users: Collection[str]
    has_schema: bool


@dataclass(frozen=True, slots=True)
class _Lost:
    """A secret that a process's file lacks, although something depends on it."""

    process: Process
    setting: str
    used_by: str


def login_name(database: str, schema: str, process: Process) -> str:
    """Name a process's login. Logins are server-wide, so the name includes the database and schema."""
    place = per_installation(database, schema)
    return f"{place}_{process.name.replace('-', '_')}_login" if process != SET_UP else f"{place}_owner"


def broker_user_of(process: Process, bank_id: str | None, schema: str) -> BrokerUser | None:
    """Return the broker user that a process should have, if any."""
    user = _broker_user(process, bank_id)
    return None if user is None else user.of_installation(schema)


def _broker_user(process: Process, bank_id: str | None) -> BrokerUser | None:
    if process == SET_UP:
        return operator_user()
    if process == BANK:
        return None if bank_id is None else bank_user(bank_id)
    return next((user for user in installation_users() if user.name == f"holdfast-{process.name}"), None)


def add_missing_secrets(
    files: SecretFiles, processes: Sequence[Process], addresses: Addresses, in_use: InUse, bank_id: str | None
) -> None:
    """
    Add to `files`, in memory, every secret that the processes lack.

    Raises:
        CommandFailed: a missing secret is already in use, here or by another installation on the broker.
    """
    lost: list[_Lost] = []
    knows_broker = files.first((process.name for process in processes), "broker_url") is not None

    def add(process: Process, setting: str, value: str, *, used_by: str | None = None) -> None:
        if used_by is not None and files.get(process.name, setting) is None:
            lost.append(_Lost(process, setting, used_by))
        files.add(process.name, setting, value)

    database = conninfo_of(addresses.database)["dbname"]
    has_data = "the database depends on it" if in_use.has_schema else None
    key, old_keys = (files.first(_KEY_HOLDERS, name) for name in ("encryption_key", "old_encryption_keys"))
    if key is None:
        key = _new_key()
        add(SET_UP, "encryption_key", key, used_by=has_data)
    bank_url = files.first(_BANK_CLIENTS, "bank_url") or with_login(addresses.bank, _new_login("holdfast"))
    # Files are written in the order of their first addition, so this key is on disk before its public half.
    add(SELLERS, "sellers_signing_key", _new_key())
    for process in processes:
        if process.role is None:
            add(process, "database_url", addresses.database)
            continue
        login = _new_login(login_name(database, addresses.schema, process))
        used_by = f"the login {login.name} exists" if login.name in in_use.logins else None
        used_by = used_by or (has_data if process == SET_UP else None)
        login = Login(login.name + addresses.login_suffix, login.password)
        add(process, "database_url", with_login(addresses.database, login), used_by=used_by)
        user = broker_user_of(process, bank_id, addresses.schema)
        url = _NO_BROKER if user is None else with_login(addresses.broker, _new_login(user.name))
        used_by = f"the broker user {user.name} exists" if user and user.name in in_use.broker_users else None
        add(process, "broker_url", url, used_by=used_by)
        if process.has_shared_key and old_keys and files.get(process.name, "encryption_key") is None:
            add(process, "old_encryption_keys", old_keys)
        add(process, "encryption_key", key if process.has_shared_key else _new_key())
        if process.has_bank_url:
            add(process, "bank_url", bank_url)
        if "password_peppers" in secrets_of(process):
            add(process, "password_peppers", f"1:{_new_key()}", used_by=has_data)
    if lost:
        raise _refusal(files, lost, addresses.schema, knows_broker=knows_broker)
    _add_public_page_key(files)


def _refusal(files: SecretFiles, lost: Sequence[_Lost], schema: str, *, knows_broker: bool) -> CommandFailed:
    settings = {secret.setting for secret in lost}
    # Neither the folder nor the database shows that this installation has ever used the broker.
    if settings == {"broker_url"} and not knows_broker:
        return CommandFailed(
            f"nothing was changed, because another installation with the schema `{schema}` uses this broker"
            f" ({lost[0].used_by}), and broker users are named after the schema. Use another broker, or set"
            " HOLDFAST_DATABASE_SCHEMA to another name, such as staging, and name a new virtual host in"
            " --broker-url. If you meant that installation, correct --out and HOLDFAST_DATABASE_URL"
        )
    return secrets_lost(
        [
            f"{variable_of(secret.setting)} in {files.path(secret.process.name)} ({secret.used_by})"
            for secret in lost
        ],
        _NEW_PASSWORD if settings <= {"database_url", "broker_url"} else _IRREPLACEABLE,
    )


def _add_public_page_key(files: SecretFiles) -> None:
    public = files.get(APPROVALS.name, "sellers_public_key")
    try:
        derived = public_page_key(files.get(SELLERS.name, "sellers_signing_key") or "")
    except ValueError:
        raise CommandFailed(
            f"{files.path(SELLERS.name)}: HOLDFAST_SELLERS_SIGNING_KEY must be 32 bytes in base64"
        ) from None
    if public not in {None, derived}:
        raise CommandFailed(
            f"nothing was changed, because {files.path(SELLERS.name)} lacks the signing key that belongs to"
            f" HOLDFAST_SELLERS_PUBLIC_KEY in {files.path(APPROVALS.name)}. Restore it from your backup. Or"
            " delete that public key, run `init` again, restart `approvals`, run `holdfast shop page enable`"
            " for each shop that has the page, and restart `sellers`"
        )
    files.add(APPROVALS.name, "sellers_public_key", derived)


def add_monitor(files: SecretFiles, urls: Mapping[str, str], schema: str, in_use: InUse) -> None:
    """
    Add the broker's monitoring user to the operators' file, for each setting in `urls`.

    Raises:
        CommandFailed: the user exists, and the file lacks its password.
    """
    name = monitor_user().of_installation(schema).name
    stored = files.get(OPERATORS, "broker_url")
    if stored is None and name in in_use.broker_users:
        raise secrets_lost(
            [f"HOLDFAST_BROKER_URL in {files.path(OPERATORS)} (the broker user {name} exists)"],
            _NEW_PASSWORD,
        )
    login = _new_login(name) if stored is None else login_of(stored)
    for setting, url in urls.items():
        files.add(OPERATORS, setting, with_login(url, login))


def secrets_lost(lost: Sequence[str], replacing: str = _IRREPLACEABLE) -> CommandFailed:
    """Build the refusal for missing secrets. It advises no deletion, since they may be another's."""
    return CommandFailed(
        f"nothing was changed, because secrets that are in use are missing: {'; '.join(lost)}. Restore them"
        f" from your backup, or check that --out and the servers are those of one installation. {replacing}"
    )


def stored_login(files: SecretFiles, process: Process, setting: str) -> Login:
    """Return the credentials in one of a process's URLs, after `add_missing_secrets`."""
    return login_of(files.get(process.name, setting) or "")


def _new_login(name: str) -> Login:
    return Login(name, secrets.token_hex(24))


def _new_key() -> str:
    return base64.b64encode(secrets.token_bytes(ENCRYPTION_KEY_BYTES)).decode()
