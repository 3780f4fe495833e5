"""An installation in a schema of its own equals one in `public`, and shares nothing with its neighbours."""

import re
import secrets

import psycopg
import pytest
from sqlalchemy import text

from holdfast.approvals import store as approvals
from holdfast.cli import app as cli
from holdfast.deploy.database_store import create_login
from holdfast.doctor.database import check_database
from infra.postgres.advisory_locks import AdvisoryLock, lock_key, lock_names
from infra.postgres.connected import find_process_sessions, revision_lock
from infra.postgres.migrate import migrate
from infra.postgres.namespace import lock_number
from infra.postgres.roles import grant_roles
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine

# A keyword, so that a name that is not quoted fails.
NAMED = "grant"

# Everything that a schema holds, as text. Names are qualified, because the search path is empty.
_OBJECTS = """
    WITH own AS (SELECT oid FROM pg_namespace WHERE nspname = ANY(%s)),
         relations AS (SELECT * FROM pg_class WHERE relnamespace IN (TABLE own))
    SELECT concat_ws(' ', oid::regclass, relkind, reloptions, relacl, pg_get_viewdef(oid),
                     pg_get_indexdef(oid), obj_description(oid, 'pg_class'))
    FROM relations
    UNION ALL
    SELECT concat_ws(' ', attrelid::regclass, attnum, attname, format_type(atttypid, atttypmod), attnotnull,
                     attidentity, attstorage, attacl, pg_get_expr(adbin, adrelid))
    FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid IN (SELECT oid FROM relations) AND attnum > 0
    UNION ALL
    SELECT concat_ws(' ', conrelid::regclass, conname, pg_get_constraintdef(oid))
    FROM pg_constraint WHERE connamespace IN (TABLE own)
    UNION ALL
    SELECT concat_ws(' ', pg_get_triggerdef(oid), tgenabled)
    FROM pg_trigger WHERE tgrelid IN (SELECT oid FROM relations) AND NOT tgisinternal
    UNION ALL
    SELECT concat_ws(' ', pg_get_functiondef(oid), proacl) FROM pg_proc WHERE pronamespace IN (TABLE own)
    UNION ALL
    SELECT oid::regtype::text FROM pg_type WHERE typnamespace IN (TABLE own)
"""


def objects_in(url, *schemas):
    with psycopg.connect(url) as connection:
        connection.execute("SET search_path = ''")
        return sorted(row[0] for row in connection.execute(_OBJECTS, [list(schemas)]))


def grant(url, schema):
    with database_engine(url, database_schema=schema) as engine, engine.begin() as connection:
        grant_roles(connection)


@pytest.fixture(scope="module")
def shared_url(databases, template_in):
    """A database with one installation in `public`, beside which a second has been created."""
    name = databases.create(template=template_in("public"))
    url = databases.url(name)
    grant(url, "public")
    before = objects_in(url, "public", "connector")
    migrate(url, schema=NAMED)
    grant(url, NAMED)
    assert objects_in(url, "public", "connector") == before
    yield url
    databases.drop(name)


@pytest.fixture
def sessions(shared_url):
    """Two sessions of the named installation, and one of that in `public`."""
    with (
        database_engine(shared_url, database_schema=NAMED) as named,
        database_engine(shared_url, database_schema="public") as public,
        named.connect() as own,
        named.connect() as sibling,
        public.connect() as neighbour,
    ):
        yield own, sibling, neighbour


def test_custom_schema_matches_public_schemas_objects_except_names_and_lock_ids(shared_url):
    def renamed(definition):
        for old, new in (
            (r"\bpublic\b", f'"{NAMED}"'),
            (r"""'"grant"'""", f"'{NAMED}'"),
            (r"\bconnector\.", f"{NAMED}_connector."),
            (r"\bholdfast_(?!keys)(?=\w+[=']\)?)", f"holdfast_{NAMED}_"),
            *((rf"\b{lock:d}\b", str(lock_number(lock, NAMED))) for lock in AdvisoryLock),
        ):
            definition = re.sub(old, new, definition)
        return definition

    expected = sorted(map(renamed, objects_in(shared_url, "public", "connector")))
    found = objects_in(shared_url, NAMED, f"{NAMED}_connector")
    assert len(found) > 1_000
    assert set(found) ^ set(expected) == set()
    assert len(found) == len(expected)


