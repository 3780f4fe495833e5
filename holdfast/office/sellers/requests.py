"""
A seller's latest requests about their password, passkey, destinations and schedules, for support.

A request that is rejected on arrival, as during a lockout, is not stored, except for some requests for a
reset. Withdrawals have their own list.

The seller's page shows the newest 50. A refused request for a reset is listed once a day, and one is closed
once operators approve it or the password changes. Retention removes old rejected requests; the shop has their
`seller.rejected` events.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from infra.messaging.outbox import find_events
from ledger.ids import SellerId, ShopId
from ledger.states import AttemptState, Purpose
from workers.payout.identity.passwords.repeats import rejection_id
from workers.payout.identity.passwords.reset_request_store import is_open_sql, is_refused_sql

# The condition on `purpose` is the predicate of `password_attempts_of_seller_idx`.
_ATTEMPTS: Final = text("""
    SELECT attempt_id, answer_id, event_id, purpose, state, requested_at, decided_at, destination_id,
           (SELECT masked FROM destinations
            WHERE (shop_id, seller_id, destination_id) = (a.shop_id, a.seller_id, a.destination_id))
    FROM password_attempts AS a WHERE (shop_id, seller_id) = (:shop, :seller) AND purpose <> 'withdrawal'
    ORDER BY requested_at DESC LIMIT :limit
""")
_RESETS: Final = text(f"""
    SELECT event_id, 'password_reset' AS kind, requested_at, ended_at AS decided_at,
           CASE WHEN is_declined THEN 'declined' WHEN {is_refused_sql("r")} THEN 'rejected'
                WHEN ended_at IS NOT NULL THEN 'closed'
                WHEN {is_open_sql("r")} THEN 'open' ELSE 'expired' END AS outcome
    FROM reset_requests AS r WHERE (shop_id, seller_id) = (:shop, :seller)
    ORDER BY requested_at DESC LIMIT :limit
""")


@dataclass(frozen=True, slots=True)
class SellerRequest:
    """A request with its answer."""

    event_id: str
    # A `Purpose`, `password_reset`, or `enrolled` for an enrolment that has set the password.
    kind: str
    requested_at: datetime
    decided_at: datetime | None
    outcome: str
    destination_id: str | None = None
    masked_account: str | None = None
    # Of a rejection, as the shop received them.
    reason: str | None = None
    detail: str | None = None
    has_new_passkey: bool = False


def find_latest_requests(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, limit: int
) -> list[SellerRequest]:
    """Return a seller's stored requests, the newest first."""
    values = {"shop": shop_id, "seller": seller_id, "limit": limit}
    attempts = connection.execute(_ATTEMPTS, values).all()
    events = find_events(connection, (_answer_id(row) for row in attempts))
    answers = {event.event_id: json.loads(event.data) for event in events}
    found = [_with_answer(row, answers.get(_answer_id(row), {})) for row in attempts]
    found += [SellerRequest(**row._asdict()) for row in connection.execute(_RESETS, values)]
    return sorted(found, key=lambda request: request.requested_at, reverse=True)[:limit]


def _answer_id(attempt: Row[Any]) -> UUID:
    """A repeat gets the first request's answer only once its comparison has passed."""
    has_own = attempt.purpose == Purpose.REPEAT and attempt.state != AttemptState.ACCEPTED
    return rejection_id(attempt.attempt_id) if has_own else attempt.answer_id


def _with_answer(attempt: Row[Any], answer: Mapping[str, Any]) -> SellerRequest:
    # An accepted attempt had the right password. Its request may still have been rejected.
    if answer.get("reason") or attempt.state == AttemptState.REFUSED:
        outcome = "rejected"
    else:
        outcome = "accepted" if attempt.state == AttemptState.ACCEPTED else "checking"
    has_set_password = attempt.purpose == Purpose.ENROLMENT and answer.get("change") == "enrolled"
    return SellerRequest(
        event_id=attempt.event_id,
        kind="enrolled" if has_set_password else attempt.purpose,
        requested_at=attempt.requested_at,
        decided_at=attempt.decided_at,
        outcome=outcome,
        destination_id=attempt.destination_id,
        # Any other request may have named a different account under this id.
        masked_account=attempt.masked if outcome == "accepted" else None,
        reason=answer.get("reason"),
        detail=answer.get("detail"),
        # A repeat has the first request's answer, but has registered nothing.
        has_new_passkey=bool(answer.get("has_new_passkey")) and attempt.purpose != Purpose.REPEAT,
    )
