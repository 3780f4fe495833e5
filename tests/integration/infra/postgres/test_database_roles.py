"""Each kind of process has exactly the database rights that it needs."""

import functools
import re
import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import errors, sql
from sqlalchemy import create_engine

from holdfast.monitoring.gauges import GAUGES, Gauge
from infra.postgres.revisions import PREVIOUS_REVISION, head_revision
from infra.postgres.rights_check import find_missing_rights
from infra.postgres.roles import GRANTS, NotTheOwner, RolesMissing, grant_roles, role_name
from infra.postgres.tables import metadata
from infra.settings import read_schema
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import database_engine
from workers.recovery.high_water_store import find_identity, find_server, write_mark
from workers.runtime.process import WrongDeployment, must_have_own_login

PAGE = Path(__file__).parents[4] / "docs/reference/database-roles.md"
_AN_EVENT = "INSERT INTO inbox (source, event_id, type, content_hash) VALUES ('/s', 'e', '{}', '')"
_A_POSTING = """
    INSERT INTO postings (kind, debit, credit, seller_id, amount_minor, posting_id, cause_id, shop_id,
                          currency, booked_at)
    VALUES ('{}', '{}', '{}', '{}', 1, gen_random_uuid(), gen_random_uuid(), 'x', 'EUR', now())
"""
_LETTER = {"SELECT": "r", "INSERT": "i", "UPDATE": "u", "DELETE": "d"}


def _installed_role(documented_role: str) -> str:
    return role_name(documented_role.removeprefix("holdfast_"))


def _grant(url: str) -> None:
    engine = create_engine("postgresql+psycopg://" + url.split("://", 1)[1])
    try:
        with engine.begin() as connection:
            grant_roles(connection)
    finally:
        engine.dispose()


@pytest.fixture(scope="module")
def granted_url(database_url: str) -> str:
    _grant(database_url)
    with psycopg.connect(database_url) as connection:
        connection.execute(
            "INSERT INTO deployment (deployment_id, protection_day_seconds, oldest_code, proven_since)"
            " VALUES (1, 1, %s, now())",
            [head_revision()],
        )
    _grant(database_url)  # as every migration does again
    return database_url


@pytest.fixture(scope="module")
def as_role(granted_url: str) -> Iterator[Callable[[str, str], None]]:
    """Return a function that runs one statement with the rights of a group role, and nothing more."""
    with ExitStack() as leaving:

        @functools.cache
        def session_of(process: str) -> psycopg.Connection:
            session = leaving.enter_context(closing(psycopg.connect(granted_url)))
            session.execute(sql.SQL("SET LOCAL ROLE {}").format(sql.Identifier(role_name(process))))
            return session

        def run(process: str, statement: str) -> None:
            with session_of(process).transaction(force_rollback=True):
                session_of(process).execute(statement.encode())

        yield run


def test_grants_list_exactly_the_existing_tables_and_views() -> None:
    """A new table must declare which roles may use it."""
    listed = {table for tables in GRANTS.values() for table in tables}
    used = {
        table
        for process, tables in GRANTS.items()
        if process in {"payment", "bank_events", "escrow", "payout", "query", "relay", "webhooks"}
        for table in tables
    }
    views = {
        "entry_needs",
        "entries",
        "balance_lines",
        "payouts",
        "stopped_payouts",
        "open_data_losses",
        "bank_reach",
        "interruptions",
        "refund_proposals",
        "credit_owners",
        "cash_lines",
    }
    views |= {"seller_verifications", "unverified_transfers", "transfer_gate", "transfer_verdicts"}
    views |= {"signing_keys", "sealing_keys", "unproven_losses", "unverified_payees"}
    assert listed == {*metadata.tables, "alembic_version", *views}
    only_operators = {
        "operator_actions",
        "shop_payouts",
        "seller_payouts",
        "entries",
        "balance_lines",
        "operators",
        "proposals",
        "bounds",
        "bound_uses",
        "proven_marks",
        "audit_failures",
        "pause_causes",
    }
    only_operators |= {"seller_payouts", "transfer_reviews"}
    assert {*metadata.tables} - used <= only_operators, "a table that no worker may use: name it here"


