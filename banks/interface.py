"""The HTTP interface that every bank connector offers to the payout worker; see docs/internals/bank.md."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Protocol

from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from banks.wire import (
    MAX_BODY_BYTES,
    PAYEE_QUERY,
    TRANSFER,
    PayeeQuery,
    RequestRefused,
    TransferRequest,
    invalid,
    read_request,
)

KEY_HEADER = "idempotency-key"
_PAGE = 500
_MAX_PAGE = 1_000

Answer = Mapping[str, str | int | None]


@dataclass(frozen=True, slots=True)
class Submitted:
    """The response to a submitted transfer; `answered` is False if a simulated bank withholds it."""

    answer: Answer
    answered: bool = True


class TransferBook(Protocol):
    """A bank's record of submitted transfers, which backs the HTTP interface. Must be thread-safe."""

    def submit(self, request: TransferRequest) -> Submitted:
        """Accept a transfer, or return the status of the existing one with this id."""

    def find(self, end_to_end_id: str) -> Answer:
        """Return a transfer's status."""

    def match_payee(self, query: PayeeQuery, /) -> Sequence[str] | None:
        """Return those of the accounts that the transfer has paid; None if its payee is not known."""

    def transfers_after(self, seq: int, limit: int) -> Sequence[Answer]:
        """List the transfers submitted after sequence number `seq`, oldest first."""

    def returns_after(self, seq: int, limit: int) -> Sequence[Answer]:
        """List the transfers that the bank returned after sequence number `seq`, oldest first."""


class TransferInterface:
    """The HTTP handlers for transfers and returns; the `TransferBook` makes all decisions."""

    def __init__(self, book: TransferBook) -> None:
        self._book = book

    def routes(self) -> list[Route]:
        return [
            Route("/transfers", self.submit, methods=["POST"]),
            Route("/transfers", self.list_transfers, methods=["GET"]),
            # An id may contain a slash.
            Route("/transfers/{end_to_end_id:path}", self.find, methods=["GET"]),
            Route("/payee-matches", self.match_payee, methods=["POST"]),
            Route("/returns", self.list_returns, methods=["GET"]),
        ]

    async def submit(self, request: Request) -> Response:
        transfer = read_request(TRANSFER, await read_body(request))
        if request.headers.get(KEY_HEADER) != transfer.end_to_end_id:
            raise invalid("Idempotency-Key", "the header must equal end_to_end_id")
        submitted = await run_in_threadpool(self._book.submit, transfer)
        return JSONResponse(submitted.answer) if submitted.answered else await self.stay_silent(request)

    async def stay_silent(self, _request: Request) -> Response:
        """Handle a request whose response is withheld; only a simulated bank does that."""
        return Response(status_code=HTTPStatus.GATEWAY_TIMEOUT)

    async def find(self, request: Request) -> Response:
        return JSONResponse(await run_in_threadpool(self._book.find, request.path_params["end_to_end_id"]))

    async def match_payee(self, request: Request) -> Response:
        query = read_request(PAYEE_QUERY, await read_body(request))
        return JSONResponse({"paid": await run_in_threadpool(self._book.match_payee, query)})

    async def list_transfers(self, request: Request) -> Response:
        found = await run_in_threadpool(self._book.transfers_after, *_page(request))
        return JSONResponse({"transfers": found})

    async def list_returns(self, request: Request) -> Response:
        found = await run_in_threadpool(self._book.returns_after, *_page(request))
        return JSONResponse({"returns": found})


async def refused(_request: Request, error: Exception) -> Response:
    assert isinstance(error, RequestRefused)  # noqa: S101 - registered for this class only
    return JSONResponse(error.body, status_code=error.status)


async def no_such_thing(_request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)  # noqa: S101 - registered for this class only
    return JSONResponse({"error": error.detail}, status_code=error.status_code, headers=error.headers)


async def read_body(request: Request) -> bytes:
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            raise RequestRefused(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "too_large", f"a body has at most {MAX_BODY_BYTES} bytes"
            )
    return bytes(body)


def _page(request: Request) -> tuple[int, int]:
    """Return the pagination cursor and the page size."""
    after = _count(request, "after", default=0, most=2**63 - 1)
    return after, _count(request, "limit", default=_PAGE, most=_MAX_PAGE)


def _count(request: Request, name: str, *, default: int, most: int) -> int:
    text = request.query_params.get(name)
    if text is None:
        return default
    if not (text.isascii() and text.isdecimal()) or len(text) > len(str(most)):
        raise invalid(name, "must be a non-negative integer")
    return min(int(text), most)
