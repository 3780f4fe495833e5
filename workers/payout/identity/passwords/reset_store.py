"""SQL for operators on sellers' passwords: lockouts, resets, and the shop's event that requests a reset."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, select, text, update
from sqlalchemy.dialects.postgresql import insert

from accounting.actions.store import is_agreed_sql
from infra.postgres.tables import password_resets, sellers
from ledger.ids import SellerId, ShopId, new_id
from workers.payout.identity.passwords.decisions import REQUEST_MAX_AGE
from workers.payout.identity.passwords.reset_request_store import (
    decline_request,
    end_requests,
    is_refused_sql,
)

# Long enough for a seller to choose a password, short enough not to be forgotten.
OPEN_FOR = timedelta(hours=72)
_UNLOCKED: Final = {"failed_attempts": 0, "locked_until": None, "locked_by_failures": False}


@dataclass(frozen=True, slots=True)
class Lockout:
    """A seller's lockout state: consecutive wrong passwords, the lockout, and the last password change."""

    failed_attempts: int
    locked_until: datetime | None
    locked_for_good: bool
    password_changed_at: datetime

    @property
    def is_clear(self) -> bool:
        return not self.failed_attempts and self.locked_until is None and not self.locked_for_good

    def as_details(self) -> Mapping[str, object]:
        return {
            "failed_attempts": self.failed_attempts,
            "locked_until": self.locked_until,
            "locked_for_good": self.locked_for_good,
        }


