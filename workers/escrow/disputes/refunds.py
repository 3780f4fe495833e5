"""Refunds, requested by a shop or by a dispute's resolution."""

from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.event_ids import DisputeEvent, dispute_event_id
from ledger.ids import OrderId, SellerId, ShopId, key_id, refund_attempt_id, refund_part_id
from ledger.postings import Posting, PostingKind
from schemas.disputes import DisputeResolved, RefundRequested
from schemas.outgoing import HoldRefunded, RefundAccepted
from schemas.reasons import Reason
from workers.escrow.card_orders.rebooking import request_rebooking
from workers.escrow.card_orders.takeover import find_takeover
from workers.escrow.clawbacks.store import find_released_share
from workers.escrow.disputes import store
from workers.escrow.disputes.card_disputes import refuse_disputed_card
from workers.escrow.disputes.decisions import GiveBack, RefundOf, give_back
from workers.escrow.disputes.late_refunds import apply_data_loss, claw_back, evaluate_refund, record_advances
from workers.escrow.disputes.operator_decisions import OPERATORS_PREFIX
from workers.escrow.disputes.working_set import WorkingSet, answer_again, answer_id, reject, rejection_of
from workers.escrow.holds.commission_store import add_named_refund
from workers.messages import SubmitRefund
from workers.ordering.lost_decision_store import sum_lost_refunds
from workers.payout.refunds.store import NewRefund, RefundPart, insert_refund
from workers.refusals import Refused
from workers.runtime.errors import LostRace
from workers.runtime.intake import refuse_keeping_key


def refund_key_of(shop_id: ShopId, origin: str, refund_id: str) -> UUID:
    """
    Derive a refund's key from its business key, as for a payout's id.

    A refund lost in a restore therefore reaches the bank under the same id again.
    """
    return key_id("refund", shop_id, origin, refund_id)


def named_fees(data: RefundRequested | DisputeResolved) -> dict[SellerId, int]:
    return {SellerId(part.seller_id): part.fee for part in data.refunds if part.fee is not None}


def respect_lost_refunds(
    work: UnitOfWork, working_set: WorkingSet, order: store.DisputedOrder, decision: GiveBack | Refused
) -> GiveBack | Refused:
    """
    Refuse a shop's refund of money that operators had refunded before a restore, as the lost database did.

    If their lost refund took 20.00 of 100.00, the shop can refund 80.00, but not 90.00.
    """
    if working_set.by_operators or isinstance(decision, Refused) or not decision.parts:
        return decision
    lost_minor = sum_lost_refunds(work.connection, (order.shop_id, order.order_id))
    for part in decision.parts:
        hold = part.hold
        if not lost_minor[hold.seller_id]:
            continue
        left_minor = hold.remaining_minor
        if part.is_late:
            left_minor = find_released_share(work.connection, hold.hold_id).left_minor
        if part.amount_minor + lost_minor[hold.seller_id] > left_minor:
            detail = f"refunds: the amount exceeds what operators' refund has left of seller {hold.seller_id}"
            return Refused(Reason.NOT_REFUNDABLE, detail)
    return decision


def request_refund(
    work: UnitOfWork, working_set: WorkingSet, event: InboundEvent, data: RefundRequested
) -> bool:
    """Refund part of an order. Return False if the refund id exists with different content."""
    known = working_set.known_refunds.get((event.shop_id, data.refund_id))
    if known is not None:
        if known != event.content_hash:
            return False
        answer_again(work, event)
        return True
    if data.refund_id.startswith(OPERATORS_PREFIX) and not working_set.by_operators:
        reserved = Refused(
            Reason.INVALID_DATA, f"refund_id: only operators' ids begin with {OPERATORS_PREFIX}"
        )
        refuse_keeping_key(work, [(event, reserved)], rejection_of)
        return True
    order = working_set.order(event.shop_id, OrderId(data.order_id))
    decision: GiveBack | Refused
    if not event.sender_active:
        decision = Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")
    elif order is None:
        decision = Refused(Reason.UNKNOWN_ORDER, "order_id: no such order")
    else:
        asked = {SellerId(refund.seller_id): refund.amount for refund in data.refunds}
        decision = evaluate_refund(
            work, working_set, order, asked, named_fees(data), asked_at=working_set.asked_at[event.key]
        )
        decision = respect_lost_refunds(work, working_set, order, decision)
        decision = refuse_disputed_card(work, working_set, event, order, asked) or decision
        # An imported refund has no such time: the bank has paid it.
        if working_set.asked_at[event.key] is not None:
            holds = [hold for hold in working_set.holds_of(order) if hold.seller_id in asked]
            decision = apply_data_loss(work, event, order, holds, decision)
    if isinstance(decision, Refused) or order is None:
        row = _refund_row(work, event, order, decision, origin="refund", refund_id=data.refund_id)
        if not insert_refund(work.connection, row, ()):
            raise LostRace("the refund was booked concurrently by another worker")
        reject(work, event, decision)
        return True
    give_back_parts(work, working_set, event, order, decision, origin="refund", refund_id=data.refund_id)
    work.emit(
        answer_id(event),
        event.shop_id,
        RefundAccepted(
            refund_id=data.refund_id,
            order_id=order.order_id,
            event_id=event.envelope.id,
            by_operators=working_set.by_operators or None,
        ),
    )
    return True


