"""SQL for operators and their proposals. The acting operator is always identified by `session_user`."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, TypedDict

from sqlalchemy import Connection, Row, func, select, text

from accounting.actions.command import Content
from accounting.actions.context import Effect
from accounting.actions.policy import Actor, Role, SecondCall
from accounting.actions.store import call
from accounting.errors import BadUsage
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.namespace import per_installation, schema_of
from infra.postgres.states import ProposalState
from infra.postgres.tables import operator_actions
from infra.postgres.tables.approvals import MAX_REQUEST_CHARACTERS

# The requests that only ask what another would lead to. No list shows them.
CHECK: Final = "proposal check"
# Notified when a proposal becomes ready for the `approvals` process.
_CHANNEL: Final = "holdfast_proposals"
# Far more than are logged between a request's commit and the page that reports it.
_LATEST_ACTIONS: Final = 10_000

_COLUMNS: Final = """
    proposal_id, command, content, sealed, why, as_json, state, proposed_by, proposed_login, proposed_at,
    expires_at, decided_by, decided_login, decided_why, decided_at, topic, repeats, exit_code, printed,
    complained, effect
"""


@dataclass(frozen=True, slots=True)
class Login:
    """The session's login and its operator; `name` is None if it is no operator's."""

    login: str
    name: str | None
    roles: frozenset[str]


@dataclass(frozen=True, slots=True)
class Proposal:
    """An operator's request and its outcome."""

    proposal_id: int
    command: str
    content: Content
    sealed: bytes | None
    why: str
    as_json: bool
    state: str
    proposed_by: str
    proposed_login: str
    proposed_at: datetime
    expires_at: datetime
    decided_by: str | None
    decided_login: str | None
    decided_why: str | None
    decided_at: datetime | None
    topic: str | None
    repeats: int | None
    exit_code: int | None
    printed: str | None
    complained: str | None
    effect: Effect | None

    @property
    def proposer(self) -> Actor:
        return Actor(self.proposed_by, self.proposed_login)

    @property
    def approver(self) -> Actor | None:
        if self.state != ProposalState.APPROVED or self.decided_by is None or self.decided_login is None:
            return None
        return Actor(self.decided_by, self.decided_login)


def find_login(connection: Connection) -> Login | None:
    """Return the session's login and operator; None if the schema has no `operators` table yet."""
    if connection.execute(text("SELECT to_regclass('operators') IS NULL")).scalar_one():
        return None
    row = connection.execute(
        text("""
            SELECT session_user AS login, name, coalesce(roles, '{}') AS roles
            FROM (SELECT) AS one LEFT JOIN operators ON login = session_user AND removed_at IS NULL
        """)
    ).one()
    return Login(row.login, row.name, frozenset(row.roles))


def is_team_of_one(connection: Connection) -> bool:
    """Whether the deployment lets its only operator act without an approver."""
    query = text("""
        SELECT one_operator AND (SELECT count(*) FROM operators WHERE removed_at IS NULL) < 2 FROM deployment
    """)
    return bool(connection.execute(query).scalar_one())


def _require_storable(content: Content) -> None:
    # As PostgreSQL prints `jsonb`.
    length = len(json.dumps(content, ensure_ascii=False))
    if length <= MAX_REQUEST_CHARACTERS:
        return
    longest = max(content, key=lambda option: len(str(content[option])))
    raise BadUsage(
        f"--{longest.replace('_', '-')} is too long: the request has {length:,} characters, and can have"
        f" {MAX_REQUEST_CHARACTERS:,}. Shorten it, or divide a list between several commands"
    )


def insert_request(
    connection: Connection, command: str, content: Content, *, sealed: bytes | None, why: str, as_json: bool
) -> int:
    """
    Submit a request and return its id.

    Raises:
        BadUsage: its options are too long to store.
    """
    _require_storable(content)
    notify_on_commit(connection)
    return int(
        call(
            connection,
            text("SELECT give_instruction(:command, CAST(:content AS jsonb), :sealed, :why, :json)"),
            {
                "command": command,
                "content": json.dumps(content, sort_keys=True),
                "sealed": sealed,
                "why": why,
                "json": as_json,
            },
        )
    )


