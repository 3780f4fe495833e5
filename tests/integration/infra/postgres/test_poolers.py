"""Through a real PgBouncer: dedicated sessions get our settings, shared ones are refused."""

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest
from sqlalchemy import text
from sqlalchemy.exc import OperationalError

from holdfast.cli import app as cli
from infra.postgres.migrate import migrate
from infra.postgres.session import UnfitDatabase
from infra.settings import load_settings
from tests.workflow_support.books import find_violations
from tests.workflow_support.harness import ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.pgbouncer import pgbouncer
from workers.runtime.process import WrongDeployment, check_deployment


@pytest.fixture(scope="module")
def session_pooled(database_url: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Return the URL of the module's database through a PgBouncer with its default configuration."""
    with pgbouncer(database_url, tmp_path_factory.mktemp("session")) as url:
        yield url


def test_orders_are_released_through_a_session_mode_pooler(session_pooled: str) -> None:
    migrate(session_pooled)
    with database_engine(session_pooled) as engine:
        harness = Harness(engine)
        try:
            for _ in range(7):  # psycopg prepares a statement when it has seen it five times
                harness.released_order(harness.a_shop())
        finally:
            harness.close()
        assert find_violations(engine) == {}


def test_every_session_through_a_pooler_gets_holdfasts_timeouts_and_time_zone(session_pooled: str) -> None:
    """A pooler may silently drop `options`, which would leave the session without timeouts."""
    with database_engine(session_pooled) as engine, ExitStack() as leaving:
        for _ in range(5):
            connection = leaving.enter_context(engine.connect())
            has = connection.execute(
                text(
                    "SELECT current_setting('statement_timeout'), current_setting('lock_timeout'),"
                    " current_setting('idle_in_transaction_session_timeout'), current_setting('timezone')"
                )
            ).one()
            assert tuple(has) == ("30s", "10s", "30s", "UTC")
            assert connection.connection.driver_connection.prepare_threshold is None  # type: ignore[union-attr]


def test_direct_connection_keeps_prepared_statements_enabled(database_url: str) -> None:
    with database_engine(database_url, keeps_plans=False) as engine, engine.connect() as connection:
        driver: Any = connection.connection.driver_connection
        assert driver.prepare_threshold == 5


@contextmanager
def busy(url: str) -> Iterator[None]:
    """Have other clients run transactions through the pooler meanwhile."""
    stopping = threading.Event()

    def run() -> None:
        with psycopg.connect(url, autocommit=True, prepare_threshold=None) as connection:
            while not stopping.is_set():
                connection.execute("SELECT pg_sleep(0.002)")

    others = [threading.Thread(target=run) for _ in range(6)]
    for other in others:
        other.start()
    try:
        yield
    finally:
        stopping.set()
        for other in others:
            other.join()


SHARING = {
    "idle": {"pool_mode": "transaction"},
    "in turns": {"pool_mode": "transaction", "server_round_robin": "1"},
    "one session": {"pool_mode": "transaction", "default_pool_size": "1"},
    "options dropped": {"pool_mode": "transaction", "ignore_startup_parameters": "options"},
    "statements": {"pool_mode": "statement"},
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("kind", SHARING)
@pytest.mark.parametrize("used_by_others", [False, True], ids=["alone", "busy"])
def test_a_pooler_that_shares_sessions_is_refused(
    database_url: str, tmp_path: Path, kind: str, *, used_by_others: bool
) -> None:
    """Such a pooler almost always works, but occasionally gives one client another's result."""
    with pgbouncer(database_url, tmp_path, **SHARING[kind]) as url, ExitStack() as leaving:
        if used_by_others:
            leaving.enter_context(busy(url))
        for _ in range(5):
            with database_engine(url) as engine, pytest.raises(OperationalError) as refused:
                engine.connect()
            assert isinstance(refused.value.orig, UnfitDatabase)
            assert "set pool_mode = session" in str(refused.value.orig)


def test_session_mode_pooler_with_one_server_connection_is_accepted(
    database_url: str, tmp_path: Path
) -> None:
    """
    The pooler check opens a second connection. That connection has to wait for the first, which
    shows that the pooler does not share sessions.
    """
    with (
        pgbouncer(database_url, tmp_path, default_pool_size="1") as url,
        database_engine(url) as engine,
        engine.connect() as connection,
    ):
        assert connection.execute(text("SELECT 1")).scalar_one() == 1


def settings_for(url: str) -> Any:
    return load_settings(
        broker_url="amqp://nobody@127.0.0.1:9/", database_url=url, encryption_key=ENCRYPTION_KEY
    )


def test_workers_and_commands_explain_how_to_configure_the_pooler(
    database_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with pgbouncer(database_url, tmp_path, pool_mode="transaction") as url:
        with database_engine(url) as engine, pytest.raises(WrongDeployment, match="pool_mode = session"):
            check_deployment(engine, settings_for(url))
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
        monkeypatch.setenv("HOLDFAST_BROKER_URL", "amqp://nobody:nothing@127.0.0.1:9/")
        monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
        for command in (["migrate"], ["audit"], ["doctor"]):
            assert cli.main(command) == 1
            printed = capsys.readouterr()
            assert "set pool_mode = session" in printed.out + printed.err


def test_startup_parameter_refused_by_the_pooler_is_reported(session_pooled: str) -> None:
    """
    PgBouncer refuses the `options` startup parameter by default. Holdfast never sets it, so it can
    only come from the configured URL.
    """
    url = session_pooled + "?options=-c%20work_mem%3D8MB"
    with database_engine(url) as engine, pytest.raises(WrongDeployment, match="startup parameter `options`"):
        check_deployment(engine, settings_for(url))


def test_database_unknown_to_the_pooler_is_reported(database_url: str, tmp_path: Path) -> None:
    with pgbouncer(database_url, tmp_path) as url:
        nowhere = url.rpartition("/")[0] + "/nowhere"
        with (
            database_engine(nowhere) as engine,
            pytest.raises(WrongDeployment, match="no database `nowhere`"),
        ):
            check_deployment(engine, settings_for(nowhere))
