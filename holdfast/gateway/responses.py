"""Answers and rejections as HTTP responses."""

import json
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Final

from msgspec import Raw
from msgspec.json import encode
from starlette.responses import Response

from holdfast.gateway.answers import EventProgress, Sent
from holdfast.gateway.problems import NO_STORE, Problem
from holdfast.gateway.routes import APPLIED_HEADER, JSON_TYPE, REPLAYED_HEADER, RESPOND_ASYNC
from infra.messaging.outbox import StoredEvent
from schemas.answers import KEPT_DAYS
from schemas.envelope import OwnEvent
from schemas.inbound import INBOUND
from schemas.questions import Question
from schemas.reasons import Reason

_NOT_ANSWERED: Final = {"detail": "accepted but not answered yet; send the same request again for the answer"}
_PUBLISHED: Final = {"detail": "accepted; the answer will come with the shop's other events"}


def json_response(document: object, headers: Mapping[str, str] | None = None) -> Response:
    return Response(encode(document), headers={**NO_STORE, **(headers or {})}, media_type=JSON_TYPE)


def cloud_event(event: StoredEvent) -> OwnEvent:
    """Return a stored event as shops receive it."""
    return OwnEvent(id=event.event_id, type=event.type, time=event.occurred_at, data=Raw(event.data.encode()))


def rejection(event: StoredEvent, headers: Mapping[str, str] | None = None) -> Problem:
    data = json.loads(event.data)
    reason = data.get("reason")
    detail = data.get("detail") or f"{event.type}: {reason}"
    return Problem(
        HTTPStatus.UNPROCESSABLE_ENTITY, detail, reason=reason, event=cloud_event(event), headers=headers
    )


def refuse_expired(sent: Sequence[Sent], progress: Sequence[EventProgress]) -> None:
    """Raise `Problem` for a repeated query whose answer, committed with it, has since been deleted."""
    for event, known in zip(sent, progress, strict=True):
        if known.is_received and not known.answers and issubclass(INBOUND[event.type], Question):
            _, event_id = event.key
            detail = f"id {event_id} was answered more than {KEPT_DAYS} days ago; ask again with a new id"
            raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, detail, reason=Reason.CONFLICTING_DUPLICATE)


def replay_headers(known: Sequence[EventProgress], progress: Sequence[EventProgress]) -> dict[str, str]:
    """Mark answers that were all made for earlier requests; `known` is the progress before this one."""
    pairs = zip(known, progress, strict=True)
    is_replayed = all(before.is_received or after.is_repeat for before, after in pairs)
    return {REPLAYED_HEADER: "true"} if is_replayed else {}


def respond_published() -> Response:
    """Respond to `Prefer: respond-async`, once the broker has confirmed the message."""
    headers = NO_STORE | {APPLIED_HEADER: RESPOND_ASYNC}
    return Response(encode(_PUBLISHED), HTTPStatus.ACCEPTED, headers, JSON_TYPE)


def respond(
    sent: Sequence[Sent], known: Sequence[EventProgress], progress: Sequence[EventProgress], *, is_batch: bool
) -> Response:
    """Respond with the events' answers. In a batch, rejections are listed with the other answers."""
    if not all(event_progress.answers for event_progress in progress):
        return Response(
            encode(_NOT_ANSWERED), HTTPStatus.ACCEPTED, NO_STORE | {"Retry-After": "1"}, JSON_TYPE
        )
    answers = [answer for event_progress in progress for answer in event_progress.answers]
    headers = replay_headers(known, progress)
    if not is_batch and answers[0].type == INBOUND[sent[0].type].REJECTED:
        raise rejection(answers[0], headers)
    events = [cloud_event(answer) for answer in answers]
    return json_response(events if is_batch or sent[0].delivery is not None else events[0], headers)
