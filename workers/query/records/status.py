"""
The records of orders and withdrawals, and why they wait; `ledger.waiting` interprets the facts.

Serves both operators and platforms. Read-only and lock-free, with a few queries for any number of items.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from itertools import chain
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.actions.store import is_agreed_sql
from accounting.cards.case_store import notices_of_sql
from accounting.facts import (
    awaits_delivery_sql,
    is_funded_sql,
    is_open_hold_sql,
    is_unfunded_sql,
    owes_money_sql,
)
from accounting.journal.card_refunds import is_refunded_by_provider_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from accounting.reconciliation.settlement_store import awaits_cover_sql, has_line_in_review_sql
from accounting.reconciliation.suspense import is_unmatched_or_booked_sql
from infra.postgres.arrays import text_array, uuid_array
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from ledger.cards.totals import overpaid_minor
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import OPEN_STATES, HoldState, RefundState, TransferState, WithdrawalState
from ledger.waiting import (
    Backing,
    HoldFacts,
    OrderState,
    Why,
    WithdrawalFacts,
    first_of,
    judge_order,
    judge_withdrawal,
    why_hold_waits,
    why_unbacked,
    why_withdrawal_waits,
)
from workers.escrow.holds.release_conditions_store import (
    is_backed_sql,
    must_start_period_sql,
    period_start_sql,
)
from workers.escrow.interruptions.decisions import Cause, DelayCause
from workers.escrow.interruptions.proposal_store import open_proposal_sql
from workers.escrow.interruptions.store import cause_sql, due_at_sql
from workers.payout.gate.decisions import UNSENT, GateReason, GateVerdict, TransferStage
from workers.payout.gate.store import AWAITS_REVIEW, gate_sql
from workers.payout.pauses.freeze_store import awaits_unfreezing_sql
from workers.payout.withdrawals.reviews.decisions import ReviewWarning
from workers.payout.withdrawals.store import reported_reason_sql
from workers.query.listing.filters import by_ids_sql, by_names_sql
from workers.query.listing.lists import ListFilter
from workers.query.receipts.settlements import find_waiting_for_deductions
from workers.query.records.freezes import Freeze, FreezeCause, find_freezes
from workers.query.records.order_content import OrderContent, content_sql
lazy from workers.payout.withdrawals.reviews.store import read_warnings

# By then the overdue scan has retried several times, so anything still stuck needs an operator.
_OVERDUE_SECONDS: Final = 900
# Matching is retried one second after a credit arrives.
_UNMATCHED_SECONDS: Final = 60
_HAS_OTHER_PAYMENT: Final = has_line_in_review_sql("p", "l.kind = 'payment'")
_DEADLINE: Final = period_start_sql("h", "h.release_at")
_AWAITS_FUNDING: Final = must_start_period_sql(
    "h", "coalesce((SELECT funded_at FROM payments WHERE payment_id = h.payment_id), 'infinity')"
)
# After its deadline, a hold from before 0.13 gets a new period only if it was postponed.
_AWAITS_DELIVERY: Final = f"""(
    {is_open_hold_sql("h")} AND h.delivery_days IS NOT NULL AND h.delivered_at IS NULL
    AND (h.requires_delivery IS NOT NULL
         OR clock_timestamp() < CASE WHEN h.postponed_until IS NULL THEN {_DEADLINE} ELSE h.release_at END)
)"""


class ShownOrder(StrEnum):
    """An order's state for operators. To a shop it is `refunded` even if the bank then rejects the refund."""

    UNPAID = "unpaid"
    RECEIVED = "received"  # about to be held
    HELD = "held"
    AWAITING_DELIVERY = "awaiting_delivery"
    DISPUTED = "disputed"
    FROZEN_FOR_REFUND = "frozen_for_refund"  # only card refunds freeze it
    PARTLY_RELEASED = "partly_released"
    RELEASED = "released"
    REFUNDING = "refunding"
    REFUND_FAILED = "refund_failed"
    REFUNDED = "refunded"
    CHARGED_BACK = "charged_back"
    CANCELLED = "cancelled"
    REJECTED = "rejected"


