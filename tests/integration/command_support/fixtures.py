"""Fixtures that run the `holdfast` command on real services."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from io import StringIO

import psycopg
import pytest
from sqlalchemy import Engine

from holdfast.cli import app
from holdfast.office.repair import paid_accounts
from infra.crypto.encryption import Vault
from infra.keys.own import ensure_own_keys
from infra.rabbitmq import declaring
from tests.integration.command_support.command_runs import Holdfast, Ran
from tests.integration.command_support.lost_transfers import ListingBank
from tests.integration.command_support.proven import ROLES, Staff, Team, approvals, runner
from tests.integration.command_support.terminal import Logins, Terminal, uses_broker
from tests.workflow_support.events import SellersPlatform
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, ensure_deployment
from workers.recovery import restore_reconciliation

_REMOVE_OPERATORS = """
    UPDATE operators SET removed_at = clock_timestamp(), removed_by = 'tests' WHERE removed_at IS NULL
"""
_BROKER = "HOLDFAST_BROKER_URL"
_NO_BROKER = "amqp://unused@unused.invalid/"


@pytest.fixture
def holdfast(
    request: pytest.FixtureRequest,
    database_url: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> Iterator[Holdfast]:
    """
    Return a function that runs a command on this module's database and vhost.

    The broker starts only for a test that has the fixture `broker_url`, or for a command that uses it.
    """
    # A broker that the developer has given is used at once, since the variable would be overwritten.
    has_broker = "broker_url" in request.fixturenames or _BROKER in os.environ
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    monkeypatch.setenv(_BROKER, request.getfixturevalue("broker_url") if has_broker else _NO_BROKER)
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    monkeypatch.setenv("USER", "ada")

    def run(*arguments: str, stdin: str = "") -> Ran:
        if os.environ.get(_BROKER) == _NO_BROKER and uses_broker(arguments):
            # Otherwise the fixture takes the placeholder for a given broker.
            monkeypatch.delenv(_BROKER)
            monkeypatch.setenv(_BROKER, request.getfixturevalue("broker_url"))
        monkeypatch.setattr("sys.stdin", StringIO(stdin))
        capsys.readouterr()
        exit_code = app.main(arguments)
        printed = capsys.readouterr()
        return Ran(exit_code, printed.out, printed.err)

    return Terminal(run, database_url, partial(request.getfixturevalue, "logins"))


@pytest.fixture(scope="module")
def migrated() -> set[str]:
    """The databases already migrated: granting all rights takes longer than most tests."""
    return set()


@pytest.fixture(scope="module")
def logins(database_url: str, engine: Engine) -> Iterator[Logins]:
    with ExitStack() as leaving:
        yield Logins(database_url, engine, leaving)


@pytest.fixture
def cli(holdfast: Terminal, database_url: str, migrated: set[str], logins: Logins) -> Holdfast:
    """Return a function that runs commands on a migrated database as operators; see `terminal.py`."""
    if database_url not in migrated:
        assert holdfast("migrate").exit_code == 0
        migrated.add(database_url)
    holdfast.log_in()
    return holdfast


@pytest.fixture
def unmigrated_cli(holdfast: Terminal, engine: Engine) -> Holdfast:
    """
    As `cli`, for a module that also calls `execute` and then audits the books.

    The audit reports an action without its proposal from the first `migrate` on, so none is run.
    """
    ensure_deployment(engine)
    with engine.begin() as connection:
        ensure_own_keys(connection, Vault(ENCRYPTION_KEY))
    holdfast.log_in()
    return holdfast


@pytest.fixture(scope="module")
def topology(broker_url: str) -> None:
    """Declare the queues once, for a module whose tests leave them alone."""
    declaring.apply(broker_url, DAY_SECONDS)


@pytest.fixture
def platform(cli: Holdfast, harness: Harness) -> SellersPlatform:
    """Return the sellers' platform of a new shop."""
    return harness.platform(harness.a_shop())


@pytest.fixture
def bank(monkeypatch: pytest.MonkeyPatch) -> ListingBank:
    """Return the bank that the recovery commands query."""
    bank = ListingBank()
    monkeypatch.setenv("HOLDFAST_BANK_URL", "http://127.0.0.1:9")
    monkeypatch.setattr(restore_reconciliation, "HttpBank", lambda *_given, **_named: bank)
    monkeypatch.setattr(paid_accounts, "HttpBank", lambda *_given, **_named: bank)
    return bank


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Callable[..., Ran]:
    return runner(monkeypatch, capsys)


@pytest.fixture
def back_office(staff: Staff, database_url: str) -> Iterator[Staff]:
    """Return `staff`, with the `approvals` process running."""
    with approvals(database_url):
        yield staff


@pytest.fixture
def staff(
    cli: Holdfast, topology: None, database_url: str, engine: Engine, run: Callable[..., Ran]
) -> Iterator[Staff]:
    """Register the operators ada and ben, each with a database login, instead of all others."""
    team = Team(database_url, run)
    owner = team.owner()
    ada = team.login("ada")
    ben = team.login("ben")
    with engine.begin() as connection:
        connection.exec_driver_sql(_REMOVE_OPERATORS)
    for person in (ada, ben):
        added = owner("operator", "add", person.name, "--login", person.login, *ROLES)
        assert added.exit_code == 0, added.err
    yield Staff(owner, ada, ben, team)
    with psycopg.connect(database_url) as connection:
        connection.execute(_REMOVE_OPERATORS)
    team.dismiss()
