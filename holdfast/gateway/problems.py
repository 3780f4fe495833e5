"""Errors as RFC 9457 problem documents."""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Final

from msgspec.json import encode
from starlette.responses import Response

from schemas.envelope import OwnEvent
from schemas.inbound import InvalidField
from schemas.reasons import Reason

PROBLEM_TYPE: Final = "application/problem+json"
NO_STORE: Final = {"Cache-Control": "no-store"}


class Problem(Exception):
    """A request that ends with an error status. `detail` never quotes a header or a value."""

    def __init__(
        self,
        status: HTTPStatus,
        detail: str,
        *,
        reason: str | None = None,
        event: OwnEvent | None = None,
        headers: Mapping[str, str] | None = None,
        errors: Sequence[InvalidField] = (),
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        self.reason = reason
        self.event = event
        self.headers = dict(headers or {})
        self.errors = errors

    def response(self) -> Response:
        document = {
            "type": "about:blank",
            "title": self.status.phrase,
            "status": self.status.value,
            "detail": self.detail,
            "reason": self.reason,
            "event": self.event,
            "errors": self.errors or None,
        }
        body = encode({name: value for name, value in document.items() if value is not None})
        return Response(body, self.status, NO_STORE | self.headers, PROBLEM_TYPE)


def invalid(detail: str, errors: Sequence[InvalidField] = ()) -> Problem:
    return Problem(HTTPStatus.BAD_REQUEST, detail, reason=Reason.INVALID_DATA, errors=errors)


def unauthorized(detail: str) -> Problem:
    return Problem(HTTPStatus.UNAUTHORIZED, detail, headers={"WWW-Authenticate": "Bearer"})


def too_many(detail: str, *, retry_seconds: int) -> Problem:
    headers = {"Retry-After": str(retry_seconds)}
    return Problem(HTTPStatus.TOO_MANY_REQUESTS, detail, reason=Reason.TOO_MANY, headers=headers)


def unavailable(cause: str) -> Problem:
    detail = f"{cause}; send the same request again"
    return Problem(HTTPStatus.SERVICE_UNAVAILABLE, detail, headers={"Retry-After": "2"})
