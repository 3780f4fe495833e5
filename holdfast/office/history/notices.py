"""A card payment's notices and their answers, with or without an order."""

from collections.abc import Sequence
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.actions.kinds import SubjectKind
from accounting.cards.case_store import notices_of_sql
from holdfast.office.history.history import collect_history, find_events, read_rows, values_of
from holdfast.office.history.timeline import History, Row
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import OrderId, ShopId
from workers.query.listing.filters import by_ids_sql

_COLUMNS: Final = """
    n.event_id, n.case_id, n.kind, n.outcome, n.amount_minor, n.currency, n.shares, n.occurred_at,
    n.received_at, n.applied_at,
    (SELECT data ->> 'warning' FROM events WHERE event_id = (
        SELECT answer_id FROM inbox WHERE (source, event_id) = ('/shops/' || n.shop_id, n.event_id)
    )) AS warning
"""
_OF_ORDERS: Final = f"""
    SELECT {_COLUMNS} FROM {by_ids_sql("payments", "p", "payment_id")}
    CROSS JOIN LATERAL ({notices_of_sql("p")}) AS n ORDER BY n.sent_at, n.received_at
"""
_OF_PAYMENT: Final = f"""
    SELECT {_COLUMNS} FROM card_notices AS n
    WHERE (shop_id, provider, provider_reference) = (:shop, :provider, :reference)
    ORDER BY sent_at, received_at
"""
_PAYMENTS: Final = text(f"""
    SELECT provider, provider_reference, (
        SELECT order_id FROM payments AS p
        WHERE (p.provider, p.provider_reference) = (n.provider, n.provider_reference)
          AND p.state = 'received' AND p.shop_id = :shop {FENCE})
    FROM (SELECT DISTINCT provider, provider_reference FROM card_notices
          WHERE shop_id = :shop AND :id IN (case_id, provider_reference)) AS n
    ORDER BY 1, 2 LIMIT 10
""")


class CardPayment(NamedTuple):
    provider: str
    provider_reference: str
    order_id: OrderId | None


def find_card_payments(connection: Connection, shop_id: ShopId, id_: str) -> list[CardPayment]:
    """Return the first payments with this case id or reference. It reads all of the shop's notices."""
    rows = connection.execute(_PAYMENTS, {"shop": shop_id, "id": id_})
    return [CardPayment(**row._asdict()) for row in rows]


def read_order_notices(connection: Connection, payment_ids: Sequence[UUID]) -> list[Row]:
    """Return the notices, each with the warning of its answer. Repeats and rejected ones are not stored."""
    return read_rows(connection, _OF_ORDERS, {"ids": uuid_array(payment_ids)})


def find_answer_ids(connection: Connection, shop_id: ShopId, notices: Sequence[Row]) -> list[UUID]:
    if not notices:
        return []
    query = "SELECT answer_id FROM inbox WHERE source = :source AND event_id = ANY(CAST(:ids AS text[]))"
    values = {"source": f"/shops/{shop_id}", "ids": values_of(notices, "event_id")}
    return values_of(read_rows(connection, query, values), "answer_id")


def trace_early_notices(connection: Connection, shop_id: ShopId, payment: CardPayment) -> History:
    """Collect the notices of a payment that no order has."""
    values = {"shop": shop_id, "provider": payment.provider, "reference": payment.provider_reference}
    notices = read_rows(connection, _OF_PAYMENT, values)
    answer_ids = find_answer_ids(connection, shop_id, notices)
    return collect_history(
        connection,
        shop_id,
        SubjectKind.ORDER,
        "",
        status=None,
        states={"card_notices": notices},
        causes=(),
        events=find_events(connection, shop_id, answer_ids, None, type_="", value=""),
        row_ids=(),
        outbox=False,
    )
