"""
The status of orders and withdrawals, and why they wait; `ledger.waiting` interprets the facts.

Serves both operators and platforms. Read-only and lock-free, with a few queries for any number of items.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.facts import is_funded_sql, is_open_hold_sql, is_unfunded_sql, owes_money_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from accounting.reconciliation.settlement_store import awaits_cover_sql, has_line_in_review_sql
from accounting.reconciliation.suspense import is_unmatched_or_booked_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from ledger.ids import SellerId
from ledger.states import OPEN_STATES, HoldState, TransferState, WithdrawalState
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
from workers.escrow.holds.release_conditions_store import is_backed_sql
from workers.escrow.interruptions.decisions import Cause
from workers.escrow.interruptions.store import cause_sql, due_at_sql
from workers.payout.gate.decisions import GateReason, GateVerdict, Stage
from workers.payout.gate.store import find_verdicts
from workers.payout.sellers.freeze_store import awaits_unfreezing_sql
from workers.payout.withdrawals.store import reported_reason_sql
from workers.query.settlements import find_waiting_for_deductions

# By then the overdue scan has retried several times, so anything still stuck needs an operator.
_OVERDUE_SECONDS: Final = 900
# Matching is retried one second after a credit arrives.
_UNMATCHED_SECONDS: Final = 60
_HAS_OTHER_PAYMENT: Final = has_line_in_review_sql("p", "l.kind = 'payment'")


@dataclass(frozen=True, slots=True)
class Delay:
    """An interruption keeps a hold past its `release_at`; `until` is None while releases are paused."""

    cause: Cause
    until: datetime | None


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


@dataclass(frozen=True, slots=True)
class OrderStatus:
    """An order's current status; minor units."""

    state: OrderState
    is_funded: bool
    amount_minor: int
    currency: str
    holds: tuple[HoldStatus, ...]
    why: Why | None
    # It is funded, or its shop's terms need no bank credit.
    is_backed: bool

    @property
    def is_payable(self) -> bool:
        ended = (OrderState.REFUNDED, OrderState.REJECTED, OrderState.CANCELLED)
        return not self.is_funded and self.state not in ended

    @property
    def delay(self) -> Delay | None:
        """The delay that is all that the order waits for, if any."""
        delays = (hold.delay for hold in self.holds if hold.delay and self.why is Why.PERIOD)
        return next(delays, None)


@dataclass(frozen=True, slots=True)
class WithdrawalStatus:
    """A withdrawal's current status; minor units. `until` is set if it proceeds automatically."""

    state: str
    seller_id: SellerId
    amount_minor: int
    currency: str
    why: str | None
    until: datetime | None
    bank_reason: str | None


def find_order_statuses(
    connection: Connection, orders: Iterable[tuple[str, str]], *, for_operators: bool = False
) -> dict[tuple[str, str], OrderStatus]:
    """
    Return the status of orders, by (shop, order); unknown orders are omitted.

    Only operators see a silent freeze.
    """
    keys = sorted(set(orders))
    payments = connection.execute(
        text(f"""
            SELECT p.payment_id, p.shop_id, p.order_id, p.amount_minor, p.currency,
                   p.state = 'rejected' AS is_rejected, {is_funded_sql("p")} AS is_funded,
                   p.charged_back_at IS NOT NULL AS is_charged_back,
                   {is_backed_sql("h", "p", "s")} AS is_backed,
                   {awaits_debit_sql("p")} AS awaits_debit, {awaits_cover_sql("p")} AS awaits_cover,
                   coalesce(lying.has_other_amount, {_HAS_OTHER_PAYMENT}) AS has_other_amount,
                   coalesce(lying.has_unmatched, {has_line_in_review_sql("p")}) AS has_unmatched,
                   p.received_at < clock_timestamp() - make_interval(secs => :overdue) AS is_overdue
            FROM unnest(CAST(:shops AS text[]), CAST(:orders AS text[])) AS given(shop_id, order_id)
            JOIN payments AS p ON (p.shop_id, p.order_id) = (given.shop_id, given.order_id)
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
                  AND coalesce(c.booked_as, '') NOT IN ('split', 'repayment')
                  AND {comparable_sql("c.bank_reference")} = {comparable_sql("p.bank_reference")}
                  AND coalesce(owner.shop_id, p.shop_id) = p.shop_id
            ) AS lying ON {is_unfunded_sql("p")} AND p.state = 'received' AND p.provider IS NULL
        """),
        {
            "shops": [shop for shop, _ in keys],
            "orders": [order for _, order in keys],
            "overdue": _OVERDUE_SECONDS,
            "unmatched": _UNMATCHED_SECONDS,
        },
    ).all()
    holds = _find_holds(connection, [row.payment_id for row in payments], for_operators=for_operators)
    deducted = find_waiting_for_deductions(
        connection, [row.payment_id for row in payments if row.awaits_cover]
    )
    return {
        (row.shop_id, row.order_id): _order_status(
            row, holds.get(row.payment_id, ()), is_cover_for_deduction=row.payment_id in deducted
        )
        for row in payments
    }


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
                   h.awaits_room IS NOT TRUE
                       AND due.at < clock_timestamp() - make_interval(secs => :overdue) AS is_overdue,
                   coalesce(r.waits, false) AS refund_waits,
                   coalesce(r.needs_people, false) AS refund_needs_people,
                   f.freeze_id IS NOT NULL AS seller_frozen, h.awaits_room IS TRUE AS awaits_room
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
    payment: Row[Any], rows: Sequence[Row[Any]], *, is_cover_for_deduction: bool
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
            row.hold_id,
            row.seller_id,
            HoldState(row.state),
            row.amount_minor,
            row.refunded_minor,
            row.release_at,
            why_hold_waits(
                backing,
                HoldFacts(
                    HoldState(row.state),
                    is_due=row.is_due,
                    is_overdue=row.is_overdue,
                    seller_frozen=row.seller_frozen,
                    awaits_room=row.awaits_room and not payment.is_funded,
                    refund_waits=row.refund_waits,
                    refund_needs_people=row.refund_needs_people,
                ),
            ),
            _delay(row),
        )
        for row in rows
    )
    state = judge_order((hold.state for hold in holds), is_rejected=payment.is_rejected)
    whys = [hold.why for hold in holds]
    if state is OrderState.RECEIVED:
        whys = [why_unbacked(backing), Why.PEOPLE if payment.is_overdue else None]
    return OrderStatus(
        *(state, payment.is_funded, payment.amount_minor, payment.currency, holds, first_of(whys)),
        is_backed=payment.is_backed,
    )


