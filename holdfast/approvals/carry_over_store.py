"""
Gives an open proposal to each first approval that was recorded only in its subject's table.

Those are the approvals given before operators were identified by login, and those of releases up to 0.3.1,
which counted them even after their proposal had expired or was refused. A rejected one is not carried over.
"""

import json
from collections.abc import Iterator
from typing import Any, Final

from sqlalchemy import Connection, Row, text

from accounting.amounts import money
from holdfast.approvals.catalogue import all_commands
from holdfast.approvals.store import topic_of
from infra.postgres.names import is_same_person

_EXPIRES_AT: Final = (
    "greatest(clock_timestamp(), CAST(:not_before AS timestamptz)) + make_interval(secs => :seconds)"
)


def carry_over_first_approvals(connection: Connection, drafts_sql: str, *, seconds: int) -> None:
    """Carry each row of `drafts_sql` over once, as the database owner; its proposal lasts `seconds`."""
    for draft in _find_drafts(connection, drafts_sql):
        policy = all_commands()[draft.command].policy
        if (call := policy.second_call) is None:
            raise TypeError(f"`{policy.name}` leaves no draft")
        values = {
            "command": draft.command,
            "topic": topic_of(call, draft.content),
            "not_before": draft.not_before,
            "seconds": seconds,
        }
        latest = _lock_latest(connection, draft)
        if latest is None and draft.is_before_logins and draft.login is not None:
            _insert(
                connection, draft, values | {"roles": [*map(str, policy.area.value)]}, call.maker_action.name
            )
        elif latest is not None and latest.topic != values["topic"] and latest.is_pending:
            # The new form of the topic marks it as carried over.
            connection.execute(
                text(f"""
                    UPDATE proposals
                    SET state = 'proposed', topic = :topic, expires_at = greatest(expires_at, {_EXPIRES_AT}),
                        decided_by = NULL, decided_login = NULL, decided_why = NULL, decided_at = NULL,
                        carried_out_at = NULL, exit_code = NULL, complained = NULL
                    WHERE proposal_id = :id
                """),
                values | {"id": latest.proposal_id},
            )


def _find_drafts(connection: Connection, drafts_sql: str) -> Iterator[Row[Any]]:
    """Yield the drafts with their authors' logins, the latest first."""
    yield from connection.execute(
        text(f"""
            SELECT draft.*, draft.proposed_at < proven_since AS is_before_logins, o.name, o.login
            FROM ({drafts_sql}) AS draft
            CROSS JOIN deployment
            LEFT JOIN operators AS o
                ON o.removed_at IS NULL AND {is_same_person("o.name", "draft.proposed_by")}
            ORDER BY draft.proposed_at DESC
        """)
    ).all()


def _lock_latest(connection: Connection, draft: Row[Any]) -> Row[Any] | None:
    """Lock a draft's latest proposal; it is pending unless it was rejected, executed, or is about to be."""
    return connection.execute(
        text("""
            SELECT proposal_id, topic,
                   state IN ('proposed', 'refused') OR state = 'approved' AND expires_at <= clock_timestamp()
                       AS is_pending
            FROM proposals WHERE topic IS NOT NULL AND command = :command AND content @> CAST(:about AS jsonb)
            ORDER BY proposal_id DESC LIMIT 1 FOR UPDATE
        """),
        {"command": draft.command, "about": json.dumps(draft.content)},
    ).one_or_none()


def _insert(connection: Connection, draft: Row[Any], values: dict[str, object], action: str) -> None:
    content = dict(draft.content)
    details = {}
    if draft.amount_minor is not None:
        details = {"amount": draft.amount_minor, "currency": draft.currency}
        if "amount" in all_commands()[draft.command].model_fields:
            content["amount"] = money(draft.amount_minor, draft.currency)
    connection.execute(
        text(f"""
            INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                   expires_at, takes_role, topic, effect)
            VALUES (:command, CAST(:content AS jsonb), :why, false, 'proposed', :name, :login,
                    {_EXPIRES_AT}, :roles, :topic, CAST(:effect AS jsonb))
        """),
        values
        | {
            "content": json.dumps(content),
            "why": draft.proposed_why.strip() or "no reason given",
            "name": draft.name,
            "login": draft.login,
            "effect": json.dumps([{"action": action, "subject": draft.subject, "details": details}]),
        },
    )