def _documented_roles(listed: str) -> set[str]:
    """Return the installed roles that the page means by `all`, `all but a, b` or `a, b`."""
    [introduction] = re.findall(r"^The roles are .*", PAGE.read_text(), flags=re.MULTILINE)
    every_name = set(re.findall(r"`holdfast_(\w+)`", introduction))
    names = set(re.findall(r"\w+", listed))
    meant = every_name - names if "all" in names else names
    return {_installed_role(f"holdfast_{name}") for name in meant}


def test_table_grants_match_the_documentation(granted_url: str) -> None:
    header, _, *rows = re.findall(r"^\|(.+)\|$", PAGE.read_text(), flags=re.MULTILINE)
    letters = [cell.strip()[0] for cell in header.split("|")][1:]
    shown = set()
    for row in rows:
        tables, *cells = row.split("|")
        for letter, listed in zip(letters, cells, strict=True):
            shown |= set(product(_documented_roles(listed), re.findall(r"\w+", tables), [letter]))
    with psycopg.connect(granted_url) as connection:
        found = connection.execute(
            "SELECT grantee, table_name, privilege_type FROM information_schema.role_table_grants"
            " WHERE grantee LIKE 'holdfast\\_%' AND table_schema = current_schema()"
        ).fetchall()
    assert {(role, table, _LETTER.get(right, right)) for role, table, right in found} == shown


def test_column_grants_match_the_documentation(granted_url: str) -> None:
    with psycopg.connect(granted_url) as connection:
        found = connection.execute(
            "SELECT grantee::regrole::text, attrelid::regclass::text, privilege_type, attname"
            " FROM pg_attribute, pg_class, aclexplode(attacl)"
            " WHERE grantee::regrole::text LIKE 'holdfast\\_%'"
            " AND pg_class.oid = attrelid AND relnamespace = to_regnamespace(current_schema())"
        ).fetchall()
    shown = re.findall(r"^- `(\w+)`, (\w)\w+ by ([^:]+): (.+)$", PAGE.read_text(), flags=re.MULTILINE)
    assert {(role, table, _LETTER[right], column) for role, table, right, column in found} == {
        (role, table, letter, column.strip("`"))
        for table, letter, listed, columns in shown
        for role in _documented_roles(listed)
        for column in columns.split(", ")
    }


_WORKERS = {"payment", "bank_events", "escrow", "payout", "query", "relay"}
_STAFF = {"approvals", "operator"}
_READERS_OF_SECRETS = {
    ("holdfast_keys", "private_encrypted"): set(),
    ("sealing_keys", "private_encrypted"): {"payout"},
    ("password_attempts", "sealed"): {"payout"},
    ("password_attempts", "fingerprint"): {"payout"},
    # Every worker signs its events and verifies HMAC signatures; the audit and re-encryption read the rest.
    ("signing_keys", "private_encrypted"): _WORKERS | _STAFF,
    ("sender_keys", "secret_encrypted"): _WORKERS | _STAFF,
    ("webhook_secrets", "secret_encrypted"): {"webhooks", "approvals"},
    ("webhook_secrets", "secret_id"): {"webhooks"} | _STAFF,
    ("sellers", "password_hash"): {"payout"} | _STAFF,
    ("sellers", "passkey_encrypted"): {"payout"} | _STAFF,
    ("destinations", "details_encrypted"): {"payout"} | _STAFF,
    ("verified_names", "name_encrypted"): {"payout"} | _STAFF,
    # An operator's own input, encrypted for the `approvals` process.
    ("proposals", "sealed"): _STAFF | {"viewer"},
}


