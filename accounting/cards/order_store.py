"""SQL that reads card orders: their applied lines, declared refunds and losses."""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final
from uuid import UUID

from msgspec import convert, structs
from sqlalchemy import Connection, Row, text

from accounting.cards.orders import CardOrder, add_lines
from accounting.facts import (
    credited_sql,
    is_unfunded_sql,
    is_unsent_refund_sql,
    left_of_hold_sql,
    left_of_refund_sql,
    owes_money_sql,
)
from accounting.journal.card_refunds import open_sql, reimbursed_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.deployment import Gate
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from ledger.cards.cases import Case
from ledger.cards.division import decide_position, find_bearable
from ledger.cards.matching import match_deductions
from ledger.cards.outlook import Outlook
from ledger.cards.totals import Position, Share, Totals
from ledger.ids import SellerId

_IDS: Final = "CAST(:ids AS uuid[])"
_PAYMENTS: Final = lookup_sql("payments", "*", {"payment_id": _IDS})
# The lines that are applied to the order `p`.
APPLIED_TO_PAYMENT: Final = f"""
    FROM settlement_lines
    WHERE (provider, order_reference) = (p.provider, p.provider_reference)
      AND {filter_sql("state = 'applied' AND gross_minor <> 0 AND kind <> 'reserve' AND NOT is_for_shop")}
      AND NOT cancels_out
"""
_REFUNDS_OF_PAYMENT: Final = f"""
    SELECT sum(part.amount_minor - part.cancelled_minor) AS accepted,
           sum({reimbursed_sql("r", "part")}) AS reimbursed, sum({open_sql("r", "part")}) AS open,
           sum(part.amount_minor - part.cancelled_minor - {reimbursed_sql("r", "part")})
               FILTER (WHERE r.origin <> 'refund') AS resolved
    FROM (SELECT * FROM refunds WHERE (shop_id, order_id) = (p.shop_id, p.order_id) {FENCE}) AS r
    CROSS JOIN LATERAL (SELECT * FROM refund_parts WHERE refund_key = r.refund_key {FENCE}) AS part
    WHERE p.cancelled_at IS NULL
"""
# What the shop's requests and its resolutions have taken of the hold `h`.
_DECLARED_OF_HOLD: Final = f"""
    SELECT CAST(coalesce(sum(minor) FILTER (WHERE origin = 'refund'), 0) AS bigint) AS requested_minor,
           CAST(coalesce(sum(minor) FILTER (WHERE origin <> 'refund'), 0) AS bigint) AS resolved_minor
    FROM (SELECT * FROM refunds WHERE (shop_id, order_id) = (h.shop_id, h.order_id) {FENCE}) AS r
    CROSS JOIN LATERAL (
        SELECT amount_minor - cancelled_minor AS minor FROM refund_parts
        WHERE (refund_key, hold_id) = (r.refund_key, h.hold_id) {FENCE}
    ) AS part
"""
# For each named seller: the split, its refunds, and their part of each loss, as booked and as requested.
_SHARES_OF_PAYMENT: Final = f"""
    SELECT json_agg(json_build_array(h.seller_id, h.amount_minor, declared.requested_minor,
                                     declared.resolved_minor, named.parts) ORDER BY h.seller_id)
    FROM (
        SELECT seller_id, json_agg(json_build_array(is_booked, kind, amount)) AS parts
        FROM losses AS l
        CROSS JOIN LATERAL (VALUES
            (true, booked_as, CASE WHEN booked_as IS NOT NULL THEN shares END, booked_dispute_shares,
             booked_card_case),
            (false, CASE WHEN withdrawn_at IS NULL THEN 'standing' ELSE 'withdrawn' END, shares,
             dispute_shares, card_case)
        ) AS version(is_booked, state, assigned, directed, reported)
        CROSS JOIN LATERAL (
            SELECT seller_id, state AS kind, amount
            FROM json_to_recordset(assigned) AS share(seller_id text, amount bigint)
            UNION ALL
            -- An assignment replaces the dispute with its id; once that is lost, only for the same seller.
            SELECT seller_id, coalesce(nullif(kind, 'lost'), state, 'standing'), amount
            FROM json_to_recordset(directed) AS share(seller_id text, kind text, amount bigint)
            WHERE assigned IS NULL OR kind = 'lost'
              AND seller_id NOT IN (SELECT json_array_elements(assigned) ->> 'seller_id')
            UNION ALL
            SELECT part ->> 0, 'case', 0 FROM jsonb_array_elements(reported -> 'shares') AS part
        ) AS share
        WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id) GROUP BY seller_id
    ) AS named
    CROSS JOIN LATERAL (
        SELECT * FROM holds WHERE (payment_id, seller_id) = (p.payment_id, named.seller_id) {FENCE}
    ) AS h
    CROSS JOIN LATERAL ({_DECLARED_OF_HOLD}) AS declared
"""
# Each case as booked and as requested, its standing assignment, and whether all share it. An assignment or a
# withdrawal with its id removes its shares.
_CASES_OF_PAYMENT: Final = """
    SELECT json_agg(json_build_array(
               CASE WHEN booked_as = 'withdrawn' OR booked_as = 'standing' AND shares IS NOT NULL
                    THEN booked_card_case - 'shares' ELSE booked_card_case END,
               CASE WHEN withdrawn_at IS NOT NULL OR shares IS NOT NULL
                    THEN card_case - 'shares' ELSE card_case END,
               CASE WHEN withdrawn_at IS NULL THEN shares END, is_shared) ORDER BY loss_id)
    FROM losses AS l WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id) AND card_case IS NOT NULL
"""
_ORDERS: Final = f"""
    SELECT p.payment_id, p.shop_id, p.order_id, p.currency, p.amount_minor, p.card_rest_minor,
           p.cancelled_at IS NOT NULL AS is_cancelled,
           {credited_sql("p")} AS credited,
           p.charged_back_at IS NOT NULL OR p.missing_minor > 0 AS was_reversed,
           CASE WHEN {is_unfunded_sql("p")} THEN (
               SELECT sum({left_of_hold_sql("h")} - (
                   SELECT coalesce(sum(c.taken_minor + c.fee_minor), 0) FROM claims AS c
                   WHERE c.hold_id = h.hold_id AND c.returned_at IS NULL))
               FROM holds AS h
               WHERE h.payment_id = p.payment_id AND {filter_sql("h.state = 'released'")}
           ) END AS exposed,
           asked.accepted, asked.reimbursed, asked.resolved, asked.open,
           NOT {Gate.RELEASE_0_14.sql} AS is_before_gate, p.undivided_minor,
           CASE WHEN p.charged_back_at IS NULL THEN p.shared_minor ELSE p.amount_minor END AS divided_minor,
           CASE WHEN p.undivided_minor IS NOT NULL THEN (
               SELECT dismissed_minor FROM unnamed_losses WHERE payment_id = p.payment_id
           ) END AS dismissed_minor,
           CASE WHEN asked.open > 0 THEN (
               SELECT json_agg(json_build_array(refund_key, {left_of_refund_sql("r")})
                               ORDER BY requested_at, refund_key)
               FROM refunds AS r WHERE (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
                 AND {filter_sql(f"{is_unsent_refund_sql('r')} AND {owes_money_sql('r')}")}
           ) END AS refunds,
           CASE WHEN asked.accepted > 0 THEN (
               SELECT sum(amount_minor) FROM taken_parts WHERE payment_id = p.payment_id
                 AND {filter_sql("refund_key IS NOT NULL AND returned_at IS NULL")}
           ) END AS taken,
           CASE WHEN coalesce(p.funded_at, p.charged_back_at) IS NOT NULL OR p.card_rest_minor IS NOT NULL
                THEN (SELECT json_agg(json_build_array(line_id, kind, gross_minor)) {APPLIED_TO_PAYMENT})
           END AS applied,
           ({_SHARES_OF_PAYMENT}) AS shares, ({_CASES_OF_PAYMENT}) AS cases
    FROM ({_PAYMENTS}) AS p CROSS JOIN LATERAL ({_REFUNDS_OF_PAYMENT}) AS asked
    WHERE p.provider IS NOT NULL AND p.state = 'received'
"""


