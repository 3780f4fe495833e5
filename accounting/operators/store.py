"""SQL for operators: their logins, roles and registration dates."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.actions.store import Action, call, find_session_login, record_actions
from accounting.journal.safeguard_log import MIGRATED, has_changed_safeguards
from infra.postgres import deployment
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.arrays import text_array
from ledger.names import person

# The reason logged when a private installation registers an account automatically, alongside the connector.
BY_FIRST_STATEMENT: Final = "by its first statement"


def lock_operators(connection: Connection) -> None:
    """Serialise operator registrations, removals and the execution of requests."""
    connection.execute(
        text("SELECT pg_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.OPERATORS)}
    )


@dataclass(frozen=True, slots=True)
class RegisteredOperator:
    name: str
    login: str
    roles: list[str]


def find_operator(connection: Connection, name: str, login: str) -> RegisteredOperator | None:
    """Return the operator who has this name or this login."""
    row = connection.execute(
        text("""
            SELECT name AS operator, login, roles FROM operators
            WHERE removed_at IS NULL AND (person = :person OR login = :login)
            ORDER BY person = :person DESC LIMIT 1
        """),
        {"person": person(name), "login": login},
    ).one_or_none()
    return None if row is None else RegisteredOperator(name=row.operator, login=row.login, roles=row.roles)


def may_register_alone(connection: Connection) -> bool:
    """Return whether fewer than two operators exist and the session's user owns the tables."""
    return bool(
        connection.execute(
            text("""
                SELECT pg_has_role(session_user, relowner, 'USAGE')
                   AND (SELECT count(*) FROM operators WHERE removed_at IS NULL) < 2
                FROM pg_class WHERE oid = 'operators'::regclass
            """)
        ).scalar_one()
    )


def is_owner(connection: Connection, login: str) -> bool:
    """Return whether a login has the privileges of the tables' owner, as a superuser also does."""
    return bool(
        connection.execute(
            text("""
                SELECT EXISTS (
                    SELECT FROM pg_roles AS r, pg_class AS c
                    WHERE r.rolname = :login AND c.oid = 'operators'::regclass
                      AND pg_has_role(r.oid, c.relowner, 'USAGE'))
            """),
            {"login": login},
        ).scalar_one()
    )


def is_login(connection: Connection, login: str) -> bool:
    return bool(
        connection.execute(
            text("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = :login AND rolcanlogin)"),
            {"login": login},
        ).scalar_one()
    )


def may_connect(connection: Connection, login: str) -> bool:
    allowed = text("SELECT has_database_privilege(CAST(:login AS name), current_database(), 'CONNECT')")
    return bool(connection.scalar(allowed, {"login": login}))


def insert_operator(connection: Connection, name: str, login: str, roles: Sequence[str], *, by: str) -> None:
    """Register an operator; the second operator ends single-operator mode."""
    connection.execute(
        text("""
            INSERT INTO operators (name, person, login, roles, added_by)
            VALUES (:name, :person, :login, CAST(:roles AS text[]), :by)
        """),
        {"name": name, "person": person(name), "login": login, "roles": text_array(roles), "by": by},
    )
    if count_operators(connection) > 1:
        deployment.end_single_operator_mode(connection)


def remove_operator(connection: Connection, name: str, *, why: str) -> bool:
    """Remove an operator with an administrator's own login; False if there is none of that name."""
    return bool(call(connection, text("SELECT remove_operator(:name, :why)"), {"name": name, "why": why}))


def has_any_approval(connection: Connection) -> bool:
    """Return whether one operator has ever approved another's proposal."""
    return bool(
        connection.scalar(
            text("""
                SELECT EXISTS (SELECT FROM proposals
                               WHERE state IN ('approved', 'done') AND decided_login IS NOT NULL)
            """)
        )
    )


def record_set_up(connection: Connection) -> None:
    """Log an operator action if this setup transaction changed an audited control, as the audit requires."""
    if has_changed_safeguards(connection):
        record_actions(connection, [Action(find_session_login(connection), MIGRATED, "the database")])


def end_operator(connection: Connection, login: str, *, by: str) -> None:
    """Mark a login's operator as removed."""
    connection.execute(
        text("""
            UPDATE operators SET removed_at = clock_timestamp(), removed_by = :by
            WHERE login = :login AND removed_at IS NULL
        """),
        {"login": login, "by": by},
    )


def find_weak_points(connection: Connection) -> list[str]:
    """Return the audit's notices: gaps in dual control, and accounts that no owner has confirmed."""
    rows = connection.execute(
        text("""
            SELECT 'dual control is off: one operator works alone' AS said FROM deployment
            WHERE one_operator
            UNION ALL
            SELECT subject || ' was registered by ' || database_login || ' alone, at '
                       || date_trunc('second', acted_at)
            FROM operator_actions JOIN deployment ON acted_at >= proven_since
            WHERE action = 'operator_added' AND proposal_id IS NULL
            UNION ALL
            SELECT 'account ' || (details ->> 'account') || ' of bank ' || subject
                       || ' was registered automatically by its first statement'
            FROM operator_actions WHERE action = 'bank_account_added' AND reason = :by_first_statement
            UNION ALL
            SELECT 'operators registered account ' || (details ->> 'account') || ' for seller ' || subject
                       || ' in action ' || action_id || ', at ' || date_trunc('second', acted_at)
            FROM operator_actions WHERE action = 'seller_destination_added'
        """),
        {"by_first_statement": BY_FIRST_STATEMENT},
    )
    return [str(row.said) for row in rows]


def count_operators(connection: Connection) -> int:
    """Return the number of active operators."""
    return int(
        connection.execute(text("SELECT count(*) FROM operators WHERE removed_at IS NULL")).scalar_one()
    )


def register_this_login(connection: Connection) -> None:
    """Register the session's login, which created this database, as an operator with every role."""
    login = find_session_login(connection)
    insert_operator(connection, login, login, ["admin", "finance", "support"], by=login)


@dataclass(frozen=True, slots=True)
class ListedOperator:
    """An operator, as `holdfast operator list --json` prints it."""

    operator: str
    login: str
    roles: list[str]
    added_at: datetime
    added_by: str
    removed_at: datetime | None
    removed_by: str | None


def find_operators(connection: Connection, *, standing_only: bool) -> list[ListedOperator]:
    """Return the active operators, or also the removed ones, in order of registration."""
    return [
        ListedOperator(**row._asdict())
        for row in connection.execute(
            text("""
                SELECT name AS operator, login, roles, added_at, added_by, removed_at, removed_by
                FROM operators WHERE removed_at IS NULL OR NOT :standing_only ORDER BY operator_id
            """),
            {"standing_only": standing_only},
        )
    ]
