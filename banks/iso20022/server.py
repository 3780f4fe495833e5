"""Runs the connector: HTTP for the payout worker, outgoing payments, incoming files, and event publishing."""

import base64
import hmac
import os
import threading
import time
from collections.abc import Callable
from contextlib import closing, nullcontext
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from urllib.parse import unquote, urlsplit

import structlog
from sqlalchemy import Connection, Engine, text
from sqlalchemy.exc import OperationalError, SQLAlchemyError
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from banks.interface import TransferInterface, no_such_thing, refused
from banks.iso20022.book import JournalBook, reencrypt_payers
from banks.iso20022.calendar_store import save_calendar
from banks.iso20022.payments import store
from banks.iso20022.payments.reach import describe_reach
from banks.iso20022.payments.writing import PaymentWriter
from banks.iso20022.profile import BadProfile, Profile, read_profile
from banks.iso20022.retention import Progress, RetentionPass
from banks.iso20022.statements import statuses
from banks.iso20022.statements.feed import JournalFeed
from banks.iso20022.statements.reading import FileReader
from banks.iso20022.transport.folders import BankSide, OutFolder, make_folders
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.pgp import Keyring
from banks.iso20022.watch import report_fetches, report_holidays, report_key_expiry, report_problems
from banks.keys import read_signing_key
from banks.publishing import EventPublisher
from banks.serving import Address, Loop, Service
from banks.startup_errors import CannotStart
from banks.wire import RequestRefused
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.keys.vault import open_vault
from infra.observability.health import serve_health
from infra.observability.metrics import BANK_ROUND_FAILS
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.engine import create_database_engine
from infra.postgres.revisions import schema_problem
from infra.production import is_loopback
from infra.rabbitmq.publisher import Publisher
from infra.settings import Environment, Settings

log = structlog.get_logger(__name__)

_PASS_SECONDS = 1.0
_WATCH_SECONDS = 60.0
_RETENTION_SECONDS = 86_400.0
# A host that loses power leaves its session open, so set an idle timeout; `reacquire` runs more often.
_SILENT_AT_MOST = "3min"


def run_connector(settings: Settings) -> int:
    """Run until SIGTERM or SIGINT; return the exit code.

    Raises:
        CannotStart: the profile, key, folder or schema is unusable; the message gives the remedy.
    """
    profile = _profile(settings)
    with closing(Keyring(profile.pgp)) if profile.pgp else nullcontext() as keyring:
        return _run(settings, profile, keyring)


def _run(settings: Settings, profile: Profile, keyring: Keyring | None) -> int:
    address, credentials = _interface(settings, profile)
    key = read_signing_key(profile.bank.signing_key)
    kept = KeptFiles(profile.folders.kept)
    make_folders(profile.folders)
    engine = create_database_engine(settings, application_name="holdfast-bank")
    _check_schema(engine)
    connector_lock = ConnectorLock(engine, profile.bank.id)
    vault = open_vault(settings)
    bank_side = _bank_side(profile)
    writer = PaymentWriter(engine, vault, profile, kept, bank_side, keyring=keyring)
    # Recover before serving any request: the journal may have lost payments in a restore.
    writer.start()
    reader = FileReader(engine, vault, profile, bank_side, writer.recall, keyring=keyring)
    reader.start()
    feed = JournalFeed(engine)
    publisher = Publisher(str(settings.broker_url), name=f"bank-{profile.bank.id}")
    ready_file = os.environ.get("HOLDFAST_READY_FILE")
    service = Service(address, Path(ready_file) if ready_file else None)
    _serve_health(settings, service)

    def stop() -> None:
        feed.wake()
        publisher.close()

    return service.run(
        create_app(JournalBook(engine, vault, profile, kept, writer.recall), credentials),
        {
            "payments": repeated("payments", lambda: writer.write_due(datetime.now(UTC)), _PASS_SECONDS),
            "statements": _reading(reader, feed),
            "telling": EventPublisher(feed, publisher, key, f"/banks/{profile.bank.id}").run,
            "retention": _retaining(engine, profile, kept),
            "watch": repeated(
                "watch", lambda: _watch(engine, profile, vault, connector_lock, keyring), _WATCH_SECONDS
            ),
        },
        on_stop=stop,
    )


