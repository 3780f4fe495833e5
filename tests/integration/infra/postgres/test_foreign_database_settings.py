"""Session settings inherited from a server, database or role are overridden or clearly reported."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest
import structlog
from psycopg import errors, sql
from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from structlog.testing import capture_logs

from accounting.journal.unit_of_work import Transactions
from infra.postgres.deployment import ensure_day_length
from infra.postgres.migrate import migrate
from infra.rabbitmq.messages import Failure
from infra.settings import Environment, Settings, load_settings
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.books import find_violations
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.postgres_pair import PostgresPair
from tests.workflow_support.schemas import schema_variable
from workers.runtime.failures import classify_failure
from workers.runtime.process import WrongDeployment, check_deployment

pytestmark = pytest.mark.release

CHECKOUT = Path(__file__).parents[4]

# Each of them broke an order or a command while sessions took it from the server.
FOREIGN = {
    "datestyle": "'German, DMY'",
    "intervalstyle": "'sql_standard'",
    "timezone": "'Asia/Kathmandu'",
    "search_path": "pg_catalog",
    "client_encoding": "'LATIN1'",
    "bytea_output": "'escape'",
    "extra_float_digits": "-15",
    "standard_conforming_strings": "off",
    "array_nulls": "off",
    "transform_null_equals": "on",
    "synchronous_commit": "off",
    "default_transaction_isolation": "'serializable'",
    "default_transaction_deferrable": "on",
    "statement_timeout": "2000",
    "lock_timeout": "2000",
    "idle_in_transaction_session_timeout": "2000",
}


def alter(url: str, *statements: str) -> None:
    """Run statements on a server as the superuser; `{}` is the database of the URL."""
    ours = "-c statement_timeout=0 -c default_transaction_read_only=off"
    with psycopg.connect(url, autocommit=True, options=ours) as connection:
        for statement in statements:
            connection.execute(
                sql.SQL(statement).format(sql.Identifier(connection.info.dbname))  # type: ignore[arg-type]
            )


@contextmanager
def altered(url: str, statement: str, *, back: str) -> Iterator[None]:
    alter(url, statement)
    try:
        yield
    finally:
        alter(url, back)


def settings_for(url: str, **given: str) -> Settings:
    return load_settings(
        broker_url="amqp://nobody@127.0.0.1:9/",
        database_url=url,
        encryption_key=ENCRYPTION_KEY,
        **given,
    )


def start(module: str, url: str) -> subprocess.CompletedProcess[str]:
    """Start a process of Holdfast that must end by itself."""
    return subprocess.run(
        [sys.executable, "-m", module],
        env={
            "PATH": os.environ["PATH"],
            "HOLDFAST_BROKER_URL": "amqp://nobody:nothing@127.0.0.1:9/",
            "HOLDFAST_DATABASE_URL": url,
            **schema_variable(),
            "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
        },
        cwd=CHECKOUT,
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
    )


def assert_an_order_is_released(engine):
    with closing(Harness(engine)) as harness:
        harness.released_order(harness.a_shop())
        assert [emitted.type for emitted in harness.emitted] == [
            "order.held",
            "order.funded",
            "hold.released",
        ]


def test_order_is_released_despite_unusual_database_session_defaults(blank_database_url: str) -> None:
    """
    Every session, including a migration's, overrides the database defaults that Holdfast depends
    on.
    """
    with psycopg.connect(blank_database_url) as connection:
        knows_it = connection.info.server_version >= 170_000
    foreign = FOREIGN | ({"transaction_timeout": "100"} if knows_it else {})
    alter(
        blank_database_url, *(f"ALTER DATABASE {{}} SET {name} = {value}" for name, value in foreign.items())
    )
    migrate(blank_database_url)
    with database_engine(blank_database_url) as engine:
        assert_an_order_is_released(engine)
        assert find_violations(engine) == {}


def test_synchronous_commit_is_raised_to_on_but_never_lowered(database_url: str) -> None:
    """`on` is the minimum. `remote_apply` is stricter, and is kept."""
    back = "ALTER DATABASE {} RESET synchronous_commit"
    for given, kept in (("off", "on"), ("local", "on"), ("remote_apply", "remote_apply")):
        with (
            altered(database_url, f"ALTER DATABASE {{}} SET synchronous_commit = {given}", back=back),
            database_engine(database_url) as engine,
            engine.connect() as connection,
        ):
            assert connection.execute(text("SHOW synchronous_commit")).scalar_one() == kept


def test_read_only_database_default_is_not_overridden(database_url: str) -> None:
    """
    An administrator may make the database read-only to fence a server or to keep its disk from
    filling.
    """
    with (
        altered(
            database_url,
            "ALTER DATABASE {} SET default_transaction_read_only = on",
            back="ALTER DATABASE {} RESET default_transaction_read_only",
        ),
        database_engine(database_url) as engine,
        engine.connect() as connection,
        pytest.raises(DBAPIError) as refused,
    ):
        connection.execute(text("INSERT INTO deployment (protection_day_seconds) VALUES (1)"))
    assert isinstance(refused.value.orig, errors.ReadOnlySqlTransaction)


@pytest.mark.parametrize("is_unit_of_work", [False, True], ids=["transaction", "unit of work"])
def test_write_to_read_only_database_counts_as_outage_after_snapshot_read(
    database_url: str, *, is_unit_of_work: bool
) -> None:
    """
    A console page reads in a read-only snapshot transaction. When its session returns to the pool,
    the database's read-only default must still apply.
    """
    with (
        altered(
            database_url,
            "ALTER DATABASE {} SET default_transaction_read_only = on",
            back="ALTER DATABASE {} RESET default_transaction_read_only",
        ),
        database_engine(database_url) as engine,
    ):
        with engine.connect() as page:
            page.execution_options(isolation_level="REPEATABLE READ", postgresql_readonly=True)
            page.execute(text("SELECT 1"))
        transactions = Transactions(engine, after_commit=lambda _rows: None, grace_seconds=1)
        with (
            pytest.raises(DBAPIError) as refused,
            transactions.begin() if is_unit_of_work else engine.begin() as transaction,
        ):
            (transaction.connection if is_unit_of_work else transaction).execute(
                text("DELETE FROM outbox WHERE false")
            )
    assert classify_failure(refused.value) is Failure.UNAVAILABLE


@pytest.mark.parametrize("command", [("migrate",), ("balances", "--shop", "acme"), ("doctor",)], ids=str)
def test_database_in_another_encoding_is_refused_with_a_clear_error(
    databases: Any, holdfast: Holdfast, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    """Otherwise text would arrive as bytes, and `migrate` would fail with a TypeError."""
    name = databases.create()
    databases.drop(name)
    alter(databases.server_url, f"CREATE DATABASE {name} ENCODING 'SQL_ASCII' TEMPLATE template0")
    try:
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", databases.url(name))
        ran = holdfast(*command)
        assert ran.exit_code == 1
        assert f"`{name}` is in SQL_ASCII, Holdfast needs UTF8" in ran.out + ran.err
        assert "unexpected error" not in ran.err
    finally:
        alter(databases.server_url, f"DROP DATABASE {name} WITH (FORCE)")


def test_database_with_session_replication_role_replica_is_refused(database_url: str) -> None:
    with (
        altered(
            database_url,
            "ALTER DATABASE {} SET session_replication_role = replica",
            back="ALTER DATABASE {} RESET session_replication_role",
        ),
        database_engine(database_url) as engine,
        pytest.raises(WrongDeployment, match="session_replication_role is replica, not origin"),
    ):
        check_deployment(engine, settings_for(database_url))


def test_tables_in_another_schema_are_not_migrated_a_second_time(
    holdfast: Holdfast, databases: Any, template_in: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HOLDFAST_DATABASE_SCHEMA")
    name = databases.create(template=template_in("public"))
    try:
        url = databases.url(name)
        alter(url, "ALTER SCHEMA public RENAME TO escrow", "CREATE SCHEMA public")
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
        ran = holdfast("migrate")
        assert ran.exit_code == 1
        assert "are in the schema `escrow`" in ran.err
        with psycopg.connect(url) as connection:
            left = connection.execute("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'").fetchone()
        assert left == (0,)
    finally:
        databases.drop(name)


@pytest.fixture
def unused_log(cli: Holdfast, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the worker a fresh logger, because the CLI commands of the set-up log only errors."""
    structlog.reset_defaults()
    monkeypatch.setattr("workers.runtime.process.log", structlog.get_logger())


