"""Turns request bodies into inbound messages. They pass the workers' own parsers, so none is quarantined."""

import codecs
import dataclasses
import hashlib
import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from http import HTTPStatus
from typing import Final

from msgspec import DecodeError, Raw
from msgspec.json import decode, encode
from msgspec.structs import replace
from pydantic import BaseModel, ValidationError
from starlette.requests import Request

from holdfast.gateway.answers import Sent, sent_of
from holdfast.gateway.lenient import normalize, repair_dispute_reason
from holdfast.gateway.problems import Problem, invalid
from holdfast.gateway.routes import IDEMPOTENCY_HEADER, IDEMPOTENCY_KEY_PATTERN, PREFER_HEADER, RESPOND_ASYNC
from infra.crypto.bearer_keys import BearerKey
from infra.crypto.signatures import sign_v1a
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import BACKGROUND_HEADER, Outgoing
from ledger.references import MAX_DERIVING_PREFIX_LENGTH
from schemas.disputes import DisputeOpened
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    MAX_EVENT_BYTES,
    SINGLE_CONTENT_TYPE,
    Envelope,
    MalformedMessage,
    OwnEvent,
    encode_event,
    parse_message,
)
from schemas.fields import EXTERNAL_ID_PATTERN, unanchored
from schemas.inbound import INBOUND, InvalidData, describe_invalid, list_invalid, validate_data
from schemas.order_paid import OrderPaid
from schemas.reasons import QuarantineReason

_EVENT_ID: Final = re.compile(unanchored(EXTERNAL_ID_PATTERN))
_IDEMPOTENCY_KEY: Final = re.compile(unanchored(IDEMPOTENCY_KEY_PATTERN))
_TOO_LARGE: Final = frozenset(
    {QuarantineReason.BODY_TOO_LARGE, QuarantineReason.EVENT_TOO_LARGE, QuarantineReason.BATCH_TOO_LARGE}
)
_NO_PREFIX: Final = (
    "; bank_reference is optional only for a shop with a reference prefix of at most"
    f" {MAX_DERIVING_PREFIX_LENGTH} letters and digits"
)


@dataclasses.dataclass(frozen=True, slots=True)
class Submission:
    """An authentic, valid message, and its events."""

    message: Outgoing
    events: Sequence[Sent]

    def in_background(self) -> Submission:
        """Return it marked as a message whose answer nobody waits for."""
        headers = {**self.message.headers, BACKGROUND_HEADER: True}
        return Submission(dataclasses.replace(self.message, headers=headers), self.events)


def read_media_type(request: Request, *accepted: str) -> str:
    """Return the body's media type without parameters; raises `Problem` unless it is accepted."""
    media_type = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if media_type not in accepted:
        raise Problem(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, f"Content-Type: must be {' or '.join(accepted)}")
    if request.headers.get("content-encoding", "identity").lower() != "identity":
        raise Problem(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, "Content-Encoding: send the body uncompressed")
    return media_type


def read_event_id(request: Request) -> str:
    """
    Return the idempotency key, or its SHA-256 in hexadecimal if it is too long for an event id.

    Raises:
        Problem: there is not exactly one valid key.
    """
    given = request.headers.getlist(IDEMPOTENCY_HEADER)
    if len(given) != 1 or not _IDEMPOTENCY_KEY.fullmatch(given[0]):
        raise invalid(
            f"{IDEMPOTENCY_HEADER}: send this header once, with 1 to 255 printable ASCII characters that are"
            " unique to the request"
        )
    [key] = given
    return key if _EVENT_ID.fullmatch(key) else hashlib.sha256(key.encode()).hexdigest()


def prefers_async(request: Request) -> bool:
    """Return whether the shop asks for a response that does not wait for the event's answer."""
    preferences = ",".join(request.headers.getlist(PREFER_HEADER)).split(",")
    return any(preference.partition(";")[0].strip().lower() == RESPOND_ASYNC for preference in preferences)


def read_query[Query: BaseModel](request: Request, model: type[Query], **defaults: str) -> Query:
    """Validate the query parameters; raises `Problem`, which lists the invalid ones."""
    parameters = dict(request.query_params)
    if len(parameters) != len(request.query_params.multi_items()):
        raise invalid("a query parameter is given twice")
    try:
        return model.model_validate(normalize(model, defaults | parameters))
    except ValidationError as error:
        raise invalid(describe_invalid(error), list_invalid(error)) from None


