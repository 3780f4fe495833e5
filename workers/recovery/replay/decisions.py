"""
Pure rules that decide whether a replay has reproduced each lost event.

Intake stays open during a recovery, so a newer event can use up the id or a business key of a lost one. The
lost event is then *displaced*: the lost database had accepted it and would have rejected the newer one, and
this database has done the opposite. That needs no thief: a shop that numbers its withdrawals and was restored
too sends `w-1` again, for another seller. Each type declares its business keys in `HANDLING.keys`.

These are no findings: a repeat with the same content, even if it is sealed again; a lost event with invalid
data; and one that conflicts with an event that arrived before it. The name in a KYC result and the details
that a bank may report later are not compared.

A finding can be false, because nothing shows whether the lost database rejected an event for another reason.
In a replay that operators start, a repeat that was rejected before then is a finding too: a repeated dispute
may have been rejected only because its order was still lost.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum, StrEnum, auto
from typing import NamedTuple
from uuid import UUID

from ledger.ids import ShopId
from ledger.references import comparable
from schemas.inbound import INBOUND
from schemas.seller_schedules import SellerScheduleCancelled, SellerScheduleSet

_NORMALIZED = frozenset({"bank_reference", "account"})
# A cancellation uses up the id of a schedule that is not known yet.
_SHARES_KEYS_WITH = {SellerScheduleCancelled.TYPE: SellerScheduleSet.TYPE}
# For each key. It bounds the work for a lost event, whatever a shop sends.
_MOST_RIVALS = 32


class Key(NamedTuple):
    """Values that only one event can have. Each type has its own business keys; event ids have no `type`."""

    source: str
    type: str
    fields: tuple[str, ...]
    values: tuple[str, ...]

    def __str__(self) -> str:
        return ", ".join(f"{name} {value}" for name, value in zip(self.fields, self.values, strict=True))


def id_key(source: str, event_id: str) -> Key:
    """Return the key of an event id; `source` is the inbox's, which includes the scope."""
    return Key(source, "", ("event id",), (event_id,))


def business_keys(source: str, type_: str, data: object) -> Iterator[Key]:
    """Yield the business keys in an event's data, which need not be valid."""
    if type_ not in INBOUND or not isinstance(data, Mapping):
        return
    for fields in INBOUND[type_].HANDLING.keys:
        if all(isinstance(data.get(name), str) for name in fields):
            values = (comparable(data[name]) if name in _NORMALIZED else data[name] for name in fields)
            yield Key(source, _SHARES_KEYS_WITH.get(type_, type_), fields, tuple(values))


class Outcome(Enum):
    """What this database has made of an event whose id it did not have at the restore point."""

    ABSENT = auto()
    """Its id is not booked: it was withheld, set aside or quarantined."""
    ID_TAKEN = auto()
    """Its id was booked with other content."""
    CONFLICT = auto()
    """It was rejected as a `conflicting_duplicate`."""
    REJECTED = auto()
    """It was rejected for another reason."""
    BOOKED = auto()
    """It was accepted, or is not decided yet."""


@dataclass(frozen=True, slots=True)
class Summary:
    """An event as operators see it: `content` has its ids and amounts, and `transfer_id` is the bank's."""

    type: str
    event_id: str
    content: str = ""
    transfer_id: str | None = None

    def __str__(self) -> str:
        return f"{self.type} {self.event_id}" + (f" ({self.content})" if self.content else "")


@dataclass(frozen=True, slots=True)
class Booking:
    """
    The inbox row under an event's id.

    Attributes:
        type: the type of the event that has the row.
        at: when it took its business keys: on arrival, or for a seller's request with its decision.
        is_answer_earlier: it only repeats a request that was answered before the restore point.
        is_out_of_order: it was booked while nothing made newer events wait for lost ones.
        is_checked: a password attempt was made for it.
        is_replayed: that attempt has the content of the message that arrived first.
    """

    type: str
    at: datetime | None
    answer_id: UUID | None = None
    is_answer_earlier: bool = False
    is_out_of_order: bool = False
    is_checked: bool = False
    is_replayed: bool = False


