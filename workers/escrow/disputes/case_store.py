"""SQL for a card case's notices, and the disputes that freeze its money. The caller has locked the order."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, exists, select, update

from infra.postgres.tables import card_notices, disputes
from ledger.cards.cases import CaseKind, CaseOutcome
from ledger.cards.notices import Notice
from ledger.ids import OrderId, ShopId
from ledger.states import DisputeState
from workers.escrow.disputes.store import DisputedOrder, mark_resolved

# The `resolution_hash` of a freeze that its case has ended, without a `dispute.resolved`.
_NO_RESOLUTION: Final = b""


@dataclass(frozen=True, slots=True)
class CaseFreeze:
    """`overruled_at` is when the shop or operators resolved it."""

    dispute_key: UUID
    dispute_id: str
    case_id: str
    is_open: bool
    awaits_line_since: datetime | None
    overruled_at: datetime | None

    @property
    def is_shared_by_decision(self) -> bool:
        """Whether it was resolved once its case was lost or refunded: all sellers share what names nobody."""
        return self.overruled_at is not None and self.awaits_line_since is not None


def find_freezes(connection: Connection, shop_id: ShopId, order_id: OrderId) -> list[CaseFreeze]:
    query = disputes.select().filter_by(shop_id=shop_id, order_id=order_id)
    return [
        CaseFreeze(
            dispute_key=row.dispute_key,
            dispute_id=row.dispute_id,
            case_id=row.case_id,
            is_open=row.state == DisputeState.OPEN,
            awaits_line_since=row.awaits_line_since,
            overruled_at=row.resolved_at if row.resolution_hash else None,
        )
        for row in connection.execute(query.where(disputes.c.case_id.is_not(None)))
    ]


def find_notices(
    connection: Connection, shop_id: ShopId, order_id: str, *, sent_until: datetime | None = None
) -> list[Notice]:
    """Return an order's notices in the order in which the shop sent them."""
    query = card_notices.select().filter_by(shop_id=shop_id, order_id=order_id)
    notice = card_notices.c
    if sent_until is not None:
        query = query.where(notice.sent_at <= sent_until)
    return [
        Notice(
            case_id=row.case_id,
            kind=CaseKind(row.kind),
            outcome=CaseOutcome(row.outcome),
            amount_minor=row.amount_minor,
            currency=row.currency,
            occurred_at=row.occurred_at,
            shares={share["seller_id"]: share["amount"] for share in row.shares or ()},
            event_id=row.event_id,
            content_hash=bytes(row.content_hash),
            received_at=row.received_at,
            is_applied=row.applied_at is not None,
        )
        for row in connection.execute(query.order_by(notice.sent_at, notice.received_at, notice.notice_key))
    ]


def is_frozen_again(connection: Connection, dispute_key: UUID, *, resolved_at: datetime) -> bool:
    """
    Return whether a dispute is a freeze that would have returned, had it been resolved at this time.

    Any later notice of its case freezes again, but does not ask again for the sellers of a final loss.
    """
    dispute = disputes.c
    notice = card_notices.c
    of_case = (
        (notice.shop_id == dispute.shop_id)
        & (notice.order_id == dispute.order_id)
        & (notice.case_id == dispute.case_id)
    )
    has_later_notice = exists().where(of_case, notice.sent_at > resolved_at)
    was_final = exists().where(
        of_case, notice.sent_at <= resolved_at, notice.outcome.in_([CaseOutcome.LOST, CaseOutcome.REFUNDED])
    )
    is_answered = dispute.awaits_sellers.is_(True) & was_final
    query = select(has_later_notice & ~is_answered).where(dispute.dispute_key == dispute_key)
    return bool(connection.scalar(query))


def find_shop_dispute_ids(connection: Connection, order: DisputedOrder) -> list[str]:
    """Return the ids of the order's `dispute.opened` events, also of rejected ones."""
    query = select(disputes.c.dispute_id).filter_by(
        shop_id=order.shop_id, order_id=order.order_id, case_id=None
    )
    return list(connection.scalars(query))


def mark_awaiting(
    connection: Connection, dispute_key: UUID, *, has_line: bool, since: datetime, now: datetime
) -> None:
    """Record that a freeze's case is lost or refunded, and still lacks its line, or else its sellers."""
    row = update(disputes).filter_by(dispute_key=dispute_key)
    connection.execute(row.values(awaits_line_since=since, awaits_sellers=has_line, checked_at=now))


def mark_ended(connection: Connection, dispute_key: UUID, *, now: datetime) -> None:
    mark_resolved(connection, dispute_key, resolution_hash=_NO_RESOLUTION, now=now)
