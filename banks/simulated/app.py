"""The bank's HTTP interface; docs/internals/bank.md and the module's `--help` describe it for its clients."""

import asyncio
from collections.abc import Callable
from http import HTTPStatus

import structlog
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route

from banks.interface import KEY_HEADER, TransferInterface, no_such_thing, read_body, refused
from banks.simulated.book import Book
from banks.simulated.journal import JournalFailed
from banks.simulated.wire import BEHAVIOUR, CREDITS, DEBITS, NOTE_HEADER, SETTLEMENT, STATEMENT
from banks.wire import RequestRefused, invalid, read_request

log = structlog.get_logger(__name__)

_MAX_KEY_CHARACTERS = 64
# Upper limit for clients that have no timeout.
_SILENCE_SECONDS = 600.0


class _Interface(TransferInterface):
    def __init__(self, book: Book, public_key: str, on_failure: Callable[[], None]) -> None:
        super().__init__(book)
        self._bank = book
        self._public_key = public_key
        self._on_failure = on_failure

    async def stay_silent(self, request: Request) -> Response:
        """Give no answer until the client has given up."""
        try:
            async with asyncio.timeout(_SILENCE_SECONDS):
                while (await request.receive())["type"] != "http.disconnect":
                    pass
        except TimeoutError:
            pass
        return Response(status_code=HTTPStatus.GATEWAY_TIMEOUT)

    async def publish_again(self, _request: Request) -> Response:
        return JSONResponse({"statement_lines": await run_in_threadpool(self._bank.publish_again)})

    async def credit(self, request: Request) -> Response:
        credits_ = read_request(CREDITS, await read_body(request))
        lines = await run_in_threadpool(self._bank.credit, credits_, _key(request), _note(request))
        return JSONResponse({"statement_lines": lines})

    async def debit(self, request: Request) -> Response:
        debits = read_request(DEBITS, await read_body(request))
        lines = await run_in_threadpool(self._bank.debit, debits, _key(request), _note(request))
        return JSONResponse({"statement_lines": lines})

    async def settle(self, request: Request) -> Response:
        settlement = read_request(SETTLEMENT, await read_body(request))
        lines = await run_in_threadpool(self._bank.settle, settlement, _key(request), _note(request))
        return JSONResponse({"statement_lines": lines})

    async def booking(self, request: Request) -> Response:
        booking = await run_in_threadpool(self._bank.find_booking, request.path_params["key"])
        if booking is None:
            raise HTTPException(HTTPStatus.NOT_FOUND)
        return JSONResponse(
            {"statement_lines": booking.statement_lines, "amount": booking.amount_minor, "note": booking.note}
        )

    async def close_statements(self, request: Request) -> Response:
        wanted = read_request(STATEMENT, await read_body(request))
        return JSONResponse({"statements": await run_in_threadpool(self._bank.close_statements, wanted)})

    async def behave(self, request: Request) -> Response:
        rule = read_request(BEHAVIOUR, await read_body(request))
        await run_in_threadpool(self._bank.behave, rule)
        return JSONResponse(rule.model_dump(mode="json"))

    async def behave_well(self, _request: Request) -> Response:
        await run_in_threadpool(self._bank.behave_well)
        return Response(status_code=HTTPStatus.NO_CONTENT)

    async def journal(self, _request: Request) -> Response:
        return StreamingResponse(self._bank.read_journal(), media_type="application/json")

    async def counts(self, _request: Request) -> Response:
        return JSONResponse(await run_in_threadpool(self._bank.counts))

    async def health(self, _request: Request) -> Response:
        return JSONResponse(
            {"ok": True, "public_key": self._public_key, "unpublished": self._bank.unpublished}
        )

    async def journal_failed(self, _request: Request, error: Exception) -> Response:
        # The request's outcome is unknown, even to the bank, until a restart replays the journal.
        log.critical("journal_failed", why=str(error))
        self._on_failure()
        return JSONResponse({"error": "journal_failed"}, status_code=HTTPStatus.SERVICE_UNAVAILABLE)


def create_app(book: Book, *, public_key: str, on_failure: Callable[[], None]) -> Starlette:
    """Build the application; `on_failure` is called when the journal can't be written any more."""
    interface = _Interface(book, public_key, on_failure)
    return Starlette(
        routes=[
            *interface.routes(),
            Route("/credits", interface.credit, methods=["POST"]),
            Route("/debits", interface.debit, methods=["POST"]),
            Route("/settlements", interface.settle, methods=["POST"]),
            Route("/bookings/{key}", interface.booking, methods=["GET"]),
            Route("/statements", interface.close_statements, methods=["POST"]),
            Route("/statement/again", interface.publish_again, methods=["POST"]),
            Route("/behaviour", interface.behave, methods=["PUT"]),
            Route("/behaviour", interface.behave_well, methods=["DELETE"]),
            Route("/journal", interface.journal, methods=["GET"]),
            Route("/journal/counts", interface.counts, methods=["GET"]),
            Route("/health", interface.health, methods=["GET"]),
        ],
        exception_handlers={
            RequestRefused: refused,
            JournalFailed: interface.journal_failed,
            HTTPException: no_such_thing,
        },
    )


def _note(request: Request) -> str | None:
    return request.headers.get(NOTE_HEADER)


def _key(request: Request) -> str | None:
    key = request.headers.get(KEY_HEADER)
    if key is not None and not 1 <= len(key) <= _MAX_KEY_CHARACTERS:
        raise invalid("Idempotency-Key", f"the header must have 1 to {_MAX_KEY_CHARACTERS} characters")
    return key
