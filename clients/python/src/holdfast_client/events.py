"""Events from Holdfast."""

import json
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

# They carry the request's `event_id`, but report the bank's result long after the answer.
_LATER_RESULTS = frozenset({"refund.settled", "refund.failed"})


@dataclass(frozen=True, slots=True)
class Event:
    """A verified event. `envelope` is the whole CloudEvent, as parsed JSON."""

    envelope: dict[str, Any]

    @property
    def id(self) -> str:
        return str(self.envelope["id"])

    @property
    def type(self) -> str:
        return str(self.envelope["type"])

    @property
    def data(self) -> dict[str, Any]:
        data: dict[str, Any] = self.envelope["data"]
        return data

    @property
    def answer_to(self) -> str | None:
        """The id of the shop's event that this one answers, if any."""
        if self.type in _LATER_RESULTS:
            return None
        # The answer to a retry under a new id keeps the first attempt's id in `event_id`.
        answered: str | None = self.data.get("asked_again_by") or self.data.get("event_id")
        return answered


class TypedEvent[Type: str, Data](Event):
    """How a type checker sees an `Event` of one type. It has no instances; see `AnyEvent`."""

    @property
    def type(self) -> Type:
        raise NotImplementedError

    @property
    def data(self) -> Data:  # type: ignore[override]
        raise NotImplementedError


def parse_events(body: bytes) -> list[Event]:
    """Return the events of a verified message, which has one or a batch."""
    content = json.loads(body)
    return [Event(envelope) for envelope in (content if isinstance(content, list) else [content])]


@dataclass(frozen=True, slots=True)
class SellerLink:
    """A link to the seller page. Whoever has `url` sees the seller's money, so `repr` leaves it out."""

    url: str = field(repr=False)
    expires_at: datetime
