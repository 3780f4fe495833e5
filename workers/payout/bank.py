"""
The bank interface and its HTTP client.

Only a readable response from the bank itself counts as an answer. Timeouts, broken connections, errors and
unreadable responses are UNKNOWN: the transfer may have been made, so it is queried, never marked failed.
"""

import json
import re
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Literal, Protocol
from urllib.parse import quote

import structlog
from pydantic import AwareDatetime, BaseModel, ConfigDict, Field, NonNegativeInt, ValidationError
lazy import httpx

from infra.tls import http_target
from workers.payout.instructions import (
    BankStatus,
    ListedTransfer,
    ReturnedTransfer,
    TransferAnswer,
    TransferInstruction,
)

log = structlog.get_logger(__name__)

_MAX_ANSWER_BYTES = 1024 * 1024
_CONNECTIONS = 32
# Shorter than the bank keeps an idle connection, so that no request is written into one just closed.
_KEEP_IDLE_SECONDS = 20.0

# These statuses mean that the request was not evaluated, or not yet. They say nothing about the transfer.
_INCONCLUSIVE_STATUSES = frozenset(
    {
        HTTPStatus.REQUEST_TIMEOUT,
        HTTPStatus.CONFLICT,
        HTTPStatus.MISDIRECTED_REQUEST,
        HTTPStatus.LOCKED,
        HTTPStatus.TOO_EARLY,
        HTTPStatus.TOO_MANY_REQUESTS,
    }
)
# What a bank answers to a request that it does not implement. Its proxy may forbid unknown routes.
_NOT_OFFERED = frozenset(
    {HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED, HTTPStatus.NOT_IMPLEMENTED}
)
_MAX_DETAIL_CHARACTERS = 200
_MAX_CODE_CHARACTERS = 35
_MIN_SECRET_CHARACTERS = 3
_LEFT_OUT = "…"
# An IBAN or the number of an account, also in groups.
_ACCOUNT = re.compile(
    r"\b[A-Z]{2}\d{2}(?:[ -]?[A-Z0-9]{4}){2,7}(?:[ -]?[A-Z0-9]{1,3})?\b|\d(?:[ -]?\d){5,}", re.IGNORECASE
)
# Text is redacted before its final truncation; this bounds the input to the redaction.
_MAX_CLEANED_CHARACTERS = 10 * _MAX_DETAIL_CHARACTERS


class BankUnavailable(Exception):
    """The bank gave no readable list of returns; asking later can help."""


class Bank(Protocol):
    """A bank that makes transfers, each under an id that we gave it."""

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        """Submit a transfer; idempotent by `end_to_end_id`."""

    def find(self, end_to_end_id: str) -> TransferAnswer:
        """Query a transfer's status."""

    def returns_after(self, position: int, limit: int) -> Sequence[ReturnedTransfer]:
        """
        Read the list of returned transfers after a position, oldest first.

        Raises:
            BankUnavailable: there was no readable answer.
        """


class _Answer(BaseModel):
    # Unknown fields are ignored: a bank may send more than we read.
    model_config = ConfigDict(frozen=True, strict=True, hide_input_in_errors=True, defer_build=True)


class _TransferState(_Answer):
    end_to_end_id: str
    state: Literal["pending", "settled", "rejected", "returned"]
    reason: str | None = None
    returned_amount: int | None = None


class _TransferAnswer(_TransferState):
    amount: int | None = None
    currency: str | None = None


class _Refusal(_Answer):
    error: str
    end_to_end_id: str | None = None
    field: str | None = None
    reason: str | None = None


class _NeverSeen(_Answer):
    error: Literal["never_seen"]
    end_to_end_id: str


class _Listed(_TransferState):
    seq: NonNegativeInt
    amount: NonNegativeInt
    currency: str


class _Transfers(_Answer):
    transfers: list[_Listed]


class _Return(_Answer):
    seq: NonNegativeInt
    end_to_end_id: str
    reason: str
    returned_amount: int | None = None


class _Returns(_Answer):
    returns: list[_Return]


class _PayeeMatches(_Answer):
    paid: list[str] | None


class _Health(_Answer):
    last_login_at: AwareDatetime | None = None
    failing: dict[str, str] = Field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Response:
    status: int
    body: bytes


class _NoAnswer(Exception):
    """The request got no complete response; `why` is short and free of bank details."""

    def __init__(self, why: str) -> None:
        super().__init__(why)
        self.why = why


