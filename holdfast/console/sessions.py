"""
Logins. PostgreSQL checks the password, and every request runs on the operator's own connections.

Credentials exist only in the engine of a session, in this process's memory.
"""

import re
import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final, NamedTuple

import structlog
from psycopg.errors import InsufficientPrivilege, UndefinedTable
from sqlalchemy import Engine
from sqlalchemy.exc import DBAPIError, OperationalError
from starlette.responses import Response

from holdfast.console.config import with_login
from holdfast.console.login_store import SessionLogin, read_session_login
from holdfast.console.repeats import Repeats
from infra.postgres.engine import create_database_engine
from infra.postgres.revisions import too_old_problem
from infra.settings import PUBLIC_SCHEMA, Environment, Settings

log = structlog.get_logger(__name__)

IDLE_SECONDS: Final = 15 * 60
LIFETIME_SECONDS: Final = 4 * 3600
# A session keeps one database connection, and uses up to three at a time.
MAX_SESSIONS: Final = 25
MAX_SESSIONS_PER_LOGIN: Final = 3
FAILURE_SECONDS: Final = 5 * 60
# The limit for a login from all addresses is higher, so that one stranger cannot lock an operator out.
MAX_FAILURES: Final = {"login and address": 5, "address": 20, "login": 50}
_MAX_COUNTED: Final = 10_000
_MAX_CREDENTIAL_CHARACTERS: Final = 1_000

_WRONG: Final = "Wrong login or password."
_NO_OPERATOR: Final = (
    "This login is not a registered operator. An admin adds it with `holdfast operator add`."
)
# Errors of a connection attempt have no SQLSTATE, so they are recognised by the server's or libpq's message.
# The server translates its messages, so only their untranslated parts count.
_NO_CONNECT: Final = re.compile(r"\bCONNECT\b", re.ASCII)
_UNCHECKED: Final = "authentication method requirement"
# PgBouncer's message names no login, and is always in English.
_POOLER_REFUSED: Final = "authentication failed"
# PostgreSQL ignores what follows the 63rd byte of a name.
_MAX_NAME_BYTES: Final = 63


class LoginRefused(Exception):
    """The login is not accepted, or no longer; the message is shown on the login page."""

    def __init__(self, message: str, status: HTTPStatus = HTTPStatus.FORBIDDEN) -> None:
        super().__init__(message)
        self.status = status


class Answer(NamedTuple):
    """The response to a form, and the notice that it has left for the next page."""

    response: Response
    notice: str


@dataclass(slots=True, eq=False)
class Session:
    """An operator who is logged in. Times are monotonic."""

    login: str
    engine: Engine = field(repr=False)
    began: float
    used: float
    token: str = field(default_factory=secrets.token_urlsafe, repr=False)
    csrf: str = field(default_factory=secrets.token_urlsafe, repr=False)
    # Shown once, on the next page.
    notice: str = ""
    is_notice_a_warning: bool = False
    # Actions that were shown for confirmation, by a random id.
    unconfirmed: dict[str, object] = field(default_factory=dict)
    repeats: Repeats[Answer] = field(default_factory=Repeats, repr=False)

    def notify(self, text: str, *, is_warning: bool = False) -> None:
        """Report an action's result on the next page. A warning must not look like a plain success."""
        self.notice = text
        self.is_notice_a_warning = is_warning


class _Attempt(NamedTuple):
    """An attempt to log in; `at` is monotonic."""

    at: float
    login: str
    address: str


def require_own_login(login: str, bound: str | None) -> None:
    """Refuse any login but the one that the proxy's visitor is bound to, if there is such a proxy."""
    if bound not in {None, login}:
        raise LoginRefused(f"That login belongs to somebody else. Yours is {bound}.")


def _explain(failure: str, login: str) -> str | None:
    """
    Return why a connection attempt was refused; None if the login is not the cause.

    In every language, PostgreSQL quotes a login that has the wrong password or may not log in.
    """
    name = re.escape(login.encode()[:_MAX_NAME_BYTES].decode(errors="ignore"))
    is_quoted = re.search(rf"[^\w\s.]\s?{name}\s?[^\w\s.]", failure) is not None
    if _POOLER_REFUSED in failure or (is_quoted and "too many connections" not in failure):
        return _WRONG
    if _UNCHECKED in failure:
        return "PostgreSQL did not check the password. Require scram-sha-256 in pg_hba.conf."
    return _NO_OPERATOR if _NO_CONNECT.search(failure) else None


