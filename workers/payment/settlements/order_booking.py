"""
Book a card order's new position: its funding, its refunds' settlement, and its surplus or excess.

The caller has locked the orders. Dividing a chargeback among sellers is left to `workers.escrow.card_orders`.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from msgspec import structs

from accounting.cards.orders import CardOrder
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.accounts import NO_SELLER
from ledger.cards.division import decide_position
from ledger.cards.totals import Position, Totals, overpaid_minor
from ledger.event_ids import EventKind, RefundOutcome, refund_outcome_id, surplus_changed_id
from ledger.ids import SellerId, derive_id, refund_part_id
from ledger.postings import Posting, PostingKind
from ledger.states import RefundState
from schemas.outgoing import OrderFunded, OrderSurplusChanged, OrderUnfunded, RefundFailed, RefundSettled
from schemas.provider_settled import LineKind
from workers.escrow.holds.resume import resume_orders
from workers.messages import SettleClawbacks, UpdateCases
from workers.payment.orders.store import CardFunding, CardPosition, write_card_funding, write_card_positions
from workers.payment.settlements import store
from workers.payment.settlements.order_decisions import OrderChange
from workers.payment.statement_entries.store import find_emitted
from workers.payout.refunds import card_store
from workers.payout.refunds import store as refund_store
from workers.payout.refunds.card_store import CardPart
from workers.payout.refunds.decisions import take_in_order

_K = PostingKind
# The `reason` of `refund.failed` when the provider returns money that had settled a refund.
REVERSED_BY_PROVIDER: Final = "reversed_by_provider"


@dataclass(frozen=True, slots=True)
class BookingCause:
    """Why an order's position changes. All ids of the change derive from `cause_id`."""

    cause_id: UUID
    # For `order.funded` and `order.unfunded`.
    reason: str
    booked_at: datetime
    # The bank entry of the settlement that has the order's payment.
    entry_id: UUID | None = None


@dataclass(frozen=True, slots=True)
class _Settling:
    """A change to how much of an order's refunds is settled, of which `offset_minor` was a chargeback."""

    order: CardOrder
    cause_id: UUID
    settled_minor: int
    offset_minor: int
    # The provider has reversed a deduction, so a refund that reopens has failed.
    has_failed: bool
    # Set if the offset alone funds an order that was charged back in full.
    funded: OrderFunded | None = None


