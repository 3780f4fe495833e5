"""Turns a shop's fields into a signed message."""

import json
import re
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

import pika

from holdfast_client.broker import Broker
from holdfast_client.errors import InvalidData, Unavailable
from holdfast_client.event_types import QUERIES, SUBJECTS
from holdfast_client.keys import HoldfastKeys, SigningKey, StrPath, check_shop_id
from holdfast_client.lenient import Id, normalize, normalize_id, repair_dispute_reason
from holdfast_client.references import derive_reference

CONTENT_TYPE = "application/cloudevents+json"

_EXCHANGE = "holdfast.inbound"
_PERSISTENT = 2
# Holdfast quarantines an event that breaks one of these limits, and sends no answer.
_ID = re.compile(r"[ -~]{1,64}")
_MAX_EVENT_BYTES = 64 * 1024
_SECRET_FIELDS = frozenset({"password", "old_password", "new_password", "destination", "holder_name"})


@dataclass(frozen=True, slots=True)
class Outgoing:
    """An event that is ready to be signed. `data` has its fields, without the sealed ones."""

    id: str
    type: str
    data: Mapping[str, object]
    body: bytes


class Sender:
    """Encodes, seals and signs one shop's events."""

    def __init__(
        self,
        shop: str,
        key: SigningKey | StrPath,
        holdfast_keys: StrPath,
        reference_prefix: str,
    ) -> None:
        self._shop = check_shop_id(shop)
        self.key = key if isinstance(key, SigningKey) else SigningKey.from_file(key)
        self._holdfast_keys = HoldfastKeys(holdfast_keys)
        self._reference_prefix = reference_prefix

    def reference(self, order_id: str) -> str:
        if (reference := derive_reference(self._reference_prefix, self._shop, order_id)) is None:
            raise ValueError(
                "bank_reference is required, unless the client has a reference_prefix of at most 8 letters"
                " and digits"
            )
        return reference

    def encode(
        self,
        type_: str,
        data: Mapping[str, object],
        secrets: Mapping[str, object] | None,
        event_id: Id | None,
    ) -> Outgoing:
        """Return the event; raises `ValueError` for one that Holdfast would quarantine or must not see."""
        event_id = check_id("event_id", uuid.uuid4() if event_id is None else event_id)
        data = normalize(data)
        if type_ == "order.paid" and "order_id" in data and "bank_reference" not in data:
            data["bank_reference"] = self.reference(str(data["order_id"]))
        if type_ == "dispute.opened":
            data["reason"] = repair_dispute_reason(data.get("reason"))
        if type_ in QUERIES:
            # Not a random id: a query that is repeated under its event id must keep its content.
            data.setdefault("request_id", event_id)
        if exposed := sorted(_SECRET_FIELDS & data.keys()):
            raise ValueError(f"{exposed[0]} would be sent unencrypted: pass it in `secrets`")
        sealed = {}
        if secrets is not None:
            # The copy of the open fields binds the secrets to this event.
            inside = {**data, **secrets, "shop_id": self._shop, "event_id": event_id}
            sealed["sealed"] = self._holdfast_keys.reload().seal(to_json(inside))
        body = to_json(
            {
                "specversion": "1.0",
                "id": event_id,
                "source": f"/shops/{self._shop}",
                "type": type_,
                "time": datetime.now(UTC),
                "datacontenttype": "application/json",
                "data": data | sealed,
            }
        )
        if len(body) > _MAX_EVENT_BYTES:
            raise ValueError(f"the event has {len(body)} bytes, and the limit is {_MAX_EVENT_BYTES}")
        return Outgoing(event_id, type_, data, body)

    def sign(self, event: Outgoing) -> dict[str, str]:
        """Return the event's signature headers, with the current time."""
        return self.key.sign(event.id, int(time.time()), event.body)

    def publish(self, event: Outgoing, broker: Broker, deadline: float) -> str:
        """Return the event's id once the broker has confirmed it; raises as `Broker.run` does."""
        _require_subject(event)
        properties = pika.BasicProperties(
            content_type=CONTENT_TYPE,
            delivery_mode=_PERSISTENT,
            user_id=broker.user,
            headers={**self.sign(event)},
        )
        try:
            broker.run(
                lambda connection, attempt_deadline: connection.publish(
                    _EXCHANGE, event.type, event.body, properties, attempt_deadline
                ),
                deadline=deadline,
            )
        except Unavailable as error:
            error.event_id = event.id
            raise
        return event.id


def _require_subject(event: Outgoing) -> None:
    """Refuse, as the API does, an event without the id that its answer would name."""
    if (field := SUBJECTS.get(event.type)) is None:
        return
    try:
        check_id(field, event.data.get(field))
    except ValueError as error:
        raise InvalidData(f"{event.type} {event.id} was not sent: {error}. Send a corrected event") from None


def check_id(name: str, given: object) -> str:
    """Return an id as text; raises `ValueError` if Holdfast would not accept it."""
    text = normalize_id(given)
    if not isinstance(text, str) or not _ID.fullmatch(text):
        raise ValueError(f"{name} must have 1 to 64 printable ASCII characters")
    return text


def to_json(value: Mapping[str, object]) -> bytes:
    return json.dumps(value, default=_to_text, allow_nan=False, separators=(",", ":")).encode()


def _to_text(value: object) -> str:
    if isinstance(value, uuid.UUID):
        return str(value)
    if not isinstance(value, datetime):
        raise TypeError(f"{type(value).__name__} is not a JSON value; amounts are integers in minor units")
    if value.utcoffset() is None:
        raise ValueError("a time needs a time zone")
    return value.isoformat()
