"""Everything that is on record about one order."""

from collections.abc import Sequence
from functools import partial
from itertools import accumulate, pairwise, product
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions.kinds import SubjectKind
from accounting.journal.card_refunds import is_refunded_by_provider_sql
from accounting.journal.causes import UNDOING
from accounting.reconciliation.suspense import is_unmatched_or_booked_sql
from holdfast.office.history.bank_trail import find_files
from holdfast.office.history.history import collect_history, find_events, read_rows, values_of
from holdfast.office.history.notices import find_answer_ids, read_order_notices
from holdfast.office.history.timeline import History, Row
from infra.postgres.references import comparable_sql
from ledger.event_ids import (
    DisputeEvent,
    EventKind,
    RefundOutcome,
    dispute_answer_id,
    dispute_event_id,
    loss_unassigned_id,
    possible_event_ids,
    refund_corrected_id,
    refund_outcome_id,
    surplus_changed_id,
)
from ledger.ids import (
    OrderId,
    ShopId,
    delivery_overdue_id,
    derive_id,
    hold_scheduled_id,
    loss_answer_id,
    match_undone_id,
    order_answer_id,
    order_closed_id,
    period_started_id,
    refund_part_id,
)
from ledger.postings import PostingKind
from ledger.references import comparable
from ledger.states import PaymentState
from workers.escrow.holds.release_conditions_store import period_start_sql
from workers.query.records.disputes import awaits_sellers_sql, has_deduction_sql
from workers.query.records.order_content import OPTIONAL_CONTENT, REQUIRED_CONTENT
from workers.query.records.status import find_order_statuses

_OF_MATCHES: Final = (EventKind.ORDER_FUNDED, EventKind.ORDER_PAYMENT_DIFFERS)
# Columns of optional features; an order that does not use them does not show them.
_OPTIONAL: Final = frozenset(
    {"cancelled_at", "split_fee_minor", "delivery_days", "delivered_at", "refund_days"}
    | {*OPTIONAL_CONTENT, "starts_at_funding", "period_started_at", "is_provider_refund"}
    | {"named_minor", "named_fee_minor", "restored_fee_minor"}
    | {"requires_delivery", "missed_deadline", "renewed_at"}
    | {"postponed_until", "postponed_by", "case_id", "awaits_line_since", "ended_by_case", "has_deduction"}
    | {"awaits_sellers", "is_cancelled_refund"}
)

