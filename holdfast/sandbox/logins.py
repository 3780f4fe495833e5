"""Logins for each process, the operator and the shops, with the same privileges as in production.

This applies only to private servers. On a server that the caller provides, every process uses the caller's
URL. Passwords are random and stored one per file, readable only by the owner.
"""

import secrets
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import DEFAULT_VHOST, PrivateRabbitMQ
from infra.files import secret
from infra.postgres.roles import role_name
from infra.rabbitmq.access import (
    NOTHING,
    BrokerUser,
    api_user,
    approvals_user,
    bank_user,
    installation_users,
    operator_user,
    sellers_user,
    shop_user,
    user_definitions,
    webhooks_user,
    worker_user,
)
from ledger.ids import ShopId

OPERATOR: Final = "operator"
SECOND_OPERATOR: Final = "second"
_EXPORTER: Final = "exporter"
_OTHER_USERS: Final = {
    "api": api_user(),
    "approvals": approvals_user(),
    "sellers": sellers_user(),
    "webhooks": webhooks_user(),
}
_ROLES: Final[Mapping[str, str]] = {
    **{name: process.role for name, process in PROCESSES.items() if process.role is not None},
    OPERATOR: OPERATOR,
    SECOND_OPERATOR: OPERATOR,
}

# The shared user for local test shops: it may publish and read what any shop may.
_SHOPS: Final = replace(
    shop_user(ShopId("any"), {"orders", "sellers", "compliance"}),
    name="local-shops",
    read=r"^events\.[a-z0-9-]+$",
)
# Read-only access to the management API.
_MONITOR: Final = BrokerUser("local-monitor", write=NOTHING, read=NOTHING, tags="monitoring")


class BrokerLogins:
    """The users of a private RabbitMQ."""

    def __init__(self, broker: PrivateRabbitMQ, folder: Path, bank_id: str) -> None:
        """Configure the broker's users; nothing is created until `admit`."""
        self._broker = broker
        self._folder = folder
        self._bank = bank_user(bank_id)

    @property
    def operator_url(self) -> str:
        return self.url_of(operator_user())

    @property
    def shops_url(self) -> str:
        """The URL for local test shops."""
        return self.url_of(_SHOPS)

    @property
    def management_url(self) -> str | None:
        """The read-only URL of the management API."""
        return self._broker.management_url_of(_MONITOR.name, self._password(_MONITOR))

    def url_of_process(self, name: str, *, bank: bool) -> str:
        """Return the URL of a worker, or of the simulated bank."""
        if bank:
            return self.url_of(self._bank)
        if name == _EXPORTER:
            # It never connects, and has no user.
            return self._broker.url_of("no-user", "no-password")
        return self.url_of(_OTHER_USERS.get(name) or worker_user(name))

    def url_of(self, user: BrokerUser) -> str:
        return self._broker.url_of(user.name, self._password(user))

    def admit_operator(self) -> None:
        """Create the user that declares the topology, which must exist before others get permissions."""
        self.admit([operator_user()])

    def admit_installation(self) -> None:
        """Create the broker users of the workers, the bank, the shops and monitoring.

        Apply the topology first: RabbitMQ 4.3 refuses permissions on an exchange that does not exist yet.
        """
        self.admit([*installation_users(), self._bank, _SHOPS, _MONITOR])

    def admit(self, users: Collection[BrokerUser]) -> None:
        """Create users, or reset the permissions and passwords of existing ones."""
        passwords = {user.name: self._password(user) for user in users}
        self._broker.load(user_definitions(users, DEFAULT_VHOST, passwords))

    def _password(self, user: BrokerUser) -> str:
        return _password(self._folder, f"broker.{user.name}")


class DatabaseLogins:
    """The login roles of a private PostgreSQL."""

    def __init__(self, server: PrivatePostgres, folder: Path, database: str, schema: str) -> None:
        """Configure the database logins; nothing is created until `admit`."""
        self._server = server
        self._folder = folder
        self._database = database
        self._schema = schema

    def url_of(self, process: str) -> str:
        """Return the URL of a worker, the exporter or the operator."""
        login = _login(process)
        return self._server.url_of(login, self._password(process), self._database)

    def credentials_of(self, process: str) -> tuple[str, Path]:
        """Return the name of a login, and the file with its password."""
        return _login(process), _password_file(self._folder, f"database.{_login(process)}")

    def admit(self) -> None:
        """Create every login as a member of its group role, which `holdfast migrate` creates."""
        for process, role in _ROLES.items():
            self._server.ensure_login(
                _login(process), self._password(process), member_of=role_name(role, self._schema)
            )

    def _password(self, process: str) -> str:
        return _password(self._folder, f"database.{_login(process)}")


def _login(process: str) -> str:
    return f"hf_{process}"


def _password(folder: Path, name: str) -> str:
    return secret(_password_file(folder, name), lambda: secrets.token_urlsafe(24))


def _password_file(folder: Path, name: str) -> Path:
    return folder / f"{name}.password"