class ShownWithdrawal(StrEnum):
    CHECKING = "checking"
    IN_REVIEW = "in_review"
    COOLING_OFF = "cooling_off"
    SELLER_FROZEN = "seller_frozen"
    ACCEPTED = "accepted"
    UNKNOWN = "unknown"
    SUBMITTED = "submitted"
    SETTLED = "settled"
    REJECTED = "rejected"
    FAILED = "failed"
    RETURNED = "returned"


@dataclass(frozen=True, slots=True)
class Delay:
    """What keeps a hold past its `release_at`; `until` is None while that pause or proposal is open."""

    cause: DelayCause
    until: datetime | None

    @property
    def cause_for_shops(self) -> Cause:
        """Shops' code knows two causes, and a proposal is operators' pause of one share."""
        return "pause" if self.cause == "refund_proposal" else self.cause


@dataclass(frozen=True, slots=True)
class AwaitedDelivery:
    """A hold's period of `protection_days` starts at its delivery; unless that is required, at `deadline`."""

    deadline: datetime
    protection_days: int
    is_postponed: bool
    is_required: bool


@dataclass(frozen=True, slots=True)
class HoldStatus:
    """A hold's current status; minor units. `why` is the reason its money waits."""

    hold_id: UUID
    seller_id: SellerId
    state: HoldState
    amount_minor: int
    refunded_minor: int
    release_at: datetime
    why: Why | None
    delay: Delay | None = None
    # Set while a delivery would still move `release_at`.
    delivery: AwaitedDelivery | None = None
    # Read only for operators.
    freezes: Sequence[Freeze] = ()
    # The open proposal to refund that keeps it from being released.
    proposal_id: int | None = None
    # Its period starts at funding, and has not started yet, so `release_at` will move.
    awaits_funding: bool = False

    @property
    def awaits_delivery(self) -> bool:
        """Nothing releases it before a delivery, so `release_at` is not a date to show."""
        return self.delivery is not None and self.delivery.is_required