_PAYMENTS: Final = f"""
    SELECT payment_id, order_id, event_id, state, reason, {", ".join(REQUIRED_CONTENT)}, received_at,
           funded_at, charged_back_at, missing_minor, cancelled_at, {", ".join(OPTIONAL_CONTENT)},
           nullif({is_refunded_by_provider_sql("payments")}, false) AS is_provider_refund
    FROM payments WHERE shop_id = :shop AND order_id = :order
"""
_HOLDS: Final = """
    SELECT hold_id, seller_id, state, amount_minor, refunded_minor - taken_back_minor AS refunded_minor,
           named_minor, named_fee_minor,
           taken_back_minor, fee_minor, currency, protection_days, held_at, release_at, released_at,
           rearmed_at, split_fee_minor, delivery_days, delivered_at, refund_days, starts_at_funding,
           period_started_at, postponed_until, postponed_by, requires_delivery, missed_deadline, renewed_at
    FROM holds WHERE payment_id = ANY(CAST(:payments AS uuid[])) ORDER BY seller_id
"""
# Each change of a hold's deadline for its delivery. An answer also lists holds that it did not change.
_POSTPONEMENTS: Final = f"""
    SELECT h.hold_id, h.seller_id, e.type AS answer, e.occurred_at,
           {period_start_sql("h", "answered.release_at")} AS deliver_by
    FROM holds AS h
    CROSS JOIN LATERAL unnest(h.postponed_by) WITH ORDINALITY AS change (event_id, age)
    JOIN events AS e USING (event_id)
    JOIN LATERAL json_to_recordset(e.data -> 'holds') AS answered (hold_id uuid, release_at timestamptz)
        ON answered.hold_id = h.hold_id
    WHERE h.hold_id = ANY(CAST(:holds AS uuid[])) ORDER BY e.occurred_at, h.seller_id, change.age DESC
"""
# The credits matched to these payments, including those since reversed or unmatched by operators. Also
# credits in suspense that carry the payments' reference and belong to no other shop: an operator is looking
# for the credit that did not match.
_CREDITS: Final = f"""
    SELECT credit_id, bank_id, statement_line, bank_reference, amount_minor, currency, payment_id,
           booked_at, received_at, taken_back_at, taken_minor,
           CASE WHEN payment_id = ANY(CAST(:payments AS uuid[])) THEN matched_at END AS matched_at,
           account, collection_account, text, statement_id, entry_reference, freed_from, (
               SELECT payment_id FROM bank_debits AS d
               WHERE d.credit_id = bank_credits.credit_id AND d.payment_id IS NOT NULL LIMIT 1
           ) AS taken_from
    FROM bank_credits
    WHERE credit_id IN (
        SELECT credit_id FROM bank_credits WHERE payment_id = ANY(CAST(:payments AS uuid[]))
        UNION ALL
        SELECT credit_id FROM bank_debits WHERE payment_id = ANY(CAST(:payments AS uuid[]))
        UNION ALL
        SELECT credit_id FROM bank_credits
        WHERE freed_from <> '{{}}' AND freed_from && CAST(:payments AS uuid[])
        UNION ALL
        SELECT c.credit_id FROM bank_credits AS c
        JOIN credit_owners AS owner ON owner.credit_id = c.credit_id
        WHERE {is_unmatched_or_booked_sql("c")}
          AND {comparable_sql("c.bank_reference")} = ANY(CAST(:references AS text[]))
          AND coalesce(owner.shop_id, :shop) = :shop
    )
    ORDER BY received_at
"""
# The debits that reversed these credits, and unmatched debits with these references.
_DEBITS: Final = f"""
    SELECT debit_id, bank_id, statement_line, amount_minor, currency, reason, booked_at, received_at,
           credit_id, payment_id, account, takes_back, text, takes_nothing, decided_at, statement_id,
           entry_reference
    FROM bank_debits
    WHERE credit_id = ANY(CAST(:credits AS uuid[]))
       OR (credit_id IS NULL AND {comparable_sql("bank_reference")} = ANY(CAST(:references AS text[])))
    ORDER BY received_at
"""
_SETTLEMENT_LINES: Final = """
    SELECT l.line_key, l.provider, s.settlement_id, l.line_id, l.kind, l.state, l.gross_minor AS amount_minor,
           l.fee_minor, s.currency, l.bookings, s.received_at, s.counted_at, l.changed_at
    FROM payments AS p
    JOIN settlement_lines AS l ON (l.provider, l.order_reference) = (p.provider, p.provider_reference)
    JOIN settlements AS s USING (settlement_key)
    WHERE p.payment_id = ANY(CAST(:payments AS uuid[])) AND p.state = 'received'
    ORDER BY s.received_at, l.line_id
"""
_CARD_MOVEMENTS: Final = """
    SELECT m.movement_id, CASE WHEN m.amount_minor > 0 THEN 'funded' ELSE 'unfunded' END AS what,
           abs(m.amount_minor) AS amount_minor, p.currency, m.reason, m.moved_at
    FROM card_movements AS m JOIN payments AS p USING (payment_id)
    WHERE m.payment_id = ANY(CAST(:payments AS uuid[])) ORDER BY m.moved_at, m.amount_minor DESC
"""
_CARD_ADJUSTMENTS: Final = """
    SELECT a.adjustment_id, a.kind, r.refund_id, a.amount_minor, p.currency, a.booked_at
    FROM card_adjustments AS a JOIN payments AS p USING (payment_id) LEFT JOIN refunds AS r USING (refund_key)
    WHERE a.payment_id = ANY(CAST(:payments AS uuid[])) ORDER BY a.booked_at, a.adjustment_id
"""
_LOSSES: Final = """
    SELECT l.loss_id, l.assigned_at, l.withdrawn_at, l.waits_since, p.currency, shared.*
    FROM losses AS l JOIN payments AS p USING (shop_id, order_id)
    CROSS JOIN LATERAL (
        SELECT string_agg(seller_id, ', ') AS sellers, CAST(sum(amount) AS bigint) AS amount_minor
        FROM json_to_recordset(coalesce(l.shares, l.dispute_shares)) AS share(seller_id text, amount bigint)
        WHERE amount > 0
    ) AS shared
    WHERE l.shop_id = :shop AND l.order_id = :order
      AND (shared.sellers IS NOT NULL OR coalesce(l.withdrawn_at, l.waits_since) IS NOT NULL)
    ORDER BY l.assigned_at, l.loss_id
"""
_UNNAMED_LOSSES: Final = """
    SELECT u.payment_id, u.amount_minor - u.dismissed_minor AS amount_minor, p.currency, u.reported_minor,
           u.waited_since, u.waited_until
    FROM unnamed_losses AS u JOIN payments AS p USING (payment_id)
    WHERE u.payment_id = ANY(CAST(:payments AS uuid[])) AND u.waited_since IS NOT NULL
"""
_DISPUTES: Final = f"""
    SELECT dispute_key, dispute_id, event_id, complaint, state, reason, opened_at, resolved_at, case_id,
           awaits_line_since, nullif(resolution_hash = '', false) AS ended_by_case,
           nullif({has_deduction_sql("disputes")}, false) AS has_deduction,
           nullif({awaits_sellers_sql("disputes")}, false) AS awaits_sellers
    FROM disputes WHERE shop_id = :shop AND order_id = :order ORDER BY opened_at
"""
_REFUNDS: Final = """
    SELECT refund_key, refund_id, origin, event_id, state, reason, amount_minor, currency,
           end_to_end_id, attempt, requested_at, ended_at, refused_at, doubted_at, open_minor, bank_said,
           CASE WHEN bank_said IS NOT NULL THEN touched_at END AS bank_said_at,
           (SELECT CAST(nullif(sum(cancelled_minor), 0) AS bigint) FROM refund_parts
            WHERE refund_key = refunds.refund_key) AS cancelled_minor
    FROM refunds WHERE shop_id = :shop AND order_id = :order ORDER BY requested_at
"""
# The credit returns: parts of the order's refunds, and credits that operators sent back.
_RETURNS: Final = """
    SELECT b.return_id, c.statement_line, b.refund_key, b.state, b.reason, b.amount_minor, b.currency,
           b.end_to_end_id, b.created_at, b.ended_at, b.refused_at, b.doubted_at, b.bank_said,
           CASE WHEN b.bank_said IS NOT NULL THEN b.touched_at END AS bank_said_at
    FROM credit_returns AS b JOIN bank_credits AS c ON c.credit_id = b.credit_id
    LEFT JOIN refunds AS r ON r.refund_key = b.refund_key
    WHERE b.credit_id = ANY(CAST(:credits AS uuid[]))
      AND (b.refund_key IS NULL OR (r.shop_id, r.order_id) = (:shop, :order))
    ORDER BY b.created_at
"""
# The order's partial chargebacks, and what operators have returned of its refunds.
_PARTS: Final = """
    SELECT t.part_id, t.hold_id, t.refund_key, h.seller_id, t.amount_minor, h.currency, t.taken_at,
           t.returned_at, t.released_minor, nullif(t.is_provider_refund, false) AS is_provider_refund,
           (SELECT true FROM hold_deductions(t.hold_id) AS d
            WHERE d.part_id = t.part_id AND d.origin = 'cancelled_refund') AS is_cancelled_refund
    FROM taken_parts AS t JOIN holds AS h ON h.hold_id = t.hold_id
    WHERE t.hold_id = ANY(CAST(:holds AS uuid[])) ORDER BY t.taken_at
"""
_CLAWBACKS: Final = """
    SELECT claim_id, name, seller_id, currency, amount_minor, taken_minor, cause, reason, hold_id,
           made_at, returned_at, fee_minor, restored_fee_minor,
           nullif(is_provider_refund, false) AS is_provider_refund
    FROM claims
    WHERE hold_id = ANY(CAST(:holds AS uuid[])) OR (shop_id = :shop AND order_id = :order)
    ORDER BY made_at
"""
# The sellers' current debts from any cause; debts are paid before anything is withdrawable.
_DEBTS: Final = """
    SELECT seller_id, currency, owed_minor FROM receivables
    WHERE shop_id = :shop AND owed_minor > 0 AND (seller_id, currency) IN (
        SELECT seller_id, currency FROM holds WHERE hold_id = ANY(CAST(:holds AS uuid[])))
    ORDER BY seller_id, currency
"""
# A refund has one bank instruction, or one for each credit.
_REFUND_INSTRUCTIONS: Final = """
    SELECT end_to_end_id FROM credit_returns WHERE refund_key = ANY(CAST(:refunds AS uuid[]))
"""


