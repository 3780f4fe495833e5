"""
Real services for the tests that ask for them.

Unless the environment names servers, each run starts its own RabbitMQ and PostgreSQL in its own folder, so
parallel runs and `make up` do not interfere. If a service is unavailable, tests fail; they never skip.
"""

import functools
import gc
import os
import secrets
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
import structlog
from psycopg import sql

from holdfast.launcher.process_records import record_of
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from holdfast.sandbox.services import Services, services_in, start_services
from infra.settings import read_schema
from tests.workflow_support import broker_nodes, canaries, given_servers, kept_postgres, schemas, shortcuts
from tests.workflow_support.memory_folders import link_into_memory
from tests.workflow_support.scheduling import FilesLongestFirst, longest_first

pytest_plugins = [
    f"tests.workflow_support.{name}"
    for name in ("suites", "cached_plans", "audited_commands", "durations", "worker_roles")
]

shortcuts.cache_setup_work()
schemas.give_private_servers_the_search_path()
pytest.register_assert_rewrite(
    "tests.integration.command_support.fixtures", "tests.workflow_support.example_clients"
)

CHECKOUT = Path(__file__).parent.parent
LOCAL = CHECKOUT / ".local"
TEST_RUNS = LOCAL / "test"

given_servers.remove_sandbox_variables(os.environ, LOCAL)

# Several processes start their servers at once, on a machine that may have other work.
_TIMEOUT_SECONDS = 280
# Characters: the assertion, and some lines before it.
_PRINTED_CHARACTERS = 3_000


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Any:
    """Use a given server from one process only: tests change its roles and wait for all its transactions."""
    if given_servers.is_any_given():
        config.option.numprocesses = 0
    return (yield)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    longest_first(items, config.option.suite)
    # All that was imported and collected stays to the end; the garbage collector need not look at it again.
    gc.freeze()
    gc.set_threshold(shortcuts.ALLOCATIONS_BETWEEN_COLLECTIONS)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    schemas.choose_for(item.path)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Print a failure of a parallel run immediately, since the summary is minutes away."""
    if report.failed and hasattr(report, "node"):
        sys.stderr.write(f"\nfailed: {report.nodeid}\n{report.longreprtext[-_PRINTED_CHARACTERS:]}\n")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> FilesLongestFirst:
    return FilesLongestFirst(config, log)


@pytest.fixture(autouse=True, scope="module")
def _default_logging() -> None:
    """Undo what the previous module's fixtures configured: they run outside `_logging_as_before`."""
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def _logging_as_before() -> Iterator[None]:
    """Restore logging: commands and workers configure it per process, and many tests share this one."""
    kept = structlog.get_config()
    yield
    structlog.configure(**kept)


@dataclass(frozen=True, slots=True)
class TestServers:
    """The servers of this run; `rabbitmq` is None where the broker was given from outside."""

    __test__ = False

    rabbitmq: PrivateRabbitMQ | None
    given_broker_url: str | None
    database_server_url: str

    def new_vhost(self) -> str:
        """Return the URL of a new, empty vhost."""
        if self.rabbitmq is None:
            # A broker from outside is used as it is: we may not be allowed to divide it.
            return self.given_broker_url or ""
        name = f"test-{secrets.token_hex(6)}"
        broker_nodes.add_vhost(self.rabbitmq, name)
        return self.rabbitmq.url(name)

    def delete_vhost(self, url: str) -> None:
        if self.rabbitmq is not None:
            broker_nodes.delete_vhost(self.rabbitmq, url.rpartition("/")[2])


@dataclass(frozen=True, slots=True)
class Databases:
    """Databases on the run's server, each dropped when its scope ends."""

    server_url: str

    def url(self, name: str) -> str:
        # A parameter may hold a path.
        place, mark, query = self.server_url.partition("?")
        return f"{place.rpartition('/')[0]}/{name}{mark}{query}"

    def create(self, template: str = "template0") -> str:
        """Create a database with a unique name and return the name."""
        name = f"holdfast_test_{secrets.token_hex(6)}"
        self._execute("CREATE DATABASE {} TEMPLATE {}", name, template)
        self._execute("ALTER DATABASE {} SET search_path = {}, public", name, schemas.OF_THIS_RUN)
        return name

    def drop(self, name: str) -> None:
        """Search a database for leaked secrets, then drop it."""
        canaries.record_leaks(canaries.search_database(self.url(name)))
        self._execute("DROP DATABASE IF EXISTS {} WITH (FORCE)", name)

    def _execute(self, statement: str, *names: str) -> None:
        with psycopg.connect(self.server_url, autocommit=True) as connection:
            connection.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))  # type: ignore[arg-type]


