"""Runs the connector: HTTP for the payout worker, outgoing payments, incoming files, and event publishing."""

import base64
import hmac
import threading
import time
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from urllib.parse import unquote, urlsplit

import structlog
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from banks.interface import TransferInterface, no_such_thing, refused
from banks.iso20022.added.delivery import Delivery
from banks.iso20022.added.dry_run_process import run_in_child
from banks.iso20022.added.preview_store import delete_old_previews
from banks.iso20022.added.previewing import Previewer
from banks.iso20022.book import JournalBook, reencrypt_payers
from banks.iso20022.by_hand import check_start_by_hand
from banks.iso20022.calendar_store import save_calendar, save_days_by_hand
from banks.iso20022.lock import ConnectorLock
from banks.iso20022.payments.completeness import Completeness
from banks.iso20022.payments.request_store import delete_old_requests
from banks.iso20022.payments.routing_store import record_reach
from banks.iso20022.payments.writing import PaymentWriter
from banks.iso20022.profile import BadProfile, Profile, read_profile
from banks.iso20022.retention import RetentionPass, RetentionProgress
from banks.iso20022.statements import statuses
from banks.iso20022.statements.feed import JournalFeed
from banks.iso20022.statements.payer_store import delete_old_payer_requests
from banks.iso20022.statements.payers import answer_payer_requests
from banks.iso20022.statements.reading import FileReader
from banks.iso20022.transport.folders import BankSide, OutFolder, make_folders
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.pgp import Keyring
from banks.iso20022.watch import report_fetches, report_holidays, report_key_expiry, report_problems
from banks.keys import read_signing_key
from banks.publishing import EventPublisher
from banks.serving import Address, serve
from banks.startup_errors import CannotStart
from banks.wire import RequestRefused
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.keys.vault import open_vault
from infra.observability.metrics import BANK_ROUND_FAILS
from infra.outages import Outage, cause_of
from infra.postgres.revisions import schema_problem
from infra.production import is_loopback
from infra.rabbitmq.amqp import parse_broker_url
from infra.rabbitmq.publisher import Publisher
from infra.runner import Loop, Runner
from infra.settings import Environment, Settings, load_settings
from infra.startup import retry_start
lazy from banks.iso20022.transport.sftp import SftpSide

log = structlog.get_logger(__name__)

_PASS_SECONDS = 1.0
_WATCH_SECONDS = 60.0
_RETENTION_SECONDS = 86_400.0
# The tasks of this process, by name.
_outages: dict[str, Outage] = {}


def run_connector(runner: Runner) -> None:
    """Run until the process stops; wait first for the database and for another connector's locks.

    Raises:
        CannotStart: the profile, key, folder or schema is unusable; the message gives the remedy.
    """
    settings = load_settings()
    parse_broker_url(str(settings.broker_url))
    runner.configure(settings)
    profile = _profile(settings)
    address, credentials = _interface(settings, profile)
    key = read_signing_key(profile.bank.signing_key)
    vault = open_vault(settings)
    bank_side = _bank_side(profile)
    engine = runner.open_database(settings)
    runner.serve_health(settings)
    lock = ConnectorLock(engine, profile.bank.id)
    kept = retry_start(lambda: _take_over(engine, lock, profile), settings.database_url)
    keyring = runner.resources.enter_context(closing(Keyring(profile.pgp))) if profile.pgp else None
    writer, reader, completeness = _set_up_exchange(
        runner, engine, lock, vault=vault, profile=profile, kept=kept, bank_side=bank_side, keyring=keyring
    )
    added = Delivery(engine, profile, key)
    previewer = Previewer(engine, profile, added, reader.catch_up, run=partial(run_in_child, settings))
    feed = JournalFeed(engine)
    publisher = Publisher(str(settings.broker_url), name=f"bank-{profile.bank.id}")

    def recover() -> None:
        lock.hold()
        added.publish_terms()
        writer.start()
        completeness.check()

    def wake() -> None:
        feed.wake()
        publisher.close()

    # Before serving any request: the journal may have lost payments in a restore.
    retry_start(recover, settings.database_url)
    book = JournalBook(
        engine=engine,
        vault=vault,
        profile=profile,
        kept=kept,
        recall=writer.recall,
        is_in_doubt=completeness.is_in_doubt,
    )
    loops = {
        "payments": repeated("payments", lambda: writer.write_due(datetime.now(UTC)), _PASS_SECONDS),
        "statements": _reading(reader, added, previewer, feed, completeness),
        "stamp": repeated("stamp", completeness.stamp, _PASS_SECONDS),
        "publishing": _publishing(runner, EventPublisher(feed, publisher, key, f"/banks/{profile.bank.id}")),
        "payers": repeated("payers", lambda: answer_payer_requests(engine, vault), _PASS_SECONDS),
        "retention": _retaining(engine, profile, kept),
        "watch": _watching(engine, profile, vault, lock, keyring, book=book),
    }
    serve(runner, address, create_app(book, credentials, lambda: _describe_link(bank_side)), loops, wake=wake)