def test_secret_columns_are_readable_only_by_the_listed_roles(granted_url):
    with psycopg.connect(granted_url) as connection:
        secret_columns = connection.execute("""
            SELECT table_name, column_name FROM information_schema.columns
            WHERE table_schema = current_schema()
              AND (column_name ~ '_encrypted$|^sealed$|secret|private|password_hash'
                   OR (table_name, column_name) = ('password_attempts', 'fingerprint'))
        """).fetchall()
        may_read = "SELECT has_column_privilege(%s, %s, %s, 'SELECT')"
        readers = {
            column: {
                process
                for process in GRANTS
                if connection.execute(may_read, [role_name(process), *column]).fetchone()[0]
            }
            for column in secret_columns
        }
    assert readers == _READERS_OF_SECRETS


@pytest.mark.parametrize("gauge", GAUGES, ids=lambda gauge: gauge.name)
def test_viewer_role_can_run_every_gauge_query(as_role: Callable[[str, str], None], gauge: Gauge) -> None:
    as_role("viewer", gauge.query.replace(":most", "1"))


@pytest.mark.parametrize("table", ["postings", "chain_links", "chain_heads"])
def test_no_role_may_change_or_delete_postings_or_the_hash_chain(granted_url: str, table: str) -> None:
    with psycopg.connect(granted_url) as connection:
        [acl] = (
            connection.execute(
                "SELECT array_agg(DISTINCT privilege_type) FROM pg_class, aclexplode(relacl)"
                " WHERE relname = %s",
                [table],
            ).fetchone()
            or ()
        )
    assert not {"UPDATE", "DELETE", "TRUNCATE"} & set(acl)