@dataclass(frozen=True, slots=True)
class StreamEvent:
    """An event in the stream. `position` is its message's offset and its place in that message."""

    position: tuple[int, int]
    id: Key
    keys: tuple[Key, ...]
    summary: Summary
    content_hash: bytes
    # A digest of the ciphertext and passkey signature, which the content hash leaves out.
    sealed_hash: bytes
    outcome: Outcome
    booking: Booking | None

    @property
    def content(self) -> tuple[bytes, bytes]:
        return self.content_hash, self.sealed_hash

    @property
    def has_own_row(self) -> bool:
        return self.outcome not in {Outcome.ABSENT, Outcome.ID_TAKEN}

    @property
    def may_be_displaced(self) -> bool:
        return self.outcome is not Outcome.BOOKED


class FindingKind(StrEnum):
    # A newer event has taken the id or a business key.
    DISPLACED = "displaced"
    # The same, but no key that is valid now verifies the lost event: it may be a forgery.
    UNAUTHENTICATED = "unauthenticated"
    # A withheld withdrawal's id was taken after its replay had ended. This kind is not stored.
    DISPLACED_SINCE = "displaced_since"
    # A request from the seller page that may register a passkey failed without a check of its password.
    UNCHECKED = "unchecked"


@dataclass(frozen=True, slots=True)
class UnreproducedEvent:
    """A lost event that a replay has not reproduced, and the `later` one that has taken its `key`."""

    kind: FindingKind
    sender: str
    lost: Summary
    later: Summary | None = None
    key: str = ""
    # A newer request has the lost one's `transfer_id`, so a payment under that id may be either's.
    is_transfer_taken: bool = False
    # The seller who may lack a passkey.
    seller_id: str | None = None
    # Why a closed version gate rejected it; no event displaced it then.
    gate_refusal: str | None = None


@dataclass(frozen=True, slots=True)
class Withheld:
    """A lost withdrawal that is not booked, so that another request can still take its id."""

    shop_id: ShopId
    withdrawal_id: str
    content_hash: bytes
    lost: Summary


@dataclass(frozen=True, slots=True)
class ReplayVerification:
    """What a replay has not reproduced. It is stored as JSON, so a new field anywhere needs a default."""

    findings: tuple[UnreproducedEvent, ...] = ()
    withheld: tuple[Withheld, ...] = ()


