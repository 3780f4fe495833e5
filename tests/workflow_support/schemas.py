"""
The database schema that each test runs in, so that one run covers `public` and a schema of another name.

HOLDFAST_DATABASE_SCHEMA chooses that other name. It is set anew before each test.
"""

import os
from pathlib import Path

from sqlalchemy import NullPool, create_engine

from holdfast.sandbox.postgres import PrivatePostgres
from infra.postgres.migrate import migrate
from infra.postgres.namespace import translate
from infra.postgres.roles import GRANTS, grant_roles, role_name
from infra.postgres.session import connection_arguments, prepare_sessions
from infra.settings import PUBLIC_SCHEMA, read_schema

VARIABLE = "HOLDFAST_DATABASE_SCHEMA"
OF_THIS_RUN = os.environ.get(VARIABLE) or "tested"
# For the tests' own plain connections. Holdfast's sessions set their search path themselves.
SEARCH_PATH = f'"{OF_THIS_RUN}",public'

_TESTS = Path(__file__).parent.parent
_IN_OTHER_SCHEMA = ("crash", "integration", "recovery", "workflow")
# Earlier releases know only `public`, and the sandbox and the pages of the docs use it.
_IN_PUBLIC = (
    "integration/changing",
    "integration/holdfast/deploy",
    "integration/docs",
    "integration/holdfast/sandbox",
)


def choose_for(test_file: Path) -> None:
    """Set or remove the variable for the tests of a file."""

    def is_in(places: tuple[str, ...]) -> bool:
        return any(test_file.is_relative_to(_TESTS / place) for place in places)

    if is_in(_IN_OTHER_SCHEMA) and not is_in(_IN_PUBLIC):
        os.environ[VARIABLE] = OF_THIS_RUN
    else:
        os.environ.pop(VARIABLE, None)


def migrate_and_grant(database_url: str, schema: str) -> None:
    """Give an empty database the newest schema, and the roles their privileges in it."""
    migrate(database_url, schema=schema)
    arguments = connection_arguments(database_url, "tests")
    engine = create_engine("postgresql+psycopg://", connect_args=arguments, poolclass=NullPool)
    prepare_sessions(engine, {}, schema=schema)
    with engine.begin() as connection:
        grant_roles(connection)
        # Fixtures backdate holds as the owner. The workers' column privileges still protect these terms.
        connection.exec_driver_sql("DROP TRIGGER holds_terms ON holds")
        # Only a superuser can take a role without being its member.
        if connection.exec_driver_sql("SHOW is_superuser").scalar_one() == "off":
            roles = ", ".join(role_name(process, schema) for process in GRANTS)
            connection.exec_driver_sql(f"GRANT {roles} TO CURRENT_USER")


def give_private_servers_the_search_path() -> None:
    """Start every PostgreSQL of this process with `SEARCH_PATH` as its default."""
    describe = PrivatePostgres.__init__

    def describe_with_search_path(server, folder, *, settings=None):
        describe(server, folder, settings={"search_path": SEARCH_PATH, **(settings or {})})

    PrivatePostgres.__init__ = describe_with_search_path


def schema_variable() -> dict[str, str]:
    """Return what an environment that is built from nothing needs to reach this test's schema."""
    return {} if read_schema() == PUBLIC_SCHEMA else {VARIABLE: read_schema()}


def group_roles() -> dict[str, str]:
    """Return this test's group roles by process, to fill in statements that are written at import."""
    return {process: role_name(process) for process in GRANTS}


def in_schema(statement: str) -> str:
    """Translate SQL that names `public` or `connector`, for a plain connection."""
    return translate(statement, read_schema())
