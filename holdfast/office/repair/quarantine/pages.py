"""The console's pages for quarantined messages, which could not be processed."""

from http import HTTPStatus
from typing import Final
from uuid import UUID

import structlog
from starlette.responses import Response

from accounting.actions.kinds import SubjectKind
from holdfast.console.formats import redacted
from holdfast.console.web import PageError, Visit, page
from holdfast.office.action_log import find_actions, find_message, find_messages, read_body

log = structlog.get_logger(__name__)

MAX_BODY_BYTES: Final = 8 * 1024
# A body may hold personal data of buyers and sellers.
_MAY_READ_BODIES: Final = frozenset({"finance", "admin"})


def show_quarantine(visit: Visit) -> Response:
    is_open = visit.query.get("state") != "closed"
    with visit.reading() as connection:
        messages = find_messages(connection, is_open=is_open, after=visit.query.get("after"))
    return visit.render("quarantine", messages=messages, is_open=is_open)


def record_id_of(visit: Visit) -> UUID:
    try:
        return UUID(visit.need("id"))
    except ValueError:
        raise PageError.not_found("such message") from None


def show_message(visit: Visit) -> Response:
    """Show a quarantined message; its body is shown only if the operator submits the form for it."""
    record_id = record_id_of(visit)
    may_read = not _MAY_READ_BODIES.isdisjoint(visit.operator.roles)
    with_body = visit.request.method == "POST"
    if with_body and not may_read:
        raise PageError("Only the roles finance and admin may read a message's body.", HTTPStatus.FORBIDDEN)
    with visit.reading() as connection:
        message = find_message(connection, record_id)
        if message is None:
            raise PageError.not_found("such message")
        body = read_body(connection, record_id, max_bytes=MAX_BODY_BYTES) if with_body else None
        actions = find_actions(connection, subject=str(record_id), kind=SubjectKind.MESSAGE, after=None).items
    if with_body:
        log.info("console_body_shown", login=visit.session.login, record_id=str(record_id))
    lines = None if body is None else redacted(body.decode(errors="backslashreplace")).split("\n")
    return visit.render(
        "message", message=message, lines=lines, may_read=may_read, most=MAX_BODY_BYTES, actions=actions
    )


ROUTES: Final = (
    page("/quarantine", show_quarantine),
    page("/quarantine/message", show_message),
    page("/quarantine/message", show_message, "POST"),
)