@pytest.mark.parametrize(
    ("limit", "back", "message", "is_ok"),
    [
        (
            "ALTER DATABASE {} CONNECTION LIMIT 9",
            "ALTER DATABASE {} CONNECTION LIMIT -1",
            "the database's CONNECTION LIMIT allows 9 sessions, but one process of each kind may need 76",
            False,
        ),
        (
            "ALTER DATABASE {} CONNECTION LIMIT 40",
            "ALTER DATABASE {} CONNECTION LIMIT -1",
            "the database's CONNECTION LIMIT allows 40 sessions, but one process of each kind may need 76",
            True,
        ),
        (
            "ALTER ROLE CURRENT_USER CONNECTION LIMIT 5",
            "ALTER ROLE CURRENT_USER CONNECTION LIMIT -1",
            "the role's CONNECTION LIMIT allows 5 sessions, but one process may need 6",
            False,
        ),
    ],
    ids=["database", "only the workers fit", "role"],
)
def test_connection_limit_too_low_for_the_pools_is_reported(
    cli: Holdfast, database_url: str, unused_log: None, *, limit: str, back: str, message: str, is_ok: bool
) -> None:
    with altered(database_url, limit, back=back):
        # Before the command, which sets logging up for itself.
        with database_engine(database_url) as engine, capture_logs() as lines:
            check_deployment(engine, settings_for(database_url))
        [server] = [check for check in cli("doctor", "--json").json["checks"] if check["name"] == "server"]
    assert server["ok"] is is_ok
    assert message in server["detail"]
    assert "HOLDFAST_DATABASE_POOL_SIZE" in server["remedy"]
    assert [line.get("problem") for line in lines] == [message]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgresPair]:
    """Two servers without fsync, of which the second follows the first."""
    with PostgresPair(tmp_path_factory.mktemp("pair"), settings={"fsync": "off"}).running() as pair:
        pair.primary.create_database("holdfast")
        migrate(pair.primary.url("holdfast"))
        with database_engine(pair.primary.url("holdfast")) as engine, engine.begin() as connection:
            ensure_day_length(connection, DAY_SECONDS)
        pair.wait_until_caught_up()
        yield pair


