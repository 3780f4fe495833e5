"""Operators with their own database logins, and the process that executes their requests."""

import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from io import StringIO

import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import text

from accounting.actions.store import Action, record_actions
from accounting.journal.safeguard_log import MIGRATED
from holdfast.approvals.worker import execute_all
from holdfast.cli import app as cli
from infra.postgres.roles import role_name
from infra.settings import load_settings
from tests.integration.command_support.command_runs import Ran
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.shortcuts import cheap_verifier

ROLES = ("--role", "support", "--role", "finance", "--role", "admin")


@dataclass(frozen=True, slots=True)
class Person:
    """One operator: a name, a login, and the function that runs a command by that login."""

    name: str
    login: str
    url: str
    run: Callable[..., Ran]

    def __call__(self, *arguments: str, stdin: str = "") -> Ran:
        return self.run(self.url, *arguments, stdin=stdin)


class Team:
    """Creates a database login for each person, and drops them all at the end."""

    def __init__(self, database_url: str, run: Callable[..., Ran]) -> None:
        self._url = database_url
        self._run = run
        self._logins: list[str] = []

    def owner(self) -> Person:
        return Person("", str(conninfo_to_dict(self._url).get("user")), self._url, self._run)

    def login(self, name: str) -> Person:
        """Create a login that is not registered as an operator yet."""
        login = f"{name}_{secrets.token_hex(4)}"
        password = secrets.token_hex(8)
        with psycopg.connect(self._url, autocommit=True) as connection:
            connection.execute(
                sql.SQL("CREATE ROLE {} LOGIN PASSWORD {} IN ROLE {}").format(
                    sql.Identifier(login), cheap_verifier(password), sql.Identifier(role_name("operator"))
                )
            )
        self._logins.append(login)
        place = self._url.partition("@")[2]
        return Person(name, login, f"postgresql://{login}:{password}@{place}", self._run)

    def dismiss(self) -> None:
        with psycopg.connect(self._url, autocommit=True) as connection:
            for login in self._logins:
                connection.execute(sql.SQL("DROP ROLE {}").format(sql.Identifier(login)))


@contextmanager
def approvals(database_url: str) -> Iterator[None]:
    """Run the loop of the `approvals` process in a thread."""
    stopping = threading.Event()
    with database_engine(database_url) as engine:
        worker = threading.Thread(target=execute_all, args=(engine, load_settings(), stopping))
        worker.start()
        try:
            yield
        finally:
            stopping.set()
            worker.join(30)


def runner(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Callable[..., Ran]:
    """Return a function that runs a command under the login of a database URL."""

    def run(url: str, *arguments: str, stdin: str = "") -> Ran:
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
        monkeypatch.setattr("sys.stdin", StringIO(stdin))
        capsys.readouterr()
        exit_code = cli.main(arguments)
        printed = capsys.readouterr()
        return Ran(exit_code, printed.out, printed.err)

    return run


def two_authenticated_operators(harness: Harness) -> None:
    """Enforce operator authentication, and record a shop that ada has proposed and ben has approved."""
    harness.execute("""
        INSERT INTO operators (name, person, login, roles, added_by)
        VALUES ('ada', 'ada', 'ada_login', '{admin}', 'owner'),
               ('ben', 'ben', 'ben_login', '{admin}', 'owner')
    """)
    with harness.engine.begin() as connection:
        connection.execute(text("UPDATE deployment SET proven_since = clock_timestamp()"))
        record_actions(connection, [Action("owner", MIGRATED, "the database")])
    harness.execute("""
        WITH proposal AS (
            INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                   expires_at, takes_role, decided_by, decided_login, decided_at)
            VALUES ('shop add', '{}', '', false, 'done', 'ada', 'ada_login', clock_timestamp(), '{admin}',
                    'ben', 'ben_login', clock_timestamp())
            RETURNING proposal_id
        ),
        shop AS (
            INSERT INTO shops (shop_id, protection_days, funding, fee_bps) VALUES ('new', 3, 'confirmed', 0)
        )
        INSERT INTO operator_actions (operator, action, subject, reason, details, database_login, proposal_id)
        SELECT 'ada', 'shop_added', 'new', '', '{}', 'ada_login', proposal_id FROM proposal
    """)


@dataclass(frozen=True, slots=True)
class Staff:
    """Two operators with all roles, the tables' owner, and the `Team` that creates further logins."""

    owner: Person
    ada: Person
    ben: Person
    team: Team


def claim(shop: str, seller: str, amount: int, name: str) -> tuple[str, ...]:
    named = ("--shop", shop, "--seller", seller, "--amount", str(amount), "--currency", "CNY", "--id", name)
    return ("clawback", "add", *named, "--why", "fraud")


def wait_for_proposal_state(url: str, proposal: int) -> str:
    query = "SELECT state FROM proposals WHERE proposal_id = %s AND state <> 'given'"
    with psycopg.connect(url, autocommit=True) as connection:
        return wait_until(lambda: connection.execute(query, [proposal]).fetchone(), timeout_s=30)[0]
