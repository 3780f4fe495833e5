"""A ledger that was loaded from a dump into another server, whose transaction ids begin anew."""

import secrets
import threading
from pathlib import Path

import psycopg
import pytest
from sqlalchemy import Engine, text
from sqlalchemy.exc import ProgrammingError

from accounting.actions.context import CommandSession
from accounting.actions.policy import Resource
from accounting.audit.run import run_audit
from accounting.errors import CommandFailed
from accounting.journal.balances import read_seller_balances
from accounting.journal.chain import chain_postings, chain_records, read_coverage
from accounting.journal.postings import roll_up_postings
from accounting.journal.restore_store import adapt_to_this_server, belongs_to_another_server
from holdfast.cli import app as cli
from holdfast.doctor.database import check_database
from holdfast.environment import Environment
from holdfast.gateway.feed import FeedQuery, read_page
from holdfast.office.payouts.pause_commands import ResumePayouts
from holdfast.sandbox.postgres import PrivatePostgres
from infra.postgres.roles import GRANTS, grant_roles, role_name, role_statements
from infra.rabbitmq.availability import Availability
from infra.settings import read_schema
from tests.recovery.transaction_ids import GROW_OLD
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.races import wait_for_autovacuum
from workers.runtime.database_watch import DatabaseWatch
from workers.runtime.process import WrongDeployment, check_deployment


def load_dump(server: PrivatePostgres, source_url: str, target_url: str) -> None:
    dump = server.run_program("pg_dump", "--no-owner", "--no-privileges", source_url)
    server.run_program("psql", "--quiet", "--set=ON_ERROR_STOP=1", target_url, given=dump)


def trade(harness: Harness, shop: str) -> None:
    """Release 10,000 to one seller, and roll it up if that is allowed."""
    harness.released_order(shop, splits={"s-1": 10_000})
    wait_for_autovacuum(harness.engine)
    with harness.engine.begin() as connection:
        roll_up_postings(connection)


def parts_that_ask_for_a_rebuild(engine: Engine) -> set[str]:
    """Return the parts of Holdfast that ask for `recover rebuild-rollup` on the environment's database."""
    environment = Environment(Resource.DATABASE)
    reports = {
        "running worker": DatabaseWatch(engine, Availability(), threading.Event())._ask(),
        "doctor": [finding for finding in check_database() if not finding.ok],
    }
    try:
        check_deployment(engine, environment.settings)
    except WrongDeployment as error:
        reports["worker start"] = error
    resume = ResumePayouts(why="a test")
    try:
        resume.run(
            CommandSession(engine, environment.settings, resume.policy, why=resume.why, operator="ada")
        )
    except CommandFailed as error:
        reports["command"] = error
    return {part for part, report in reports.items() if "recover rebuild-rollup" in str(report)}


@pytest.mark.timeout(120)
def test_ledger_from_a_dump_is_detected_and_correct_after_rollup_rebuild(
    database_url: str, young_server: PrivatePostgres, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with database_engine(database_url) as engine:
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text(GROW_OLD))
        harness = Harness(engine)
        shop = harness.a_shop()
        trade(harness, shop)
        harness.released_order(shop, splits={"s-1": 5})
        harness.close()
        with engine.connect() as connection:
            assert not belongs_to_another_server(connection)
    target = young_server.url("holdfast")
    load_dump(young_server, database_url, target)
    for name, value in {
        "DATABASE_URL": target,
        "ENCRYPTION_KEY": ENCRYPTION_KEY,
        "PROTECTION_DAY_SECONDS": str(DAY_SECONDS),
    }.items():
        monkeypatch.setenv(f"HOLDFAST_{name}", value)
    with database_engine(target) as engine:
        with engine.connect() as connection:
            assert belongs_to_another_server(connection)
        assert parts_that_ask_for_a_rebuild(engine) == {"worker start", "running worker", "command", "doctor"}
        harness = Harness(engine)
        harness.released_order(shop, splits={"s-1": 10_000})
        with engine.connect() as connection:
            (balance,) = read_seller_balances(connection, shop)
        assert balance.available == 10_005, "what is booked here counts as sealed, and is missing from sums"
        assert (
            cli.main(["recover", "rebuild-rollup", "--why", "loaded from a dump", "--operator", "ada"]) == 0
        )
        assert cli.main(["recover", "rebuild-rollup", "--why", "again", "--operator", "ada"]) == 0
        assert parts_that_ask_for_a_rebuild(engine) == set()
        trade(harness, shop)
        harness.close()
        for chain in (chain_postings, chain_records):
            with engine.begin() as connection:
                assert chain(connection) > 0, "the relay looks by id for what the chain lacks"
        with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
            (balance,) = read_seller_balances(connection, shop)
            assert balance.available == 30_005
            connection.execute(text("UPDATE outbox SET published_at = clock_timestamp()"))
            assert [finding.check.name for finding in run_audit(connection) if not finding.ok] == []
            counted = connection.execute(
                text("SELECT count(*) FROM operator_actions WHERE action = 'ledger_resealed'")
            ).scalar_one()
        assert counted == 1