def try_lock_executor(session: Connection) -> bool:
    """Try to take the session lock that makes this the only process that executes requests."""
    return bool(session.scalar(select(func.pg_try_advisory_lock(lock_key(session, AdvisoryLock.APPROVALS)))))


def unlock_executor(session: Connection) -> None:
    session.execute(select(func.pg_advisory_unlock(lock_key(session, AdvisoryLock.APPROVALS))))


def _channel(connection: Connection) -> str:
    return per_installation(_CHANNEL, schema_of(connection))


def listen(session: Connection) -> None:
    session.execute(text(f"LISTEN {_channel(session)}"))


def stop_listening(session: Connection) -> None:
    session.execute(text(f"UNLISTEN {_channel(session)}"))


def notify_on_commit(connection: Connection) -> None:
    """Wake the `approvals` process."""
    connection.execute(text(f"NOTIFY {_channel(connection)}"))


def find_proposal(connection: Connection, proposal_id: int, *, with_files: bool = False) -> Proposal | None:
    """Return a request, by default without its encrypted files: they can be large, and callers poll."""
    columns = _COLUMNS if with_files else _COLUMNS.replace("sealed", "NULL AS sealed")
    row = connection.execute(
        text(f"SELECT {columns} FROM proposals WHERE proposal_id = :id"), {"id": proposal_id}
    ).one_or_none()
    return None if row is None else Proposal(**row._mapping)  # noqa: SLF001 - SQLAlchemy's documented name


def find_next(connection: Connection, passed_over: Sequence[int]) -> Proposal | None:
    """Return the oldest unexpired proposal that awaits evaluation or execution."""
    row = connection.execute(
        text(f"""
            SELECT {_COLUMNS} FROM proposals
            WHERE state IN ('given', 'approved') AND expires_at > clock_timestamp()
              AND proposal_id <> ALL (CAST(:passed_over AS bigint[]))
            ORDER BY proposal_id LIMIT 1
        """),
        {"passed_over": list(passed_over)},
    ).one_or_none()
    return None if row is None else Proposal(**row._mapping)  # noqa: SLF001 - see above


def find_awaiting_approval(connection: Connection, commands: Sequence[str]) -> list[Proposal]:
    """Return the unexpired proposals of these commands that nobody has decided."""
    rows = connection.execute(
        text(f"""
            SELECT {_COLUMNS} FROM proposals
            WHERE state = 'proposed' AND expires_at > clock_timestamp()
              AND command = ANY(CAST(:commands AS text[]))
        """),
        {"commands": list(commands)},
    )
    return [Proposal(**row._asdict()) for row in rows]


def lock_for_execution(connection: Connection, proposal: Proposal) -> bool:
    """Lock a proposal; False if its state has changed or it has expired."""
    return (
        connection.execute(
            text("""
                SELECT state FROM proposals
                WHERE (proposal_id, state) = (:id, :state) AND expires_at > clock_timestamp() FOR UPDATE
            """),
            {"id": proposal.proposal_id, "state": proposal.state},
        ).one_or_none()
        is not None
    )


def find_roles(connection: Connection, actor: Actor) -> frozenset[Role]:
    """Return an operator's roles, empty if removed; a concurrent removal waits for this transaction."""
    roles = connection.execute(
        text("""
            SELECT roles FROM operators WHERE (name, login) = (:name, :login) AND removed_at IS NULL FOR SHARE
        """),
        {"name": actor.name, "login": actor.login},
    ).scalar_one_or_none()
    return frozenset(map(Role, roles or ()))


def write_outcome(
    connection: Connection,
    proposal: Proposal,
    *,
    exit_code: int,
    printed: str,
    complained: str,
) -> None:
    """Record a proposal's outcome and drop its encrypted payload."""
    connection.execute(
        text("""
            UPDATE proposals SET state = :new, exit_code = :exit_code, printed = :printed,
                                 complained = :complained, carried_out_at = clock_timestamp(), sealed = NULL
            WHERE (proposal_id, state) = (:id, :old)
        """),
        {
            "id": proposal.proposal_id,
            "old": proposal.state,
            "new": (ProposalState.REFUSED if exit_code else ProposalState.DONE).value,
            "exit_code": exit_code,
            "printed": printed,
            "complained": complained,
        },
    )


