"""What operators review: proposals, quarantined messages, recorded actions and audits."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final
from uuid import UUID

from sqlalchemy import (
    Boolean,
    ColumnElement,
    Connection,
    RowMapping,
    and_,
    case,
    func,
    literal_column,
    or_,
    select,
    text,
)

from accounting.actions.kinds import SubjectKind
from holdfast.approvals.action_kinds import all_actions, find_action_names
from holdfast.approvals.store import CHECK
from infra.postgres.states import ProposalState, RecordState
from infra.postgres.tables import operator_actions, proposals, recorded_messages
from ledger.ids import ShopId
from workers.query.listing.paging import Page, read_page
from workers.shops.store import is_shop

_P = proposals.c
_A = operator_actions.c
_M = recorded_messages.c
_IS_LIVE: Final = _P.expires_at > func.statement_timestamp()
# As text, so that the planner sees that the indexes of open proposals and of audits apply.
_IS_OPEN: Final = literal_column("(state IN ('given', 'proposed', 'approved'))", Boolean)
_IS_AUDIT: Final = literal_column("action = 'audited_in_full'", Boolean)
_AUDIT_PASSED: Final = literal_column("details -> 'ok' = 'true'", Boolean)
_PROPOSALS: Final = select(
    _P.proposal_id,
    _P.command,
    _P.content,
    _P.why,
    _P.effect,
    _P.takes_role,
    _P.complained,
    case((and_(_IS_OPEN, ~_IS_LIVE), "expired"), else_=_P.state).label("state"),
    _P.proposed_by,
    _P.proposed_login,
    _P.proposed_at,
    _P.expires_at,
    _P.decided_by,
    _P.decided_why,
    _P.decided_at,
    _P.carried_out_at,
)
_MESSAGES: Final = select(
    _M.record_id,
    _M.kind,
    _M.state,
    _M.reason,
    _M.detail,
    _M.queue,
    _M.routing_key,
    _M.sender,
    _M.times_seen,
    _M.first_seen_at,
    _M.last_seen_at,
    _M.closed_at,
    func.octet_length(_M.body).label("bytes"),
)


def find_proposals(connection: Connection, *, waiting: bool, after: str | None) -> Page[RowMapping]:
    """Return the proposals that await approval, the oldest first; or all others, the latest first."""
    waits = and_(_IS_OPEN, _P.state == ProposalState.PROPOSED.value, _IS_LIVE)
    others = and_(~waits, _P.state != ProposalState.REPEATED.value, _P.command != CHECK)
    query = _PROPOSALS.where(waits if waiting else others)
    return read_page(connection, query, ("proposal_id",), after, descending=not waiting)


def find_messages(connection: Connection, *, is_open: bool, after: str | None) -> Page[RowMapping]:
    """Return the open or the closed quarantine records without their bodies, the latest first."""
    state = _M.state == RecordState.OPEN.value
    query = _MESSAGES.where(state if is_open else ~state)
    return read_page(connection, query, ("first_seen_at", "record_id"), after, descending=True)


def find_message(connection: Connection, record_id: UUID) -> RowMapping | None:
    return connection.execute(_MESSAGES.where(_M.record_id == record_id)).mappings().one_or_none()


def read_body(connection: Connection, record_id: UUID, *, max_bytes: int) -> bytes:
    """Return the beginning of a quarantined message's body."""
    query = select(func.substr(_M.body, 1, max_bytes)).where(_M.record_id == record_id)
    return bytes(connection.scalar(query) or b"")


def find_actions(
    connection: Connection,
    *,
    operator: str | None = None,
    subject: str | None = None,
    kind: SubjectKind | None = None,
    after: str | None,
) -> Page[RowMapping]:
    """
    Return operators' actions, the latest first; `operator` may have proposed or approved them.

    `kind` says what `subject` names. Without it, the actions on everything with that id are returned.
    """
    approver = _A.details["second_operator"].astext
    query = select(
        _A.action_id,
        _A.acted_at,
        _A.operator,
        _A.action,
        _A.subject,
        _A.reason,
        _A.details,
        _A.proposal_id,
        approver.label("approver"),
    )
    if subject is not None:
        query = query.where(_is_about(kind, subject) if kind else _has_id(connection, subject))
    if operator is not None:
        query = query.where(or_(_A.operator == operator, approver == operator))
    return read_page(connection, query, ("action_id",), after, descending=True)


def _has_id(connection: Connection, subject: str) -> ColumnElement[bool]:
    kind = SubjectKind.SHOP if is_shop(connection, ShopId(subject)) else SubjectKind.SELLER
    return or_(_A.subject == subject, _is_about(kind, subject))


def _is_about(kind: SubjectKind, subject: str) -> ColumnElement[bool]:
    """Match a subject's actions, also those on its withdrawal limits, and those that name it as the shop."""
    matches = [_is_logged_under(kind, subject)]
    if kind is SubjectKind.SELLER:
        matches.append(_is_logged_under(SubjectKind.WITHDRAWAL_LIMITS, f"seller {subject}"))
    if kind is SubjectKind.SHOP:
        scopes = (f"shop {subject} as a whole", f"each seller of {subject}")
        matches.append(_is_logged_under(SubjectKind.WITHDRAWAL_LIMITS, *scopes))
        matches += [
            and_(_A.action == action.name, _A.details[action.shop_detail].astext == subject)
            for action in all_actions().values()
            if action.shop_detail
        ]
    return or_(*matches)


def _is_logged_under(kind: SubjectKind, *subjects: str) -> ColumnElement[bool]:
    return and_(_A.subject.in_(subjects), _A.action.in_(find_action_names(kind)))


@dataclass(frozen=True, slots=True)
class Audits:
    """When an audit last passed, and the last audit with its result."""

    passed_at: datetime | None
    last_at: datetime | None
    last_by: str | None
    last_ok: bool | None


def read_audits(connection: Connection) -> Audits:
    audits = (
        select(_A.acted_at, _A.operator, _AUDIT_PASSED).where(_IS_AUDIT).order_by(_A.acted_at.desc()).limit(1)
    )
    last_at, last_by, last_ok = connection.execute(audits).one_or_none() or (None, None, None)
    passes = (connection.scalar(audits.where(_AUDIT_PASSED)), _find_checkpoint_time(connection))
    passed_at = max(filter(None, passes), default=None)
    return Audits(passed_at=passed_at, last_at=last_at, last_by=last_by, last_ok=last_ok)


def _find_checkpoint_time(connection: Connection) -> datetime | None:
    """Read stored data: up to 0.12, an audit without `--full` recorded its pass only as a checkpoint."""
    content = connection.scalar(
        text("SELECT content FROM proven_marks WHERE NOT is_progress ORDER BY mark_id DESC LIMIT 1")
    )
    try:
        return datetime.fromisoformat(json.loads(content)["proven_at"]).astimezone(UTC)
    except ValueError, KeyError, TypeError:
        return None
