"""What a browser may ask for, and what it learns of the answer."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Final

from msgspec import DecodeError, Meta, Raw, Struct
from msgspec.json import decode, encode

from holdfast.gateway.problems import invalid
from infra.messaging.outbox import StoredEvent
from ledger.ids import SellerId
from schemas.inbound import INBOUND
from schemas.reasons import Reason

# The browser chooses ids, because it seals them. This form keeps a seller from using up an id that the shop
# or a schedule will need.
_ID: Final = r"\Apage-[0-9a-f]{32}\Z"
_SEALED_FIELD: Final = re.compile(r"sealed\.(?:[a-z_]+\.)*([a-z_]+):")


@dataclass(frozen=True, slots=True)
class Fields:
    """The fields that the browser gives, and the field, if any, that gets the event's id."""

    given: frozenset[str]
    from_id: str | None = None


def _fields(given: str, from_id: str | None = None) -> Fields:
    return Fields(frozenset(given.split()), from_id)


FIELDS: Final[Mapping[str, Fields]] = {
    "seller.enrolled": _fields("sealed passkey_signature", "destination_id"),
    "seller.password_changed": _fields("sealed passkey_signature"),
    "seller.passkey_set": _fields("sealed passkey_signature"),
    "seller.destination_removed": _fields("destination_id sealed passkey_signature"),
    "withdrawal.requested": _fields("amount currency destination_id sealed", "withdrawal_id"),
    "seller.schedule_set": _fields(
        "destination_id currency interval day sealed passkey_signature", "schedule_id"
    ),
    "seller.schedule_cancelled": _fields("schedule_id"),
    "seller.reset_requested": _fields(""),
}


class _Body(Struct, forbid_unknown_fields=True):
    type: str
    id: Annotated[str, Meta(pattern=_ID)]
    data: dict[str, Raw]


@dataclass(frozen=True, slots=True)
class Event:
    """An event to sign; `data` is JSON."""

    type: str
    id: str
    data: bytes


def read_request(body: bytes, seller_id: SellerId) -> Event:
    """Return the event that a body asks for, always about the link's seller; raises `Problem`."""
    try:
        asked = decode(body, type=_Body)
    except DecodeError, RecursionError, UnicodeError:
        raise invalid("the body must be JSON with `type`, `data` and an `id` of the page") from None
    fields = FIELDS.get(asked.type)
    if fields is None:
        raise invalid("type: is not a request that sellers send")
    if not asked.data.keys() <= fields.given:
        raise invalid(f"data: may have only {', '.join(sorted(fields.given))}")
    id_field = {} if fields.from_id is None else {fields.from_id: asked.id}
    return Event(asked.type, asked.id, encode({**asked.data, **id_field, "seller_id": seller_id}))


def disclosed(reason: str | None) -> str | None:
    """Return a rejection's reason for the seller. Those by operators look alike, so none reveals a freeze."""
    return Reason.UNDER_REVIEW if reason in {Reason.OVER_LIMIT, Reason.COOLING_OFF} else reason


def describe_answer(type_: str, answer: StoredEvent) -> dict[str, object]:
    """Return a request's outcome. The answer's `detail` is left out, since operators may have written it."""
    if answer.type != INBOUND[type_].REJECTED:
        return {"accepted": True}
    data = json.loads(answer.data)
    field = _SEALED_FIELD.match(data.get("detail") or "") if data["reason"] == Reason.INVALID_DATA else None
    return {"accepted": False, "reason": disclosed(data["reason"]), "field": field and field[1]}