def write_proposed(
    connection: Connection,
    proposal: Proposal,
    *,
    roles: Sequence[Role],
    seconds: int,
    effect: Sequence[Mapping[str, object]],
    topic: str | None = None,
    printed: str | None = None,
    warning: str | None = None,
    not_before: datetime | None = None,
) -> None:
    """
    Queue a proposal for a checker with one of `roles`; it expires `seconds` after now or `not_before`.

    Pass `topic` and `printed` if the maker's call has run.
    """
    connection.execute(
        text("""
            UPDATE proposals
            SET state = 'proposed', takes_role = :roles, effect = CAST(:effect AS jsonb), topic = :topic,
                printed = :printed, complained = :warning,
                expires_at = greatest(clock_timestamp(), CAST(:not_before AS timestamptz))
                             + make_interval(secs => :seconds)
            WHERE (proposal_id, state) = (:id, 'given')
        """),
        {
            "id": proposal.proposal_id,
            "roles": [role.value for role in roles],
            "effect": json.dumps(list(effect), default=str),
            "topic": topic,
            "printed": printed,
            "warning": warning,
            "seconds": seconds,
            "not_before": not_before,
        },
    )


def find_same(connection: Connection, proposal: Proposal) -> list[Proposal]:
    """Return the same login's earlier, identical proposals that are still open; files are not compared."""
    return [
        Proposal(**row._mapping)  # noqa: SLF001 - see above
        for row in connection.execute(
            text(f"""
                SELECT {_COLUMNS} FROM proposals
                WHERE state = 'proposed' AND expires_at > clock_timestamp() AND proposal_id < :id
                  AND (proposed_login, command) = (:login, :command) AND content = CAST(:content AS jsonb)
                ORDER BY proposal_id
            """),
            {
                "id": proposal.proposal_id,
                "login": proposal.proposed_login,
                "command": proposal.command,
                "content": json.dumps(proposal.content),
            },
        )
    ]


def write_repeated(connection: Connection, proposal: Proposal, repeats: int) -> None:
    connection.execute(
        text("""
            UPDATE proposals SET state = 'repeated', repeats = :repeats, sealed = NULL
            WHERE (proposal_id, state) = (:id, 'given')
        """),
        {"id": proposal.proposal_id, "repeats": repeats},
    )


def topic_of(call: SecondCall, content: Content) -> str:
    """Return the `topic` of a proposal whose maker's call has run. Releases up to 0.3.1 wrote no JSON."""
    return json.dumps([call.topic, *(content.get(name) for name in call.about)])


def lock_open_calls(connection: Connection, commands: Sequence[str], about: Content) -> list[Proposal]:
    """Lock the open proposals that one of these commands made with these options, the oldest first."""
    return [
        Proposal(**row._mapping)  # noqa: SLF001 - see above
        for row in connection.execute(
            text(f"""
                SELECT {_COLUMNS} FROM proposals
                WHERE state IN ('proposed', 'approved') AND expires_at > clock_timestamp()
                  AND topic IS NOT NULL AND command = ANY(CAST(:commands AS text[]))
                  AND content @> CAST(:about AS jsonb)
                ORDER BY proposal_id FOR UPDATE
            """),
            {"commands": list(commands), "about": json.dumps(about)},
        )
    ]


def write_decision(
    connection: Connection, proposal: Proposal, state: ProposalState, *, by: Actor, why: str
) -> None:
    """Decide a locked proposal for an operator who has approved or overridden it with a command."""
    connection.execute(
        text("""
            UPDATE proposals SET state = :state, decided_by = :name, decided_login = :login,
                                 decided_why = :why, decided_at = clock_timestamp()
            WHERE proposal_id = :id
        """),
        {"state": state.value, "name": by.name, "login": by.login, "why": why, "id": proposal.proposal_id},
    )


def write_reopened(connection: Connection, proposal: Proposal, *, complained: str) -> None:
    """Remove an approval that came too early, so that the proposal can be approved again."""
    connection.execute(
        text("""
            UPDATE proposals SET state = 'proposed', complained = :complained, decided_by = NULL,
                                 decided_login = NULL, decided_why = NULL, decided_at = NULL
            WHERE (proposal_id, state) = (:id, 'approved')
        """),
        {"id": proposal.proposal_id, "complained": complained},
    )