def trace_order(connection: Connection, shop_id: ShopId, order_id: OrderId, *, outbox: bool) -> History:
    """Collect what is known about an order, and what it waits for; for `outbox` see `collect_history`."""
    states = _find_states(connection, shop_id, order_id)
    payments = states["payments"]
    refunds = states["refunds"]
    payment_ids = values_of(payments, "payment_id")
    causes = _causes(states)
    matches = _Matches(states["bank_credits"], payment_ids)
    status = find_order_statuses(connection, [(shop_id, order_id)], for_operators=True).get(
        (shop_id, order_id)
    )
    whys = {hold.hold_id: hold.why for hold in status.holds} if status else {}
    for row in states["holds"]:
        row["why"] = whys.get(row["hold_id"])
    event_ids = [*possible_event_ids(causes), *_other_event_ids(shop_id, order_id, states, matches)]
    event_ids += find_answer_ids(connection, shop_id, states.get("card_notices", ()))
    return collect_history(
        connection,
        shop_id,
        SubjectKind.ORDER,
        order_id,
        status=status,
        states=states,
        causes=causes,
        postings=matches.postings,
        events=find_events(
            connection,
            shop_id,
            event_ids,
            min(values_of(payments, "received_at"), default=None),
            type_="order.rejected",
            value=order_id,
        ),
        row_ids=[*payment_ids, *values_of(states["holds"], "hold_id"), *values_of(refunds, "refund_key")],
        outbox=outbox,
    )


