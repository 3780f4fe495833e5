"""SQL for what card refunds and disputes will still take from released shares; it only reads."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final
from uuid import UUID

from msgspec import structs
from sqlalchemy import Connection, Row, text

from accounting.cards.case_store import find_cases, notices_of_sql
from accounting.cards.order_store import find_orders, find_outlooks
from accounting.cards.orders import CardOrder, add_lines
from accounting.journal.hold_shares import as_released_share, released_share_sql
from accounting.journal.postings import SellerCurrency, key_arrays
from accounting.reconciliation.settlement_store import is_replaced_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from ledger.cards.cases import Case
from ledger.cards.expected_losses import CASE_LAPSE_DAYS, decide_expected_loss, lapse_cases
from ledger.cards.outlook import Outlook, decide_kept
from ledger.ids import OrderId, SellerId

# The orders of the provider `v` that may lose more: by a recent notice, an unbooked deduction, an
# undivided loss, or one that waits to move to another seller.
_ORDERS_OF_PROVIDER: Final = f"""
    SELECT p.payment_id FROM (
        SELECT provider_reference FROM card_notices WHERE provider = v.provider AND received_at > :since
        UNION
        SELECT order_reference FROM settlement_lines
        WHERE provider = v.provider AND state <> 'applied' AND gross_minor < 0
    ) AS named
    CROSS JOIN LATERAL (
        SELECT payment_id FROM payments
        WHERE (provider, provider_reference) = (v.provider, named.provider_reference) AND state = 'received'
        {FENCE}
    ) AS p
    UNION ALL
    SELECT payment_id FROM payments WHERE provider = v.provider AND missing_minor > shared_minor
    UNION ALL
    SELECT p.payment_id FROM losses AS l
    CROSS JOIN LATERAL (
        SELECT payment_id FROM payments WHERE (shop_id, order_id) = (l.shop_id, l.order_id) {FENCE}
    ) AS p
    WHERE l.waits_since IS NOT NULL AND {filter_sql("l.shop_id = v.shop_id")}
"""
# The subqueries hide the arrays' lengths, which would make PostgreSQL plan again for each call.
_HOLDS: Final = text(f"""
    SELECT h.payment_id, h.shop_id, h.order_id, h.seller_id, h.currency, {released_share_sql("h")}
    FROM (
        SELECT DISTINCT o.payment_id FROM providers AS v CROSS JOIN LATERAL ({_ORDERS_OF_PROVIDER}) AS o
        WHERE v.shop_id IN (SELECT unnest((SELECT CAST(:shops AS text[]))))
    ) AS open
    CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = open.payment_id {FENCE}) AS h
    WHERE h.state = 'released' AND (h.shop_id, h.seller_id, h.currency) IN (
        SELECT * FROM unnest((SELECT CAST(:shops AS text[])), (SELECT CAST(:sellers AS text[])),
                             (SELECT CAST(:currencies AS text[]))))
    ORDER BY h.order_id
""")
# A positive line in review may be a mistake, so it offsets nothing.
_REPORTED: Final = text(f"""
    SELECT p.payment_id,
           ARRAY(SELECT case_id FROM ({notices_of_sql("p")}) AS n WHERE received_at > :since) AS recent_ids,
           (SELECT json_agg(json_build_array(l.line_id, l.kind, l.gross_minor))
            FROM (SELECT * FROM settlement_lines
                  WHERE (provider, order_reference) = (p.provider, p.provider_reference) {FENCE}) AS l
            CROSS JOIN LATERAL (
                SELECT * FROM settlements WHERE settlement_key = l.settlement_key {FENCE}) AS s
            JOIN providers AS v ON v.provider = s.provider
            WHERE (l.state = 'waiting' OR l.state = 'review' AND l.gross_minor < 0) AND NOT l.is_for_shop
              AND l.kind IN ('payment', 'capture_reversal', 'refund', 'refund_reversal', 'chargeback',
                             'chargeback_reversal')
              AND s.currency = p.currency AND NOT {is_replaced_sql("s", "v")}) AS lines
    FROM ({lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})}) AS p
""")


def find_expected_losses(
    connection: Connection, keys: Collection[SellerCurrency], *, now: datetime
) -> dict[SellerCurrency, dict[OrderId, int]]:
    """
    Return what each of these balances will still lose, by order, in minor units; others are left out.

    It reads their shops' notices of the last 30 days and unbooked deductions, and then only the orders of
    these sellers. Call it in one snapshot, or with the balances locked.
    """
    since = now - timedelta(days=CASE_LAPSE_DAYS)
    rows = connection.execute(_HOLDS, {**key_arrays([*keys]), "since": since})
    holds = [(row, as_released_share(row)) for row in rows]
    holds = [(row, share) for row, share in holds if share.seller_minor > 0]
    if not holds:
        return {}
    kept = _find_kept(connection, {row.payment_id for row, _ in holds}, since=since)
    losses: dict[SellerCurrency, dict[OrderId, int]] = defaultdict(dict)
    for row, share in holds:
        if loss_minor := decide_expected_loss(share, will_keep_minor=kept[row.payment_id][row.seller_id]):
            losses[SellerCurrency(row.shop_id, row.seller_id, row.currency)][row.order_id] = loss_minor
    return dict(losses)


def _find_kept(
    connection: Connection, payment_ids: Collection[UUID], *, since: datetime
) -> dict[UUID, Mapping[SellerId, int]]:
    # Before the orders, so that a line which is booked in between is read twice rather than never.
    reports = connection.execute(_REPORTED, {"ids": uuid_array(payment_ids), "since": since}).all()
    orders = find_orders(connection, payment_ids)
    outlooks = find_outlooks(connection, orders)
    cases = find_cases(connection, payment_ids)
    kept = {}
    for report in reports:
        id_ = report.payment_id
        kept[id_] = _project(orders[id_], report, cases.get(id_, ()), outlooks[id_])
    return kept


def _project(
    order: CardOrder, report: Row[Any], cases: Sequence[Case], outlook: Outlook
) -> Mapping[SellerId, int]:
    """A suspended shop's notices are not among the order's own cases yet, and can only lower an amount."""
    unbooked = set(map(tuple, report.lines or ())).difference(order.applied)
    totals = add_lines(order.totals, ((kind, gross_minor) for _, kind, gross_minor in unbooked))
    reported = structs.replace(order, totals=totals)
    versions = [
        decide_kept(lapse_cases(reported.with_cases(version), report.recent_ids), outlook)
        for version in {order.requested_cases, tuple(cases)}
    ]
    return {seller_id: min(kept[seller_id] for kept in versions) for seller_id in outlook.rooms_minor}