async def read_body(request: Request, max_bytes: int, count: Callable[[int], None] = lambda _: None) -> bytes:
    """Read the body, passing each part's size to `count`; raises `Problem` as soon as it is too large."""
    too_large = Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body has more than {max_bytes} bytes")
    if int(request.headers.get("content-length", 0)) > max_bytes:
        raise too_large
    body = bytearray()
    async for part in request.stream():
        if len(body) + len(part) > max_bytes:
            raise too_large
        count(len(part))
        body += part
    return bytes(body)


async def read_event_data(request: Request) -> bytes:
    """Read the JSON of one event's data, without the byte order mark that some Windows programs write."""
    return (await read_body(request, MAX_EVENT_BYTES)).removeprefix(codecs.BOM_UTF8)


def sign_event(
    bearer: BearerKey, type_: str, event_id: str, data: bytes, now: datetime, *, reference: str | None = None
) -> Submission:
    """
    Wrap `data` in an envelope, and sign it with the shop's key; raises `Problem` if it is invalid.

    `reference` is the `bank_reference` for an order that has none.
    """
    raw = _read_json_value(type_, data)
    event = OwnEvent(id=event_id, source=f"/shops/{bearer.shop_id}", type=type_, time=now, data=raw)
    body = encode_event(event)
    envelopes = read_envelopes(body, SINGLE_CONTENT_TYPE)
    try:
        events = validate_events(envelopes, SINGLE_CONTENT_TYPE)
    except Problem:
        # The subclasses of `dict` mark data that is ambiguous or too large.
        if type(envelopes[0].data) is not dict:
            raise
        given = envelopes[0].data | ({} if reference is None else {"bank_reference": reference})
        body = encode_event(replace(event, data=_rewrite(type_, given)))
        events = validate_events(read_envelopes(body, SINGLE_CONTENT_TYPE), SINGLE_CONTENT_TYPE)
    headers = sign_v1a(bearer.private, event_id, int(now.timestamp()), body)
    return Submission(Outgoing(INBOUND_EXCHANGE, type_, body, SINGLE_CONTENT_TYPE, headers=headers), events)


def _read_json_value(type_: str, body: bytes) -> Raw:
    """Raise `Problem` unless the body is exactly one JSON value, which cannot add to the envelope."""
    try:
        return decode(body, type=Raw)
    except DecodeError as error:
        if type_ == DisputeOpened.TYPE:
            # msgspec refuses a lone surrogate, which JavaScript leaves where it cuts a text within an emoji.
            with suppress(ValueError, RecursionError):
                json.loads(body.decode())
                return Raw(body)
        raise invalid(f"the body is not JSON: {error}") from None
    except RecursionError:
        raise invalid("the body is nested too deeply") from None


def _rewrite(type_: str, data: dict[str, object]) -> Raw:
    """Return invalid `data` in the contract's spelling; raises `Problem` for what is invalid even so."""
    if type_ == DisputeOpened.TYPE:
        data = data | {"reason": repair_dispute_reason(data.get("reason"))}
    normalized = normalize(INBOUND[type_], data)
    if isinstance(validated := validate_data(type_, normalized), InvalidData):
        lacks_reference = type_ == OrderPaid.TYPE and data.get("bank_reference") is None
        raise invalid(validated.detail + (_NO_PREFIX if lacks_reference else ""), validated.fields) from None
    return Raw(encode(normalized))


def read_envelopes(body: bytes, media_type: str) -> list[Envelope]:
    """Parse an event or a batch; raises `Problem` if it is malformed."""
    try:
        return parse_message(body, media_type)
    except MalformedMessage as error:
        if error.reason in _TOO_LARGE:
            raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, error.detail) from None
        raise invalid(error.detail) from None


def validate_events(envelopes: Sequence[Envelope], media_type: str) -> list[Sent]:
    """Validate each event's `data`; raises `Problem`, which names the field, for the first invalid one."""
    events = []
    for position, envelope in enumerate(envelopes):
        data = validate_data(envelope.type, envelope.data)
        if isinstance(data, InvalidData):
            prefix = f"event {position}: " if media_type == BATCH_CONTENT_TYPE else ""
            raise invalid(prefix + data.detail, data.fields)
        _, shop_id = envelope.sender
        event = InboundEvent(
            sender_id=shop_id,
            sender_active=True,
            envelope=envelope,
            data=data,
            content_hash=data.content_hash(),
        )
        events.append(sent_of(event))
    return events