def _set_up_exchange(
    runner: Runner,
    engine: Engine,
    lock: ConnectorLock,
    *,
    vault: Vault,
    profile: Profile,
    kept: KeptFiles,
    bank_side: BankSide,
    keyring: Keyring | None,
) -> tuple[PaymentWriter, FileReader, Completeness]:
    """Build the writer and the reader of bank files, and the check that stops both after a data loss."""
    make_folders(profile.folders)

    def may_upload() -> bool:
        lock.hold()
        return completeness.allows_uploads() and not runner.stopping.is_set()

    writer = PaymentWriter(
        engine=engine,
        vault=vault,
        profile=profile,
        kept=kept,
        bank_side=bank_side,
        keyring=keyring,
        may_upload=may_upload,
    )
    reader = FileReader(
        engine=engine,
        vault=vault,
        profile=profile,
        bank_side=bank_side,
        recall_payments=writer.recall,
        keyring=keyring,
    )
    completeness = Completeness(
        engine, profile, kept, recall_payments=writer.recall, recall_statements=reader.start
    )
    return writer, reader, completeness


def _take_over(engine: Engine, lock: ConnectorLock, profile: Profile) -> KeptFiles:
    """Lock the journal and then open the archive, which the previous connector may change until it ends."""
    with engine.begin() as connection:
        problem = schema_problem(connection)
    if problem is not None:
        raise CannotStart(problem)
    lock.hold()
    check_start_by_hand(profile)
    return KeptFiles(profile.folders.kept)


def _describe_link(bank_side: BankSide) -> dict[str, object]:
    """Return what `holdfast doctor` cannot find in the journal."""
    login_at = bank_side.last_login_at
    # Copy first, and read each cause once: other threads change both.
    causes = {what: outage.cause for what, outage in [*_outages.items()]}
    return {
        "last_login_at": login_at and login_at.isoformat(),
        "failing": {what: cause for what, cause in causes.items() if cause},
    }


def _reading(
    reader: FileReader, added: Delivery, previewer: Previewer, feed: JournalFeed, completeness: Completeness
) -> Loop:
    """Return the loop that reads incoming files and periodically re-reads those lost in a restore."""
    recall_at = 0.0

    def read() -> None:
        nonlocal recall_at
        if not completeness.check():
            return
        if time.monotonic() >= recall_at:
            reader.recall()
            added.publish_terms()
            recall_at = time.monotonic() + _WATCH_SECONDS
        added.deliver()
        try:
            if reader.read_new():
                feed.wake()
        finally:
            # A file that fails in each pass must not stop uploads.
            previewer.answer_next()

    return repeated("statements", read, _PASS_SECONDS)


def _publishing(runner: Runner, events: EventPublisher) -> Loop:
    return repeated("publishing", lambda: events.publish_next(runner.stopping), 0)