@dataclass(frozen=True, slots=True)
class OrderStatus(OrderContent):
    """An order as it is now; minor units. `reason` says why it was rejected."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    received_at: datetime
    funded_at: datetime | None
    reason: str | None
    state: OrderState
    is_funded: bool
    holds: tuple[HoldStatus, ...]
    why: Why | None
    # It is funded, or its shop's terms need no bank credit.
    is_backed: bool
    # The bank reversed all of its payment.
    is_charged_back: bool
    # What it lacks is a card refund that the shop has not declared, and no chargeback.
    is_provider_refund: bool
    refund_states: Sequence[str]
    # What a card buyer has paid above the amount, and not got back.
    surplus_minor: int
    has_notices: bool
    # A part of its payment is charged back, or its sellers still bear one that is reversed.
    has_partial_chargeback: bool
    # The escrow worker has yet to divide a change of that part among the sellers.
    awaits_allocation: bool

    @property
    def shown(self) -> ShownOrder:
        if self.state in {OrderState.REJECTED, OrderState.CANCELLED}:
            return ShownOrder(self.state)
        is_returned = self.state is OrderState.REFUNDED
        is_open = self.state in {OrderState.RECEIVED, OrderState.HELD}
        ended = {RefundState.SETTLED, RefundState.REJECTED, RefundState.CANCELLED}
        freeze_causes = {freeze.cause for hold in self.holds for freeze in hold.freezes}
        ranked = {
            ShownOrder.CHARGED_BACK: self.is_charged_back and not self.is_provider_refund,
            ShownOrder.REFUND_FAILED: RefundState.FAILED in self.refund_states,
            ShownOrder.FROZEN_FOR_REFUND: freeze_causes == {FreezeCause.CARD_REFUND},
            ShownOrder.DISPUTED: bool(self.frozen_holds),
            ShownOrder.REFUNDING: is_returned and not ended.issuperset(self.refund_states),
            ShownOrder.REFUNDED: is_returned and RefundState.SETTLED in self.refund_states,
            ShownOrder.UNPAID: is_open and not self.is_funded and not self.is_backed,
            ShownOrder.AWAITING_DELIVERY: any(hold.awaits_delivery for hold in self.holds),
        }
        # Holds that end without a settled refund were emptied by chargebacks, or by the provider's refunds.
        plain = (
            ShownOrder.CHARGED_BACK if is_returned and not self.is_provider_refund else ShownOrder(self.state)
        )
        return next((state for state, applies in ranked.items() if applies), plain)

    @property
    def frozen_holds(self) -> list[HoldStatus]:
        return [hold for hold in self.holds if hold.state is HoldState.FROZEN]

    @property
    def seller_ids(self) -> list[SellerId]:
        return [hold.seller_id for hold in self.holds]

    @property
    def next_release(self) -> datetime | None:
        """The earliest due time, whatever else a release waits for; a required delivery has none."""
        dated = [hold for hold in self.holds if hold.state is HoldState.HELD and not hold.awaits_delivery]
        return min((hold.release_at for hold in dated), default=None)

    @property
    def is_payable(self) -> bool:
        ended = (OrderState.REFUNDED, OrderState.REJECTED, OrderState.CANCELLED)
        return not self.is_funded and self.state not in ended

    @property
    def delay(self) -> Delay | None:
        """The delay that is all that the order waits for, if any."""
        delays = (hold.delay for hold in self.holds if hold.delay and self.why is Why.PERIOD)
        return next(delays, None)


# The columns of `_read_orders` from which fields are derived. All others are fields of `OrderStatus`.
_INPUT_COLUMNS: Final = frozenset(
    {
        "rest_minor",
        "is_rejected",
        "awaits_debit",
        "awaits_cover",
        "has_other_amount",
        "has_unmatched",
        "is_overdue",
    }
)


@dataclass(frozen=True, slots=True)
class WithdrawalStatus:
    """A withdrawal as it is now; minor units. `until` is set if it proceeds automatically."""

    payout_id: UUID
    shop_id: ShopId
    withdrawal_id: str
    seller_id: SellerId
    amount_minor: int
    currency: str
    destination_id: str
    schedule_id: str | None
    requested_at: datetime
    reserved_at: datetime | None
    end_to_end_id: str | None
    settled_at: datetime | None
    state: str
    why: str | None
    until: datetime | None
    # Why it was rejected or has failed.
    reason: str | None
    bank_reason: str | None
    # Where its transfer is, while that is open.
    stage: TransferStage | None

    # The rest is read only for operators.
    shown: ShownWithdrawal | None = None
    destination: str | None = None  # masked
    pending_reason: str | None = None
    over_limit: str | None = None
    # The account is not in the seller's verified name.
    name_mismatch: bool = False
    awaits_unfreezing: bool = False
    # The verdict of a review that awaits its second operator.
    proposed: str | None = None
    proposed_by: str | None = None
    proposed_why: str | None = None
    # Of one that is pending or in review, without the checks that need the encryption key; else None.
    warnings: Sequence[ReviewWarning] | None = None


def _names(keys: Iterable[tuple[str, str]]) -> dict[str, object]:
    unique = sorted(set(keys))
    return {"shops": [shop for shop, _ in unique], "names": [name for _, name in unique]}


def find_order_statuses(
    connection: Connection, orders: Iterable[tuple[str, str]], *, for_operators: bool = False
) -> dict[tuple[str, str], OrderStatus]:
    """
    Return the status of orders, by (shop, order); unknown orders are omitted.

    Only operators see a silent freeze.
    """
    rows = by_names_sql("payments", "p", "order_id")
    found = _read_orders(connection, rows, _names(orders), for_operators=for_operators)
    return {(order.shop_id, order.order_id): order for order in found}


def load_orders(connection: Connection, ids: Sequence[UUID], only: ListFilter) -> list[OrderStatus]:
    rows = by_ids_sql("payments", "p", "payment_id")
    return _read_orders(connection, rows, {"ids": uuid_array(ids)}, for_operators=only.for_operators)


def _read_orders(
    connection: Connection, rows: str, values: Mapping[str, object], *, for_operators: bool
) -> list[OrderStatus]:
    payments = connection.execute(
        text(f"""
            SELECT p.payment_id, p.shop_id, p.order_id, {content_sql("p")}, p.received_at,
                   p.funded_at, p.reason, coalesce(p.card_rest_minor, 0) AS rest_minor,
                   ARRAY(SELECT state FROM refunds WHERE (shop_id, order_id) = (p.shop_id, p.order_id))
                       AS refund_states,
                   p.state = 'rejected' AS is_rejected, {is_funded_sql("p")} AS is_funded,
                   p.charged_back_at IS NOT NULL AS is_charged_back,
                   p.provider IS NOT NULL AND EXISTS ({notices_of_sql("p")}) AS has_notices,
                   greatest(p.missing_minor, p.shared_minor) > 0 AS has_partial_chargeback,
                   p.missing_minor <> p.shared_minor AS awaits_allocation,
                   {is_refunded_by_provider_sql("p")} AS is_provider_refund,
                   {is_backed_sql("h", "p", "s")} AS is_backed,
                   {awaits_debit_sql("p")} AS awaits_debit, {awaits_cover_sql("p")} AS awaits_cover,
                   coalesce(lying.has_other_amount, {_HAS_OTHER_PAYMENT}) AS has_other_amount,
                   coalesce(lying.has_unmatched, {has_line_in_review_sql("p")}) AS has_unmatched,
                   p.received_at < clock_timestamp() - make_interval(secs => :overdue) AS is_overdue
            FROM {rows}
            JOIN shops AS s ON s.shop_id = p.shop_id
            -- All holds of an order have the same terms.
            LEFT JOIN LATERAL (SELECT funding FROM holds WHERE payment_id = p.payment_id LIMIT 1) AS h ON true
            LEFT JOIN LATERAL (
                SELECT bool_or((c.amount_minor, c.currency) <> (p.amount_minor, p.currency))
                           AS has_other_amount,
                       bool_or((c.amount_minor, c.currency) = (p.amount_minor, p.currency)
                               AND c.received_at < clock_timestamp() - make_interval(secs => :unmatched))
                           AS has_unmatched
                FROM bank_credits AS c JOIN credit_owners AS owner ON owner.credit_id = c.credit_id
                WHERE {is_unmatched_or_booked_sql("c")} AND c.bank_reference <> ''
                  AND coalesce(c.booked_as, '') NOT IN ('split', 'repayment', 'carry_over')
                  AND {comparable_sql("c.bank_reference")} = {comparable_sql("p.bank_reference")}
                  AND coalesce(owner.shop_id, p.shop_id) = p.shop_id
            ) AS lying ON {is_unfunded_sql("p")} AND p.state = 'received' AND p.provider IS NULL
        """),
        {**values, "overdue": _OVERDUE_SECONDS, "unmatched": _UNMATCHED_SECONDS},
    ).all()
    holds = _find_holds(connection, [row.payment_id for row in payments], for_operators=for_operators)
    deducted = find_waiting_for_deductions(
        connection, [row.payment_id for row in payments if row.awaits_cover]
    )
    frozen_ids = [hold.hold_id for hold in chain(*holds.values()) if hold.state == HoldState.FROZEN]
    freezes = find_freezes(connection, frozen_ids) if for_operators else {}
    return [
        _order_status(
            row, holds.get(row.payment_id, ()), freezes, is_cover_for_deduction=row.payment_id in deducted
        )
        for row in payments
    ]


def _find_holds(
    connection: Connection, payment_ids: Sequence[UUID], *, for_operators: bool
) -> Mapping[UUID, Sequence[Row[Any]]]:
    found: dict[UUID, list[Row[Any]]] = {}
    for row in connection.execute(
        text(f"""
            SELECT h.payment_id, h.hold_id, h.seller_id, h.state, h.amount_minor,
                   CASE WHEN h.state = 'cancelled' THEN 0 WHEN h.refund_days IS NOT NULL THEN r.minor
                        ELSE h.refunded_minor - h.taken_back_minor END AS refunded_minor,
                   h.release_at, due.at <= clock_timestamp() AS is_due,
                   {cause_sql("h", "due.at")} AS delayed_by, nullif(due.at, 'infinity') AS delayed_until,
                   h.release_at <= clock_timestamp() AS is_period_over,
                   CASE WHEN {is_open_hold_sql("h")} THEN {open_proposal_sql("h")} END AS proposal_id,
                   h.awaits_room IS NOT TRUE AND NOT {awaits_delivery_sql("h")}
                       AND due.at < clock_timestamp() - make_interval(secs => :overdue) AS is_overdue,
                   coalesce(r.waits, false) AS refund_waits,
                   coalesce(r.needs_people, false) AS refund_needs_people,
                   f.freeze_id IS NOT NULL AS seller_frozen, h.awaits_room IS TRUE AS awaits_room,
                   {_AWAITS_DELIVERY} AS awaits_delivery, {_DEADLINE} AS deadline, h.protection_days,
                   h.postponed_until > h.held_at + make_interval(secs => h.delivery_days * h.day_seconds)
                       IS TRUE AS is_postponed,
                   {awaits_delivery_sql("h")} AS lacks_required_delivery,
                   {_AWAITS_FUNDING} AS awaits_funding
            FROM holds AS h
            CROSS JOIN LATERAL (
                SELECT CASE WHEN {is_open_hold_sql("h")} THEN {due_at_sql("h")} ELSE h.release_at END AS at
                {FENCE}
            ) AS due
            LEFT JOIN seller_freezes AS f ON (f.shop_id, f.seller_id) = (h.shop_id, h.seller_id)
                AND f.ended_at IS NULL AND (:for_operators OR NOT f.is_silent)
            LEFT JOIN LATERAL (
                SELECT bool_or(refunds.state = 'waiting' AND {owes_money_sql("refunds")}) AS waits,
                       CAST(coalesce(sum(refund_parts.amount_minor - cancelled_minor), 0) AS bigint) AS minor,
                       bool_or(refunds.state = 'failed' AND {owes_money_sql("refunds")}
                               OR refunds.doubted_at IS NOT NULL
                                  AND refunds.state IN ('unknown', 'submitted'))
                           AS needs_people
                FROM refunds JOIN refund_parts USING (refund_key)
                WHERE (refunds.shop_id, refunds.order_id, refunds.payment_id)
                    = (h.shop_id, h.order_id, h.payment_id)
                  AND refund_parts.hold_id = h.hold_id
            ) AS r ON h.refunded_minor > 0 OR h.refund_days IS NOT NULL
            WHERE h.payment_id = ANY(CAST(:ids AS uuid[])) ORDER BY h.seller_id
        """),
        {"ids": list(payment_ids), "overdue": _OVERDUE_SECONDS, "for_operators": for_operators},
    ):
        found.setdefault(row.payment_id, []).append(row)
    return found


def _order_status(
    payment: Row[Any],
    rows: Sequence[Row[Any]],
    freezes: Mapping[UUID, Sequence[Freeze]],
    *,
    is_cover_for_deduction: bool,
) -> OrderStatus:
    backing = Backing(
        is_backed=payment.is_backed,
        is_charged_back=payment.is_charged_back,
        awaits_debit=payment.awaits_debit,
        has_other_amount=payment.has_other_amount,
        has_unmatched=payment.has_unmatched,
        awaits_cover=payment.awaits_cover,
        is_cover_for_deduction=is_cover_for_deduction,
    )
    holds = tuple(
        HoldStatus(
            hold_id=row.hold_id,
            seller_id=row.seller_id,
            state=HoldState(row.state),
            amount_minor=row.amount_minor,
            refunded_minor=row.refunded_minor,
            release_at=row.release_at,
            why=why_hold_waits(
                backing,
                HoldFacts(
                    HoldState(row.state),
                    is_due=row.is_due,
                    is_overdue=row.is_overdue,
                    awaits_delivery=row.lacks_required_delivery,
                    seller_frozen=row.seller_frozen,
                    awaits_room=row.awaits_room and not payment.is_funded,
                    refund_waits=row.refund_waits,
                    refund_needs_people=row.refund_needs_people,
                ),
            ),
            delay=_delay(row),
            delivery=_awaited_delivery(row),
            freezes=freezes.get(row.hold_id, ()),
            proposal_id=row.proposal_id,
            awaits_funding=row.awaits_funding,
        )
        for row in rows
    )
    state = judge_order((hold.state for hold in holds), is_rejected=payment.is_rejected)
    whys = [hold.why for hold in holds]
    if state is OrderState.RECEIVED:
        whys = [why_unbacked(backing), Why.PEOPLE if payment.is_overdue else None]
    stored = {name: value for name, value in payment._asdict().items() if name not in _INPUT_COLUMNS}
    surplus_minor = overpaid_minor(payment.rest_minor, is_funded=payment.is_funded)
    return OrderStatus(**stored, state=state, holds=holds, why=first_of(whys), surplus_minor=surplus_minor)


def _awaited_delivery(hold: Row[Any]) -> AwaitedDelivery | None:
    if not hold.awaits_delivery:
        return None
    return AwaitedDelivery(
        deadline=hold.deadline,
        protection_days=hold.protection_days,
        is_postponed=hold.is_postponed,
        is_required=hold.lacks_required_delivery,
    )


def _delay(hold: Row[Any]) -> Delay | None:
    if hold.delayed_by is None or hold.is_due or hold.state != HoldState.HELD:
        return None
    if hold.lacks_required_delivery:
        return None
    if hold.delayed_until is not None and hold.proposal_id is None:
        return Delay(hold.delayed_by, hold.delayed_until)
    # An open pause or proposal may end long before the period does.
    if not hold.is_period_over:
        return None
    return Delay(hold.delayed_by if hold.delayed_until is None else "refund_proposal", None)


_WITHDRAWAL: Final = """
    w.payout_id, w.shop_id, w.withdrawal_id, w.seller_id, w.amount_minor, w.currency, w.destination_id,
    w.schedule_id, w.requested_at, w.reserved_at, t.end_to_end_id, t.settled_at, w.state, t.state AS transfer,
    coalesce(w.reason, t.reason) AS reason, t.reason AS bank_reason,
    CASE WHEN w.state = 'pending' AND w.pending_reason = 'cooling_off' THEN w.pending_until END AS until
