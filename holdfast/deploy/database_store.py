"""The administrator's SQL for `holdfast init`: the database, group roles, logins and their memberships."""

from collections.abc import Mapping
from dataclasses import dataclass

from psycopg import sql
from sqlalchemy import Connection, select, text

from infra.postgres.namespace import VERBATIM, connector_schema, find_asked_schema, schema_of
from infra.postgres.roles import role_statements
from infra.postgres.tables import shops
from infra.settings import PUBLIC_SCHEMA
from ledger.ids import ShopId


@dataclass(frozen=True, slots=True)
class Role:
    """A role on the server, as the administrator sees it."""

    can_log_in: bool
    can_manage_roles: bool
    member_of: frozenset[str]
    is_grantable: bool
    """Whether the administrator may add members. From PostgreSQL 16 on, CREATEROLE alone is not enough."""


@dataclass(frozen=True, slots=True)
class Server:
    """The PostgreSQL server's existing roles, database and schema, and what the administrator may do."""

    administrator: str
    roles: Mapping[str, Role]
    may_create_database: bool
    has_database: bool
    has_schema: bool
    may_grant_create: bool
    is_unused: bool
    """Whether the database is missing, or has no tables and is not the server's default one."""
    asked_schema: str | None
    """Where the search path of the administrator's URL or role points."""


def read_server(connection: Connection, database: str) -> Server:
    """Read the server's state. The session is in `database` if that exists, and otherwise in any other."""
    roles = connection.execute(
        text("""
            SELECT rolname, rolcanlogin, rolsuper OR rolcreaterole AS manages,
                   ARRAY(SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = r.oid)
                       AS member_of,
                   current_setting('server_version_num')::int < 160000
                       OR pg_has_role(r.oid, 'USAGE WITH ADMIN OPTION') AS grantable
            FROM pg_roles AS r
        """)
    )
    by_name = {
        row.rolname: Role(row.rolcanlogin, row.manages, frozenset(row.member_of), row.grantable)
        for row in roles
    }
    schema = schema_of(connection)
    found = connection.execute(
        text("""
            SELECT rolname, rolsuper OR rolcreatedb AS creates, current_database() = :database AS is_there,
                   EXISTS (SELECT FROM pg_tables
                           WHERE schemaname = :schema AND tablename = 'alembic_version') AS has_schema,
                   has_database_privilege(current_database(), 'CREATE WITH GRANT OPTION')
                       AND NOT EXISTS (
                           SELECT FROM pg_namespace WHERE nspname IN (:schema, :connector)
                           AND NOT has_schema_privilege(oid, 'CREATE WITH GRANT OPTION')) AS grants,
                   current_database() <> 'postgres' AND NOT EXISTS (
                       SELECT FROM pg_tables
                       WHERE schemaname NOT IN ('pg_catalog', 'information_schema')) AS is_unused
            FROM pg_roles WHERE rolname = current_user
        """),
        {"database": database, "schema": schema, "connector": connector_schema(schema)},
    ).one()
    return Server(
        administrator=found.rolname,
        roles=by_name,
        may_create_database=found.creates,
        has_database=found.is_there,
        has_schema=found.is_there and found.has_schema,
        may_grant_create=found.grants or not found.is_there,
        is_unused=found.is_unused or not found.is_there,
        asked_schema=find_asked_schema(connection),
    )


def has_database(connection: Connection, database: str) -> bool:
    found = text("SELECT EXISTS (SELECT FROM pg_database WHERE datname = :name)")
    return bool(connection.scalar(found, {"name": database}))


def create_database(connection: Connection, database: str) -> None:
    """Create the database, on a connection in autocommit mode."""
    _execute(connection, "CREATE DATABASE {} ENCODING 'UTF8' TEMPLATE template0", database)


def restrict_connecting(connection: Connection, database: str) -> None:
    """Revoke CONNECT from PUBLIC, since another database's logins may be in the same group roles."""
    _execute(connection, "REVOKE CONNECT ON DATABASE {} FROM PUBLIC", database)


def create_group_roles(connection: Connection) -> None:
    """Create the group roles that are missing."""
    for statement in role_statements(schema_of(connection)):
        connection.execute(text(statement))


def create_login(connection: Connection, login: str, verifier: str) -> None:
    """Create a login. Given a verifier instead of a password, the server and its log never see that."""
    _execute(connection, "CREATE ROLE {} LOGIN PASSWORD {password}", login, password=sql.Literal(verifier))


def allow_connecting(connection: Connection, database: str, login: str) -> None:
    _execute(connection, "GRANT CONNECT ON DATABASE {} TO {}", database, login)


def add_member(connection: Connection, group_role: str, login: str) -> None:
    _execute(connection, "GRANT {} TO {}", group_role, login)


def allow_migrations(connection: Connection, database: str, owner: str) -> None:
    """Let a login create Holdfast's schemas and tables, and grant their use to the group roles."""
    schema = schema_of(connection)
    if schema == PUBLIC_SCHEMA:
        _execute(connection, "GRANT ALL ON DATABASE {} TO {}", database, owner)
        _execute(connection, "GRANT ALL ON SCHEMA public TO {} WITH GRANT OPTION", owner)
        return
    # The owner gets no right to create schemas, so it cannot occupy the name of another installation.
    _execute(connection, "GRANT TEMPORARY ON DATABASE {} TO {}", database, owner)
    for name in (schema, connector_schema(schema)):
        _execute(connection, "CREATE SCHEMA IF NOT EXISTS {}", name)
        _execute(connection, "GRANT ALL ON SCHEMA {} TO {} WITH GRANT OPTION", name, owner)


def has_relation(connection: Connection, name: str) -> bool:
    """Whether a table or view exists; an older or half-migrated schema lacks some."""
    return bool(connection.scalar(text("SELECT to_regclass(:name) IS NOT NULL"), {"name": name}))


def has_connector_run(connection: Connection) -> bool:
    """Whether a bank connector has used this database, so that rows may be encrypted under its key."""
    return has_relation(connection, f"{connector_schema(schema_of(connection))}.journal") and bool(
        connection.scalar(text("SELECT EXISTS (SELECT FROM connector.journal)"))
    )


def find_shop_ids(connection: Connection) -> list[ShopId]:
    return list(connection.scalars(select(shops.c.shop_id).order_by(shops.c.shop_id)))


def _execute(connection: Connection, template: str, *names: str, **values: sql.Literal) -> None:
    statement = sql.SQL(template).format(*map(sql.Identifier, names), **values)
    connection.exec_driver_sql(
        statement.as_string(), execution_options={"no_parameters": True, VERBATIM: True}
    )
