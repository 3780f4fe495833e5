"""The two operators of `holdfast up`, with all roles."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from sqlalchemy import Connection, create_engine, text
from sqlalchemy.exc import OperationalError

from accounting.actions.approval_limits_store import insert_default_bounds
from accounting.operators.store import (
    count_operators,
    end_operator,
    find_operators,
    insert_operator,
    record_set_up,
)
from infra.postgres.deployment import enforce_logins, is_production
from infra.postgres.revisions import admits_code_before, head_revision
from infra.postgres.roles import NotGranted, grant_roles
from infra.postgres.session import connection_arguments, prepare_sessions, time_limits
from infra.settings import PUBLIC_SCHEMA, read_schema
lazy from infra.postgres.migrate import migrate

_ALL_ROLES: Final = ("admin", "finance", "support")
# The limit, in any currency, up to which one operator may act alone, so that a shop's tests can claw back.
_LIMIT_MINOR: Final = 100_000
_TIMEOUT_MS: Final = 10_000


def needs_finalizing(database_url: str, schema: str) -> bool:
    """Whether this database still admits older code, and so keeps this release's features off."""
    try:
        with _transaction(database_url, schema) as connection:
            return admits_code_before(connection, head_revision())
    except OperationalError:
        # `holdfast migrate` comes next, and explains why the database cannot be reached.
        return False


def prepare_for_operators(owner_url: str, schema: str) -> None:
    """Give an older database the operators' tables and group role; no process may be running."""
    migrate(owner_url, schema=schema)
    _grant(owner_url, schema)


def has_key(database_url: str, schema: str, bank_id: str, public_key: str) -> bool:
    """Whether a bank's key is registered and valid."""
    with _transaction(database_url, schema) as connection:
        return bool(
            connection.execute(
                text("""
                    SELECT EXISTS (SELECT FROM sender_keys
                                   WHERE (sender_kind, sender_id) = ('bank', :bank) AND revoked_at IS NULL
                                     AND not_after IS NULL AND public_key = decode(:key, 'base64'))
                """),
                {"bank": bank_id, "key": public_key},
            ).scalar_one()
        )


def register_operators(
    owner_url: str, operators: Sequence[tuple[str, str]], schema: str | None = None
) -> None:
    """Register operators, each a name and a login URL, and give them an approval limit.

    The login that was registered for creating the database is removed unless it is one of them.
    """
    schema = schema or read_schema()
    logins = {name: login_of(url) for name, url in operators}
    with _transaction(owner_url, schema) as connection:
        standing = {row.login: row.operator for row in find_operators(connection, standing_only=True)}
        for name, login in logins.items():
            if login not in standing and name not in standing.values():
                insert_operator(connection, name, login, _ALL_ROLES, by="make up")
        maker = login_of(owner_url)
        if maker in standing and maker not in logins.values() and count_operators(connection) > len(logins):
            end_operator(connection, maker, by="make up")
        # For an older release's database, which could not be finalized with a single operator otherwise.
        enforce_logins(connection, production=False)
        if not is_production(connection):
            insert_default_bounds(connection, _LIMIT_MINOR)
        record_set_up(connection)
    _grant(owner_url, schema)


def _grant(owner_url: str, schema: str) -> None:
    with suppress(NotGranted), _transaction(owner_url, schema) as connection:
        grant_roles(connection)


def login_of(database_url: str) -> str:
    """Return the database login that a URL connects as."""
    with _transaction(database_url, PUBLIC_SCHEMA) as connection:
        return str(connection.execute(text("SELECT session_user")).scalar_one())


@contextmanager
def _transaction(database_url: str, schema: str) -> Iterator[Connection]:
    arguments = connection_arguments(database_url, "holdfast-up")
    engine = create_engine("postgresql+psycopg://", connect_args=arguments)
    prepare_sessions(
        engine,
        time_limits(statement_ms=_TIMEOUT_MS, lock_ms=_TIMEOUT_MS, idle_in_transaction_ms=_TIMEOUT_MS),
        schema=schema,
    )
    try:
        with engine.begin() as connection:
            yield connection
    finally:
        engine.dispose()