def find_orders(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, CardOrder]:
    """Read the card orders among these payments; lock them first to act on the result."""
    rows = connection.execute(text(_ORDERS), {"ids": uuid_array(payment_ids)}).all()
    return {row.payment_id: _order(row) for row in rows}


def _order(row: Row[Any]) -> CardOrder:
    totals = _totals(row)
    taken_minor = int(row.taken or 0)
    settled_minor = totals.declared_minor - int(row.open or 0) - taken_minor
    position = Position(
        credited_minor=row.credited, settled_minor=settled_minor, rest_minor=row.card_rest_minor or 0
    )
    totals = _keep_earlier_bookings(row, totals, position)
    assignments: dict[str, dict[SellerId, int]] = {}
    for _, case, assigned, _ in row.cases or ():
        if assigned:
            assignments[case["case_id"]] = {share["seller_id"]: share["amount"] for share in assigned}
    return CardOrder(
        payment_id=row.payment_id,
        shop_id=row.shop_id,
        order_id=row.order_id,
        currency=row.currency,
        totals=totals,
        position=position,
        # An order that pairing has booked changes over as soon as both rules agree on it.
        follows_totals=row.card_rest_minor is not None
        or (not taken_minor and position == decide_position(totals)),
        was_reversed=row.was_reversed,
        exposed_minor=max(0, int(row.exposed or 0)),
        refunds=tuple((UUID(key), open_minor) for key, open_minor in row.refunds or ()),
        taken_from_refunds_minor=taken_minor,
        applied=tuple(map(tuple, row.applied or ())),
        requested_shares=tuple(_share(*of_seller, is_booked=False) for of_seller in row.shares or ()),
        requested_cases=tuple(convert(case, Case) for _, case, _, _ in row.cases or ()),
        assignments=assignments,
    )


