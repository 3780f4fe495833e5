"""What every page shares: its request with the operator who sent it, templates, and error pages."""

import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from datetime import date
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final, Self
from urllib.parse import parse_qsl

import structlog
from jinja2 import Environment, FileSystemLoader, StrictUndefined
from sqlalchemy import Connection
from sqlalchemy.exc import DataError, SQLAlchemyError
from starlette.concurrency import run_in_threadpool
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Route

from accounting.actions.fields import FileLimit, RawFile
from accounting.errors import CommandFailed, one_line
from holdfast.approvals.api import Operator
from holdfast.console import formats
from holdfast.console.display import all_displays
from holdfast.console.forms.catalogue import COMMANDS_WITH_FORMS, FormReference, find_form, form_url
from holdfast.console.identities import UnknownIdentity, read_identities
from holdfast.console.login_store import SessionLogin
from holdfast.console.multipart import is_multipart, parse_multipart
from holdfast.console.sessions import Answer, Session, Sessions
from holdfast.rendering import without_transfer_id
from holdfast.web_protection import Exposure
from infra.settings import Settings
from workers.query.listing.paging import BadCursor, plan_for_pages

log = structlog.get_logger(__name__)

# Returns the limit of the file in a request's form; None if that form has no file.
_LimitOf = Callable[[Request], FileLimit | None]

MAX_FORM_BYTES: Final = 16 * 1024
_MAX_FIELDS: Final = 500
# For a command's form, which may list 500 orders or have a checkbox for each payment of a file.
MAX_LONG_FORM_BYTES: Final = 1 << 20
_TOO_MANY: Final = f"The form is larger than {MAX_LONG_FORM_BYTES >> 20} MiB. Send fewer items at a time."
# Each takes at least four bytes.
_MAX_LONG_FORM_FIELDS: Final = MAX_LONG_FORM_BYTES // 4
_TOO_LONG: Final = "The form is too long. Shorten its text."
_NOT_VALID: Final = "The request is not valid. Start again from the menu."
_FILTERS: Final = (
    formats.money,
    formats.number,
    formats.moment,
    formats.age,
    formats.duration,
    formats.counted,
    formats.words,
    formats.capitalized,
    formats.masked,
    formats.with_code,
    without_transfer_id,
    formats.labelled,
    formats.without_accounts,
    formats.label,
    formats.action_label,
    formats.tone,
    formats.grouped,
    *(function for display in all_displays() for function in display.filters),
)
_PACKAGE: Final = Path(__file__).parents[1]
# The console's own templates, and each noun's. They share one namespace.
_FOLDERS: Final = (_PACKAGE / "console/templates", *sorted(_PACKAGE.glob("office/**/templates")))
TEMPLATES: Final = Environment(
    loader=FileSystemLoader(_FOLDERS),
    autoescape=True,
    undefined=StrictUndefined,
    finalize=formats.as_text,
    trim_blocks=True,
    lstrip_blocks=True,
    auto_reload=False,
)
TEMPLATES.filters.update({function.__name__: function for function in _FILTERS})
# The request that is being rendered. Imported macros do not see a template's variables.
_VISIT: Final[ContextVar[Visit | None]] = ContextVar("visit")


def _may_use(form: FormReference) -> bool:
    """Whether the operator may submit this form."""
    visit = _VISIT.get()
    if visit is None:
        return False
    return find_form(form).kind.policy.may_request(visit.operator.roles)


TEMPLATES.globals.update(
    COMMANDS_WITH_FORMS,
    url=formats.url,
    form_url=form_url,
    link_to=formats.link_to,
    may_use=_may_use,
    new_token=secrets.token_urlsafe,
    displays=all_displays(),
    **{name: value for display in all_displays() for name, value in display.constants.items()},
)


class Console:
    """The state of one running console."""

    def __init__(self, settings: Settings, exposure: Exposure, sessions: Sessions | None = None) -> None:
        self.settings = settings
        self.exposure = exposure
        self.identities = read_identities(settings)
        self.sessions = sessions or Sessions(settings)
        self._states: dict[object, Any] = {}

    def state[State](self, kind: Callable[[Settings], State]) -> State:
        """Return this console's only instance of a class in which pages keep something between requests."""
        if kind not in self._states:
            self._states.setdefault(kind, kind(self.settings))
        state: State = self._states[kind]
        return state

    def cookie_name(self, name: str) -> str:
        """Return a cookie's full name, with any prefix that makes browsers bind it to this exact host."""
        return f"{'__Host-' if self.exposure.is_https else ''}holdfast-{name}"

    def set_cookie(self, response: Response, name: str, value: str | None) -> None:
        """Set a cookie until the browser closes; None deletes it."""
        response.set_cookie(
            self.cookie_name(name),
            value or "",
            max_age=None if value else 0,
            secure=self.exposure.is_https,
            httponly=True,
            samesite="lax",
        )