def test_sql_functions_use_only_their_own_schemas_advisory_lock_ids(shared_url):
    calls = re.findall(r"advisory_\w+\((.*?)\)", "".join(objects_in(shared_url, NAMED)))
    assert calls
    assert set(calls) <= {str(lock_number(lock, NAMED)) for lock in AdvisoryLock}


def test_advisory_lock_blocks_only_sessions_of_the_same_installation(sessions):
    def try_lock(session, lock):
        return session.scalar(
            text("SELECT pg_try_advisory_xact_lock(:key)"), {"key": lock_key(session, lock)}
        )

    own, sibling, neighbour = sessions
    for lock in AdvisoryLock:
        assert [try_lock(session, lock) for session in sessions] == [True, False, True], lock
        assert lock_key(neighbour, lock) == lock.value
    for session in (own, neighbour):
        lock_names(session, "own money", ["acme EUR"])
    # What a worker of 0.2.0 asks for.
    released = text("SELECT pg_try_advisory_xact_lock(hashtextextended('own money acme EUR', 0))")
    assert not sibling.scalar(released)


def test_connected_processes_are_attributed_to_their_own_installation(shared_url, sessions):
    """
    A process older than version 0.8 that connects as the database owner cannot be attributed, so
    both installations list it as ambiguous.
    """
    own, _, neighbour = sessions
    login = f"a_{secrets.token_hex(4)}"
    password = secrets.token_hex(8)
    with psycopg.connect(shared_url, application_name="holdfast-relay", autocommit=True) as owner:
        owner.execute(f"CREATE ROLE {login} LOGIN PASSWORD '{password}' IN ROLE holdfast_{NAMED}_escrow")
        try:
            with (
                psycopg.connect(
                    shared_url, user=login, password=password, application_name="holdfast-escrow"
                ),
                psycopg.connect(shared_url, application_name="holdfast-payout") as new,
            ):
                new.execute("SELECT pg_advisory_lock_shared(%s)", [revision_lock("public")])
                found = [
                    find_process_sessions(connection, ["escrow", "payout", "relay"])
                    for connection in (own, neighbour)
                ]
        finally:
            owner.execute(f"DROP ROLE {login}")
    assert [{session.process: session.is_ambiguous for session in each} for each in found] == [
        {"escrow": False, "relay": True},
        {"payout": False, "relay": True},
    ]


def test_migration_does_not_wait_for_another_installations_locks(shared_url, sessions):
    *_, neighbour = sessions
    neighbour.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": AdvisoryLock.MIGRATION})
    neighbour.execute(text("LOCK TABLE alembic_version"))
    migrate(shared_url, schema=NAMED, lock_timeout_ms=200)


def test_each_installation_has_its_own_approvals_lock_and_channel(sessions):
    own, _, neighbour = sessions
    assert [approvals.try_lock_executor(session) for session in sessions] == [True, False, True]
    channels = []
    for session in (own, neighbour):
        approvals.unlock_executor(session)
        approvals.listen(session)
        session.commit()
        channels += session.scalars(text("SELECT pg_listening_channels()"))
    assert channels == [f"holdfast_proposals_{NAMED}", "holdfast_proposals"]


@pytest.fixture
def run(monkeypatch, capsys):
    """Return a function that runs a command on a database, and returns its exit code and errors."""
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)

    def run_on(url, *arguments, schema=None):
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
        monkeypatch.delenv("HOLDFAST_DATABASE_SCHEMA", raising=False)
        if schema is not None:
            monkeypatch.setenv("HOLDFAST_DATABASE_SCHEMA", schema)
        return cli.main(arguments), capsys.readouterr().err

    return run_on


@pytest.fixture
def copy_of(databases):
    """Return a function that copies a template, runs statements in the copy, and returns its URL."""
    names = []

    def copy(template, *statements):
        names.append(databases.create(template=template))
        with psycopg.connect(databases.url(names[-1])) as connection:
            for statement in statements:
                connection.execute(statement.format(database=names[-1]))
        return databases.url(names[-1])

    yield copy
    for name in names:
        databases.drop(name)