def _totals(row: Row[Any]) -> Totals:
    reimbursed_minor = int(row.reimbursed or 0)
    cases = row.cases or ()
    totals = Totals(
        amount_minor=row.amount_minor,
        paid_minor=0,
        declared_minor=int(row.accepted or 0) - reimbursed_minor,
        deducted_minor=0,
        reimbursed_minor=reimbursed_minor,
        resolved_minor=int(row.resolved or 0),
        is_cancelled=row.is_cancelled,
        shares=tuple(_share(*of_seller, is_booked=True) for of_seller in row.shares or ()),
        cases=tuple(convert(booked, Case) for booked, _, _, _ in cases if booked),
        shared_case_ids=frozenset(case["case_id"] for _, case, _, is_shared in cases if is_shared),
        shared_minor=row.dismissed_minor or 0,
    )
    if not row.applied:
        return totals
    return add_lines(totals, ((kind, gross_minor) for _, kind, gross_minor in row.applied))


def _keep_earlier_bookings(row: Row[Any], totals: Totals, position: Position) -> Totals:
    """
    Count as decided what releases before 0.14 have booked, and all of an order until 0.14 is finalized.

    Those let any line settle a refund, and all sellers share a loss that named none of them.
    """
    if row.is_before_gate:
        return structs.replace(totals, settled_by_any_minor=row.amount_minor, shared_minor=row.amount_minor)
    if not totals.returned_minor:
        return totals
    if row.card_rest_minor is None:
        totals = structs.replace(totals, settled_by_any_minor=totals.declared_minor)
    elif position.settled_minor and position.settled_minor > decide_position(totals).settled_minor:
        totals = structs.replace(totals, settled_by_any_minor=position.settled_minor)
    if row.undivided_minor is not None:
        return totals
    named_minor = sum(find_bearable(totals, match_deductions(totals)).values())
    return structs.replace(totals, shared_minor=max(0, row.divided_minor - named_minor))


def _share(
    seller_id: SellerId,
    split_minor: int,
    requested_minor: int,
    resolved_minor: int,
    parts: Sequence[tuple[bool, str, int]],
    *,
    is_booked: bool,
) -> Share:
    of_kind = Counter[str]()
    for was_booked, kind, amount_minor in parts:
        if was_booked == is_booked:
            of_kind[kind] += amount_minor
    return Share(
        seller_id=seller_id,
        split_minor=split_minor,
        requested_minor=requested_minor,
        resolved_minor=resolved_minor,
        standing_minor=of_kind["standing"],
        # Releases before 0.14 kept a chargeback on the sellers of a won dispute, until its reversal.
        withdrawn_minor=of_kind["withdrawn"] + of_kind["won"],
        is_disputed=of_kind["open"] > 0,
    )


_DECLARED_OF_HOLDS: Final = f"""
    SELECT h.payment_id, h.seller_id, h.amount_minor, declared.requested_minor, declared.resolved_minor
    FROM ({lookup_sql("holds", "*", {"payment_id": _IDS})}) AS h
    CROSS JOIN LATERAL ({_DECLARED_OF_HOLD}) AS declared
    ORDER BY h.seller_id
"""


def find_outlooks(connection: Connection, orders: Mapping[UUID, CardOrder]) -> dict[UUID, Outlook]:
    """Return what each of these orders needs, beside its totals, to project its report; by payment id."""
    holds_of: dict[UUID, list[Row[Any]]] = defaultdict(list)
    for hold in connection.execute(text(_DECLARED_OF_HOLDS), {"ids": uuid_array(orders)}):
        holds_of[hold.payment_id].append(hold)
    return {payment_id: _outlook(order, holds_of[payment_id]) for payment_id, order in orders.items()}


def _outlook(order: CardOrder, holds: Sequence[Row[Any]]) -> Outlook:
    return Outlook(
        rooms_minor={
            hold.seller_id: hold.amount_minor - hold.requested_minor - hold.resolved_minor for hold in holds
        },
        requested_minor={hold.seller_id: hold.requested_minor for hold in holds},
        resolved_minor={hold.seller_id: hold.resolved_minor for hold in holds},
        assigned_minor=order.assigned_minor,
    )