class Sessions:
    """All sessions of the process, and the recent failed logins. Thread-safe."""

    def __init__(self, settings: Settings, clock: Callable[[], float] = time.monotonic) -> None:
        self._settings = settings
        self._clock = clock
        self._lock = threading.Lock()
        self._sessions: dict[str, Session] = {}
        # The attempts that have failed or are still being checked.
        self._failures: list[_Attempt] = []

    def begin(self, login: str, password: str, address: str) -> Session:
        """
        Log in; this ends the login's oldest session if it has too many.

        Raises:
            LoginRefused: the credentials are wrong or not an operator's, or a limit is reached.
        """
        engine, operator = self._authenticate(login, password, address)
        session = Session(operator.login, engine, began=self._clock(), used=self._clock())
        self.end_expired()
        with self._lock:
            of_login = [other for other in self._sessions.values() if other.login == session.login]
            replaced = (
                self._sessions.pop(of_login[0].token) if len(of_login) >= MAX_SESSIONS_PER_LOGIN else None
            )
            is_full = len(self._sessions) >= MAX_SESSIONS
            if not is_full:
                self._sessions[session.token] = session
        if replaced is not None:
            replaced.engine.dispose()
        if is_full:
            engine.dispose()
            message = "Too many operators are logged in. Ask one to log out, or wait 15 minutes."
            raise LoginRefused(message, HTTPStatus.SERVICE_UNAVAILABLE)
        log.info("console_login", login=session.login, address=address)
        return session

    def check_password(self, session: Session, password: str, address: str) -> None:
        """
        Have PostgreSQL check a session's password again.

        Raises:
            LoginRefused: as `begin`.
        """
        self._authenticate(session.login, password, address)[0].dispose()

    def resume(self, token: str, login: str | None = None) -> tuple[Session, SessionLogin] | None:
        """
        Return a token's session and its operator's current record; None if expired or no longer valid.

        If the visitor may only use `login`, a session of any other login is ended.
        """
        self.end_expired()
        session = self._sessions.get(token)
        if session is None:
            return None
        try:
            require_own_login(session.login, login)
            operator = self._identify(session.engine, session.login)
        except LoginRefused as refusal:
            log.warning("console_session_revoked", login=session.login, because=str(refusal))
            self.end(session)
            return None
        session.used = self._clock()
        return session, operator

    def exists(self, token: str) -> bool:
        """Whether a token belongs to a session, without asking the database if that is still valid."""
        return token in self._sessions

    def end(self, session: Session) -> None:
        with self._lock:
            self._sessions.pop(session.token, None)
        session.engine.dispose()

    def end_expired(self) -> None:
        now = self._clock()
        for session in [*self._sessions.values()]:
            if now - session.used >= IDLE_SECONDS or now - session.began >= LIFETIME_SECONDS:
                self.end(session)

    def end_all(self) -> None:
        for session in [*self._sessions.values()]:
            self.end(session)

    def _authenticate(self, login: str, password: str, address: str) -> tuple[Engine, SessionLogin]:
        # libpq would replace an empty value from the environment or a password file.
        if not all(0 < len(credential) <= _MAX_CREDENTIAL_CHARACTERS for credential in (login, password)):
            raise LoginRefused(_WRONG)
        attempt = self._count_attempt(login.encode()[:_MAX_NAME_BYTES].hex(), address)
        overrides = {
            "database_url": with_login(self._settings.database_url, login, password),
            "database_pool_size": 1,
        }
        engine = create_database_engine(
            self._settings.model_copy(update=overrides), application_name="holdfast-console"
        )
        try:
            operator = self._identify(engine, login)
        except LoginRefused as refusal:
            engine.dispose()
            # Not the login: people type their password into that field.
            log.warning("console_login_refused", address=address, because=str(refusal))
            raise
        except DBAPIError:
            engine.dispose()
            raise
        with self._lock:
            self._failures = [failure for failure in self._failures if failure is not attempt]
        return engine, operator

    def _count_attempt(self, login: str, address: str) -> _Attempt:
        """Count an attempt as failed before it is checked, so that concurrent ones cannot pass the limits."""
        attempt = _Attempt(self._clock(), login, address)
        with self._lock:
            self._failures = [
                failure for failure in self._failures if failure.at > attempt.at - FAILURE_SECONDS
            ]
            same = [(failure.login == login, failure.address == address) for failure in self._failures]
            counts = {
                "login and address": same.count((True, True)),
                "address": sum(of_address for _, of_address in same),
                "login": sum(of_login for of_login, _ in same),
            }
            if len(same) >= _MAX_COUNTED or any(counts[by] >= most for by, most in MAX_FAILURES.items()):
                message = "Too many failed attempts. Try again in five minutes."
                raise LoginRefused(message, HTTPStatus.TOO_MANY_REQUESTS)
            self._failures.append(attempt)
        return attempt

    def _identify(self, engine: Engine, login: str) -> SessionLogin:
        try:
            with engine.connect() as connection:
                if problem := too_old_problem(connection):
                    raise LoginRefused(f"The console cannot work yet, because {problem}.")
                found = read_session_login(connection)
        except DBAPIError as error:
            # A login that may not use a schema does not find its tables; everybody may use `public`.
            is_hidden = (
                isinstance(error.orig, UndefinedTable) and self._settings.database_schema != PUBLIC_SCHEMA
            )
            if is_hidden or isinstance(error.orig, InsufficientPrivilege):
                raise LoginRefused(_NO_OPERATOR) from None
            if isinstance(error, OperationalError) and (message := _explain(str(error.orig), login)):
                raise LoginRefused(message) from None
            raise
        if (refusal := self._refusal_of(found)) is not None:
            raise LoginRefused(refusal)
        return found

    def _refusal_of(self, found: SessionLogin) -> str | None:
        if not found.may_log_in:
            return _WRONG
        if found.is_superuser:
            return "A superuser cannot use the console. Log in with your personal operator login."
        if found.is_owner and (found.is_production or self._settings.environment is Environment.PRODUCTION):
            return (
                "The database's owner cannot use the console in production. Log in with your personal login."
            )
        # An owner who has created the group roles is a member of all of them.
        if found.is_worker and not found.is_owner:
            return "A worker's login cannot use the console. Log in with your personal operator login."
        return _NO_OPERATOR if found.name is None else None