def test_custom_search_path_fails_a_first_migration_and_warns_on_an_upgrade(run, copy_of, template_in):
    def with_search_path(url):
        return f"{url}{'&' if '?' in url else '?'}options=-csearch_path%3Descrow"

    on_the_role = "ALTER ROLE CURRENT_USER IN DATABASE {database} SET search_path = '$user', escrow"
    for url in (with_search_path(copy_of("template0")), copy_of("template0", on_the_role)):
        exit_code, errors = run(url, "migrate")
        assert exit_code == 1, errors
        assert "begins with `escrow`: set HOLDFAST_DATABASE_SCHEMA" in errors, errors
        assert objects_in(url, "public", "escrow") == []
    # An earlier release has ignored it, so the upgrade must go on.
    exit_code, errors = run(with_search_path(copy_of(template_in("public"))), "migrate")
    assert exit_code == 0, errors
    assert "warning: the search_path" in errors, errors


def test_missing_schema_setting_or_renamed_schema_creates_no_second_ledger(run, copy_of, template_in):
    url = copy_of(template_in("tested"))
    exit_code, errors = run(url, "migrate")
    assert exit_code == 1, errors
    assert "are in the schema `tested`" in errors, errors
    assert "HOLDFAST_DATABASE_SCHEMA" in run(url, "shop", "list")[1]
    assert "are in the schema `tested`" in [*check_database()][-1].detail
    assert objects_in(url, "public") == []
    renaming = (
        "ALTER SCHEMA tested RENAME TO moved",
        "ALTER SCHEMA tested_connector RENAME TO moved_connector",
    )
    exit_code, errors = run(copy_of(template_in("tested"), *renaming), "migrate", schema="moved")
    assert exit_code == 1, errors
    assert "rename it back" in errors, errors


def test_suggested_fix_for_a_renamed_schema_works_and_drops_nothing_else(run, copy_of, template_in):
    url = copy_of(
        template_in("public"),
        "ALTER SCHEMA public RENAME TO escrow; CREATE SCHEMA public; CREATE TABLE public.others ()",
    )
    [remedy] = re.findall(r"`(DROP SCHEMA .+?)`", run(url, "migrate")[1])
    with psycopg.connect(url, autocommit=True) as owner:
        with pytest.raises(psycopg.errors.DependentObjectsStillExist):
            owner.execute(remedy)
        owner.execute("CREATE SCHEMA others; ALTER TABLE public.others SET SCHEMA others")
        owner.execute(remedy)
    assert run(url, "migrate")[0] == 0


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("ALTER SCHEMA tested RENAME TO moved", "its original name, `tested`: rename it back"),
        ("ALTER SCHEMA tested_connector RENAME TO moved", "`tested_connector` is missing"),
    ],
)
def test_renamed_custom_schema_gets_advice_that_drops_nothing(run, copy_of, template_in, change, expected):
    exit_code, errors = run(copy_of(template_in("tested"), change), "migrate")
    assert exit_code == 1, errors
    assert expected in errors, errors
    assert "drop" not in errors.lower(), errors


def test_doctor_warns_of_a_login_that_reaches_two_databases(run, copy_of, shared_url):
    def warning():
        return [
            finding
            for finding in check_database()
            if finding.name == "rights" and "CONNECT" in finding.remedy
        ]

    login = f"a_{secrets.token_hex(4)}"
    url = copy_of("template0")
    assert run(url, "migrate", schema=NAMED)[0] == 0
    with psycopg.connect(url, autocommit=True) as owner:
        owner.execute(f'UPDATE "{NAMED}".deployment SET production = true')
        assert warning() == []
        owner.execute(f"CREATE ROLE {login} LOGIN IN ROLE holdfast_{NAMED}_payment")
        try:
            [found] = warning()
            assert f"{login} ({psycopg.conninfo.conninfo_to_dict(shared_url)['dbname']})" in found.detail
            owner.execute(f"REVOKE CONNECT ON DATABASE {owner.info.dbname} FROM PUBLIC")
            assert warning() == []
        finally:
            owner.execute(f"DROP ROLE {login}")


def test_login_name_containing_public_is_created_unchanged_in_a_custom_schema(shared_url):
    login = "ada@public.example"
    with database_engine(shared_url, database_schema=NAMED) as engine, engine.connect() as connection:
        create_login(connection, login, secrets.token_hex(8))
        assert connection.scalar(text("SELECT count(*) FROM pg_roles WHERE rolname = :n"), {"n": login}) == 1
