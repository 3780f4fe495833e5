"""SQL for operators' decisions on providers' settlements and their lines."""

from collections.abc import Collection
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text, update

from accounting.facts import credited_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.tables import settlement_lines, settlements
from ledger.ids import OrderId
from schemas.provider_settled import LineKind
from workers.payment.settlements.records import Provider

_IN_REVIEW: Final = """
    SELECT l.line_key, l.line_id, l.kind, l.gross_minor, l.order_reference, (
        SELECT order_id FROM payments AS p
        WHERE (p.provider, p.provider_reference) = (l.provider, l.order_reference) AND p.state = 'received'
    ) AS order_id
    FROM settlement_lines AS l
    WHERE l.settlement_key = :settlement AND l.state = 'review' AND NOT l.is_for_shop
      AND l.line_id = coalesce(:line, l.line_id)
    ORDER BY l.line_id
"""


class MatchedSettlement(NamedTuple):
    settlement_key: UUID
    currency: str


def find_matched(connection: Connection, provider: str, settlement_id: str) -> MatchedSettlement | None:
    """Return the key and currency of a settlement; None unless it is matched to its bank entry."""
    row = connection.execute(
        text("""
            SELECT settlement_key, currency FROM settlements
            WHERE (provider, settlement_id) = (:provider, :settlement) AND counted_at IS NOT NULL
        """),
        {"provider": provider, "settlement": settlement_id},
    ).one_or_none()
    return None if row is None else MatchedSettlement(**row._asdict())


class LineInReview(NamedTuple):
    line_key: UUID
    line_id: str
    kind: str
    gross_minor: int
    order_reference: str | None
    order_id: OrderId | None


def find_in_review(connection: Connection, settlement_key: UUID, line_id: str | None) -> list[LineInReview]:
    """Return one or all of a settlement's undecided lines, each with the order that it names, if any."""
    rows = connection.execute(text(_IN_REVIEW), {"settlement": settlement_key, "line": line_id})
    return [LineInReview(**row._asdict()) for row in rows]


class OrderAmounts(NamedTuple):
    provider_reference: str
    amount_minor: int
    credited_minor: int


def find_order(
    connection: Connection, provider: Provider, order_id: OrderId, currency: str
) -> OrderAmounts | None:
    """Return the reference and amounts of an accepted order of this provider and currency."""
    row = connection.execute(
        text(f"""
            SELECT provider_reference, amount_minor,
                   {credited_sql("payments")} AS credited_minor
            FROM payments
            WHERE (shop_id, order_id, provider, currency) = (:shop, :order, :provider, :currency)
              AND state = 'received'
        """),
        {"shop": provider.shop_id, "order": order_id, "provider": provider.provider, "currency": currency},
    ).one_or_none()
    return None if row is None else OrderAmounts(**row._asdict())


def assign_to_order(connection: Connection, line_key: UUID, order_reference: str, kind: LineKind) -> None:
    changed = {"order_reference": order_reference, "kind": kind.value}
    connection.execute(update(settlement_lines).filter_by(line_key=line_key).values(changed))


def assign_to_shop(connection: Connection, line_keys: Collection[UUID]) -> None:
    connection.execute(
        text("""
            UPDATE settlement_lines AS l SET is_for_shop = true
            FROM unnest(CAST(:ids AS uuid[])) AS given(line_key) WHERE l.line_key = given.line_key
        """),
        {"ids": uuid_array(line_keys)},
    )


def mark_paid_by_shop(connection: Connection, settlement_key: UUID, cause_id: UUID, *, now: datetime) -> None:
    """Mark a settlement as matched, with the cause of the shop's posting in place of a bank entry."""
    changed = {"counted_at": now, "booked_at": now, "entry_id": cause_id}
    connection.execute(update(settlements).filter_by(settlement_key=settlement_key).values(changed))