def _find_states(connection: Connection, shop_id: ShopId, order_id: OrderId) -> dict[str, list[Row]]:
    keys: Row = {"shop": shop_id, "order": order_id}
    read = partial(read_rows, connection, values=keys)
    payments = _without_unused(read(_PAYMENTS))
    keys["payments"] = values_of(payments, "payment_id")
    keys["references"] = [
        comparable(row["bank_reference"]) for row in payments if row["state"] == PaymentState.RECEIVED
    ]
    holds = _without_unused(read(_HOLDS))
    credits_ = read(_CREDITS)
    refunds = read(_REFUNDS)
    keys["holds"] = values_of(holds, "hold_id")
    keys["credits"] = values_of(credits_, "credit_id")
    keys["refunds"] = values_of(refunds, "refund_key")
    debits = read(_DEBITS)
    instructions = values_of([*refunds, *read(_REFUND_INSTRUCTIONS)], "end_to_end_id")
    lines = read(_SETTLEMENT_LINES)
    adjustments = read(_CARD_ADJUSTMENTS)
    losses = read(_LOSSES)
    unnamed = read(_UNNAMED_LOSSES) if lines else []
    notices = read_order_notices(connection, keys["payments"])
    postponements = read(_POSTPONEMENTS) if any("postponed_by" in hold for hold in holds) else []
    return {
        "payments": payments,
        **({"settlement_lines": lines, "card_movements": read(_CARD_MOVEMENTS)} if lines else {}),
        **({"card_adjustments": adjustments} if adjustments else {}),
        **({"losses": losses} if losses else {}),
        **({"unnamed_losses": unnamed} if unnamed else {}),
        **({"card_notices": notices} if notices else {}),
        "bank_credits": credits_,
        "bank_debits": debits,
        "holds": holds,
        **({"postponements": postponements} if postponements else {}),
        "disputes": _without_unused(read(_DISPUTES)),
        "refunds": refunds,
        "credit_returns": read(_RETURNS),
        "taken_parts": _without_unused(read(_PARTS)),
        "claims": _without_unused(read(_CLAWBACKS)),
        "debts": [{**row, "owed_minor": int(row["owed_minor"])} for row in read(_DEBTS)],
        "bank_files": find_files(connection, instructions, values_of([*credits_, *debits], "statement_line")),
    }