class ConnectorLock:
    """A session whose advisory lock keeps other connectors off this database, whatever their folder."""

    def __init__(self, engine: Engine, bank_id: str) -> None:
        """
        Open the session, take the lock and claim the journal.

        Raises:
            CannotStart: another connector holds the lock, or the journal belongs to another bank.
        """
        self._engine = engine
        self._session = self._open()
        try:
            # Wait for the lock: the server takes a moment to notice a killed connector.
            key = lock_key(self._session, AdvisoryLock.BANK_CONNECTOR)
            self._session.execute(text("SELECT pg_advisory_lock(:key)"), {"key": key})
        except OperationalError as error:
            self._session.close()
            raise CannotStart("another connector is using this database: stop it first") from error
        owner = store.claim_journal(self._session, bank_id)
        if owner != bank_id:
            self.close()
            raise CannotStart(
                f"this database has the journal of bank {owner}, and a journal is one bank's: give the"
                f" connector of {bank_id} a database of its own (see docs/guides/banks.md)"
            )

    def _open(self) -> Connection:
        session = self._engine.connect().execution_options(isolation_level="AUTOCOMMIT")
        session.execute(text(f"SET idle_session_timeout = '{_SILENT_AT_MOST}'"))
        return session

    def reacquire(self) -> None:
        """Reacquire the lock if the session was lost.

        Raises:
            CannotStart: another connector now holds it.
        """
        if self._session.invalidated:
            # SQLAlchemy would connect it again, but without its options.
            self._session = self._open()
        key = lock_key(self._session, AdvisoryLock.BANK_CONNECTOR)
        if not self._session.execute(text("SELECT pg_try_advisory_lock(:key)"), {"key": key}).scalar_one():
            raise CannotStart("another connector has taken over this database")

    def close(self) -> None:
        """Release the lock and close the session."""
        self._session.execute(text("SELECT pg_advisory_unlock_all()"))
        self._session.close()


def _reading(reader: FileReader, feed: JournalFeed) -> Loop:
    """Return the loop that reads incoming files and periodically re-reads those lost in a restore."""
    recall_at = 0.0

    def read() -> None:
        nonlocal recall_at
        if time.monotonic() >= recall_at:
            reader.recall()
            recall_at = time.monotonic() + _WATCH_SECONDS
        if reader.read_new():
            feed.wake()

    return repeated("statements", read, _PASS_SECONDS)


def _retaining(engine: Engine, profile: Profile, kept: KeptFiles) -> Loop:
    """Return the loop that applies retention at the start and then daily; a failed pass is soon repeated."""
    due_at = 0.0
    progress: Progress | None = None

    def run(stopping: threading.Event) -> None:
        def apply() -> None:
            nonlocal due_at, progress
            if time.monotonic() < due_at:
                return
            retention = RetentionPass(engine, profile, kept, datetime.now(UTC), progress)
            progress = retention.progress
            for _ in retention.steps():
                if stopping.is_set():
                    return
            due_at = time.monotonic() + _RETENTION_SECONDS

        repeated("retention", apply, _WATCH_SECONDS)(stopping)

    return run


def _check_schema(engine: Engine) -> None:
    with engine.begin() as connection:
        problem = schema_problem(connection)
    if problem is not None:
        raise CannotStart(problem)


def _serve_health(settings: Settings, service: Service) -> None:
    if settings.metrics_port:
        serve_health(
            settings.metrics_address,
            settings.metrics_port,
            live=lambda: "a thread has died" if service.failed.is_set() else None,
            ready=lambda: None,
        )


def repeated(what: str, work: Callable[[], object], pause_seconds: float) -> Loop:
    """Return a loop that repeats `work`, and retries after database, I/O and decryption errors."""

    def run(stopping: threading.Event) -> None:
        failing = False
        fails = BANK_ROUND_FAILS.labels(what=what)
        while not stopping.is_set():
            try:
                work()
                failing = False
                fails.set(0)
            except (SQLAlchemyError, OSError, DecryptionFailed) as error:
                fails.set(1)
                if not failing:
                    _log_failed_round(what, error)
                failing = True
            stopping.wait(pause_seconds)

    return run