class PageError(Exception):
    """A page cannot be shown; the message says why and what to do."""

    def __init__(self, message: str, status: HTTPStatus = HTTPStatus.BAD_REQUEST) -> None:
        super().__init__(message)
        self.status = status

    @classmethod
    def not_found(cls, what: str) -> Self:
        return cls(f"There is no {what}. Check the spelling, or use the search.", HTTPStatus.NOT_FOUND)


@dataclass(frozen=True, slots=True)
class Call:
    """A request with its parsed query and form."""

    console: Console
    request: Request
    query: Mapping[str, str]
    form: Mapping[str, str]
    # The files of a form, whose field has the file's name as its value.
    uploads: Sequence[RawFile] = field(default=(), kw_only=True)

    @property
    def address(self) -> str:
        return self.request.client.host if self.request.client else ""

    def bound_login(self) -> str | None:
        """Return the only login that the proxy's visitor may use; None if the proxy names no visitors."""
        identities = self.console.identities
        try:
            return None if identities is None else identities.login_of(self.request.headers)
        except UnknownIdentity as error:
            log.warning("console_identity_refused", address=self.address)
            raise PageError(str(error), HTTPStatus.FORBIDDEN) from None

    def link(self, **changes: str | None) -> str:
        """Link to this page with some parameters changed."""
        return formats.url(self.request.url.path, **{**self.query, **changes})

    def cookie(self, name: str) -> str:
        return self.request.cookies.get(self.console.cookie_name(name), "")

    def require_token(self, expected: str) -> None:
        """Refuse a form without the CSRF token."""
        if not expected or not secrets.compare_digest(self.form.get("csrf", "").encode(), expected.encode()):
            message = "The form has expired, and nothing was done. Go back, reload the page and try again."
            raise PageError(message, HTTPStatus.FORBIDDEN)

    def need(self, name: str) -> str:
        """Return a required query parameter; raise `PageError` if it is missing."""
        if not self.query.get(name):
            raise PageError(f"The address lacks `{name}`. Use the search to find the page.")
        return self.query[name]

    def day(self, name: str, default: date | None = None) -> date:
        if default is not None and not self.query.get(name):
            return default
        try:
            day = date.fromisoformat(self.need(name))
        except ValueError:
            day = date.min
        if not date.min < day < date.max:
            raise PageError(f"`{name}` is not a date. Write it like 2026-01-31.")
        return day

    def render(self, template: str, status: HTTPStatus = HTTPStatus.OK, /, **values: object) -> Response:
        visit = self if isinstance(self, Visit) else None
        _VISIT.set(visit)
        return HTMLResponse(TEMPLATES.get_template(f"{template}.html").render(visit=visit, **values), status)


@dataclass(frozen=True, slots=True)
class Visit(Call):
    """A request of an operator who is logged in and still registered."""

    session: Session
    operator: SessionLogin

    @contextmanager
    def reading(self) -> Iterator[Connection]:
        """Open a read-only snapshot on the operator's own connection."""
        with self.session.engine.connect() as connection:
            connection.execution_options(isolation_level="REPEATABLE READ", postgresql_readonly=True)
            plan_for_pages(connection)
            yield connection

    def act(self) -> Operator:
        """Return the API for submitting commands and reviewing proposals under this operator's login."""
        operator = Operator(self.session.engine, self.console.settings)
        operator.has_encryption_key = False
        return operator

    def take_notice(self) -> str:
        notice = self.session.notice
        self.session.notice = ""
        return notice


def redirect(location: str) -> Response:
    return RedirectResponse(location, HTTPStatus.SEE_OTHER)


def page(
    path: str,
    handle: Callable[[Visit], Response],
    method: str = "GET",
    *,
    file_limit: _LimitOf | None = None,
    is_long: bool = False,
    form_at: Callable[[Call], str] | None = None,
) -> Route:
    """
    Route a page that needs a login, and a CSRF token if it is a form; `file_limit` allows a file.

    With `is_long`, a logged-in operator's form may have `MAX_LONG_FORM_BYTES`.

    `form_at` gives the page that has the form, to which an operator whose session has ended returns. A form
    with a `token`, which is new each time that it is shown, is handled once however often it is sent.
    """

    def authenticate(call: Call) -> Response:
        resumed = call.console.sessions.resume(call.cookie("session"), call.bound_login())
        if resumed is None:
            return _ask_to_log_in(call, form_at)
        session, operator = resumed
        visit = Visit(
            console=call.console,
            request=call.request,
            query=call.query,
            form=call.form,
            uploads=call.uploads,
            session=session,
            operator=operator,
        )
        if method == "POST":
            visit.require_token(visit.session.csrf)
        return _showing_errors(partial(_handle_once, handle) if "token" in call.form else handle, visit)

    return public_page(path, authenticate, method, file_limit=file_limit, is_long=is_long)