def _without_unused(rows: Sequence[Row]) -> list[Row]:
    return [
        {name: value for name, value in row.items() if value is not None or name not in _OPTIONAL}
        for row in rows
    ]


class _Matches:
    """
    The cause ids under which credits were matched to these orders and unmatched again, and their postings.

    Each time operators unmatch a credit, its postings and events get a new cause id. The id that undid one
    match also identifies the next match, which may be another order's.
    """

    def __init__(self, credits_: Sequence[Row], payment_ids: Sequence[UUID]) -> None:
        self._first = {row["credit_id"] for row in credits_}
        self.booked: list[UUID] = []
        self.undone: list[UUID] = []
        for row in credits_:
            freed = row["freed_from"]
            causes = [row["credit_id"], *(match_undone_id(row["credit_id"], n) for n in range(len(freed)))]
            # A credit that is unmatched now was in suspense, or was this order's until it was reversed.
            last = row["payment_id"] or row["taken_from"] or (None if freed else payment_ids[0])
            for cause, next_cause, to in zip(causes, [*causes[1:], None], [*freed, last], strict=True):
                if to in payment_ids:
                    self.booked.append(cause)
                    self.undone += [next_cause] if next_cause else []

    @property
    def postings(self) -> list[UUID]:
        """The ids of the postings that may have matched credits to these orders or unmatched them."""
        booked = [
            derive_id(kind, cause)
            for cause in self.booked
            for kind in PostingKind
            if cause in self._first or kind not in UNDOING
        ]
        return booked + [derive_id(kind, cause) for cause in self.undone for kind in UNDOING]


def _causes(states: dict[str, list[Row]]) -> list[UUID]:
    """Return every cause id under which the order's ledger entries may have been booked."""
    hold_ids = [row["hold_id"] for row in states["holds"]]
    return [
        *(row["payment_id"] for row in states["payments"]),
        *hold_ids,
        *(
            refund_part_id(row["refund_key"], hold, attempt)
            for row in states["refunds"]
            for attempt in range(row["attempt"] + 1)
            for hold in hold_ids
        ),
        *(row["return_id"] for row in states["credit_returns"]),
        *(refund_part_id(row["return_id"], hold) for row in states["credit_returns"] for hold in hold_ids),
        *(row["debit_id"] for row in states["bank_debits"]),
        *{
            *(row["movement_id"] for row in states.get("card_movements", ())),
            *(
                derive_id(f"{part}:{number}", row["line_key"])
                for row in states.get("settlement_lines", ())
                for part in ("line", "fee")
                for number in range(row["bookings"] + 1)
            ),
        },
        *(row["adjustment_id"] for row in states.get("card_adjustments", ())),
        *(row["claim_id"] for row in states["claims"]),
        *(row["part_id"] for row in states["taken_parts"]),
    ]


