"""What PostgreSQL and the register of operators know about the session's own login."""

from dataclasses import dataclass

from sqlalchemy import Connection, text

from infra.postgres.namespace import schema_of
from infra.postgres.roles import GRANTS, role_name


@dataclass(frozen=True, slots=True)
class SessionLogin:
    """The session's login. `name` is None, and `roles` empty, unless it is a registered operator."""

    login: str
    name: str | None
    roles: list[str]
    # PostgreSQL would still admit it; disabling a login does not end its sessions.
    may_log_in: bool
    is_superuser: bool
    is_owner: bool
    is_worker: bool
    is_production: bool


def read_session_login(connection: Connection) -> SessionLogin:
    """Describe the login of this connection; membership of a role counts like being that role."""
    row = connection.execute(
        text("""
            SELECT session_user AS login, o.name, coalesce(o.roles, '{}') AS roles,
                   me.rolcanlogin AND coalesce(me.rolvaliduntil > statement_timestamp(), true) AS may_log_in,
                   EXISTS (SELECT FROM pg_roles AS r
                           WHERE r.rolsuper AND pg_has_role(me.oid, r.oid, 'MEMBER')) AS is_superuser,
                   (SELECT pg_has_role(me.oid, relowner, 'MEMBER') FROM pg_class
                    WHERE oid = CAST('operators' AS regclass)) AS is_owner,
                   EXISTS (SELECT FROM pg_roles AS r WHERE r.rolname = ANY(CAST(:workers AS name[]))
                           AND pg_has_role(me.oid, r.oid, 'MEMBER')) AS is_worker,
                   coalesce(d.production, false) AS is_production
            FROM pg_roles AS me
            LEFT JOIN operators AS o ON o.login = me.rolname AND o.removed_at IS NULL
            LEFT JOIN deployment AS d ON true
            WHERE me.rolname = session_user
        """),
        {
            "workers": [
                role_name(process, schema_of(connection))
                for process in GRANTS
                if process not in {"operator", "viewer"}
            ]
        },
    ).mappings()
    return SessionLogin(**row.one())
