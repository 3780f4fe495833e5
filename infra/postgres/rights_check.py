"""Check that roles and logins have exactly the privileges that `infra.postgres.roles` defines."""

from sqlalchemy import Connection, text

from infra.postgres.namespace import schema_of
from infra.postgres.roles import GRANTS, LETTERS, by_column, rights_of, role_name


def find_missing_rights(connection: Connection) -> list[str]:
    """Return the privileges that group roles lack, as `holdfast_escrow: INSERT on holds`."""
    wanted = [
        (role_name(process, schema_of(connection)), table, LETTERS[letter], column)
        for process in GRANTS
        for table, letters in rights_of(process).items()
        for letter, columns in letters.items()
        for column in (columns or by_column(table, letter) or ("",))
    ]
    roles, tables, rights, columns = zip(*wanted, strict=True)
    return list(
        connection.execute(
            # A missing group role is taken as deliberate: logins then have their own rights.
            text("""
                SELECT DISTINCT g.role || ': ' || g.wanted || ' on ' || g.name
                FROM unnest(CAST(:roles AS text[]), CAST(:tables AS text[]), CAST(:rights AS text[]),
                            CAST(:columns AS text[])) AS g (role, name, wanted, part)
                WHERE CASE
                    WHEN to_regrole(g.role) IS NOT NULL AND to_regclass(g.name) IS NOT NULL
                    THEN NOT CASE g.part
                        WHEN '' THEN has_table_privilege(g.role, g.name, g.wanted)
                        ELSE has_column_privilege(g.role, g.name, g.part, g.wanted) END END
                ORDER BY 1
            """),
            {"roles": list(roles), "tables": list(tables), "rights": list(rights), "columns": list(columns)},
        ).scalars()
    )


def may_everybody_create(connection: Connection) -> bool:
    """
    Whether any login may create objects in Holdfast's schema, the default up to PostgreSQL 14.

    A server upgrade keeps that right. Any session, even the owner's, could then resolve such an object in
    place of Holdfast's.
    """
    return bool(
        connection.execute(
            text("SELECT has_schema_privilege('public', current_schema(), 'CREATE')")
        ).scalar_one()
    )


def find_foreign_logins(connection: Connection) -> list[str]:
    """
    Return the logins that can use this installation's group roles both here and in another database.

    Roles belong to the whole server, so installations whose schemas have the same name share them. Only the
    CONNECT privilege then keeps one's logins out of the other's tables.
    """
    return list(
        connection.execute(
            text("""
                SELECT DISTINCT login.rolname || ' (' || other.datname || ')'
                FROM pg_roles AS own
                JOIN pg_database AS other ON other.datname <> current_database() AND other.datallowconn
                 AND other.oid IN (SELECT dbid FROM pg_shdepend WHERE refobjid = own.oid AND deptype = 'a')
                JOIN pg_roles AS login ON login.rolcanlogin AND NOT login.rolsuper
                 AND pg_has_role(login.oid, own.oid, 'USAGE')
                WHERE own.rolname = ANY(CAST(:roles AS name[]))
                  AND has_database_privilege(login.oid, current_database(), 'CONNECT')
                  AND has_database_privilege(login.oid, other.oid, 'CONNECT')
                ORDER BY 1
            """),
            {"roles": [role_name(process, schema_of(connection)) for process in GRANTS]},
        ).scalars()
    )


def find_surplus_rights(connection: Connection, process: str) -> list[str]:
    """Return the privileges that this session's user has beyond a process's role."""
    superuser, owner = connection.execute(
        text("""
            SELECT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user),
                   pg_has_role(session_user, relowner, 'MEMBER')
            FROM pg_class WHERE oid = 'postings'::regclass
        """)
    ).one()
    if superuser or owner:
        return ["it is a superuser" if superuser else "it owns the tables"]
    role_rights = rights_of(process)
    return list(
        connection.execute(
            text("""
                SELECT wanted || ' on ' || relname
                FROM pg_class, unnest(ARRAY['INSERT', 'UPDATE', 'DELETE', 'TRUNCATE']) AS wanted
                WHERE relnamespace = to_regnamespace(quote_ident(current_schema())) AND relkind = 'r'
                  AND has_table_privilege(session_user, pg_class.oid, wanted)
                  AND NOT (wanted || ' on ' || relname = ANY(CAST(:own AS text[])))
                ORDER BY 1
            """),
            {
                "own": [
                    f"{LETTERS[letter]} on {table}"
                    for table, letters in role_rights.items()
                    for letter, columns in letters.items()
                    if columns is None
                ]
            },
        ).scalars()
    )
