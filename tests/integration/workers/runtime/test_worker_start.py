"""A starting worker waits for an unavailable database and refuses a wrong one."""

import base64
import secrets
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from pydantic import SecretStr
from sqlalchemy import Engine, event, text
from sqlalchemy.exc import OperationalError
from structlog.testing import capture_logs

from infra.keys.own import ensure_own_keys
from infra.keys.vault import open_vault
from infra.postgres.deployment import ensure_day_length
from infra.postgres.engine import create_database_engine
from infra.settings import Settings, load_settings
from workers.runtime.process import WrongDeployment, await_deployment
from workers.runtime.readiness import database_problem


@pytest.fixture
def settings(database_url: str) -> Settings:
    return load_settings(
        broker_url="amqp://nobody:nothing@127.0.0.1:9/",
        database_url=database_url,
        encryption_key=base64.b64encode(secrets.token_bytes(32)).decode(),
        protection_day_seconds="1",
    )


@pytest.fixture
def engine(settings: Settings) -> Iterator[Engine]:
    engine = create_database_engine(settings, application_name="test")
    with engine.begin() as connection:
        ensure_day_length(connection, 1)
    yield engine
    engine.dispose()


def test_startup_waits_if_the_database_connection_drops_between_two_queries(
    engine: Engine, settings: Settings
) -> None:
    """The database may be back a second later, whereas a worker that exits has to be restarted."""
    asked: list[str] = []

    def go_away(_connection: Any, _cursor: Any, statement: str, *_rest: Any) -> None:
        asked.append(statement)
        if len(asked) in {1, 3}:
            raise OperationalError(statement, {}, psycopg.OperationalError("the connection is lost"))

    event.listen(engine, "before_cursor_execute", go_away)
    with capture_logs() as lines:
        await_deployment(engine, settings)
    assert len(asked) > 3
    assert [line["event"] for line in lines] == ["database_awaited", "database_reached"]
    assert lines[0]["because"] == "the connection is lost"


def test_startup_fails_at_once_if_the_database_has_another_protection_day_length(
    engine: Engine, settings: Settings
) -> None:
    other = settings.model_copy(update={"protection_day_seconds": 2})
    with pytest.raises(WrongDeployment, match="HOLDFAST_PROTECTION_DAY_SECONDS"):
        await_deployment(engine, other)


def test_startup_waits_for_a_table_locked_by_a_migration(engine: Engine, settings: Settings) -> None:
    impatient = create_database_engine(
        settings.model_copy(update={"lock_timeout_ms": 50}), application_name="test"
    )
    with engine.connect() as migration, capture_logs() as lines:
        migration.exec_driver_sql("LOCK deployment")
        event.listen(impatient, "handle_error", lambda _context: migration.rollback())
        await_deployment(impatient, settings)
    impatient.dispose()
    assert "55P03" in lines[0]["because"]


def test_wrong_encryption_key_fails_startup_and_readiness(engine: Engine, settings: Settings) -> None:
    other = SecretStr(base64.b64encode(secrets.token_bytes(32)).decode())
    wrong = settings.model_copy(update={"encryption_key": other})
    rotating = wrong.model_copy(update={"old_encryption_keys": settings.encryption_key})
    with engine.begin() as connection:
        ensure_own_keys(connection, open_vault(settings))
    try:
        with pytest.raises(WrongDeployment, match="HOLDFAST_ENCRYPTION_KEY"):
            await_deployment(engine, wrong)
        assert "HOLDFAST_ENCRYPTION_KEY" in str(database_problem(engine, open_vault(wrong)))
        for right in (settings, rotating):
            await_deployment(engine, right)
            assert database_problem(engine, open_vault(right)) is None
    finally:
        with engine.begin() as connection:
            connection.execute(text("UPDATE holdfast_keys SET not_after = clock_timestamp()"))
