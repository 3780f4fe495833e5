"""
The fast reader of a batch of `bank.credited`, for the audit, which reads one such event for each order.

Like `schemas.one_pass`, it returns only messages that are certainly valid, and leaves all others to
`parse_message`. It replaces only the reading of the envelopes: the model still validates each entry.
"""

from typing import Annotated, Any, Final, Literal

from msgspec import Meta, MsgspecError, Raw, Struct
from msgspec.json import Decoder, Encoder

from schemas.bank_credited import BankCredited
from schemas.envelope import MAX_BATCH_EVENTS, MAX_BODY_BYTES, MAX_EVENT_BYTES, Envelope
from schemas.fields import EXTERNAL_ID_PATTERN, OWNER_ID_PATTERN, parse_rfc3339, unanchored


class _Event(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    specversion: Literal["1.0"]
    id: Annotated[str, Meta(pattern=rf"\A{unanchored(EXTERNAL_ID_PATTERN)}\Z")]
    source: Annotated[str, Meta(pattern=rf"\A/banks/{unanchored(OWNER_ID_PATTERN)}\Z")]
    type: Literal["bank.credited"]
    data: dict[str, Any]
    time: str | None = None
    datacontenttype: Literal["application/json"] | None = None


_BATCH: Final = Decoder(Annotated[list[_Event], Meta(min_length=1, max_length=MAX_BATCH_EVENTS)])
_PARTS: Final = Decoder(list[Raw])
_ENCODER: Final = Encoder()


def read_credit_batch(body: bytes) -> list[tuple[Envelope, BankCredited]] | None:
    """Return the events of a certainly valid batch of `bank.credited` with their entries; else None."""
    try:
        events = _BATCH.decode(body)
        if _is_oversized(body) or _may_repeat_a_key(body, events):
            return None
        if len({event.source for event in events}) > 1:
            return None
        for time in {event.time for event in events if event.time is not None}:
            parse_rfc3339(time)
        return [
            (
                Envelope(event.id, event.source, event.type, event.data),
                BankCredited.model_validate(event.data),
            )
            for event in events
        ]
    except MsgspecError, ValueError, RecursionError:
        return None


def _is_oversized(body: bytes) -> bool:
    return len(body) > MAX_BODY_BYTES or max(map(len, _PARTS.decode(body))) > MAX_EVENT_BYTES


def _may_repeat_a_key(body: bytes, events: list[_Event]) -> bool:
    """Decoding drops a duplicate key with its quotes. Only an escaped quote could make up for them."""
    return rb"\u0022" in body or _ENCODER.encode(events).count(b'"') != body.count(b'"')