class Rivals:
    """The booked events that share an id or a business key with lost ones, indexed by those keys."""

    def __init__(self, events: Iterable[StreamEvent], is_authentic: Callable[[StreamEvent], bool]) -> None:
        self._is_authentic = is_authentic
        self._by_id: defaultdict[Key, list[StreamEvent]] = defaultdict(list)
        self._contents: set[tuple[Key, tuple[bytes, bytes]]] = set()
        self._by_key: defaultdict[Key, list[StreamEvent]] = defaultdict(list)
        self._first_arrivals: dict[tuple[Key, bytes, UUID | None], StreamEvent] = {}
        for event in sorted(events, key=lambda event: event.position):
            if event.booking is not None and event.has_own_row:
                self._add(event, event.booking)
        for takers in self._by_key.values():
            # Whichever has taken a key was booked first, so a flood of later requests cannot hide it.
            takers.sort(key=_order_of_booking)
            del takers[_MOST_RIVALS:]

    def _add(self, event: StreamEvent, booking: Booking) -> None:
        self._contents.add((event.id, event.content))
        if len(self._by_id[event.id]) < _MOST_RIVALS:
            self._by_id[event.id].append(event)
        if event.outcome is not Outcome.CONFLICT and not booking.is_answer_earlier:
            for key in event.keys:
                self._first_arrivals.setdefault((key, event.content_hash, booking.answer_id), event)
                self._by_key[key].append(event)

    def find_displaced(self, lost: Iterable[StreamEvent]) -> Iterator[UnreproducedEvent]:
        """Yield the lost events that were displaced, each once however often it was sent."""
        reported: set[tuple[Key, bytes]] = set()
        for event in lost:
            if event.may_be_displaced and (event.id, event.content_hash) not in reported:
                found = self._find_id_taker(event) or self._find_key_taker(event)
                if found is not None:
                    key, later = found
                    is_authentic = self._is_authentic(event)
                    if is_authentic:
                        reported.add((event.id, event.content_hash))
                    yield UnreproducedEvent(
                        kind=FindingKind.DISPLACED if is_authentic else FindingKind.UNAUTHENTICATED,
                        sender=event.id.source.partition("#")[0],
                        lost=event.summary,
                        later=later,
                        key=str(key),
                        is_transfer_taken=is_authentic and self._is_transfer_taken(event),
                    )

    def _find_id_taker(self, lost: StreamEvent) -> tuple[Key, Summary] | None:
        booking = lost.booking
        holders = self._by_id[lost.id]
        later = next((holder.summary for holder in holders if holder.position > lost.position), None)
        if booking is None:
            return None
        if lost.outcome is Outcome.ID_TAKEN:
            is_taken = (lost.id, lost.content) not in self._contents
        else:
            # Its own repeat may have been rejected only because the events before it were still lost.
            is_taken = booking.is_out_of_order and not booking.is_replayed and later is not None
        if not is_taken or any(self._precedes(holder, lost) for holder in holders):
            return None
        # If the stream lacks the other event, nothing shows that it arrived first.
        return lost.id, later or Summary(booking.type, lost.summary.event_id)

    def _find_key_taker(self, lost: StreamEvent) -> tuple[Key, Summary] | None:
        if lost.outcome is Outcome.ID_TAKEN:
            return None
        return next(
            ((key, taker.summary) for key, taker in self._later_takers(lost) if _has_won(taker, lost)), None
        )

    def _is_transfer_taken(self, lost: StreamEvent) -> bool:
        """A transfer's id derives from its request's business key."""
        return lost.summary.transfer_id is not None and any(
            taker.outcome is Outcome.BOOKED and taker.content_hash != lost.content_hash
            for _, taker in self._later_takers(lost)
        )

    def _later_takers(self, lost: StreamEvent) -> Iterator[tuple[Key, StreamEvent]]:
        """Yield the later events with one of its business keys, unless they only repeat an earlier one."""
        for key in lost.keys:
            for taker in self._by_key[key]:
                answer_id = None if taker.booking is None else taker.booking.answer_id
                first = self._first_arrivals[key, taker.content_hash, answer_id]
                if taker.position > lost.position and not self._precedes(first, lost):
                    yield key, taker

    def _precedes(self, other: StreamEvent, lost: StreamEvent) -> bool:
        """The lost database has quarantined a forged message, so that took nothing."""
        return other.position < lost.position and self._is_authentic(other)


def _order_of_booking(event: StreamEvent) -> tuple[bool, float]:
    at = None if event.booking is None else event.booking.at
    return event.outcome is not Outcome.BOOKED, math.inf if at is None else at.timestamp()


def _has_won(later: StreamEvent, lost: StreamEvent) -> bool:
    """Return whether an event that arrived later has taken a business key from a lost one."""
    theirs = later.booking
    ours = lost.booking
    if ours is None or theirs is None:
        return later.content_hash != lost.content_hash
    if later.id == lost.id or later.content == lost.content:
        return False
    if theirs.at is None or (ours.at is not None and ours.at < theirs.at):
        return False
    if lost.outcome is Outcome.REJECTED and later.outcome is Outcome.REJECTED:
        # Two requests that differ only inside `sealed` share one answer, and only one of them is checked.
        return ours.answer_id == theirs.answer_id and not ours.is_replayed
    return True


class FailedRequest(NamedTuple):
    """A failed enrolment, password change or passkey; `is_unchecked` if its password was never verified."""

    seller: tuple[str, str]
    summary: Summary
    is_from_page: bool
    is_unchecked: bool
    has_own_row: bool = True


def find_unchecked(failed: Sequence[FailedRequest]) -> Iterator[UnreproducedEvent]:
    """
    Yield the sellers whose passkey the replay may have failed to register, each with the first such request.

    Their request from the seller page failed, and it or another of their requests was displaced or rejected
    unchecked: for a lockout, a missing link or the page's address. A mistyped password alone is not enough.
    """
    at_risk = {request.seller for request in failed if request.is_unchecked}
    for request in failed:
        if request.is_from_page and request.seller in at_risk:
            at_risk.remove(request.seller)
            sender, seller_id = request.seller
            yield UnreproducedEvent(FindingKind.UNCHECKED, sender, request.summary, seller_id=seller_id)
