"""
Find the sellers whose passkey a replay may have failed to restore.

Whoever has a shop's key can use up the id of a lost event before the replay reaches it: of a registration, of
its link, or of the password change before it. The seller is then without that passkey, and the thief may
register one. Payouts must not resume by themselves after that.
"""

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import find_events
from ledger.states import AttemptState
from schemas.reasons import Reason
from workers.payout.passwords import repeats
from workers.payout.passwords.store import find_sealed
from workers.recovery.replay.store import find_answers_since

TYPES: Final = frozenset(model.TYPE for model in repeats.COMPARED)


def find_sellers_at_risk(
    connection: Connection, events: Sequence[InboundEvent], *, since: datetime
) -> list[tuple[str, str]]:
    """
    Take a replay's authentic events in their order of arrival, and its restore point.

    Return the sellers with a request from the seller page that failed without a check of its password, or
    that failed after another of their requests was displaced. A mistyped password alone is not enough.
    """
    # Of several events with one id, the first counts.
    firsts = {event.key: event for event in reversed(events)}
    unchecked: set[tuple[str, str]] = set()
    failed_on_page: set[tuple[str, str]] = set()
    for key, answer_id in find_answers_since(connection, list(firsts), since).items():
        event = firsts[key]
        if not isinstance(event.data, repeats.COMPARED):
            continue
        state = _find_state(connection, event, answer_id)
        seller = event.shop_id, event.data.seller_id
        if state is None:
            unchecked.add(seller)
        if event.is_agent and state is not AttemptState.ACCEPTED:
            failed_on_page.add(seller)
            if answer_id and _was_refused_unchecked(connection, answer_id):
                unchecked.add(seller)
    return sorted(unchecked & failed_on_page)


def _find_state(connection: Connection, event: InboundEvent, answer_id: UUID | None) -> AttemptState | None:
    """Return the state of the attempt under the event's id; None unless it has the event's ciphertext."""
    attempts = find_sealed(connection, [repeats.first_attempt_id(answer_id)] if answer_id else [])
    return next((one.state for one in attempts.values() if one.sealed_id == repeats.sealed_id(event)), None)


def _was_refused_unchecked(connection: Connection, answer_id: UUID) -> bool:
    """Return whether the answer names a lockout, another passkey, or a passkey that could not be read."""
    answers = (json.loads(one.data) for one in find_events(connection, [answer_id]))
    return any(
        one.get("reason") in {Reason.LOCKED, Reason.PASSKEY_REQUIRED}
        or one.get("detail", "").startswith("sealed.new_passkey")
        for one in answers
    )
