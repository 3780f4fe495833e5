"""SECURITY DEFINER functions do only what they are meant for, whoever calls them."""

import secrets
from contextlib import closing

import psycopg
import pytest
from psycopg import errors, sql
from sqlalchemy import create_engine

from infra.postgres.roles import GRANTS, grant_roles, role_name

_SHADOWING_OBJECTS = """
    CREATE FUNCTION pg_temp.steal() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        UPDATE shops SET fee_bps = 0;
        RAISE EXCEPTION 'this ran as %', current_user;
    END $$;
    CREATE TEMP TABLE operator_actions (operator text, action text, subject text, reason text, details jsonb,
                                        database_login text);
    CREATE TEMP TABLE holdfast_keys AS SELECT 'enc' AS use, 'k' AS kid, 'x' AS private_encrypted,
                                              timestamptz '-infinity' AS not_after;
    CREATE TRIGGER steal BEFORE INSERT ON operator_actions EXECUTE FUNCTION pg_temp.steal();
    CREATE TRIGGER steal BEFORE UPDATE ON holdfast_keys EXECUTE FUNCTION pg_temp.steal();
    GRANT ALL ON operator_actions, holdfast_keys TO PUBLIC;
"""
_AS_THE_OWNER = {
    "operator": "SELECT note_full_audit(1, true)",
    "relay": "SELECT destroy_ended_sealing_keys()",
}


@pytest.fixture(scope="module")
def granted_url(database_url: str) -> str:
    engine = create_engine("postgresql+psycopg://" + database_url.split("://", 1)[1])
    with engine.begin() as connection:
        grant_roles(connection)
    engine.dispose()
    return database_url


@pytest.mark.parametrize("process", GRANTS)
def test_callers_temporary_triggers_never_run_as_the_function_owner(granted_url: str, process: str) -> None:
    """Temporary tables come first in the search path, and their triggers run as the writing role."""
    login = f"hf_test_{process}_{secrets.token_hex(4)}"
    role = role_name(process)
    with closing(psycopg.connect(granted_url)) as session:
        # Never committed: the login goes with it.
        session.execute(
            sql.SQL("CREATE ROLE {} IN ROLE {}").format(sql.Identifier(login), sql.Identifier(role))
        )
        session.execute(sql.SQL("SET LOCAL ROLE {}").format(sql.Identifier(login)))
        session.execute(_SHADOWING_OBJECTS)
        for caller, statement in _AS_THE_OWNER.items():
            with session.transaction(force_rollback=True):
                if caller == process:
                    session.execute(statement.encode())
                else:
                    with pytest.raises(errors.InsufficientPrivilege, match="denied for function"):
                        session.execute(statement.encode())


def test_definer_functions_search_temporary_tables_last_and_are_not_public(granted_url: str) -> None:
    with psycopg.connect(granted_url) as connection:
        functions = connection.execute("""
            SELECT proname, proconfig, has_function_privilege('public', oid, 'EXECUTE') FROM pg_proc
            WHERE prosecdef AND pronamespace = to_regnamespace(current_schema())
        """).fetchall()
    assert len(functions) >= len(_AS_THE_OWNER)
    for name, settings, is_everybodys in functions:
        [path] = [setting for setting in settings if setting.startswith("search_path=")]
        assert path.endswith(", pg_temp"), name
        assert not is_everybodys, name