@pytest.mark.parametrize(
    ("process", "statement"),
    [
        *[
            (process, statement)
            for process in GRANTS
            for statement in (
                "UPDATE postings SET amount_minor = 1",
                "DELETE FROM postings",
                "TRUNCATE postings",
                "DELETE FROM chain_links",
                "UPDATE chain_heads SET hash = ''",
                "ALTER TABLE postings DISABLE TRIGGER ALL",
                "DROP TABLE holds",
                "CREATE TABLE mine (a int)",
            )
        ],
        # A hold's terms, and what else the relay might change of what it looks after.
        ("relay", "UPDATE holds SET held_at = held_at, release_at = release_at"),
        ("relay", "UPDATE holds SET seller_id = 'thief'"),
        ("relay", "UPDATE holds SET state = 'released', released_at = release_at"),
        ("relay", "UPDATE refunds SET state = 'settled'"),
        ("relay", "UPDATE transfers SET state = 'ready'"),
        ("escrow", "UPDATE holds SET amount_minor = 1"),
        ("payout", "UPDATE withdrawals SET destination_id = 'mine'"),
        ("payout", "UPDATE withdrawals SET adopted_at = clock_timestamp()"),
        # Private keys, and what they open.
        *[
            (process, f"SELECT private_encrypted FROM {keys}")
            for process in ("payment", "bank_events", "escrow", "relay", "approvals", "operator", "viewer")
            for keys in ("holdfast_keys", "sealing_keys")
        ],
        ("payout", "SELECT private_encrypted FROM holdfast_keys"),
        ("relay", "SELECT sealed FROM password_attempts"),
        # A credit out of nothing, and one taken back.
        ("payment", "INSERT INTO bank_credits DEFAULT VALUES"),
        ("payment", "UPDATE bank_credits SET amount_minor = 1"),
        ("payment", "INSERT INTO bank_debits DEFAULT VALUES"),
        # The guard looks at a statement's rows together, under a name that a session could give a table.
        ("payment", _AN_EVENT.format("order.paid") + ", ('/s', 'f', 'bank.credited', '')"),
        ("payment", f"WITH hidden AS ({_AN_EVENT.format('bank.credited')}) SELECT 1"),
        ("payment", "CREATE TEMPORARY TABLE written (type text); " + _AN_EVENT.format("bank.credited")),
        *[
            (process, "INSERT INTO postings (posting_id, xact) VALUES (gen_random_uuid(), '1')")
            for process in ("payment", "bank_events", "escrow", "payout", "approvals")
        ],
        *[
            (process, _AN_EVENT.format(type_))
            for process, type_ in (
                ("payment", "bank.credited"),
                ("bank_events", "order.paid"),
                ("escrow", "withdrawal.requested"),
                ("payout", "order.paid"),
                ("payout", "anything.else"),
            )
        ],
        *[
            (process, _A_POSTING.format(kind, *accounts))
            for process, kind, accounts in (
                ("payment", "released", ("held", "available", "s")),
                ("escrow", "payment_funded", ("bank_cash", "incoming", "")),
                ("payout", "released", ("held", "available", "s")),
                ("payout", "payout_advanced", ("receivable", "available", "s")),
            )
        ],
        ("payment", "SELECT password_hash FROM sellers"),
        ("payment", "SELECT * FROM destinations"),
        ("payment", "UPDATE holds SET state = 'released'"),
        ("payment", "INSERT INTO transfers DEFAULT VALUES"),
        ("payment", "UPDATE available_balances SET available_minor = 1"),
        ("escrow", "SELECT password_hash FROM sellers"),
        ("escrow", "UPDATE bank_credits SET payment_id = NULL"),
        ("escrow", "UPDATE withdrawals SET state = 'accepted'"),
        ("payout", "UPDATE holds SET state = 'released'"),
        ("payout", "DELETE FROM payments"),
        ("payout", "INSERT INTO withdrawal_reviews DEFAULT VALUES"),
        ("payout", "DELETE FROM payout_pauses"),
        ("payout", "UPDATE withdrawal_limits SET per_day_minor = NULL"),
        ("query", "INSERT INTO postings DEFAULT VALUES"),
        ("query", "UPDATE holds SET state = 'released'"),
        ("query", "UPDATE available_balances SET available_minor = 1"),
        ("query", "SELECT password_hash FROM sellers"),
        ("query", "SELECT * FROM destinations"),
        ("relay", "INSERT INTO postings DEFAULT VALUES"),
        ("relay", "SELECT * FROM destinations"),
        ("relay", "UPDATE chain_links SET hash = ''"),
        ("relay", "INSERT INTO sender_keys DEFAULT VALUES"),
        ("operator", "DELETE FROM operator_actions"),
        ("operator", "UPDATE operator_actions SET operator = 'x'"),
        ("operator", "INSERT INTO chain_links DEFAULT VALUES"),
        ("operator", "INSERT INTO payments DEFAULT VALUES"),
        ("operator", "UPDATE shops SET funding = 'announced'"),
        ("operator", "INSERT INTO operators DEFAULT VALUES"),
        ("operator", "UPDATE proposals SET state = 'approved'"),
        ("operator", "UPDATE deployment SET production = false"),
        ("approvals", "INSERT INTO proposals DEFAULT VALUES"),
        ("viewer", "SELECT * FROM sellers"),
        ("viewer", "SELECT * FROM holdfast_keys"),
        ("viewer", "INSERT INTO shops DEFAULT VALUES"),
        ("viewer", "UPDATE shops SET fee_bps = 0"),
    ],
)
def test_role_is_refused_statements_outside_its_duties(
    as_role: Callable[[str, str], None], process: str, statement: str
) -> None:
    with pytest.raises(errors.InsufficientPrivilege):
        as_role(process, statement)