def _retaining(engine: Engine, profile: Profile, kept: KeptFiles) -> Loop:
    """Return the loop that applies retention at the start and then daily; a failed pass is soon repeated."""
    due_at = 0.0
    progress: RetentionProgress | None = None

    def run(stopping: threading.Event) -> None:
        def apply() -> None:
            nonlocal due_at, progress
            if time.monotonic() < due_at:
                return
            retention = RetentionPass(
                engine=engine, profile=profile, kept=kept, now=datetime.now(UTC), progress=progress
            )
            progress = retention.progress
            for _ in retention.steps():
                if stopping.is_set():
                    return
            due_at = time.monotonic() + _RETENTION_SECONDS

        repeated("retention", apply, _WATCH_SECONDS)(stopping)

    return run


def repeated(what: str, work: Callable[[], object], pause_seconds: float) -> Loop:
    """Return a loop that repeats `work`, and retries after database, I/O and decryption errors."""

    def run(stopping: threading.Event) -> None:
        outage = _outages[what] = Outage(what)
        fails = BANK_ROUND_FAILS.labels(what=what)
        while not stopping.is_set():
            try:
                work()
            except (SQLAlchemyError, OSError, DecryptionFailed) as error:
                fails.set(1)
                if outage.record(cause_of(error)):
                    _log_failed_round(what, error)
                stopping.wait(pause_seconds or _PASS_SECONDS)
            else:
                fails.set(0)
                if outage.end():
                    log.info("bank_pass_recovered", what=what)
                stopping.wait(pause_seconds)

    return run


def _log_failed_round(what: str, error: Exception) -> None:
    """Log a database error by class and SQLSTATE alone: its text may quote the row that was being written."""
    log.error(
        "bank_pass_failed",
        what=what,
        because=cause_of(error),
        error=type(error).__name__,
        sqlstate=getattr(getattr(error, "orig", None), "sqlstate", None),
        exc_info=None if isinstance(error, SQLAlchemyError) else error,
    )


def create_app(
    book: JournalBook, credentials: str | None, describe_link: Callable[[], dict[str, object]] = dict
) -> Starlette:
    """Build the HTTP interface; if `credentials` is set, every request must present them."""

    async def health(_request: Request) -> Response:
        return JSONResponse({"ok": True, **describe_link()})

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
    authorization = None
    if url.username or url.password:
        pair = f"{unquote(url.username or '')}:{unquote(url.password or '')}"
        authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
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
    return address, authorization


def _bank_side(profile: Profile) -> BankSide:
    if profile.sftp is None:
        return OutFolder(profile.folders.out)
    return SftpSide(profile.sftp)


def _watching(
    engine: Engine,
    profile: Profile,
    vault: Vault,
    connector_lock: ConnectorLock,
    keyring: Keyring | None,
    *,
    book: JournalBook,
) -> Loop:
    def watch() -> None:
        if keyring is not None:
            report_key_expiry(keyring.expires_at, datetime.now(UTC))
        report_fetches(profile.folders.incoming, datetime.now(UTC))
        report_holidays(profile, datetime.now(UTC))
        connector_lock.hold()
        watch_journal(engine, profile, vault, polled_at=book.polled_at)

    return repeated("watch", watch, _WATCH_SECONDS)


def watch_journal(
    engine: Engine, profile: Profile, vault: Vault, *, polled_at: datetime | None = None
) -> None:
    """Do the database work that is due once a minute."""
    with engine.begin() as connection:
        record_reach(connection, profile, polled_at=polled_at, now=datetime.now(UTC))
        save_calendar(connection, profile.bank.id, profile.statement_calendar)
        save_days_by_hand(connection, profile.bank.id, profile.days if profile.bank.by_hand else None)
        delete_old_requests(connection)
        delete_old_previews(connection)
        delete_old_payer_requests(connection)
        statuses.refresh_held_files(connection)
        report_problems(connection, profile, datetime.now(UTC))
        reencrypt_payers(connection, vault)