def _delay(hold: Row[Any]) -> Delay | None:
    if hold.delayed_by is None or hold.is_due or hold.state != HoldState.HELD:
        return None
    # An open pause may end long before the period does.
    is_certain = hold.delayed_until is not None or hold.is_period_over
    return Delay(hold.delayed_by, hold.delayed_until) if is_certain else None


def find_withdrawal_statuses(
    connection: Connection, withdrawals: Iterable[tuple[str, str]], *, for_operators: bool = False
) -> dict[tuple[str, str], WithdrawalStatus]:
    """
    Return the status of withdrawals, by (shop, withdrawal); unknown withdrawals are omitted.

    Only operators see a silent freeze, and the review of an accepted withdrawal.
    """
    keys = sorted(set(withdrawals))
    found: dict[tuple[str, str], WithdrawalStatus] = {}
    rows = connection.execute(
        text(f"""
            SELECT w.shop_id, w.withdrawal_id, w.seller_id, w.amount_minor, w.currency, w.state,
                   CASE WHEN :for_operators AND {awaits_unfreezing_sql("w")} THEN 'under_review'
                        WHEN w.state <> 'pending' THEN w.reason
                        WHEN :for_operators AND w.pending_reason = 'over_limit'
                             AND w.mismatched_verdict IS NOT NULL THEN 'name_mismatch'
                        WHEN :for_operators AND w.pending_reason = 'over_limit'
                             AND w.over_limit = 'account_refused' THEN w.over_limit
                        WHEN :for_operators THEN w.pending_reason
                        ELSE {reported_reason_sql("w")} END AS reason,
                   CASE WHEN w.state = 'pending' AND w.pending_reason = 'cooling_off' THEN w.pending_until
                   END AS until,
                   t.state AS transfer, t.reason AS bank_reason, t.end_to_end_id
            FROM unnest(CAST(:shops AS text[]), CAST(:ids AS text[])) AS given(shop_id, withdrawal_id)
            JOIN withdrawals AS w ON (w.shop_id, w.withdrawal_id) = (given.shop_id, given.withdrawal_id)
            LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
        """),
        {
            "shops": [shop for shop, _ in keys],
            "ids": [id_ for _, id_ in keys],
            "for_operators": for_operators,
        },
    ).all()
    # A separate query, because the gate is costly to plan and most withdrawals have ended.
    gate = find_verdicts(connection, [row.end_to_end_id for row in rows if row.transfer in OPEN_STATES])
    for row in rows:
        answer = gate[row.end_to_end_id]
        is_unsent = row.transfer == TransferState.READY or answer.stage in {Stage.CONNECTOR, Stage.FILE}
        stop = answer.reason if is_unsent and answer.verdict is GateVerdict.WAIT else None
        facts = WithdrawalFacts(
            WithdrawalState(row.state),
            row.reason,
            row.transfer and TransferState(row.transfer),
            is_stopped=stop not in {None, GateReason.NAME_CHECK},
            is_unverified=stop is GateReason.NOT_VERIFIED,
            is_in_review=for_operators and stop is GateReason.UNDER_REVIEW,
        )
        found[row.shop_id, row.withdrawal_id] = WithdrawalStatus(
            judge_withdrawal(facts),
            row.seller_id,
            row.amount_minor,
            row.currency,
            why_withdrawal_waits(facts),
            row.until,
            row.bank_reason,
        )
    return found