def _remove_abandoned_runs() -> None:
    """Stop the servers and delete the folders left by killed runs."""
    for folder in TEST_RUNS.glob("run-*"):
        if record_of(int(folder.name.removeprefix("run-"))) is None:
            services_in(folder).discard()
            _remove_run(folder)


def _remove_run(folder: Path) -> None:
    shutil.rmtree(folder.resolve(), ignore_errors=True)
    if folder.is_symlink():
        folder.unlink(missing_ok=True)


@pytest.fixture(scope="session", autouse=True)
def _check_for_leaked_secrets(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Check for leaked secrets at the end of every run; see workflow_support.canaries."""
    yield
    logs = tmp_path_factory.getbasetemp().rglob("*.log")
    canaries.record_leaks([*canaries.search_files(logs), *canaries.search_metrics()])
    assert canaries.found == [], "secrets of the tests lie readable where they must not be"


@pytest.fixture(scope="session")
def run_folder() -> Iterator[Path]:
    """Where the private servers of this run keep their state."""
    _remove_abandoned_runs()
    folder = TEST_RUNS / f"run-{os.getpid()}"
    link_into_memory(folder)
    yield folder.resolve()
    _remove_run(folder)


@contextmanager
def _running(services: Services, folder: Path) -> Iterator[None]:
    start_services(services, patience_s=_TIMEOUT_SECONDS)
    try:
        yield
        canaries.record_leaks(canaries.search_files([*folder.rglob("*.log"), *folder.rglob("log/*")]))
    finally:
        services.discard()


@pytest.fixture(scope="session")
def databases(run_folder: Path) -> Iterator[Databases]:
    """Create and drop databases on the environment's PostgreSQL, else on a private one."""
    given = given_servers.database_url()
    if given is None and kept_postgres.is_wanted():
        with kept_postgres.running(LOCAL) as url:
            yield Databases(url)
        return
    services = services_in(run_folder, broker=False, database=given is None)
    if services.postgres:
        services.postgres.settings["max_wal_size"] = "256MB"
    with _running(services, run_folder):
        if services.postgres:
            shortcuts.make_login_cheap(services.postgres.url("postgres"))
        yield Databases(given or (services.postgres.url("postgres") if services.postgres else ""))


@pytest.fixture(scope="session")
def test_servers(run_folder: Path, databases: Databases) -> Iterator[TestServers]:
    """
    Provide the RabbitMQ that the environment names, or else start a private one. Starting takes
    seconds, so it happens only when a test requests this fixture.
    """
    given = given_servers.broker_url()
    services = services_in(run_folder, broker=given is None, database=False)
    with _running(services, run_folder):
        yield TestServers(services.rabbitmq, given, databases.server_url)


@pytest.fixture(scope="session")
def template_in(databases: Databases) -> Iterator[Callable[[str], str]]:
    """Return a function that names a database to copy, which is fully migrated in the given schema."""
    with ExitStack() as leaving:

        @functools.cache
        def template(schema: str) -> str:
            if kept_postgres.is_wanted() and given_servers.database_url() is None:
                return kept_postgres.template(databases, schema)
            name = databases.create()
            leaving.callback(databases.drop, name)
            schemas.migrate_and_grant(databases.url(name), schema)
            return name

        yield template


@pytest.fixture(scope="module")
def migrated_template(template_in: Callable[[str], str]) -> str:
    """The name of a database with the newest schema, to copy."""
    return template_in(read_schema())


@pytest.fixture(scope="module")
def database_url(databases: Databases, migrated_template: str) -> Iterator[str]:
    """A database of this module's own, with the newest schema and no rows."""
    name = databases.create(template=migrated_template)
    yield databases.url(name)
    databases.drop(name)


@pytest.fixture(scope="module")
def blank_database_url(databases: Databases) -> Iterator[str]:
    """A database of this module's own without any schema."""
    name = databases.create()
    yield databases.url(name)
    databases.drop(name)


@pytest.fixture(scope="module")
def make_vhost(test_servers: TestServers) -> Iterator[Callable[[], str]]:
    """
    Return a factory of empty vhosts, which returns their URLs; all are deleted after the module.

    The queues of a leftover vhost would keep using the broker's CPU.
    """
    with ExitStack() as leaving:

        def make() -> str:
            url = test_servers.new_vhost()
            leaving.callback(test_servers.delete_vhost, url)
            return url

        yield make


@pytest.fixture(scope="module")
def broker_url(test_servers: TestServers) -> Iterator[str]:
    """The URL of a vhost of this module's own, deleted after it."""
    url = test_servers.new_vhost()
    yield url
    test_servers.delete_vhost(url)