class HttpBank:
    """
    A bank that speaks the HTTP interface of docs/internals/bank.md; safe to share between threads.

    Args:
        base_url: scheme, host and port; `?cacertfile=` names the certificate authorities to trust.
        timeout_s: timeout for connecting and for each read; a slowly streamed body is abandoned after twice
            as long.
    """

    def __init__(self, base_url: str, *, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        base_url, context = http_target(base_url)
        self._client = httpx.Client(
            base_url=base_url,
            verify=context,
            timeout=timeout_s,
            limits=httpx.Limits(
                max_connections=_CONNECTIONS,
                max_keepalive_connections=_CONNECTIONS,
                keepalive_expiry=_KEEP_IDLE_SECONDS,
            ),
            # Payments go to the bank that was configured: through no proxy and to no other address.
            trust_env=False,
            follow_redirects=False,
        )

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        """Submit a transfer; return UNKNOWN unless the bank's response is unambiguous."""
        content: dict[str, object] = {
            "end_to_end_id": instruction.end_to_end_id,
            "amount": instruction.amount_minor,
            "currency": instruction.currency,
            "destination_id": instruction.destination_id,
            "destination": dict(instruction.destination),
        }
        if instruction.from_account is not None:
            content["from_account"] = instruction.from_account
        address = dict(instruction.creditor_address or {})
        if address:
            content["creditor_address"] = address
        try:
            response = self._exchange(
                "POST",
                "/transfers",
                body=json.dumps(content).encode(),
                headers={
                    "Content-Type": "application/json",
                    "Idempotency-Key": instruction.end_to_end_id,
                },
            )
        except _NoAnswer as error:
            return _unknown("submit", instruction.end_to_end_id, error.why)
        refusal = _read_refusal(instruction.end_to_end_id, response)
        if refusal is None:
            return _read_transfer("submit", instruction.end_to_end_id, response)
        detail = _clean(
            f"HTTP {response.status} {refusal.error} {refusal.field or ''}: {refusal.reason or ''}",
            without=[
                *(str(value) for name, value in instruction.destination.items() if name != "type"),
                *address.values(),
            ],
        )
        log.warning("bank_refused", end_to_end_id=instruction.end_to_end_id, error=_clean(refusal.error))
        return TransferAnswer(BankStatus.REFUSED, _clean(refusal.error)[:_MAX_CODE_CHARACTERS], detail=detail)

    def find(self, end_to_end_id: str) -> TransferAnswer:
        """Query a transfer's status; NEVER_SEEN only if the bank itself reports that."""
        try:
            response = self._exchange("GET", f"/transfers/{quote(end_to_end_id, safe='')}")
        except _NoAnswer as error:
            return _unknown("find", end_to_end_id, error.why)
        if response.status == HTTPStatus.NOT_FOUND:
            # A 404 from an intermediary says nothing about the transfer.
            answer = _parse(_NeverSeen, response.body)
            if answer is not None and answer.end_to_end_id == end_to_end_id:
                return TransferAnswer(BankStatus.NEVER_SEEN)
        return _read_transfer("find", end_to_end_id, response)

    def returns_after(self, position: int, limit: int) -> Sequence[ReturnedTransfer]:
        """
        Read the list of returned transfers after a position, oldest first.

        Raises:
            BankUnavailable: there was no readable answer.
        """
        try:
            response = self._exchange("GET", f"/returns?after={position:d}&limit={limit:d}")
        except _NoAnswer as error:
            raise BankUnavailable(f"the bank's returns after {position}: {error.why}") from error
        answer = _parse(_Returns, response.body) if response.status == HTTPStatus.OK else None
        if answer is None or any(entry.seq <= position for entry in answer.returns):
            raise BankUnavailable(f"the bank's returns after {position}: unreadable, HTTP {response.status}")
        return [
            ReturnedTransfer(entry.seq, entry.end_to_end_id, _clean(entry.reason), entry.returned_amount)
            for entry in sorted(answer.returns, key=lambda entry: entry.seq)
        ]

    def transfers_after(self, position: int, limit: int) -> Sequence[ListedTransfer]:
        """
        Read the list of all transfers after a position, oldest first; only a recovery needs it.

        Raises:
            BankUnavailable: there was no readable answer.
        """
        try:
            response = self._exchange("GET", f"/transfers?after={position:d}&limit={limit:d}")
        except _NoAnswer as error:
            raise BankUnavailable(f"the bank's transfers after {position}: {error.why}") from error
        answer = _parse(_Transfers, response.body) if response.status == HTTPStatus.OK else None
        if answer is None or any(entry.seq <= position for entry in answer.transfers):
            raise BankUnavailable(
                f"the bank's transfers after {position}: unreadable, HTTP {response.status}"
            )
        return [
            ListedTransfer(
                position=entry.seq,
                end_to_end_id=entry.end_to_end_id,
                status=BankStatus(entry.state),
                amount_minor=entry.amount,
                currency=entry.currency,
            )
            for entry in sorted(answer.transfers, key=lambda entry: entry.seq)
        ]

    def match_payee(self, end_to_end_id: str, accounts: Sequence[str]) -> Sequence[str] | None:
        """
        Return those of the accounts that a transfer has paid; None if the bank cannot compare them.

        Raises:
            BankUnavailable: there was no readable answer.
        """
        body = json.dumps({"end_to_end_id": end_to_end_id, "accounts": accounts}).encode()
        try:
            response = self._exchange(
                "POST", "/payee-matches", body=body, headers={"Content-Type": "application/json"}
            )
        except _NoAnswer as error:
            raise BankUnavailable(f"the payee of {end_to_end_id}: {error.why}") from error
        if response.status in _NOT_OFFERED:
            return None
        answer = _parse(_PayeeMatches, response.body) if response.status == HTTPStatus.OK else None
        if answer is None:
            raise BankUnavailable(f"the payee of {end_to_end_id}: unreadable, HTTP {response.status}")
        return answer.paid

    def health(self) -> _Health:
        """Ask the ISO 20022 connector for its last login and failing tasks; other banks report neither."""
        try:
            return _parse(_Health, self._exchange("GET", "/health").body) or _Health()
        except _NoAnswer:
            return _Health()

    def close(self) -> None:
        """Close the idle connections."""
        self._client.close()

    def _exchange(
        self, method: str, path: str, *, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> _Response:
        deadline = time.monotonic() + 2 * self._timeout_s
        received = bytearray()
        try:
            with self._client.stream(method, path, content=body, headers=headers) as response:
                for chunk in response.iter_bytes():
                    received += chunk
                    if len(received) > _MAX_ANSWER_BYTES:
                        raise _NoAnswer("answer too large")
                    # httpx limits only each read; a slowly streamed response would hold the thread.
                    if time.monotonic() > deadline:
                        raise _NoAnswer("answer too slow")
                return _Response(response.status_code, bytes(received))
        # `from None`: the library's error holds the request, and that holds the seller's account.
        except httpx.TimeoutException as error:
            raise _NoAnswer(f"timed out ({type(error).__name__})") from None
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise _NoAnswer(f"no connection ({type(error).__name__})") from None


def _read_transfer(asked: str, end_to_end_id: str, response: _Response) -> TransferAnswer:
    if response.status not in {HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.ACCEPTED}:
        return _unknown(asked, end_to_end_id, f"HTTP {response.status}")
    answer = _parse(_TransferAnswer, response.body)
    if answer is None:
        return _unknown(asked, end_to_end_id, "unreadable answer")
    if answer.end_to_end_id != end_to_end_id:
        return _unknown(asked, end_to_end_id, "answer about another transfer")
    return TransferAnswer(
        status=BankStatus(answer.state),
        reason=None if answer.reason is None else _clean(answer.reason),
        amount_minor=answer.amount,
        currency=None if answer.currency is None else _clean(answer.currency),
        returned_minor=answer.returned_amount if answer.state == "returned" else None,
    )


def _read_refusal(end_to_end_id: str, response: _Response) -> _Refusal | None:
    """
    Parse a definite refusal of an instruction; return None for any other response.

    A refusal is 400 `invalid_request`, or another 4xx in which the bank names this instruction.
    `conflicting_duplicate` is not a refusal: a transfer with that id exists.
    """
    if not HTTPStatus.BAD_REQUEST <= response.status < HTTPStatus.INTERNAL_SERVER_ERROR:
        return None
    if response.status in _INCONCLUSIVE_STATUSES:
        return None
    refusal = _parse(_Refusal, response.body)
    if refusal is None or refusal.error in {"never_seen", "conflicting_duplicate"}:
        return None
    if refusal.end_to_end_id == end_to_end_id:
        return refusal
    is_invalid = response.status == HTTPStatus.BAD_REQUEST and refusal.error == "invalid_request"
    return refusal if is_invalid and refusal.end_to_end_id is None else None


def _clean(text: str, *, without: Iterable[str] = ()) -> str:
    """Return the bank's text as one bounded line, redacting `without` and account numbers."""
    text = text[:_MAX_CLEANED_CHARACTERS]
    for value in sorted(without, key=len, reverse=True):
        if len(value) >= _MIN_SECRET_CHARACTERS:
            text = re.sub(re.escape(value), _LEFT_OUT, text, flags=re.IGNORECASE)
    line = "".join(character if character.isprintable() else " " for character in text)
    return _ACCOUNT.sub(_LEFT_OUT, " ".join(line.split()))[:_MAX_DETAIL_CHARACTERS]


def _parse[AnswerT: _Answer](kind: type[AnswerT], body: bytes) -> AnswerT | None:
    try:
        return kind.model_validate_json(body)
    except ValidationError:
        return None


def _unknown(asked: str, end_to_end_id: str, why: str) -> TransferAnswer:
    log.warning("bank_gave_no_answer", asked=asked, end_to_end_id=end_to_end_id, why=why)
    return TransferAnswer(BankStatus.UNKNOWN, detail=why)