def give_back_parts(
    work: UnitOfWork,
    working_set: WorkingSet,
    event: InboundEvent,
    order: store.DisputedOrder,
    decision: GiveBack,
    *,
    origin: str,
    refund_id: str,
) -> None:
    """
    Book an accepted refund: move each seller's part to `refundable` and notify the shop.

    The refund is sent to the bank once the order's credit has arrived.
    """
    row = _refund_row(work, event, order, decision, origin=origin, refund_id=refund_id)
    if takeover := find_takeover(work, working_set, order):
        takeover.lift_chargeback(decision.parts)
    if not insert_refund(work.connection, row, _part_rows(event, decision)):
        raise LostRace("the refund was booked concurrently by another worker")
    for part in decision.parts:
        hold = part.hold
        add_named_refund(work.connection, hold.hold_id, part.amount_minor, part.named_fee_minor)
        if part.is_late:
            asked_at = working_set.asked_at.get(event.key)
            claw_back(work, working_set, order, part, refund=row, asked_at=asked_at)
        else:
            working_set.change(order, give_back(part))
        work.post(
            [
                Posting(
                    kind=PostingKind.REFUND_RECOVERED if part.is_late else PostingKind.REFUND_RESERVED,
                    cause_id=refund_part_id(row.refund_key, hold.hold_id),
                    shop_id=order.shop_id,
                    seller_id=hold.seller_id,
                    currency=hold.currency,
                    amount_minor=part.amount_minor,
                )
            ]
        )
        _emit_refunded(work, row, part, by_operators=working_set.by_operators)
    if takeover:
        takeover.finish(row.refund_key, decision.parts, is_resolution=origin != "refund")
    elif row.state == "ready":
        work.command(PAYOUT_BANK, SubmitRefund(refund_keys=(row.refund_key,)))
    record_advances(work, order, decision.parts)
    request_rebooking(work, order)


def _part_rows(event: InboundEvent, decision: GiveBack) -> list[RefundPart]:
    """If the request names a fee, each part keeps its place in it, so that the audit can hash it again."""
    data = event.data
    asked = data.refunds if isinstance(data, RefundRequested | DisputeResolved) and named_fees(data) else ()
    places = {part.seller_id: place for place, part in enumerate(asked)}
    return [
        RefundPart(
            hold_id=part.hold.hold_id,
            seller_id=part.hold.seller_id,
            amount_minor=part.amount_minor,
            named_fee_minor=part.named_fee_minor,
            place=places.get(part.hold.seller_id),
        )
        for part in decision.parts
    ]


def _emit_refunded(work: UnitOfWork, refund: NewRefund, part: RefundOf, *, by_operators: bool) -> None:
    hold = part.hold
    work.emit(
        dispute_event_id(DisputeEvent.REFUNDED, refund.refund_key, hold.hold_id),
        refund.shop_id,
        HoldRefunded(
            hold_id=str(hold.hold_id),
            order_id=refund.order_id,
            seller_id=hold.seller_id,
            amount=part.amount_minor,
            currency=hold.currency,
            dispute_id=refund.refund_id if refund.origin == "dispute" else None,
            refund_id=refund.refund_id if refund.origin == "refund" else None,
            after_release=part.is_late or None,
            by_operators=by_operators or None,
        ),
    )


def _refund_row(
    work: UnitOfWork,
    event: InboundEvent,
    order: store.DisputedOrder | None,
    decision: GiveBack | Refused,
    *,
    origin: str,
    refund_id: str,
) -> NewRefund:
    refund_key = refund_key_of(event.shop_id, origin, refund_id)
    data = event.data
    asked = data.refunds if isinstance(data, RefundRequested | DisputeResolved) else ()
    refused = isinstance(decision, Refused)
    order_id = data.order_id if isinstance(data, RefundRequested) else ""
    return NewRefund(
        refund_key=refund_key,
        shop_id=event.shop_id,
        origin=origin,
        refund_id=refund_id,
        order_id=order.order_id if order else OrderId(order_id),
        payment_id=order.payment_id if order else None,
        event_id=event.envelope.id,
        content_hash=event.content_hash,
        state="rejected" if refused else "ready" if order and order.funded else "waiting",
        reason=decision.reason if isinstance(decision, Refused) else None,
        amount_minor=sum(part.amount for part in asked)
        if isinstance(decision, Refused)
        else sum(part.amount_minor for part in decision.parts),
        currency=order.currency if order else None,
        end_to_end_id=None if refused else refund_attempt_id(refund_key, 0),
        requested_at=work.now,
        touched_at=work.now,
    )