def _ask_to_log_in(call: Call, form_at: Callable[[Call], str] | None) -> Response:
    is_form = call.request.method == "POST"
    back = call.link()
    if is_form:
        back = form_at(call) if form_at else "/"
    is_dropped = is_form and call.request.url.path != "/logout"
    return redirect(formats.url("/login", next=None if back == "/" else back, dropped=is_dropped or None))


def _handle_once(handle: Callable[[Visit], Response], visit: Visit) -> Response:
    session = visit.session

    def answer_first() -> Answer:
        response = handle(visit)
        return Answer(response, session.notice)

    answer, is_repeat = session.repeats.answer(visit.link(), visit.form, answer_first)
    # A notice that a page has shown may be out of date, so it must not look like a new success.
    if is_repeat and answer.notice and session.notice != answer.notice:
        session.notify(f"You had already sent this, so it was not repeated. {answer.notice}", is_warning=True)
    return answer.response


def public_page(
    path: str,
    handle: Callable[[Call], Response],
    method: str = "GET",
    *,
    file_limit: _LimitOf | None = None,
    is_long: bool = False,
) -> Route:
    """Route a page that needs no login. The handler runs in a thread."""

    async def endpoint(request: Request) -> Response:
        console: Console = request.app.state.console
        try:
            call = Call(console, request, _parse(request.scope["query_string"]), {})
            if method == "POST":
                call = await _with_form(call, file_limit(request) if file_limit else None, is_long=is_long)
        except PageError as error:
            return show_error(Call(console, request, {}, {}), error)
        except ClientDisconnect:
            return Response(status_code=HTTPStatus.REQUEST_TIMEOUT)
        return await run_in_threadpool(_showing_errors, handle, call)

    return Route(path, endpoint, methods=[method])


def show_error(call: Call, error: PageError) -> Response:
    title = "Not possible now" if error.status is HTTPStatus.CONFLICT else error.status.phrase.capitalize()
    return call.render("error", error.status, title=title, message=str(error))


def _showing_errors[CallT: Call](handle: Callable[[CallT], Response], call: CallT) -> Response:
    try:
        return handle(call)
    except PageError as error:
        return show_error(call, error)
    except CommandFailed as error:
        return show_error(call, PageError(formats.capitalized(str(error)), HTTPStatus.CONFLICT))
    except BadCursor, DataError:
        return show_error(call, PageError("The address is not valid. Start again from the menu."))
    except SQLAlchemyError as error:
        log.warning("console_database_error", path=call.request.url.path, error=one_line(error))
        message = "The database did not answer. Try again; if it persists, run `holdfast doctor`."
        return show_error(call, PageError(message, HTTPStatus.SERVICE_UNAVAILABLE))


async def _with_form(call: Call, file_limit: FileLimit | None, *, is_long: bool) -> Call:
    request = call.request
    content_type = request.headers.get("content-type", "")
    if not (file_limit if is_multipart(content_type) else is_long):
        body = await _read_body(request, MAX_FORM_BYTES, _TOO_LONG)
        return replace(call, form=_parse(body))
    # Only operators may fill the console's memory. Anyone else is sent to the login page.
    if not call.console.sessions.exists(call.cookie("session")):
        return call
    if file_limit is None or not is_multipart(content_type):
        body = await _read_body(request, MAX_LONG_FORM_BYTES, _TOO_MANY)
        return replace(call, form=_parse(body, max_fields=_MAX_LONG_FORM_FIELDS))
    too_large = f"The file is larger than {file_limit.max_bytes >> 20} MiB: {file_limit.remedy}."
    body = await _read_body(request, file_limit.max_bytes + MAX_FORM_BYTES, too_large)
    try:
        pairs, uploads = parse_multipart(content_type, body, max_parts=_MAX_FIELDS)
    except ValueError:
        raise PageError(_NOT_VALID) from None
    if sum(len(name) + len(value) for name, value in pairs) > MAX_FORM_BYTES:
        raise PageError(_TOO_LONG, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
    return replace(call, form=_without_nul(pairs), uploads=uploads)


async def _read_body(request: Request, max_bytes: int, refusal: str) -> bytes:
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > max_bytes:
            raise PageError(refusal, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
    return bytes(body)


def _parse(encoded: bytes, *, max_fields: int = _MAX_FIELDS) -> dict[str, str]:
    try:
        pairs = parse_qsl(encoded.decode(), errors="strict", max_num_fields=max_fields)
    except ValueError:
        raise PageError(_NOT_VALID) from None
    return _without_nul(pairs)


def _without_nul(pairs: Sequence[tuple[str, str]]) -> dict[str, str]:
    if any("\0" in name + value for name, value in pairs):
        raise PageError("The request contains a NUL character. Remove it and try again.")
    return dict(pairs)
