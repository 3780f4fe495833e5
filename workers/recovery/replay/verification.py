"""
Verify a replay before it ends: compare each lost event in the stream with what the database has booked.

This reads the lost period again, and the rest of the stream only if some lost event has had no effect.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

from sqlalchemy import Engine

from infra.rabbitmq.kept_inbound import KeptMessage
from schemas.event_data import AGENT_ID_PREFIXES, EventData
from schemas.reasons import Reason
from schemas.withdrawal_requested import WithdrawalRequested
from workers.payout.identity.passkeys.store import find_shops_with_passkeys
from workers.payout.identity.passwords import repeats
from workers.recovery.replay.decisions import (
    FailedRequest,
    FindingKind,
    Key,
    ReplayVerification,
    Rivals,
    StreamEvent,
    UnreproducedEvent,
    Withheld,
    find_unchecked,
)
from workers.recovery.replay.stream_events import Examined, LostPeriod, Unparsed, examine, split_messages
from workers.refusals import is_gate_refusal, is_new_passkey_refusal

# Rejections of a page's request that come before the check of its password.
_UNCHECKED: Final = frozenset({Reason.LOCKED, Reason.PASSKEY_REQUIRED})


@dataclass(frozen=True, slots=True)
class Verifier:
    """
    Verifies one replay.

    Attributes:
        read: yields the stream's messages in chunks, from one offset to before another.
        is_authentic: verifies a message's signature.
        republish: publishes messages again, and waits for some time until a condition holds.
    """

    engine: Engine
    period: LostPeriod
    read: Callable[[int, int], Iterator[Sequence[KeptMessage]]]
    is_authentic: Callable[[KeptMessage], bool]
    republish: Callable[[Sequence[KeptMessage], Callable[[], bool]], None]

    def verify(self, first: int, end: int, find_stream_end: Callable[[], int]) -> ReplayVerification:
        """Verify the messages from offset `first` to before `end`."""
        with self.engine.connect() as connection:
            with_passkeys = find_shops_with_passkeys(connection)
        suspects: list[StreamEvent] = []
        failed: list[FailedRequest] = []
        withheld: list[Withheld] = []
        gated: list[UnreproducedEvent] = []
        for chunk in self.read(first, end):
            for examined in self._examine_lost(list(split_messages(chunk))):
                # The lost database has rejected invalid data too.
                if examined.in_stream.may_be_displaced and isinstance(examined.event.data, EventData):
                    suspects.append(examined.in_stream)
                    withheld += _withheld(examined)
                    gated += _refused_by_gate(examined)
                    if examined.event.sender_id in with_passkeys:
                        failed += _failed_request(examined)
        # Whatever has displaced one of them is booked by now, and so is in the stream.
        displaced = self._find_displaced(suspects, first, find_stream_end()) if suspects else []
        lost = {(finding.sender, finding.lost) for finding in displaced}
        failed = [
            request
            for request in failed
            if request.has_own_row or (request.seller[0], request.summary) in lost
        ]
        taken = {finding.lost.transfer_id for finding in displaced if finding.is_transfer_taken}
        return ReplayVerification(
            (*displaced, *dict.fromkeys(gated), *find_unchecked(failed)),
            tuple(withdrawal for withdrawal in withheld if withdrawal.lost.transfer_id not in taken),
        )

    def _examine_lost(self, events: Sequence[Unparsed]) -> list[Examined]:
        """Examine events; a payout worker, which can read `sealed`, first compares resealed requests."""
        examined = self._examine(events)
        resealed = {event.message.offset: event.message for event in examined if event.needs_comparison}
        if not resealed:
            return examined
        waiting = [event for event in events if event.message.offset in resealed]
        self.republish(
            list(resealed.values()),
            lambda: not any(event.needs_comparison for event in self._examine(waiting)),
        )
        return self._examine(events)

    def _find_displaced(
        self, suspects: Sequence[StreamEvent], first: int, end: int
    ) -> list[UnreproducedEvent]:
        """Compare them with every event that shares an id or a business key with one of them."""
        keys: set[Key] = {key for suspect in suspects for key in (suspect.id, *suspect.keys)}
        others: list[StreamEvent] = []
        messages: dict[int, KeptMessage] = {}
        for chunk in self.read(first, end):
            sharing = [
                event for event in split_messages(chunk) if not keys.isdisjoint((event.id, *event.keys))
            ]
            others += (event.in_stream for event in self._examine(sharing))
            messages |= {event.message.offset: event.message for event in sharing}

        @cache
        def is_authentic(offset: int) -> bool:
            return offset in messages and self.is_authentic(messages[offset])

        rivals = Rivals(others, lambda event: is_authentic(event.position[0]))
        return list(rivals.find_displaced(suspects))

    def _examine(self, events: Sequence[Unparsed]) -> list[Examined]:
        if not events:
            return []
        with self.engine.connect() as connection:
            return examine(connection, events, self.period)


def _withheld(examined: Examined) -> list[Withheld]:
    request = examined.event.data
    if examined.in_stream.has_own_row or not isinstance(request, WithdrawalRequested):
        return []
    return [
        Withheld(
            examined.event.shop_id,
            request.withdrawal_id,
            examined.event.content_hash,
            examined.in_stream.summary,
        )
    ]


def _refused_by_gate(examined: Examined) -> list[UnreproducedEvent]:
    """
    Report a rejection that was stored because an upgrade was not finalized.

    The restore may have undone `migrate --finalize`, so that the lost database had accepted the event.
    """
    detail = (examined.rejection or {}).get("detail", "")
    if not (examined.in_stream.has_own_row and is_gate_refusal(detail)):
        return []
    sender = examined.event.envelope.source
    return [UnreproducedEvent(FindingKind.DISPLACED, sender, examined.in_stream.summary, gate_refusal=detail)]


def _failed_request(examined: Examined) -> list[FailedRequest]:
    event = examined.event
    booking = examined.in_stream.booking
    if not isinstance(event.data, repeats.COMPARED) or booking is None:
        return []
    rejection = examined.rejection or {}
    is_from_page = event.envelope.id.startswith(AGENT_ID_PREFIXES)
    detail = rejection.get("detail", "")
    is_refused_first = rejection.get("reason") in _UNCHECKED or is_new_passkey_refusal(detail)
    has_own_row = examined.in_stream.has_own_row
    is_unchecked = not (has_own_row and booking.is_checked) or (is_from_page and is_refused_first)
    seller = event.envelope.source, event.data.seller_id
    return [
        FailedRequest(
            seller=seller,
            summary=examined.in_stream.summary,
            is_from_page=is_from_page,
            is_unchecked=is_unchecked,
            has_own_row=has_own_row,
        )
    ]