@pytest.mark.parametrize(
    ("process", "statement"),
    [
        ("relay", "UPDATE holds SET rearmed_at = now()"),
        ("escrow", "SELECT 1 FROM payments FOR SHARE"),
        ("payout", "SELECT private_encrypted FROM sealing_keys"),
        ("payment", "SELECT private_encrypted FROM signing_keys"),
        ("operator", "SELECT public_jwk, encrypted_under FROM holdfast_keys JOIN sealing_keys USING (kid)"),
        ("payment", _AN_EVENT.format("order.paid")),
        ("payout", _A_POSTING.format("payout_reserved", "available", "in_payout", "s")),
        ("approvals", _A_POSTING.format("payout_cancelled", "in_payout", "available", "s")),
    ],
)
def test_role_may_run_the_statements_that_its_process_needs(
    as_role: Callable[[str, str], None], process: str, statement: str
) -> None:
    as_role(process, statement)


def test_relay_may_write_a_checkpoint(granted_url):
    with database_engine(granted_url) as engine, engine.connect() as connection:
        connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('relay')}")
        mark = write_mark(connection, find_server(connection), find_identity(connection))
        assert mark.actions == ()


@pytest.mark.parametrize("process", ["api", "sellers"])
def test_the_web_servers_can_write_nothing(granted_url, process):
    writable = """
        SELECT relname FROM pg_class
        WHERE relnamespace = to_regnamespace(current_schema()) AND relkind IN ('r', 'v')
          AND (has_any_column_privilege(%(role)s, oid, 'INSERT, UPDATE')
               OR has_table_privilege(%(role)s, oid, 'DELETE, TRUNCATE'))
    """
    with psycopg.connect(granted_url) as connection:
        assert connection.execute(writable, {"role": role_name(process)}).fetchall() == []
        assert connection.execute(writable, {"role": role_name("query")}).fetchall() != []


def test_hold_terms_are_immutable_even_for_a_superuser(granted_url: str) -> None:
    for term in ("held_at", "release_at", "seller_id", "amount_minor", "fee_bps"):
        with (
            psycopg.connect(granted_url) as connection,
            pytest.raises(errors.RestrictViolation, match="terms of a hold"),
        ):
            connection.execute(f"UPDATE holds SET {term} = {term}".encode())


def test_granting_does_not_deadlock_with_an_analyze(databases, migrated_template):
    """Autovacuum analyzes tables right after a migration. The template lacks a trigger on `holds`."""
    name = databases.create(template=migrated_template)
    url = databases.url(name)
    waiting = "SELECT 1 FROM pg_locks WHERE relation = 'holds'::regclass AND NOT granted"
    with ThreadPoolExecutor() as pool, psycopg.connect(url) as analyzing:
        # ANALYZE writes this only if it has changed.
        analyzing.execute("UPDATE pg_class SET reltuples = 1 WHERE oid = 'holds'::regclass")
        analyzing.commit()
        analyzing.execute("LOCK holds IN SHARE UPDATE EXCLUSIVE MODE")
        granted = pool.submit(_grant, url)
        wait_until(lambda: analyzing.execute(waiting).fetchone(), what="the trigger waits for its table")
        analyzing.execute("ANALYZE holds")
    granted.result()
    databases.drop(name)


def test_staff_cannot_read_password_requests(databases, migrated_template):
    name = databases.create(template=migrated_template)
    with psycopg.connect(databases.url(name), autocommit=True) as connection:
        connection.execute(
            "INSERT INTO deployment (deployment_id, protection_day_seconds, oldest_code) VALUES (1, 1, %s)",
            [head_revision()],
        )
        _grant(databases.url(name))
        for process in ("viewer", "approvals", "operator"):
            connection.execute(f"SET ROLE {role_name(process)}".encode())
            for column in ("sealed", "fingerprint"):
                with pytest.raises(errors.InsufficientPrivilege):
                    connection.execute(f"SELECT {column} FROM password_attempts".encode())
        # As `seller erase` does.
        connection.execute(f"SET ROLE {role_name('approvals')}".encode())
        connection.execute("UPDATE password_attempts SET fingerprint = NULL WHERE sealed_id IS NOT NULL")
    databases.drop(name)