def approve(connection: Connection, proposal_id: int, *, why: str, as_json: bool) -> None:
    """
    Approve a proposal as this session's operator.

    Raises:
        CommandFailed: it is this operator's own, has expired, or takes another role.
    """
    notify_on_commit(connection)
    call(
        connection,
        text("SELECT approve_proposal(:id, :why, :json)"),
        {"id": proposal_id, "why": why, "json": as_json},
    )


def reject(connection: Connection, proposal_id: int, *, why: str) -> None:
    """
    Reject a proposal as this session's operator.

    Raises:
        CommandFailed: it is decided already.
    """
    call(connection, text("SELECT reject_proposal(:id, :why)"), {"id": proposal_id, "why": why})


_SHOWN: Final = """
    proposal_id AS proposal, command, content, why,
    CASE WHEN state IN ('given', 'proposed', 'approved') AND expires_at <= clock_timestamp() THEN 'expired'
         ELSE state END AS state,
    proposed_by, proposed_login, proposed_at, expires_at, takes_role, effect, decided_by, decided_login,
    decided_why, decided_at, carried_out_at, exit_code, complained
"""


class ShownProposal(TypedDict):
    """A proposal's displayable fields, as `holdfast proposal list --json` prints them."""

    proposal: int
    command: str
    content: Content
    why: str
    state: str
    proposed_by: str
    proposed_login: str
    proposed_at: datetime
    expires_at: datetime
    takes_role: list[str] | None
    effect: Effect | None
    decided_by: str | None
    decided_login: str | None
    decided_why: str | None
    decided_at: datetime | None
    carried_out_at: datetime | None
    exit_code: int | None
    complained: str | None


def _shown_proposal_of(row: Row[Any]) -> ShownProposal:
    return ShownProposal(
        proposal=row.proposal,
        command=row.command,
        content=row.content,
        why=row.why,
        state=row.state,
        proposed_by=row.proposed_by,
        proposed_login=row.proposed_login,
        proposed_at=row.proposed_at,
        expires_at=row.expires_at,
        takes_role=row.takes_role,
        effect=row.effect,
        decided_by=row.decided_by,
        decided_login=row.decided_login,
        decided_why=row.decided_why,
        decided_at=row.decided_at,
        carried_out_at=row.carried_out_at,
        exit_code=row.exit_code,
        complained=row.complained,
    )


def find_proposals(connection: Connection, *, waiting_only: bool, limit: int) -> list[ShownProposal]:
    """Return the proposals that await a checker, or all proposals, the latest first."""
    return [
        _shown_proposal_of(row)
        for row in connection.execute(
            text(f"""
                SELECT {_SHOWN} FROM proposals
                WHERE state <> 'repeated' AND command <> '{CHECK}'
                  AND (NOT :waiting OR state = 'proposed' AND expires_at > clock_timestamp())
                ORDER BY proposal_id DESC LIMIT :limit
            """),
            {"waiting": waiting_only, "limit": limit},
        )
    ]


def find_one(connection: Connection, proposal_id: int) -> ShownProposal | None:
    """Return a proposal's displayable fields."""
    row = connection.execute(
        text(f"SELECT {_SHOWN} FROM proposals WHERE proposal_id = :id"), {"id": proposal_id}
    ).one_or_none()
    return None if row is None else _shown_proposal_of(row)


def find_logged_actions(connection: Connection, proposal_id: int, subject: str) -> Effect:
    """Return the actions that a proposal has logged on a subject. No index has the proposal alone."""
    log = operator_actions.c
    query = select(log.action, log.subject, log.details).filter_by(subject=subject, proposal_id=proposal_id)
    return [row._asdict() for row in connection.execute(query)]


def has_logged_action(connection: Connection, proposal_id: int) -> bool:
    """Return whether a request that has just finished has changed anything."""
    log = operator_actions.c
    # No index has the proposal, so only the end of the log is read.
    latest = select(log.proposal_id).order_by(log.action_id.desc()).limit(_LATEST_ACTIONS).subquery()
    return connection.scalar(select(latest).where(latest.c.proposal_id == proposal_id).limit(1)) is not None
