"""Fixtures that run the `holdfast` command on real services."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from io import StringIO

import psycopg
import pytest
from sqlalchemy import Engine

from holdfast.cli import app
from holdfast.office.repair import paid_accounts
from infra.rabbitmq import declaring
from tests.integration.command_support.command_runs import Holdfast, Ran
from tests.integration.command_support.lost_transfers import ListingBank
from tests.integration.command_support.proven import ROLES, Staff, Team, approvals, runner
from tests.integration.command_support.terminal import Logins, Terminal
from tests.workflow_support.events import SellersPlatform
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness
from workers.recovery import restore_reconciliation


@pytest.fixture
def holdfast(
    database_url: str, broker_url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Holdfast]:
    """Return a function that runs a command on this module's database and vhost."""
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    monkeypatch.setenv("HOLDFAST_BROKER_URL", broker_url)
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    monkeypatch.setenv("USER", "ada")

    def run(*arguments: str, stdin: str = "") -> Ran:
        monkeypatch.setattr("sys.stdin", StringIO(stdin))
        capsys.readouterr()
        exit_code = app.main(arguments)
        printed = capsys.readouterr()
        return Ran(exit_code, printed.out, printed.err)

    return Terminal(run)


@pytest.fixture(scope="module")
def migrated() -> set[str]:
    """The databases already migrated: granting all rights takes longer than most tests."""
    return set()


@pytest.fixture(scope="module")
def logins(database_url: str, engine: Engine) -> Iterator[Logins]:
    with ExitStack() as leaving:
        yield Logins(database_url, engine, leaving)


@pytest.fixture
def cli(
    request: pytest.FixtureRequest, holdfast: Terminal, database_url: str, migrated: set[str], logins: Logins
) -> Holdfast:
    """Return a function that runs commands on a migrated database that enforces logins; see `terminal.py`."""
    if database_url not in migrated:
        assert holdfast("migrate").exit_code == 0
        migrated.add(database_url)
    if request.node.get_closest_marker("typed_names"):
        logins.trust_typed_names()
    else:
        holdfast.log_in(logins)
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


@pytest.fixture(scope="module")
def finalized() -> set[str]:
    """The databases already finalized: granting all rights again would also discard the audit's plans."""
    return set()


@pytest.fixture
def staff(
    cli: Holdfast, topology: None, database_url: str, run: Callable[..., Ran], finalized: set[str]
) -> Iterator[Staff]:
    """Register the operators ada and ben, each with a database login, and enforce operator authentication."""
    team = Team(database_url, run)
    owner = team.owner()
    ada = team.login("ada")
    ben = team.login("ben")
    for name in [row["operator"] for row in owner("operator", "list", "--json").json]:
        owner("operator", "remove", name)
    for person in (ada, ben):
        added = owner("operator", "add", person.name, "--login", person.login, *ROLES)
        assert added.exit_code == 0, added.err
    if database_url not in finalized:
        contracted = owner("migrate", "--finalize")
        assert contracted.exit_code == 0, contracted.err
        finalized.add(database_url)
    yield Staff(owner, ada, ben, team)
    with psycopg.connect(database_url) as connection:
        connection.execute("UPDATE operators SET removed_at = now() WHERE removed_at IS NULL")
    team.dismiss()