"""
_FOR_SHOPS: Final = f"CASE WHEN w.state <> 'pending' THEN w.reason ELSE {reported_reason_sql('w')} END AS why"
_FOR_OPERATORS: Final = f"""
    CASE WHEN w.state <> 'pending' THEN w.reason
         WHEN {awaits_unfreezing_sql("w")} THEN 'under_review'
         WHEN w.pending_reason = 'over_limit' AND w.mismatched_verdict IS NOT NULL THEN 'name_mismatch'
         WHEN w.pending_reason = 'over_limit' AND w.over_limit = 'account_refused' THEN w.over_limit
         ELSE w.pending_reason END AS why,
    (SELECT masked FROM destinations
     WHERE (shop_id, seller_id, destination_id) = (w.shop_id, w.seller_id, w.destination_id)) AS destination,
    CASE WHEN w.state = 'pending' THEN w.pending_reason END AS pending_reason, w.over_limit,
    w.mismatched_verdict IS NOT NULL AS name_mismatch, {awaits_unfreezing_sql("w")} AS awaits_unfreezing, r.*
"""
_REVIEW: Final = f"""LEFT JOIN LATERAL (
    SELECT verdict AS proposed, proposed_by, proposed_why FROM withdrawal_reviews
    WHERE payout_id = w.payout_id AND decided_at IS NULL
      AND {is_agreed_sql("'withdrawal ' || verdict", shop="w.shop_id", withdrawal="w.withdrawal_id")} {FENCE}
) AS r ON true"""
# The subquery hides the array's length, so that PostgreSQL keeps the plan.
_GATES: Final = text(f"""
    SELECT g.end_to_end_id, g.verdict, g.reason, g.stage, {AWAITS_REVIEW} AS awaits_review
    FROM unnest((SELECT CAST(:ids AS text[]))) AS given(end_to_end_id)
    CROSS JOIN LATERAL {gate_sql("given")} AS g
