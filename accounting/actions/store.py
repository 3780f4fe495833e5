"""SQL that every command shares: the action log, its preconditions, and the guarded database functions."""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final

from psycopg import Error as PostgresError
from sqlalchemy import Connection, Executable, Table, exists, func, select
from sqlalchemy.exc import DBAPIError

from accounting.errors import CommandFailed
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import banks, operator_actions, shops

# The SQLSTATE that the guarded functions raise to refuse; the message is meant for the operator.
REFUSED: Final = "HF001"


@dataclass(frozen=True, slots=True)
class Action:
    """
    An entry of the operator action log.

    `action` is in the past tense and `subject` is its target; `details` must hold no secret.
    """

    operator: str
    action: str
    subject: str
    why: str = ""
    details: Mapping[str, object] = field(default_factory=dict)


def record_actions(
    connection: Connection,
    actions: Sequence[Action],
    *,
    login: str | None = None,
    proposal_id: int | None = None,
) -> None:
    """Log actions in the transaction of their change, with the operator's login; default: the session's."""
    login = login or find_session_login(connection)
    rows = [
        {
            "operator": action.operator,
            "action": action.action,
            "subject": action.subject,
            "reason": action.why,
            "details": json.dumps(dict(action.details), default=str),
            "database_login": login,
            "proposal_id": proposal_id,
        }
        for action in actions
    ]
    insert_rows(connection, operator_actions, rows)


def find_session_login(connection: Connection) -> str:
    """Return the login that the database has authenticated."""
    return str(connection.execute(select(func.session_user())).scalar_one())


@dataclass(frozen=True, slots=True)
class LoggedAction:
    """An action in the log, as `holdfast actions list --json` prints it."""

    action_id: int
    acted_at: datetime
    operator: str
    database_login: str | None
    proposal_id: int | None
    action: str
    subject: str
    reason: str
    details: Mapping[str, Any]


_LOGGED: Final = operator_actions.c[
    "action_id", "acted_at", "operator", "database_login", "proposal_id",
    "action", "subject", "reason", "details",
]  # fmt: skip


def find_actions(
    connection: Connection,
    *,
    operator: str | None = None,
    action: str | None = None,
    subject: str | None = None,
    since: datetime | None = None,
    limit: int,
) -> list[LoggedAction]:
    """Return actions, the latest first; None leaves a filter out."""
    log = operator_actions.c
    query = select(*_LOGGED)
    for column, value in ((log.operator, operator), (log.action, action), (log.subject, subject)):
        if value is not None:
            query = query.where(column == value)
    if since is not None:
        query = query.where(log.acted_at >= since)
    rows = connection.execute(query.order_by(log.action_id.desc()).limit(limit))
    return [LoggedAction(**row._asdict()) for row in rows]


def find_later_actions(
    connection: Connection, subject: str, actions: Collection[str], *, since: datetime
) -> list[LoggedAction]:
    """Return these actions on a subject after a time, oldest first."""
    log = operator_actions.c
    query = select(*_LOGGED).where(log.subject == subject, log.action.in_(actions), log.acted_at > since)
    return [LoggedAction(**row._asdict()) for row in connection.execute(query.order_by(log.action_id))]


def select_equal(table: Table, values: Mapping[str, object]) -> Executable:
    """Select the rows whose columns have these values, in the order of the primary key."""
    return select(table).filter_by(**values).order_by(*table.primary_key)


def is_registered(connection: Connection, kind: str, sender_id: str) -> bool:
    """Return whether a shop or a bank exists."""
    column = shops.c.shop_id if kind == "shop" else banks.c.bank_id
    return bool(connection.execute(select(exists().where(column == sender_id))).scalar_one())


def call(connection: Connection, function: Executable, values: Mapping[str, object] | None = None) -> Any:  # noqa: ANN401
    """
    Call a database function that checks the operator's login and writes on their behalf; return its result.

    Raises:
        CommandFailed: the function refuses.
    """
    try:
        return connection.execute(function, values).scalar_one()
    except DBAPIError as error:
        cause = error.orig
        if isinstance(cause, PostgresError) and cause.sqlstate == REFUSED:
            raise CommandFailed(cause.diag.message_primary or str(cause)) from None
        raise


def is_agreed_sql(command: str, **about: str) -> str:
    """
    SQL for whether somebody agrees to a `SecondCall` command's draft; see `Context.first_approver`.

    `command` is SQL for the maker's command name, and `about` for the value of each identifying option.
    """
    same = " AND ".join(f"agreed.content ->> '{option}' = {value}" for option, value in about.items())
    return f"""EXISTS (
        SELECT FROM proposals AS agreed
        JOIN operators AS author ON (author.name, author.login) = (agreed.proposed_by, agreed.proposed_login)
        WHERE agreed.state IN ('proposed', 'approved') AND agreed.expires_at > statement_timestamp()
          AND author.removed_at IS NULL AND agreed.command = {command} AND {same})"""
