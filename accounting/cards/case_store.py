"""A card order's cases as its notices state them, also while a notice waits for its shop or its turn."""

from collections import defaultdict
from collections.abc import Collection
from typing import Any, Final
from uuid import UUID

from msgspec import structs
from sqlalchemy import Connection, Row, text

from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.cards.cases import NOTICE_EXPIRY_DAYS, Case, CaseKind, CaseOutcome
from ledger.cards.notices import Notice, began_with_other_events, decide_cases


def notices_of_sql(payment: str) -> str:
    """SQL for the notices of an order, including those that preceded it and are not attached yet."""
    return f"""
        SELECT * FROM card_notices AS n
        WHERE (n.provider, n.provider_reference) = ({payment}.provider, {payment}.provider_reference)
          AND n.shop_id = {payment}.shop_id AND {payment}.state = 'received'
          AND (n.order_id IS NOT NULL
               OR n.received_at > {payment}.received_at - make_interval(days => {NOTICE_EXPIRY_DAYS}))
        {FENCE}
    """


_PAYMENTS: Final = f"({lookup_sql('payments', '*', {'payment_id': 'CAST(:ids AS uuid[])'})}) AS p"
_OF_ORDER: Final = "(shop_id, order_id) = (p.shop_id, p.order_id)"
_NOTICES: Final = text(f"""
    SELECT p.payment_id, n.* FROM {_PAYMENTS} CROSS JOIN LATERAL ({notices_of_sql("p")}) AS n
    ORDER BY n.sent_at, n.received_at, n.notice_key
""")
_ORDERS: Final = text(f"""
    SELECT p.payment_id, p.currency,
           (SELECT json_object_agg(seller_id, amount_minor) FROM holds WHERE payment_id = p.payment_id)
               AS splits,
           ARRAY(SELECT loss_id FROM losses WHERE {_OF_ORDER} AND card_case IS NOT NULL
                 UNION ALL SELECT case_id FROM disputes WHERE {_OF_ORDER} AND case_id IS NOT NULL) AS known,
           ARRAY(SELECT loss_id FROM losses WHERE {_OF_ORDER}
                 AND (shares IS NOT NULL OR withdrawn_at IS NOT NULL)) AS assigned,
           ARRAY(SELECT loss_id FROM losses WHERE {_OF_ORDER} AND card_case IS NULL
                 UNION ALL SELECT dispute_id FROM disputes WHERE {_OF_ORDER} AND case_id IS NULL) AS other_ids
    FROM {_PAYMENTS}
""")


def find_cases(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, list[Case]]:
    """Return the cases of those held orders that have notices, ordered by id."""
    notices: dict[UUID, list[Notice]] = defaultdict(list)
    for row in connection.execute(_NOTICES, {"ids": uuid_array(payment_ids)}):
        notices[row.payment_id].append(_notice(row))
    orders = connection.execute(_ORDERS, {"ids": uuid_array(notices)}).all() if notices else ()
    return {order.payment_id: _decide(order, notices[order.payment_id]) for order in orders if order.splits}


def _notice(row: Row[Any]) -> Notice:
    return Notice(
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


def _decide(order: Row[Any], notices: list[Notice]) -> list[Case]:
    """Leave out the cases that began with other events. An assignment replaces its case's shares."""
    return [
        structs.replace(case, shares=()) if case.case_id in order.assigned else case
        for case in decide_cases(notices, order.splits, order.currency)
        if case.case_id in order.known or not began_with_other_events(case.case_id, order.other_ids)
    ]