""")


def find_withdrawal_statuses(
    connection: Connection, withdrawals: Iterable[tuple[str, str]], *, for_operators: bool = False
) -> dict[tuple[str, str], WithdrawalStatus]:
    """
    Return the status of withdrawals, by (shop, withdrawal); unknown withdrawals are omitted.

    Only operators see a silent freeze, and the review of an accepted withdrawal.
    """
    rows = by_names_sql("withdrawals", "w", "withdrawal_id")
    found = _read_withdrawals(connection, rows, _names(withdrawals), for_operators=for_operators)
    return {(withdrawal.shop_id, withdrawal.withdrawal_id): withdrawal for withdrawal in found}


def load_withdrawals(connection: Connection, ids: Sequence[UUID], only: ListFilter) -> list[WithdrawalStatus]:
    rows = by_ids_sql("withdrawals", "w", "payout_id")
    return _read_withdrawals(connection, rows, {"ids": uuid_array(ids)}, for_operators=only.for_operators)


def _read_withdrawals(
    connection: Connection, rows: str, values: Mapping[str, object], *, for_operators: bool
) -> list[WithdrawalStatus]:
    query = f"""
        SELECT {_WITHDRAWAL}, {_FOR_OPERATORS if for_operators else _FOR_SHOPS}
        FROM {rows} LEFT JOIN transfers AS t ON t.payout_id = w.payout_id {_REVIEW if for_operators else ""}
    """
    found = connection.execute(text(query), values).all()
    # A separate query, because the gate is costly to plan and most withdrawals have ended.
    ids = [row.end_to_end_id for row in found if row.transfer in OPEN_STATES]
    answers = connection.execute(_GATES, {"ids": text_array(ids)}).all() if ids else ()
    gate = {answer.end_to_end_id: answer for answer in answers}
    statuses = [
        _withdrawal_status(row, gate.get(row.end_to_end_id), for_operators=for_operators) for row in found
    ]
    if not for_operators:
        return statuses
    in_review = {answer.end_to_end_id for answer in answers if answer.awaits_review}
    waiting = [
        withdrawal.payout_id
        for withdrawal in statuses
        if withdrawal.state == WithdrawalState.PENDING or withdrawal.end_to_end_id in in_review
    ]
    warnings = read_warnings(connection, waiting)
    return [
        replace(withdrawal, warnings=warnings[withdrawal.payout_id])
        if withdrawal.payout_id in warnings
        else withdrawal
        for withdrawal in statuses
    ]


def _withdrawal_status(row: Row[Any], gate: Row[Any] | None, *, for_operators: bool) -> WithdrawalStatus:
    is_ready = row.transfer == TransferState.READY
    stop = None
    if gate and gate.verdict == GateVerdict.WAIT and (is_ready or gate.stage in UNSENT):
        stop = gate.reason
    facts = WithdrawalFacts(
        WithdrawalState(row.state),
        row.why,
        row.transfer and TransferState(row.transfer),
        is_stopped=stop not in {None, GateReason.NAME_CHECK},
        is_unverified=stop == GateReason.NOT_VERIFIED,
        is_in_review=for_operators and stop == GateReason.UNDER_REVIEW,
    )
    state = judge_withdrawal(facts)
    values: dict[str, Any] = row._asdict() | {"state": state, "why": why_withdrawal_waits(facts)}
    values["stage"] = TransferStage(gate.stage) if gate else None
    del values["transfer"]
    if for_operators:
        ranked = {
            ShownWithdrawal.UNKNOWN: state == TransferState.UNKNOWN,
            ShownWithdrawal.SELLER_FROZEN: row.awaits_unfreezing or stop == GateReason.FROZEN,
            ShownWithdrawal.COOLING_OFF: row.pending_reason == "cooling_off",
            ShownWithdrawal.IN_REVIEW: state == WithdrawalState.PENDING or (gate and gate.awaits_review),
        }
        values["shown"] = ShownWithdrawal(
            next((shown for shown, applies in ranked.items() if applies), state)
        )
    return WithdrawalStatus(**values)
