"""SQL for operators' decisions on providers' settlements and their lines."""

from collections.abc import Collection
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text, update

from accounting.facts import credited_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from infra.postgres.tables import settlement_lines, settlements
from ledger.ids import OrderId, ShopId, derive_id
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


_KEEP_VERSION: Final = text("""
    UPDATE settlement_lines SET applied_at = NULL,
        earlier_versions = coalesce(earlier_versions, '[]') || jsonb_build_object(
            'order_reference', order_reference, 'kind', kind, 'until', CAST(:now AS timestamptz),
            'since', CASE WHEN earlier_versions IS NULL THEN '-infinity' ELSE applied_at END)
    WHERE line_key = :line AND (order_reference, kind) IS DISTINCT FROM (:order_reference, :kind)
""")


def assign_to_order(
    connection: Connection, line_key: UUID, order_reference: str, kind: LineKind, *, now: datetime
) -> None:
    """Give a line an order and a kind. It keeps what it was until `now`, for the reports of past periods."""
    changed = {"order_reference": order_reference, "kind": kind.value}
    connection.execute(_KEEP_VERSION, changed | {"line": line_key, "now": now})
    connection.execute(update(settlement_lines).filter_by(line_key=line_key).values(changed))


def assign_to_shop(connection: Connection, line_keys: Collection[UUID]) -> None:
    connection.execute(
        text("""
            UPDATE settlement_lines AS l SET is_for_shop = true
            FROM unnest(CAST(:ids AS uuid[])) AS given(line_key) WHERE l.line_key = given.line_key
        """),
        {"ids": uuid_array(line_keys)},
    )


def _shop_payment_id(settlement_key: UUID) -> UUID:
    return derive_id("paid_by_shop", settlement_key)


def mark_paid_by_shop(connection: Connection, settlement_key: UUID, *, now: datetime) -> UUID:
    """Mark a settlement as matched without a bank entry; return the cause id for the shop's posting."""
    cause_id = _shop_payment_id(settlement_key)
    changed = {"counted_at": now, "booked_at": now, "entry_id": cause_id}
    connection.execute(update(settlements).filter_by(settlement_key=settlement_key).values(changed))
    return cause_id


# --- repeats of failed payouts --------------------------------------------------------------------
#
# A payout of 98.00 fails, and the provider repeats it. The repeat's report has one `other` line of 98.00. If
# its credit came first and paid the failed settlement, the repeat is offset: the shop pays it with that line.

# Settlements `s`, each with a line `l` of kind other that has its whole sum.
_REPEATS: Final = f"""
    settlements AS s CROSS JOIN LATERAL (
        SELECT * FROM (
            SELECT * FROM settlement_lines
            WHERE (provider, gross_minor) = (s.provider, s.net_minor)
              AND kind = 'other' AND gross_minor > 0 {FENCE}) AS same_sum
        WHERE settlement_key = s.settlement_key AND fee_minor = 0
    ) AS l
"""


def find_repeat_line(connection: Connection, settlement_key: UUID) -> LineInReview | None:
    """Return the line of a settlement that was never matched, if it only repeats a matched one's sum."""
    row = connection.execute(
        text(f"""
            SELECT l.line_key, l.line_id, l.kind, l.gross_minor, l.order_reference, NULL AS order_id
            FROM {_REPEATS}
            WHERE s.settlement_key = :settlement AND s.booked_at IS NULL
              AND NOT EXISTS (
                  SELECT FROM payments WHERE state = 'received'
                    AND (provider, provider_reference) = (l.provider, l.order_reference))
              AND EXISTS (
                  SELECT FROM settlements AS failed WHERE failed.counted_at IS NOT NULL
                    AND (failed.provider, failed.currency, failed.net_minor)
                      = (s.provider, s.currency, s.net_minor))
            ORDER BY l.line_id LIMIT 1
        """),
        {"settlement": settlement_key},
    ).one_or_none()
    return None if row is None else LineInReview(**row._asdict())


class OffsetLine(NamedTuple):
    line_id: str
    amount_minor: int
    currency: str


def find_offset_line(connection: Connection, provider: str, settlement_id: str) -> OffsetLine | None:
    """Return the line with which the shop pays this repeat, whether that is booked yet or not."""
    rows = connection.execute(
        text(f"""
            SELECT s.settlement_key, s.booked_at, s.entry_id, l.line_id, s.net_minor, s.currency
            FROM {_REPEATS}
            WHERE (s.provider, s.settlement_id) = (:provider, :settlement) AND l.is_for_shop
        """),
        {"provider": provider, "settlement": settlement_id},
    )
    offsets = (
        row for row in rows if row.booked_at is None or row.entry_id == _shop_payment_id(row.settlement_key)
    )
    return next((OffsetLine(row.line_id, row.net_minor, row.currency) for row in offsets), None)


class Offset(NamedTuple):
    settlement_key: UUID
    line_key: UUID


def find_unbooked_offset(connection: Connection, shop_id: ShopId, currency: str) -> Offset | None:
    """Return a repeat whose line operators gave to the shop before the settlement was matched."""
    row = connection.execute(
        text(f"""
            SELECT s.settlement_key, l.line_key FROM {_REPEATS} JOIN providers AS v ON v.provider = s.provider
            WHERE (v.shop_id, s.currency) = (:shop, :currency)
              AND s.counted_at IS NULL AND s.booked_at IS NULL AND l.is_for_shop
            LIMIT 1
        """),
        {"shop": shop_id, "currency": currency},
    ).one_or_none()
    return None if row is None else Offset(**row._asdict())