def lock_lockout(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> Lockout | None:
    """Lock a seller's row and return the lockout state; None if the seller has not enrolled."""
    query = select(*sellers.c["failed_attempts", "locked_until", "locked_by_failures", "password_changed_at"])
    row = connection.execute(query.filter_by(shop_id=shop_id, seller_id=seller_id).with_for_update()).first()
    if row is None:
        return None
    return Lockout(
        failed_attempts=row.failed_attempts,
        locked_until=row.locked_until,
        locked_for_good=row.locked_by_failures,
        password_changed_at=row.password_changed_at,
    )


def unlock_seller(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> None:
    """Reset the failed-attempt counter and lift the lockout."""
    _update_seller(connection, shop_id, seller_id, **_UNLOCKED)


def _update_seller(connection: Connection, shop_id: ShopId, seller_id: SellerId, **values: object) -> None:
    connection.execute(update(sellers).filter_by(shop_id=shop_id, seller_id=seller_id).values(values))


@dataclass(frozen=True, slots=True)
class ResetRequest:
    """A shop's event that an operator cites as the request for a password reset; not yet validated."""

    type: str
    received_at: datetime
    seller_id: SellerId | None
    reason: str | None


@dataclass(frozen=True, slots=True)
class Reset:
    """A password reset proposed for a shop's event; `valid_until` is None until it is approved."""

    reset_id: UUID
    seller_id: SellerId
    proposed_by: str
    valid_until: datetime | None
    cancelled: bool
    identity_check: str | None


def find_request(connection: Connection, shop_id: ShopId, event_id: str) -> ResetRequest | None:
    """Return a shop's event from the inbox, with any rejection's seller and reason; None if unknown."""
    row = connection.execute(
        text("""
            SELECT i.type, i.received_at, e.data ->> 'seller_id' AS seller_id, e.data ->> 'reason' AS reason
            FROM inbox AS i
            LEFT JOIN events AS e ON e.event_id = i.answer_id AND e.type = 'seller.rejected'
            WHERE i.event_id = :event
              AND i.source IN ('/shops/' || CAST(:shop AS text) || '#sellers',
                               '/shops/' || CAST(:shop AS text))
            -- Earlier releases stored sellers' events under the shop's source alone.
            ORDER BY i.source DESC LIMIT 1
        """),
        {"shop": shop_id, "event": event_id},
    ).one_or_none()
    return None if row is None else ResetRequest(row.type, row.received_at, row.seller_id, row.reason)


def find_reset(connection: Connection, shop_id: ShopId, event_id: str) -> Reset | None:
    """Return the password reset proposed for a shop's event, if any. Lock the seller's row first."""
    row = connection.execute(
        select(password_resets).filter_by(shop_id=shop_id, event_id=event_id)
    ).one_or_none()
    if row is None:
        return None
    cancelled = row.cancelled_at is not None
    return Reset(
        reset_id=row.reset_id,
        seller_id=row.seller_id,
        proposed_by=row.proposed_by,
        valid_until=row.valid_until,
        cancelled=cancelled,
        identity_check=row.identity_check,
    )


def propose_reset(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    event_id: str,
    *,
    by: str,
    why: str,
    identity_check: str | None,
    now: datetime,
) -> None:
    """Store a proposed reset; it replaces an undecided one for the same event."""
    proposed = {"proposed_by": by, "proposed_why": why, "proposed_at": now, "identity_check": identity_check}
    connection.execute(
        insert(password_resets)
        .values(reset_id=new_id(), shop_id=shop_id, seller_id=seller_id, event_id=event_id, **proposed)
        .on_conflict_do_update(index_elements=["shop_id", "event_id"], set_=proposed)
    )


def open_reset(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    reset_id: UUID,
    *,
    by: str,
    why: str,
    identity_check: str | None,
    now: datetime,
) -> datetime:
    """Let a seller (row locked) enrol again and clear the password lockout; return the deadline."""
    until = now + OPEN_FOR
    connection.execute(
        update(password_resets)
        .filter_by(reset_id=reset_id)
        .values(
            decided_by=by, decided_why=why, decided_at=now, valid_until=until, identity_check=identity_check
        )
    )
    _update_seller(connection, shop_id, seller_id, password_reset_until=until, **_UNLOCKED)
    end_requests(connection, shop_id, seller_id, now=now)
    return until


def cancel_resets(connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime) -> int:
    """
    Cancel the requested, proposed or open resets of a seller (row locked); return how many.

    The old password is valid again, unless an earlier reset of it has lapsed. A proposal that a password
    change or time has ended stays undecided: it may be the owner's, and the cancellation meant for a thief's.
    """
    values = {"shop": shop_id, "seller": seller_id, "now": now, "oldest": now - REQUEST_MAX_AGE}
    cancelled = connection.execute(
        text("""
            UPDATE password_resets AS r SET cancelled_at = :now
            FROM sellers AS s
            WHERE (s.shop_id, s.seller_id) = (:shop, :seller)
              AND (r.shop_id, r.seller_id) = (s.shop_id, s.seller_id) AND r.cancelled_at IS NULL
              AND (r.decided_at IS NULL AND r.proposed_at > greatest(s.password_changed_at, :oldest)
                   OR r.valid_until > :now AND s.password_changed_at < r.decided_at)
        """),
        values,
    ).rowcount
    connection.execute(
        text("""
            UPDATE sellers AS s SET password_reset_until = (
                SELECT max(r.valid_until) FROM password_resets AS r
                WHERE (r.shop_id, r.seller_id) = (s.shop_id, s.seller_id) AND r.cancelled_at IS NULL
                  AND r.decided_at > s.password_changed_at)
            WHERE (s.shop_id, s.seller_id) = (:shop, :seller) AND s.password_reset_until > :now
        """),
        values,
    )
    return max(cancelled, end_requests(connection, shop_id, seller_id, now=now, is_declined=True))


def decline_reset(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, event_id: str, *, now: datetime
) -> None:
    """Decline one undecided event of a seller (row locked): its request, and its proposal."""
    decline_request(connection, shop_id, seller_id, event_id, now=now)
    proposal = update(password_resets).filter_by(shop_id=shop_id, seller_id=seller_id, event_id=event_id)
    connection.execute(proposal.filter_by(decided_at=None).values(cancelled_at=now))


def awaits_first_review_sql(destination: str) -> str:
    """
    Return the SQL condition that a payout to a destination needs review because of a password reset.

    Whoever has the shop's key or a seller's login at the shop can request a reset, or use an approved one.
    Only an account that was paid before the latest reset, or approved since, counts as the seller's.
    """
    seller = f"({destination}.shop_id, {destination}.seller_id)"
    return f"""(
        SELECT CASE WHEN reset.at IS NULL THEN false ELSE NOT EXISTS (
            SELECT FROM withdrawals AS earlier
            LEFT JOIN transfers AS paid USING (payout_id)
            LEFT JOIN withdrawal_reviews AS review USING (payout_id)
            WHERE (earlier.shop_id, earlier.seller_id) = {seller} AND earlier.reserved_at IS NOT NULL
              AND earlier.destination_id = {destination}.destination_id
              AND (paid.state = 'settled' AND paid.ended_at < reset.at
                   OR review.verdict = 'approve' AND review.decided_at > reset.at)) END
        FROM (SELECT max(r.decided_at) AS at FROM password_resets AS r
              WHERE (r.shop_id, r.seller_id) = {seller} AND r.cancelled_at IS NULL) AS reset)"""


def undecided_resets_sql(seller: str) -> str:
    """
    Return a query for a seller's requests and proposals of a reset that operators have not decided.

    One counts even if it was refused, or a password change or time has ended it: a thief can cause all three.
    An approved reset decides the request that was open, and those refused in the week before, unless it is
    cancelled. A proposal or reset that was only cancelled with another event's request decides nothing.
    """
    whose = f"(shop_id, seller_id) = ({seller}.shop_id, {seller}.seller_id)"
    went_with_another = f"""EXISTS (
        SELECT FROM reset_requests
        WHERE {whose} AND is_declined AND ended_at = reset.cancelled_at AND event_id <> reset.event_id)"""
    return f"""
        SELECT event_id, requested_at AS at, {is_refused_sql("asked")} AS is_refused
        FROM reset_requests AS asked
        WHERE {whose} AND NOT is_declined AND NOT EXISTS (
            SELECT FROM password_resets AS reset WHERE {whose} AND (
                decided_at = asked.ended_at AND NOT {went_with_another}
                OR {is_refused_sql("asked")} AND cancelled_at IS NULL AND decided_at > asked.requested_at
                   AND decided_at < asked.requested_at + make_interval(days => {REQUEST_MAX_AGE.days})))
        UNION ALL
        SELECT event_id, proposed_at, false FROM password_resets AS reset
        WHERE {whose} AND decided_at IS NULL AND (cancelled_at IS NULL OR {went_with_another})"""


@dataclass(frozen=True, slots=True)
class Undecided:
    """An event that warns reviewers, with the time of its request or of its later proposal."""

    event_id: str
    at: datetime
    is_refused: bool


def find_undecided(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[Undecided]:
    """Return a seller's events of `undecided_resets_sql`, the latest first."""
    query = text(f"""
        SELECT event_id, max(at), bool_or(is_refused)
        FROM (SELECT CAST(:shop AS text) AS shop_id, CAST(:seller AS text) AS seller_id) AS seller,
             LATERAL ({undecided_resets_sql("seller")}) AS undecided
        GROUP BY event_id ORDER BY 2 DESC, 1
    """)
    rows = connection.execute(query, {"shop": shop_id, "seller": seller_id})
    return [Undecided(event_id=event_id, at=at, is_refused=is_refused) for event_id, at, is_refused in rows]


@dataclass(frozen=True, slots=True)
class ProposedReset:
    """A password reset that awaits a second operator, as `holdfast seller show --json` prints it."""

    event_id: str
    proposed_by: str
    proposed_why: str
    proposed_at: datetime


def find_proposals(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[ProposedReset]:
    """Return the proposed resets that await a checker, the latest first."""
    agreed = is_agreed_sql(
        "'seller reset-password'", shop="password_resets.shop_id", event="password_resets.event_id"
    )
    query = (
        select(*password_resets.c["event_id", "proposed_by", "proposed_why", "proposed_at"])
        .filter_by(shop_id=shop_id, seller_id=seller_id, decided_at=None, cancelled_at=None)
        .where(text(agreed))
        .order_by(password_resets.c.proposed_at.desc())
    )
    return [ProposedReset(**row._asdict()) for row in connection.execute(query)]