@pytest.mark.release
@pytest.mark.timeout(240)
def test_rollup_rebuild_leaves_no_posting_out_of_the_hash_chain(
    database_url: str, young_server: PrivatePostgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    Each database role has its own login. Before the relay runs, the new server's transaction ids
    overtake the old server's, which must not hide any posting from the hash chain.
    """
    with database_engine(database_url) as engine:
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text(GROW_OLD))
        harness = Harness(engine)
        shop = harness.a_shop()
        trade(harness, shop)
        with engine.begin() as connection:
            assert chain_postings(connection) > 0
        harness.released_order(shop, splits={"s-1": 5})
        harness.close()
        with engine.begin() as connection:
            connection.execute(text("ALTER TABLE postings DISABLE TRIGGER USER"))
            connection.execute(text(_WITH_THE_LARGEST_XID))
            connection.execute(text("ALTER TABLE postings ENABLE TRIGGER USER"))
            before = read_coverage(connection)
    assert 0 < before.chained < before.postings
    logins = young_logins(young_server)
    load_dump(young_server, database_url, logins["owner"])
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
    with database_engine(logins["owner"]) as owner, owner.begin() as connection:
        grant_roles(connection)
        connection.execute(text("UPDATE outbox SET published_at = clock_timestamp()"))
    reseal = ("recover", "rebuild-rollup", "--why", "moved", "--operator", "ada")
    for login, exit_code in (("operator", 1), ("relay", 1), ("payout", 1), ("owner", 0)):
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", logins[login])
        assert cli.main(reseal) == exit_code, login
    assert cli.main(reseal) == 0, "again, and nothing is changed"
    with database_engine(logins["owner"]) as owner:
        harness = Harness(owner)
        harness.released_order(shop, splits={"s-1": 7})
        harness.close()
        with owner.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text(GROW_OLD))
            connection.execute(text("UPDATE outbox SET published_at = clock_timestamp()"))
        with pytest.raises(ProgrammingError, match="permission denied"), owner.begin() as connection:
            connection.execute(text("UPDATE postings SET amount_minor = 1"))
        with owner.connect() as connection:
            assert not read_coverage(connection).is_exact, "and the audit says so"
    with database_engine(logins["relay"]) as relay:
        for work in (roll_up_postings, chain_postings):
            with relay.begin() as connection:
                assert work(connection) > 0
    with database_engine(logins["operator"]) as operator, operator.connect() as connection:
        after = read_coverage(connection)
        assert after.is_exact
        assert after.chained == after.postings > before.postings
        findings = {finding.check.name: finding for finding in run_audit(connection)}
        assert [name for name, finding in findings.items() if not finding.ok] == []
        assert findings["past_postings_are_chained"].checked == after.postings
        assert findings["chained_postings_are_unchanged"].checked == after.postings


def young_logins(server: PrivatePostgres) -> dict[str, str]:
    """Create an owner who is no superuser, and a login for each role; return their URLs."""
    urls = {}
    with psycopg.connect(server.url("holdfast"), autocommit=True) as connection:
        for statement in role_statements(read_schema()):
            connection.execute(statement.encode())
        for kind in ("owner", *GRANTS):
            login = f"hf_{kind}"
            password = secrets.token_hex(8)
            connection.execute(f"CREATE ROLE {login} LOGIN PASSWORD '{password}'".encode())
            if kind in GRANTS:
                connection.execute(f"GRANT {role_name(kind)} TO {login}".encode())
            urls[kind] = server.url_of(login, password, "holdfast")
        connection.execute(b"ALTER DATABASE holdfast OWNER TO hf_owner")
    return urls


# The largest that there is; no server has ever given it out.
_WITH_THE_LARGEST_XID = """
    UPDATE postings SET xact = '18446744073709551615'
    WHERE posting_id = (SELECT posting_id FROM postings ORDER BY booked_at DESC LIMIT 1)
"""


@pytest.mark.release
@pytest.mark.timeout(120)
def test_a_feed_cursor_from_the_old_server_skips_nothing(database_url, young_server):
    def read(engine, cursor):
        with engine.begin() as connection:
            page = read_page(connection, shop, FeedQuery(cursor=cursor))
        return {event.event_id for event in page.events}, page.next

    with database_engine(database_url) as engine:
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text(GROW_OLD))
        harness = Harness(engine)
        trade(harness, shop := harness.a_shop())
        wait_until(lambda: read(engine, "")[0], what="the feed has events")
        served, cursor = read(engine, "")
        trade(harness, shop)
        harness.close()
    target = young_server.url("holdfast")
    load_dump(young_server, database_url, target)
    with database_engine(target) as engine:
        with engine.begin() as connection:
            adapt_to_this_server(connection)
        harness = Harness(engine)
        trade(harness, shop)
        stored = {
            row[0] for row in harness.execute("SELECT event_id FROM events WHERE shop_id = :id", id=shop)
        }
        harness.close()
        assert len(stored) == 9
        wait_until(lambda: served | read(engine, cursor)[0] == stored, what="all are served", timeout_s=30)
