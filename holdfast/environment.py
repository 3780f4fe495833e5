"""A command's resources: only the settings that it needs, the database, the broker, the vault."""

import base64
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from sqlalchemy import Connection, Engine

from accounting.actions.policy import Resource
from accounting.errors import CommandFailed
from holdfast.failures import database_failures
from infra.postgres.engine import create_database_engine
from infra.postgres.revisions import too_old_problem
from infra.settings import ENCRYPTION_KEY_BYTES, Settings, SettingsError, load_settings, variable_of
lazy from infra.crypto.encryption import Vault
lazy from infra.keys.vault import open_vault
lazy from infra.rabbitmq.amqp import parse_broker_url

# Placeholders for the settings that a command does not use. They connect to nothing, decrypt nothing, and
# pass the production checks.
_UNUSED: dict[Resource, dict[str, str]] = {
    Resource.DATABASE: {
        "database_url": "postgresql://unused:stands-in-only@unused.invalid/unused?sslmode=verify-full"
    },
    Resource.BROKER: {"broker_url": "amqps://unused:stands-in-only@unused.invalid/"},
    Resource.VAULT: {"encryption_key": base64.b64encode(secrets.token_bytes(ENCRYPTION_KEY_BYTES)).decode()},
}

# Where `make up` writes the settings of its local installation.
_LOCAL_SETTINGS: Final = Path(".local") / "env"


def is_set(setting: str) -> bool:
    """Whether this shell gives a secret setting, in its variable or in a file."""
    return any(os.environ.get(variable_of(setting) + suffix) for suffix in ("", "_FILE"))


def hint_at_local_settings(error: SettingsError) -> str:
    """Return a hint on loading the settings of `make up`, if settings are missing and that file exists."""
    if ": is not set" not in str(error) or not _LOCAL_SETTINGS.is_file():
        return ""
    return f" (run `. {_LOCAL_SETTINGS}` to use the installation that `make up` started)"


def refuse_old_database(connection: Connection) -> None:
    """Raise `CommandFailed` if the database still admits code from before the previous release."""
    if problem := too_old_problem(connection):
        raise CommandFailed(problem)


class Environment:
    """One command's settings and connections; it opens only the resources that the command declared."""

    def __init__(
        self, resources: Resource, settings: Settings | None = None, *, opens_old_database: bool = False
    ) -> None:
        """
        Read the settings that are needed, unless they are given.

        `opens_old_database` is for the commands that finalize a database which is too old for all others.

        Raises:
            SettingsError: one of them is missing or wrong.
        """
        self._resources = resources
        self._opens_old_database = opens_old_database
        unused = {
            name: value
            for resource, values in _UNUSED.items()
            if resource not in resources
            for name, value in values.items()
        }
        self.settings: Settings = settings or load_settings(**unused)
        if settings is None and Resource.BROKER in resources:
            parse_broker_url(str(self.settings.broker_url))

    @contextmanager
    def engine(self) -> Iterator[Engine]:
        """
        Open the database.

        Raises:
            CommandFailed: the database is too old, or any database error occurs inside the block.
        """
        self._require_declared(Resource.DATABASE)
        with database_failures(self.settings):
            engine = create_database_engine(self.settings, application_name="holdfast-ops")
            try:
                if not self._opens_old_database:
                    with engine.connect() as connection:
                        refuse_old_database(connection)
                yield engine
            finally:
                engine.dispose()

    @contextmanager
    def reading(self) -> Iterator[Connection]:
        """Open a read-only snapshot, so that all output is consistent.

        Raises:
            CommandFailed: as `engine`.
        """
        with self.engine() as engine, engine.connect() as connection:
            connection = connection.execution_options(  # noqa: PLW2901 - the same connection, read only
                isolation_level="REPEATABLE READ", postgresql_readonly=True
            )
            with connection.begin():
                yield connection

    @contextmanager
    def changing(self) -> Iterator[Connection]:
        """
        Open one transaction; commit at the end of the block.

        Raises:
            CommandFailed: as `engine`.
        """
        with self.engine() as engine, engine.begin() as connection:
            yield connection

    @property
    def has_vault(self) -> bool:
        """Whether the command declared the vault; some commands also work without it."""
        return Resource.VAULT in self._resources

    @property
    def broker_url(self) -> str:
        self._require_declared(Resource.BROKER)
        return str(self.settings.broker_url)

    @property
    def management_url(self) -> str | None:
        """The URL of RabbitMQ's management API, with credentials; None if it is not configured."""
        self._require_declared(Resource.BROKER)
        url = self.settings.broker_management_url
        return str(url) if url is not None else None

    @property
    def vault(self) -> Vault:
        self._require_declared(Resource.VAULT)
        return open_vault(self.settings)

    def _require_declared(self, resource: Resource) -> None:
        if resource not in self._resources:
            raise AssertionError(f"the command uses {resource}, which it did not ask for")
