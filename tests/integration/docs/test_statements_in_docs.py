"""Every SQL statement in the docs runs unchanged under the login it is meant for."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from sqlalchemy import create_engine

from infra.postgres.roles import grant_roles, role_name
from tests.workflow_support.child_processes import wait_until

CHECKOUT = Path(__file__).parents[3]
PAGES = sorted([CHECKOUT / "CHANGELOG.md", *(CHECKOUT / "docs").rglob("*.md")])

_BLOCK = re.compile(r"^ *```sql\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
_SPAN = re.compile(r"(?<!`)`((?:SELECT|WITH|INSERT INTO|UPDATE|DELETE FROM) [^`]+)`(?!`)")


def _statements(page: str) -> Iterator[str]:
    for block in _BLOCK.findall(page):
        yield from filter(None, map(str.strip, block.split(";")))
    yield from (span.strip().rstrip(";") for span in _SPAN.findall(re.sub(r"(?s)```.*?```", "", page)))


DOCUMENTED_SQL = [
    (page.stem, " ".join(statement.split())) for page in PAGES for statement in _statements(page.read_text())
]
_ABOUT_LOGINS = ("CREATE", "GRANT CONNECT")
_QUERIES = [
    pytest.param(sql, id=f"{page}: {sql[:60]}")
    for page, sql in DOCUMENTED_SQL
    if not sql.startswith(_ABOUT_LOGINS)
]


@pytest.fixture(scope="module")
def granted(database_url: str) -> Iterator[psycopg.Connection]:
    engine = create_engine("postgresql+psycopg://" + database_url.split("://", 1)[1])
    with engine.begin() as connection:
        grant_roles(connection)
    engine.dispose()
    with psycopg.connect(database_url) as raw:
        yield raw


def as_operator(granted: psycopg.Connection, statement: str) -> None:
    """Plan a statement with an operator's privileges, which checks them; nothing is executed."""
    # A prepared statement outlives its transaction, also that of a test that failed.
    granted.execute(b"DEALLOCATE ALL")
    with granted.transaction(force_rollback=True):
        granted.execute(f"SET LOCAL ROLE {role_name('operator')}".encode())
        granted.execute(f"PREPARE shown AS {statement}".encode())
        # Without ANALYZE it runs nothing, and rights are checked as if it did.
        granted.execute(b"EXPLAIN EXECUTE shown")


@pytest.mark.parametrize("statement", _QUERIES)
def test_documented_sql_can_be_run_by_an_operator(granted: psycopg.Connection, statement: str) -> None:
    as_operator(granted, re.sub(r"\b(PID)\b", "1", statement))


def shown_with(word: str) -> bytes:
    [statement] = [sql for page, sql in DOCUMENTED_SQL if page == "runbook" and word in sql]
    return statement.encode()


@pytest.fixture
def operator(granted: psycopg.Connection, database_url: str) -> Iterator[psycopg.Connection]:
    """A session with an operator's rights, from which PostgreSQL hides most columns of other sessions."""
    with psycopg.connect(database_url, autocommit=True) as session:
        session.execute(f"SET ROLE {role_name('operator')}".encode())
        yield session


def test_an_operator_finds_the_transaction_that_stalls_the_rollup(operator, database_url) -> None:
    with psycopg.connect(database_url) as older, psycopg.connect(database_url) as newer:
        pids = [session.info.backend_pid for session in (older, newer)]
        for session in (older, newer):
            session.execute("SELECT pg_current_xact_id()")
        found = [row[0] for row in operator.execute(shown_with("backend_xid"))]
    assert [pid for pid in found if pid in pids] == pids


def test_an_operator_finds_the_session_that_blocks_a_worker(operator, database_url) -> None:
    lock = "SELECT pg_advisory_xact_lock(1)"
    with (
        psycopg.connect(database_url) as worker,
        ThreadPoolExecutor(1) as thread,
        psycopg.connect(database_url) as blocker,
    ):
        blocker.execute(lock)
        thread.submit(worker.execute, lock)

        def blocking():
            return [row[0] for row in operator.execute(shown_with("pg_blocking_pids"))]

        wait_until(lambda: blocker.info.backend_pid in blocking(), what="the blocker is listed")
        assert worker.info.backend_pid not in blocking()


def test_ending_a_session_needs_the_role_that_the_runbook_names(granted, database_url) -> None:
    login = f"idle_{uuid4().hex}"
    with psycopg.connect(database_url, autocommit=True) as admin:
        admin.execute(f"CREATE ROLE {login} LOGIN PASSWORD '{login}'".encode())
        try:
            admin.execute(f"GRANT CONNECT ON DATABASE {admin.info.dbname} TO {login}".encode())
            with closing(psycopg.connect(database_url, user=login, password=login)) as idle:
                end = shown_with("pg_terminate_backend").replace(b"PID", b"%d" % idle.info.backend_pid)
                admin.execute(f"SET ROLE {role_name('operator')}".encode())
                with pytest.raises(psycopg.errors.InsufficientPrivilege):
                    admin.execute(end)
                admin.execute("SET ROLE pg_signal_backend")
                assert admin.execute(end).fetchone() == (True,)
        finally:
            admin.execute(f"RESET ROLE; DROP OWNED BY {login}; DROP ROLE {login}".encode())


def test_documented_sql_creates_a_process_login(granted: psycopg.Connection) -> None:
    creating = [sql for _, sql in DOCUMENTED_SQL if sql.startswith(_ABOUT_LOGINS)]
    assert creating
    with granted.transaction(force_rollback=True):
        for statement in creating:
            granted.execute(
                statement.replace("DATABASE holdfast", f"DATABASE {granted.info.dbname}").encode()
            )


def test_extraction_finds_the_documented_sql() -> None:
    """Otherwise a change to the pages' format would leave nothing to check."""
    assert len(_QUERIES) >= 10
    assert {"runbook", "approvals"} <= {page for page, _ in DOCUMENTED_SQL}


def test_invalid_or_forbidden_sql_is_detected(granted: psycopg.Connection) -> None:
    with pytest.raises(psycopg.errors.UndefinedColumn):
        as_operator(granted, "SELECT no_such_column FROM holds")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        as_operator(granted, "UPDATE postings SET amount_minor = 1")