class OrderBooking:
    """The changes of one transaction to card orders, at most one for each order."""

    def __init__(self, work: UnitOfWork) -> None:
        self._work = work
        self._movements: list[dict[str, object]] = []
        self._adjustments: list[dict[str, object]] = []
        self._positions: list[CardPosition] = []
        self._settling: list[_Settling] = []
        self._reversed: set[UUID] = set()
        # The orders whose cases may have got their lines.
        self._with_cases: set[UUID] = set()
        # Of orders that are booked by pairing.
        self._funding: list[CardFunding] = []
        self._paired: dict[UUID, CardOrder] = {}

    def apply(self, change: OrderChange) -> None:
        """Book an order's settlement lines."""
        if change.totals is None:
            self._pair(change)
            return
        order = change.order
        lines = [effect.line for effect in change.effects]
        before = order.position.credited_minor if order.is_paid else order.totals.amount_minor
        after = decide_position(change.totals)
        is_loss = after.credited_minor < before
        cause_line = next((line for line in lines[::-1] if (line.gross_minor < 0) == is_loss), lines[0])
        entry_id = next((line.entry_id for line in lines if line.kind is LineKind.PAYMENT), None)
        self.rebook(
            order,
            change.totals,
            BookingCause(cause_line.cause_id, cause_line.kind, cause_line.booked_at, entry_id),
        )
        # A replay may book a surplus together with its refund, after the shop was notified of the surplus.
        paid_minor = order.totals.paid_minor + sum(
            line.gross_minor for line in lines if line.kind is LineKind.PAYMENT
        )
        may_have_had_surplus = paid_minor > order.totals.amount_minor and len(lines) > 1
        if may_have_had_surplus and _overpaid_minor(order.position) == _overpaid_minor(after) == 0:
            self._emit_surplus(order, 0, cause_line.cause_id)

    def rebook(
        self, order: CardOrder, totals: Totals, cause: BookingCause, *, offset_to: Position | None = None
    ) -> None:
        """
        Book the difference between an order's position and the one that follows from `totals`.

        With `offset_to` the provider has reported nothing new, and refunds take the place of a chargeback.
        """
        is_offset = offset_to is not None
        before = order.position
        after = offset_to or decide_position(totals)
        settled_minor = after.settled_minor - before.settled_minor
        credited_minor = before.credited_minor
        if totals.is_paid and not order.is_paid:
            credited_minor = totals.amount_minor
            paid = BookingCause(derive_id("paid", cause.cause_id), LineKind.PAYMENT, cause.booked_at)
            self._move(order, paid, credited_minor, credited_minor)
        offset_minor = min(settled_minor, after.credited_minor - credited_minor) if is_offset else 0
        if moved_minor := after.credited_minor - credited_minor - offset_minor:
            self._move(order, cause, moved_minor, after.credited_minor)
        if settled_minor:
            has_failed = settled_minor < 0 and _has_refund_failed(order.totals, totals)
            is_funded_again = offset_minor > 0 and not (credited_minor or moved_minor)
            funded = _funded(order, cause, after.credited_minor) if is_funded_again else None
            self._settling.append(
                _Settling(
                    order=order,
                    cause_id=cause.cause_id,
                    settled_minor=settled_minor,
                    offset_minor=offset_minor,
                    has_failed=has_failed,
                    funded=funded,
                )
            )
        for change_minor, rises, falls in (
            (after.surplus_minor - before.surplus_minor, _K.CARD_SURPLUS_RECEIVED, _K.CARD_SURPLUS_RETURNED),
            (after.excess_minor - before.excess_minor, _K.CARD_EXCESS_BORNE, _K.CARD_EXCESS_RETURNED),
        ):
            if change_minor:
                self.adjust(order, rises if change_minor > 0 else falls, cause.cause_id, abs(change_minor))
        if _overpaid_minor(after) != _overpaid_minor(before):
            self._emit_surplus(order, _overpaid_minor(after), cause.cause_id)
        if _is_loss_moved(order.totals, totals) or (order.is_paid and not totals.is_paid):
            self._reversed.add(order.payment_id)
        if order.requested_cases:
            self._with_cases.add(order.payment_id)
        self._positions.append(
            CardPosition(
                payment_id=order.payment_id,
                is_paid=totals.is_paid,
                credited_minor=after.credited_minor,
                rest_minor=after.rest_minor,
                credit_id=cause.entry_id,
            )
        )

    def unfund(self, order: CardOrder, cause: BookingCause) -> None:
        """Book an order whose lines are all open again; under pairing, those that settled refunds stay."""
        if order.follows_totals:
            totals = order.totals
            empty = Totals(
                amount_minor=totals.amount_minor,
                paid_minor=0,
                declared_minor=totals.declared_minor,
                deducted_minor=0,
                reimbursed_minor=totals.reimbursed_minor,
            )
            self.rebook(order, empty, cause)
        elif order.position.credited_minor:
            self._move(order, cause, -order.position.credited_minor, 0)
            self._funding.append(CardFunding(order.payment_id, 0))

    def adjust(
        self,
        order: CardOrder,
        kind: PostingKind,
        parent_id: UUID,
        amount_minor: int,
        part: CardPart | None = None,
    ) -> UUID:
        """Post an amount for an order, or for one part of its refunds; return the posting's cause."""
        adjustment_id = derive_id(f"{kind}:{part.refund_key}:{part.hold_id}" if part else kind, parent_id)
        self._post(order, kind, adjustment_id, amount_minor, part.seller_id if part else NO_SELLER)
        self._adjustments.append(
            {
                "adjustment_id": adjustment_id,
                "payment_id": order.payment_id,
                "kind": kind.value,
                "refund_key": part and part.refund_key,
                "amount_minor": amount_minor,
                "booked_at": self._work.now,
            }
        )
        return adjustment_id

    def finish(self) -> None:
        """Write the changes, and resume the releases and clawbacks that depend on them."""
        work = self._work
        connection = work.connection
        self._settle_refunds()
        self._settle_paired_refunds()
        store.insert_movements(connection, self._movements)
        store.insert_adjustments(connection, self._adjustments)
        if self._funding:
            write_card_funding(connection, self._funding, now=work.now)
        if self._positions:
            write_card_positions(connection, self._positions, now=work.now)
        changed: list[CardFunding | CardPosition] = [*self._funding, *self._positions]
        released_unfunded = resume_orders(
            work, [change.payment_id for change in changed if change.credited_minor]
        )
        unsettled = sorted(released_unfunded | self._reversed)
        work.command_for_each(ESCROW_RELEASE, unsettled, lambda ids: SettleClawbacks(payment_ids=ids))
        with_cases = sorted(self._with_cases)
        work.command_for_each(ESCROW_RELEASE, with_cases, lambda ids: UpdateCases(payment_ids=ids))

    def _move(self, order: CardOrder, cause: BookingCause, change_minor: int, credited_minor: int) -> None:
        """Raise or lower an order's credited amount to `credited_minor`, and notify the shop."""
        work = self._work
        cause_id = cause.cause_id
        kind = _K.CARD_FUNDED if change_minor > 0 else _K.CARD_UNFUNDED
        self._post(order, kind, cause_id, abs(change_minor))
        self._movements.append(
            {
                "movement_id": cause_id,
                "payment_id": order.payment_id,
                "amount_minor": change_minor,
                "reason": str(cause.reason),
                "moved_at": work.now,
            }
        )
        if change_minor < 0 or order.was_reversed:
            self._reversed.add(order.payment_id)
        if change_minor > 0:
            funded = _funded(order, cause, credited_minor)
            work.emit(derive_id(EventKind.ORDER_FUNDED, cause_id), order.shop_id, funded)
            return
        unfunded = OrderUnfunded(
            order_id=order.order_id,
            amount=-change_minor,
            remaining=credited_minor,
            currency=order.currency,
            booked_at=cause.booked_at,
            reason=str(cause.reason),
        )
        work.emit(derive_id(EventKind.ORDER_UNFUNDED, cause_id), order.shop_id, unfunded)

    def _emit_surplus(self, order: CardOrder, surplus_minor: int, cause_id: UUID) -> None:
        """
        Notify the shop that an order's surplus is now `surplus_minor`.

        A shop may take `order.payment_differs` for an unpaid order, and neither it nor `credited` in
        `order.funded` can say that a surplus is gone. So cards have an event of their own.
        """
        changed = OrderSurplusChanged(order_id=order.order_id, surplus=surplus_minor, currency=order.currency)
        event_id = surplus_changed_id(cause_id, _overpaid_minor(order.position), surplus_minor)
        self._work.emit(event_id, order.shop_id, changed)

    def _settle_refunds(self) -> None:
        if not self._settling:
            return
        work = self._work
        parts_of = card_store.find_parts(
            work.connection, [settling.order.payment_id for settling in self._settling]
        )
        changed: list[CardPart] = []
        ended: list[tuple[CardOrder, CardPart, UUID]] = []
        for settling in self._settling:
            of_order = parts_of[settling.order.payment_id]
            of_refund: dict[UUID, list[CardPart]] = defaultdict(list)
            for part in of_order:
                of_refund[part.refund_key].append(part)
            causes = self._move_parts(settling, of_order)
            if settling.funded:
                # An adjustment's id, by which `trace` finds the event.
                event_id = derive_id(EventKind.ORDER_FUNDED, next(iter(causes.values())))
                work.emit(event_id, settling.order.shop_id, settling.funded)
            for refund_key, cause_id in causes.items():
                parts = of_refund[refund_key]
                changed += parts
                if settling.settled_minor > 0 and not any(part.open_minor for part in parts):
                    ended.append((settling.order, parts[0], cause_id))
                elif settling.has_failed:
                    emit_refund_failed(work, settling.order, parts[0], cause_id, REVERSED_BY_PROVIDER)
        card_store.write_open(work.connection, changed, now=work.now)
        emitted = find_emitted(work.connection, [_settled_id(part) for _, part, _ in ended])
        for order, part, cause_id in ended:
            is_first = _settled_id(part) not in emitted
            event_id = _settled_id(part) if is_first else derive_id(EventKind.REFUND_SETTLED, cause_id)
            _emit_refund_settled(work, order, part, event_id)

    def _move_parts(self, settling: _Settling, parts: Sequence[CardPart]) -> dict[UUID, UUID]:
        """Settle the oldest parts, or reopen the newest; return a cause for each refund that has changed."""
        moves = [
            (_K.CARD_REFUND_OFFSET, settling.offset_minor),
            (_K.CARD_REFUND_SETTLED, settling.settled_minor - settling.offset_minor),
        ]
        if settling.settled_minor < 0:
            moves = [(_K.CARD_REFUND_REOPENED, -settling.settled_minor)]
            parts = parts[::-1]
        causes: dict[UUID, UUID] = {}
        for kind, moved_minor in moves:
            movable_minor = [
                part.open_minor if settling.settled_minor > 0 else part.settled_minor for part in parts
            ]
            shares = take_in_order(moved_minor, movable_minor)
            if sum(shares) != moved_minor:
                raise RuntimeError(f"the refunds of order {settling.order.order_id} do not match its totals")
            for part, share_minor in zip(parts, shares, strict=True):
                if share_minor:
                    part.open_minor -= share_minor if settling.settled_minor > 0 else -share_minor
                    causes[part.refund_key] = self.adjust(
                        settling.order, kind, settling.cause_id, share_minor, part
                    )
        return causes

    def _pair(self, change: OrderChange) -> None:
        order = change.order
        entry_id = None
        for effect in change.effects:
            line = effect.line
            if effect.refund_keys:
                line.settles_refund = True
                self._paired |= dict.fromkeys(effect.refund_keys, order)
                continue
            cause = BookingCause(line.cause_id, line.kind, line.booked_at)
            self._move(order, cause, line.gross_minor, effect.credited_minor)
            if line.kind is LineKind.PAYMENT:
                entry_id = line.entry_id
        if not all(effect.refund_keys for effect in change.effects):
            credited_minor = change.effects[-1].credited_minor
            is_restored = change.funds and order.was_reversed
            self._funding.append(CardFunding(order.payment_id, credited_minor, entry_id, is_restored))

    def _settle_paired_refunds(self) -> None:
        if not self._paired:
            return
        work = self._work
        parts_of = card_store.find_parts(
            work.connection, {order.payment_id for order in self._paired.values()}
        )
        for key, order in self._paired.items():
            parts = [part for part in parts_of[order.payment_id] if part.refund_key == key]
            for part in parts:
                if part.open_minor:
                    cause_id = refund_part_id(key, part.hold_id, part.attempt)
                    self._post(order, _K.CARD_REFUND_SETTLED, cause_id, part.open_minor, part.seller_id)
            refund_store.mark_ended(work.connection, key, RefundState.SETTLED, reason=None, now=work.now)
            _emit_refund_settled(work, order, parts[0], _settled_id(parts[0]))

    def _post(
        self,
        order: CardOrder,
        kind: PostingKind,
        cause_id: UUID,
        amount_minor: int,
        seller_id: SellerId = NO_SELLER,
    ) -> None:
        self._work.post(
            [
                Posting(
                    kind=kind,
                    cause_id=cause_id,
                    shop_id=order.shop_id,
                    seller_id=seller_id,
                    currency=order.currency,
                    amount_minor=amount_minor,
                )
            ]
        )