def test_new_write_privileges_are_granted_per_column_until_the_upgrade_is_finalized(
    databases: Any, migrated_template: str
) -> None:
    """
    In production, workers of the previous version refuse to start if their role has a table-wide
    privilege that they do not expect.
    """
    name = databases.create(template=migrated_template)
    url = databases.url(name)
    role = role_name("payout")
    _grant(url)
    engine = create_engine("postgresql+psycopg://" + url.split("://", 1)[1])
    with engine.begin() as connection:
        connection.exec_driver_sql(f"REVOKE INSERT ON bank_cursors FROM {role}")
        connection.exec_driver_sql(
            "INSERT INTO deployment (deployment_id, protection_day_seconds) VALUES (1, 1)"
        )
    for oldest_code, on_whole_table in (
        (PREVIOUS_REVISION, False),
        (PREVIOUS_REVISION, False),
        (head_revision(), True),
    ):
        with engine.begin() as connection:
            connection.exec_driver_sql("UPDATE deployment SET oldest_code = %s", (oldest_code,))
            grant_roles(connection)
            assert find_missing_rights(connection) == []
            rights = connection.exec_driver_sql(
                f"SELECT has_table_privilege('{role}', 'bank_cursors', 'INSERT'),"
                f" has_table_privilege('{role}', 'bank_cursors', 'UPDATE')"
            )
            assert tuple(rights.one()) == (on_whole_table, True)
    engine.dispose()
    databases.drop(name)


def test_production_refuses_a_login_with_excess_privileges(granted_url: str) -> None:
    roles = {"payment": ("payment",), "both": ("payment", "escrow"), "bank-events": ("bank_events",)}
    logins = {name: f"hf_test_{secrets.token_hex(4)}" for name in roles}
    engine = create_engine("postgresql+psycopg://" + granted_url.split("://", 1)[1])
    with engine.connect() as connection:
        for name, login in logins.items():
            groups = ", ".join(map(role_name, roles[name]))
            connection.exec_driver_sql(f"CREATE ROLE {login} IN ROLE {groups}")
        for login, process, surplus in (
            (None, "payment", "a superuser"),
            (logins["both"], "payment", "more privileges than payment needs"),
            (logins["payment"], "escrow", "on payments"),
            (logins["payment"], "payment", None),
            (logins["bank-events"], "bank-events", None),
        ):
            if login is not None:
                connection.exec_driver_sql(f"SET LOCAL SESSION AUTHORIZATION {login}")
            if surplus is None:
                must_have_own_login(connection, process)
            else:
                with pytest.raises(WrongDeployment, match=surplus):
                    must_have_own_login(connection, process)
            connection.exec_driver_sql("RESET SESSION AUTHORIZATION")
        connection.rollback()
    engine.dispose()


def test_user_who_may_not_create_roles_gets_an_error(
    granted_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("infra.postgres.roles.role_name", lambda process, _schema: f"hf_none_{process}")
    engine = create_engine("postgresql+psycopg://" + granted_url.split("://", 1)[1])
    try:
        with engine.begin() as connection:
            connection.exec_driver_sql(
                "CREATE ROLE hf_test_plain; ALTER TABLE postings OWNER TO hf_test_plain;"
                " ALTER TABLE alembic_version OWNER TO hf_test_plain;"
                f" GRANT USAGE ON SCHEMA {read_schema()} TO hf_test_plain; SET LOCAL ROLE hf_test_plain"
            )
            with pytest.raises(RolesMissing, match="may not create roles"):
                grant_roles(connection)
            connection.rollback()
    finally:
        engine.dispose()


def test_granting_roles_fails_for_a_user_who_does_not_own_the_tables(granted_url: str) -> None:
    engine = create_engine("postgresql+psycopg://" + granted_url.split("://", 1)[1])
    try:
        with engine.begin() as connection:
            connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('operator')}")
            with pytest.raises(NotTheOwner, match="belong to another database user"):
                grant_roles(connection)
            connection.rollback()
    finally:
        engine.dispose()