def _log_failed_round(what: str, error: Exception) -> None:
    """Log a database error by class and SQLSTATE alone: its text may quote the row that was being written."""
    log.error(
        "bank_pass_failed",
        what=what,
        error=type(error).__name__,
        sqlstate=getattr(getattr(error, "orig", None), "sqlstate", None),
        exc_info=None if isinstance(error, SQLAlchemyError) else error,
    )


def create_app(book: JournalBook, credentials: str | None) -> Starlette:
    """Build the HTTP interface; if `credentials` is set, every request must present them."""

    async def health(_request: Request) -> Response:
        return JSONResponse({"ok": True})

    async def let_in(request: Request, call_next: RequestResponseEndpoint) -> Response:
        given = request.headers.get("authorization", "")
        if credentials is not None and not hmac.compare_digest(given.encode(), credentials.encode()):
            return JSONResponse({"error": "unauthorised"}, status_code=HTTPStatus.UNAUTHORIZED)
        return await call_next(request)

    return Starlette(
        routes=[*TransferInterface(book).routes(), Route("/health", health, methods=["GET"])],
        middleware=[Middleware(BaseHTTPMiddleware, dispatch=let_in)],
        exception_handlers={RequestRefused: refused, HTTPException: no_such_thing},
    )


def _profile(settings: Settings) -> Profile:
    if settings.bank_profile is None:
        raise CannotStart("HOLDFAST_BANK_PROFILE must name the profile of the bank")
    try:
        profile = read_profile(settings.bank_profile)
    except BadProfile as error:
        raise CannotStart(f"{settings.bank_profile}: {error}") from None
    if settings.environment is Environment.PRODUCTION and profile.any_account:
        raise CannotStart("any_account is for testing only, and HOLDFAST_ENVIRONMENT is production")
    return profile


def _interface(settings: Settings, profile: Profile) -> tuple[Address, str | None]:
    """Return the listen address and the `Authorization` header that clients must send, if any."""
    if settings.bank_url is None:
        raise CannotStart(
            "HOLDFAST_BANK_URL must be set to the URL at which the payout worker reaches the connector"
        )
    url = urlsplit(str(settings.bank_url))
    host = url.hostname or ""
    certificate = profile.interface.certificate
    if (url.scheme == "https") != (certificate is not None):
        raise CannotStart(
            "interface.certificate is required if HOLDFAST_BANK_URL is https, and not allowed otherwise"
        )
    named = None
    if url.username or url.password:
        pair = f"{unquote(url.username or '')}:{unquote(url.password or '')}"
        named = f"Basic {base64.b64encode(pair.encode()).decode()}"
    elif settings.environment is Environment.PRODUCTION:
        raise CannotStart(
            "HOLDFAST_BANK_URL must have a user and a password in production: https://user:…@host"
        )
    address = Address(
        host if is_loopback(host) else profile.interface.listen,
        url.port or (443 if url.scheme == "https" else 80),
        certificate,
        profile.interface.certificate_key,
    )
    return address, named


def _bank_side(profile: Profile) -> BankSide:
    if profile.sftp is None:
        return OutFolder(profile.folders.out)
    # Imported lazily, so that the SSH library loads only when SFTP is configured.
    from banks.iso20022.transport.sftp import SftpSide  # noqa: PLC0415

    return SftpSide(profile.sftp)


def _watch(
    engine: Engine, profile: Profile, vault: Vault, connector_lock: ConnectorLock, keyring: Keyring | None
) -> None:
    if keyring is not None:
        report_key_expiry(keyring.expires_at, datetime.now(UTC))
    report_fetches(profile.folders.incoming, datetime.now(UTC))
    report_holidays(profile, datetime.now(UTC))
    connector_lock.reacquire()
    watch_journal(engine, profile, vault)


def watch_journal(engine: Engine, profile: Profile, vault: Vault) -> None:
    """Do the database work that is due once a minute."""
    with engine.begin() as connection:
        store.write_reach(connection, describe_reach(profile))
        save_calendar(connection, profile.bank.id, profile.statement_calendar)
        statuses.refresh_held_files(connection)
        report_problems(connection, profile, datetime.now(UTC))
        reencrypt_payers(connection, vault)