def several_hosts(pair: PostgresPair, query: str = "") -> str:
    """Name the standby first, in the form with hosts before the path."""
    of = pair.primary
    return f"postgresql://holdfast:{of.password}@127.0.0.1:{pair.standby.port},127.0.0.1:{of.port}/holdfast{query}"


def test_multi_host_url_finds_the_writable_server(pair: PostgresPair) -> None:
    url = several_hosts(pair, "?target_session_attrs=read-write")
    migrate(url)
    with database_engine(url) as engine:
        assert_an_order_is_released(engine)


def test_multi_host_url_without_target_session_attrs_gives_a_warning(
    pair: PostgresPair, holdfast: Holdfast, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = several_hosts(pair)
    with database_engine(url) as engine, capture_logs() as lines:
        check_deployment(engine, settings_for(url))
    warned = [line for line in lines if line["event"] == "database_at_risk"]
    assert any("names 2 hosts" in line["problem"] for line in warned)
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
    checks = {check["name"]: check for check in holdfast("doctor", "--json").json["checks"]}
    assert "names 2 hosts" in checks["server"]["detail"]
    assert "target_session_attrs=read-write" in checks["server"]["remedy"]
    assert f"127.0.0.1:{pair.standby.port},127.0.0.1:{pair.primary.port}/" in checks["database"]["detail"]


def test_fsync_off_is_refused_in_production_and_a_warning_elsewhere(pair: PostgresPair) -> None:
    url = pair.primary.url("holdfast")
    production = settings_for(url).model_copy(update={"environment": Environment.PRODUCTION})
    with database_engine(url) as engine:
        with capture_logs() as lines:
            check_deployment(engine, settings_for(url))
        assert any("`fsync` is off" in line.get("problem", "") for line in lines)
        with pytest.raises(WrongDeployment, match="`fsync` is off"):
            check_deployment(engine, production)


@pytest.mark.parametrize("module", ["workers.payment.worker", "holdfast.exporter.worker"])
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda url: url.rpartition("/")[0] + "/nowhere", "there is no database `nowhere`"),
        (lambda url: url + "?options=-c%20nonsense%3D1", "the startup parameter `options` is refused"),
        (lambda url: url + "?sslmode=verify-ful", "invalid sslmode value"),
        (lambda url: url + "?keepalives=often", "libpq rejects"),
    ],
    ids=["unknown database", "refused option", "misspelt value", "not a number"],
)
def test_permanent_error_ends_a_process_with_a_clear_message(
    blank_database_url: str, module: str, change: Callable[[str], str], message: str
) -> None:
    ended = start(module, change(blank_database_url))
    assert ended.returncode == 2, ended.stderr
    assert message in ended.stderr
    assert "Traceback" not in ended.stderr


def test_wrong_database_password_is_not_treated_as_a_permanent_error(database_url: str) -> None:
    """A rejected password can become valid without a restart, for example during a password rotation."""
    user, _, rest = database_url.partition("://")[2].partition(":")
    url = f"postgresql://{user}:wrong@{rest.partition('@')[2]}"
    with database_engine(url) as engine, pytest.raises(DBAPIError, match="password authentication failed"):
        check_deployment(engine, settings_for(url))
