"""What the API, the console and `holdfast trace` add to an order's record when they show only that order."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.cards.case_store import find_cases, notices_of_sql
from accounting.facts import left_of_credit_sql
from accounting.journal.debts import fee_to_return_sql
from accounting.journal.hold_shares import as_commission, commission_sql
from accounting.reconciliation.settlement_store import is_from_provider_sql
from accounting.reconciliation.standing_rule_store import credits_like_sql, named_payment_sql
from accounting.reconciliation.suspense import is_unmatched_credit_sql
from infra.postgres.lookups import FENCE, filter_sql
from ledger.ids import SellerId, ShopId
from ledger.states import HoldState
from workers.query.listing.lists import ListFilter
from workers.query.records.cases import CardCase, describe_case
from workers.query.records.disputes import DISPUTES, Dispute
from workers.query.records.order_content import OrderContent, content_sql

_ORDER: Final = text(f"""
    SELECT payment_id, {content_sql("p")}, EXISTS ({notices_of_sql("p")}) AS has_notices,
           CASE WHEN p.provider IS NOT NULL AND p.state = 'received' THEN (
               SELECT CAST(sum(l.fee_minor) AS bigint) FROM settlement_lines AS l
               WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                 AND l.state = 'applied' AND NOT l.is_fee_open) END AS provider_fee,
           ARRAY(SELECT dispute_key FROM disputes WHERE (shop_id, order_id) = (:shop, :order)
                 ORDER BY opened_at DESC, dispute_key DESC) AS disputes
    FROM payments AS p WHERE (shop_id, order_id) = (:shop, :order)
""")
_HOLDS: Final = text(f"""
    SELECT seller_id, state, amount_minor, refunded_minor, fee_minor, {commission_sql("h")} AS commission,
           {fee_to_return_sql("h")} AS net_fee_minor
    FROM holds AS h WHERE payment_id = :payment ORDER BY seller_id
""")
# The provider's refunds and the chargebacks that the sellers bear, before commission.
_DEDUCTED: Final = text(f"""
    SELECT refunded AS provider_refunded,
           CASE WHEN p.charged_back_at IS NULL THEN total ELSE p.amount_minor END - refunded AS charged_back
    FROM payments AS p, LATERAL (
        SELECT CAST(coalesce(sum(minor), 0) AS bigint) AS total,
               CAST(coalesce(sum(minor) FILTER (WHERE is_provider_refund), 0) AS bigint) AS refunded
        FROM (SELECT hold_id FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h, LATERAL (
            SELECT amount_minor AS minor, is_provider_refund, returned_at, refund_key IS NULL AS counts
            FROM taken_parts WHERE hold_id = h.hold_id
            UNION ALL
            SELECT amount_minor + fee_minor, is_provider_refund, returned_at, cause = 'chargeback'
            FROM claims WHERE hold_id = h.hold_id {FENCE}
        ) AS deduction WHERE counts AND returned_at IS NULL
    ) AS sums
    WHERE p.payment_id = :payment
""")
# An earlier credit of another amount is left out, or a shop could read suspense by guessing references.
_UNAPPLIED: Final = text(f"""
    SELECT c.booked_at, c.amount_minor AS amount, c.currency, parts.*
    FROM payments AS p
    CROSS JOIN LATERAL (
        SELECT * FROM bank_credits WHERE payment_id = p.payment_id
        UNION ALL
        SELECT * FROM {credits_like_sql("p")} AS c
        WHERE c.payment_id IS NULL AND coalesce(c.kind, 'payment') = 'payment'
          AND NOT {is_from_provider_sql("c")} AND {named_payment_sql("c")} = p.payment_id
          AND (c.received_at >= p.received_at OR c.amount_minor = p.amount_minor)
    ) AS c
    CROSS JOIN LATERAL (
        SELECT CASE WHEN {is_unmatched_credit_sql("c")} THEN {left_of_credit_sql("c")}
                    ELSE c.surplus_minor END AS in_suspense,
               CAST(coalesce(sum(amount_minor) FILTER (WHERE state <> 'settled'), 0) AS bigint) AS returning,
               CAST(coalesce(sum(amount_minor) FILTER (WHERE state = 'settled'), 0) AS bigint) AS returned
        FROM credit_returns AS b
        WHERE b.credit_id = c.credit_id AND b.state NOT IN ('failed', 'returned')
          AND {filter_sql("b.refund_key IS NULL")}
    ) AS parts
    WHERE p.payment_id = :payment AND parts.in_suspense + parts.returning + parts.returned > 0
    ORDER BY c.received_at, c.credit_id
""")


@dataclass(frozen=True, slots=True)
class UnappliedPayment:
    """A buyer's transfer of `amount`, and where the part is that does not fund the order; minor units."""

    booked_at: datetime
    amount: int
    currency: str
    in_suspense: int
    returning: int
    returned: int


class Deducted(NamedTuple):
    """What the buyer got back beyond the shop's declared refunds; minor units."""

    provider_refunded: int
    charged_back: int


@dataclass(frozen=True, slots=True)
class OrderDetails(OrderContent):
    """
    Amounts are minor units. `fees` is each seller's commission at the release, or on what is still held.

    `net_fees` is what was charged and kept: at 10 %, 3.00 once 30.00 of a released 60.00 is refunded.
    `provider_refunded` and `charged_back` are what the buyer got back beyond the shop's declared refunds.
    """

    provider_fee: int | None
    provider_refunded: int
    charged_back: int
    fees: Mapping[SellerId, int]
    net_fees: Mapping[SellerId, int]
    disputes: Sequence[Dispute]
    cases: Sequence[CardCase]
    unapplied_payments: Sequence[UnappliedPayment]


def read_order_details(connection: Connection, shop_id: ShopId, order_id: str) -> OrderDetails:
    """Return the details of an order that exists."""
    order = connection.execute(_ORDER, {"shop": shop_id, "order": order_id}).one()._asdict()
    payment_id = order.pop("payment_id")
    order["disputes"] = DISPUTES.find(connection, order["disputes"], ListFilter())
    cases = find_cases(connection, [payment_id]) if order.pop("has_notices") else {}
    order["cases"] = [describe_case(case) for case in cases.get(payment_id, ())]
    holds = connection.execute(_HOLDS, {"payment": payment_id}).all()
    return OrderDetails(
        **order,
        **read_deducted(connection, payment_id)._asdict(),
        fees={hold.seller_id: _commission_minor(hold) for hold in holds},
        net_fees={hold.seller_id: int(hold.net_fee_minor) for hold in holds},
        unapplied_payments=find_unapplied_payments(connection, payment_id),
    )


def read_deducted(connection: Connection, payment_id: UUID) -> Deducted:
    return Deducted(**connection.execute(_DEDUCTED, {"payment": payment_id}).one()._asdict())


def find_unapplied_payments(connection: Connection, payment_id: UUID) -> list[UnappliedPayment]:
    rows = connection.execute(_UNAPPLIED, {"payment": payment_id})
    return [UnappliedPayment(**row._asdict()) for row in rows]


def _commission_minor(hold: Row[Any]) -> int:
    if hold.state not in {HoldState.HELD, HoldState.FROZEN}:
        return int(hold.fee_minor)
    return as_commission(hold.commission).on(hold.amount_minor - hold.refunded_minor)