def _funded(order: CardOrder, cause: BookingCause, credited_minor: int) -> OrderFunded:
    amount_minor = order.totals.amount_minor
    return OrderFunded(
        order_id=order.order_id,
        amount=amount_minor,
        credited=credited_minor if credited_minor < amount_minor else None,
        currency=order.currency,
        booked_at=cause.booked_at,
    )


def _overpaid_minor(position: Position) -> int:
    return overpaid_minor(position.rest_minor, is_funded=position.credited_minor > 0)


def _is_loss_moved(before: Totals, after: Totals) -> bool:
    """
    Return whether new lines may move a loss to other sellers, even if they cancel out.

    A won dispute's reversal does, and so does a line of another kind, since cases take from their own kind.
    Beside a chargeback, any line may also change how much of the loss counts as a refund.
    """
    if before.charged_back_minor or after.charged_back_minor or after.cases or after.shares:
        return _sum_lines(before) != _sum_lines(after)
    return False


def _sum_lines(totals: Totals) -> tuple[int, ...]:
    reversals = totals.reversed_minor, totals.refund_reversed_minor
    return totals.refunded_minor, totals.charged_back_minor, totals.surplus_minor, *reversals


def _has_refund_failed(before: Totals, after: Totals) -> bool:
    """Return whether refunds reopen for another reason than lost funding or the capture of a missing part."""
    fully_captured_minor = max(before.paid_minor, after.amount_minor)
    # With the earlier deductions, so that a refund whose line a case has taken does not count as failed.
    captured = structs.replace(
        after,
        paid_minor=min(after.paid_minor, fully_captured_minor),
        deducted_minor=before.deducted_minor,
        charged_back_minor=before.charged_back_minor,
    )
    return after.is_paid and decide_position(after).settled_minor < decide_position(captured).settled_minor


def _settled_id(part: CardPart) -> UUID:
    return refund_outcome_id(RefundOutcome.SETTLED, part.refund_key, part.attempt)


def _emit_refund_settled(work: UnitOfWork, order: CardOrder, part: CardPart, event_id: UUID) -> None:
    settled = RefundSettled(refund_id=part.refund_id, order_id=order.order_id, event_id=part.event_id)
    work.emit(event_id, order.shop_id, settled)


def emit_refund_failed(
    work: UnitOfWork, order: CardOrder, part: CardPart, cause_id: UUID, reason: str
) -> None:
    """Notify the shop that the buyer does not have all of the refund that `part` belongs to."""
    failed = RefundFailed(
        refund_id=part.refund_id, order_id=order.order_id, event_id=part.event_id, reason=reason
    )
    work.emit(derive_id(EventKind.REFUND_FAILED, cause_id), order.shop_id, failed)