def _scheduled_ids(states: dict[str, list[Row]]) -> list[UUID]:
    """Return the ids that `hold.scheduled` may have: after a delivery, each funding and the last renewal."""
    credited = [row["received_at"] for row in states["bank_credits"]]
    event_ids = []
    for row in states["holds"]:
        event_ids.append(hold_scheduled_id(row["hold_id"]))
        starts = {row["period_started_at"], *credited} if "period_started_at" in row else set()
        if "renewed_at" in row:
            starts.add(row["renewed_at"])
        event_ids += [period_started_id(row["hold_id"], started_at) for started_at in starts]
    return event_ids


def _surplus_ids(states: dict[str, list[Row]]) -> list[UUID]:
    """Return the ids that `order.surplus_changed` may have, by the amounts that the surplus has had."""
    signs = {PostingKind.CARD_SURPLUS_RECEIVED: 1, PostingKind.CARD_SURPLUS_RETURNED: -1}
    changes = [signs.get(row["kind"], 0) * row["amount_minor"] for row in states.get("card_adjustments", ())]
    steps = {(0, 0)}
    for before, after in pairwise(accumulate(changes, initial=0)):
        # An order that is not funded shows none.
        steps.update(product((0, before), (0, after)))
    causes = _causes(states) if "settlement_lines" in states else ()
    return [surplus_changed_id(cause, *step) for cause, step in product(causes, steps)]


def _other_event_ids(
    shop_id: ShopId, order_id: OrderId, states: dict[str, list[Row]], matches: _Matches
) -> list[UUID]:
    """Return the possible ids of the order's events that are not derived from one of its `_causes` alone."""
    ids = [order_answer_id(shop_id, order_id), order_closed_id(shop_id, order_id), *_scheduled_ids(states)]
    ids += [event_id for row in states["holds"] for event_id in row.get("postponed_by", ())]
    ids += [
        delivery_overdue_id(row["hold_id"], row["missed_deadline"])
        for row in states["holds"]
        if "missed_deadline" in row
    ]
    ids += [derive_id(kind, cause) for cause in matches.booked for kind in _OF_MATCHES]
    ids += [derive_id(EventKind.ORDER_UNFUNDED, cause) for cause in matches.undone]
    ids += _surplus_ids(states)
    ids += [
        loss_unassigned_id(row["payment_id"], number, amount_minor)
        for row in states.get("unnamed_losses", ())
        for number, amount_minor in enumerate(row["reported_minor"])
    ]
    ids += [
        loss_answer_id(type_, shop_id, order_id, row["loss_id"])
        for type_ in ("loss.assigned", "loss.withdrawn")
        for row in states.get("losses", ())
    ]
    ids += [
        dispute_answer_id(type_, shop_id, row["dispute_id"])
        for type_ in ("dispute.opened", "dispute.resolved")
        for row in states["disputes"]
    ]
    ids += [
        refund_corrected_id(row["refund_key"], attempt, row["cancelled_minor"])
        for row in states["refunds"]
        if row["cancelled_minor"]
        for attempt in range(row["attempt"] + 1)
    ]
    ids += [dispute_answer_id("refund.requested", shop_id, row["refund_id"]) for row in states["refunds"]]
    ids += [
        dispute_event_id(event, key, hold["hold_id"])
        for key in values_of(states["disputes"], "dispute_key") + values_of(states["refunds"], "refund_key")
        for hold in states["holds"]
        for event in DisputeEvent
    ]
    ids += [
        refund_outcome_id(outcome, row["refund_key"], attempt)
        for row in states["refunds"]
        for attempt in range(row["attempt"] + 1)
        for outcome in RefundOutcome
    ]
    return ids
