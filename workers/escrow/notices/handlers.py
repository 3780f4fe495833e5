"""
Store notices, and bring their orders' cases up to date.

Each update starts from all notices of the order, so their order and their repeats make no difference. A
suspended shop's notices freeze at once, like its disputes, and do nothing else until it is resumed.
If the key of a waiting notice is revoked meanwhile, that is all it ever does.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime
from fractions import Fraction
from functools import partial
from typing import Final
from uuid import UUID

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import ESCROW_RELEASE, PAYMENT_INTAKE
from ledger.cards.cases import CaseOutcome
from ledger.cards.notices import began_with_other_events, decide_cases, find_naming_notice, find_stranger
from ledger.ids import SellerId, key_id
from schemas.notices import NoticeReported
from schemas.outgoing import NoticeAccepted, NoticeRejected
from schemas.reasons import Reason
from workers.business_keys import OrderKey
from workers.escrow.card_orders import store as loss_store
from workers.escrow.card_orders.rebooking import rebook_orders
from workers.escrow.disputes import case_store
from workers.escrow.disputes import store as dispute_store
from workers.escrow.disputes.decisions import ProtectedHold
from workers.escrow.disputes.store import DisputedOrder
from workers.escrow.notices import store
from workers.escrow.notices.decisions import refuse_notice
from workers.escrow.notices.freezes import update_freezes
from workers.messages import UpdateCases
from workers.ordering.handlers import Deferral, EventDeferrer, leave_out
from workers.ordering.store import EventKey, find_card_order
from workers.runtime.actors import batch_actor
from workers.runtime.intake import deduplicate_events, refuse_keeping_key

# Each order takes statements of its own, and the transaction locks holds that may be due.
_ORDERS_AT_ONCE: Final = 256


def receive_notices(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """Store and answer notices, each of another payment; return those whose order is about to be held."""
    connection = work.connection
    valid = [(event, event.data) for event in events if isinstance(event.data, NoticeReported)]
    store.lock_payment_references(
        connection, [(event.shop_id, data.provider, data.provider_reference) for event, data in valid]
    )
    payments = {
        event.key: find_card_order(connection, event.sender_id, data.provider, data.provider_reference)
        for event, data in valid
    }
    keys: dict[EventKey, OrderKey] = {}
    for event, _ in valid:
        payment = payments[event.key]
        if payment is not None and payment.order_id is not None:
            keys[event.key] = (event.shop_id, payment.order_id)
    is_held = dispute_store.find_whether_held(connection, keys.values())
    unheld = [event for event, _ in valid if event.key in keys and not is_held[keys[event.key]]]
    deferred = EventDeferrer(work, {}, awaits=PAYMENT_INTAKE).defer([], unfinished=unheld) if unheld else []
    fresh = deduplicate_events(
        work, leave_out(events, deferred), answer_ids=partial(map, _answer_id), rejection=_rejection_of
    )
    stored = [
        (event, event.data)
        for event in fresh
        if isinstance(event.data, NoticeReported)
        and _store(work, event, event.data, is_provider_known=payments[event.key] is not None)
    ]
    cases = _update_orders(work, [keys[event.key] for event, _ in stored if event.key in keys])
    for event, data in stored:
        order_id = None
        warning = None
        if key := keys.get(event.key):
            _, order_id = key
            warning = cases[key].find_warning(data)
        accepted = NoticeAccepted(
            case_id=data.case_id, order_id=order_id, event_id=event.envelope.id, warning=warning
        )
        work.emit(_answer_id(event), event.shop_id, accepted)
    return deferred


@batch_actor(queue=ESCROW_RELEASE, message=UpdateCases)
def update_cases(transactions: Transactions, commands: Sequence[UpdateCases]) -> None:
    """Apply the notices that waited, and end the freezes whose line or refund is booked."""
    payment_ids = sorted({id_ for command in commands for id_ in command.payment_ids})
    for start in range(0, len(payment_ids), _ORDERS_AT_ONCE):
        with transactions.begin("update_cases") as work:
            keys = store.find_order_keys(work.connection, payment_ids[start : start + _ORDERS_AT_ONCE])
            is_held = dispute_store.find_whether_held(work.connection, keys)
            _update_orders(work, [key for key, held in is_held.items() if held])


def _store(work: UnitOfWork, event: InboundEvent, data: NoticeReported, *, is_provider_known: bool) -> bool:
    """Store a new notice, or reject it and return False."""
    # By this time, a replayed notice is decided as at first, and replaces no sellers that were sent later.
    sent_at = (
        min(datetime.fromtimestamp(event.message.timestamp, UTC), work.now) if event.message else work.now
    )
    refused = refuse_notice(
        data.occurred_at,
        now=sent_at if event.is_replayed else work.now,
        is_provider_known=is_provider_known,
        other_notices=store.count_other_notices(work.connection, event, data),
    )
    if refused:
        refuse_keeping_key(work, [(event, refused)], _rejection_of)
        return False
    store.insert_notice(work.connection, event, data, sent_at=sent_at, now=work.now)
    return True


def _update_orders(work: UnitOfWork, keys: Sequence[OrderKey]) -> dict[OrderKey, _OrderCases]:
    """Update held orders' cases. Lock order: disputes, payments, holds, and then as for `rebook_orders`."""
    connection = work.connection
    if not keys:
        return {}
    dispute_store.lock_disputes(
        connection, [dispute for key in keys for dispute in dispute_store.find_open_disputes(connection, key)]
    )
    orders = dispute_store.lock_orders(connection, keys, exclusive=True)
    holds = dispute_store.lock_holds_of(connection, [order.payment_id for order in orders.values()])
    cases = {
        key: _OrderCases(work, order, holds[order.payment_id].values())
        for key, order in orders.items()
        if order.is_card
    }
    rebook_orders(work, [order_cases.order for order_cases in cases.values() if order_cases.write_cases()])
    for order_cases in cases.values():
        order_cases.update_freezes()
    return cases


class _OrderCases:
    """A locked order with its notices. Creating it attaches early ones, and applies those that may be."""

    def __init__(self, work: UnitOfWork, order: DisputedOrder, holds: Collection[ProtectedHold]) -> None:
        self._work = work
        self.order = order
        self._splits_minor = {hold.seller_id: hold.amount_minor for hold in holds}
        connection = work.connection
        store.attach_notices(connection, order)
        self._is_active = store.is_shop_active(connection, order.shop_id)
        if self._is_active:
            store.mark_applied(connection, order, now=work.now)
        self.losses = loss_store.find_losses(connection, order.shop_id, order.order_id)
        # A suspended shop's case has only its freeze.
        freezes = case_store.find_freezes(connection, order.shop_id, order.order_id)
        self._shared_ids = {freeze.case_id for freeze in freezes if freeze.is_shared_by_decision}
        known_ids = {freeze.case_id for freeze in freezes}
        known_ids.update(id_ for id_, loss in self.losses.items() if loss.case)
        other_ids = {id_ for id_, loss in self.losses.items() if loss.case is None}
        other_ids.update(case_store.find_shop_dispute_ids(connection, order))
        notices = case_store.find_notices(connection, order.shop_id, order.order_id)
        new_ids = {notice.case_id for notice in notices} - known_ids
        self._ignored_ids = {id_ for id_ in new_ids if began_with_other_events(id_, other_ids)}
        self.notices = [notice for notice in notices if notice.case_id not in self._ignored_ids]
        self._unnamed_ids: set[str] = set()

    def write_cases(self) -> bool:
        """Store the cases that follow from an active shop's notices; return whether one has changed."""
        work = self._work
        order = self.order
        if not self._is_active:
            return False
        applied = [notice for notice in self.notices if notice.is_applied]
        changed = [
            case
            for case in decide_cases(applied, self._splits_minor, order.currency)
            if case.case_id not in self.losses or self.losses[case.case_id].case != case
        ]
        for case in changed:
            loss_store.write_case(work.connection, order.shop_id, order.order_id, case)
        decided_ids = [
            case_id
            for case_id, loss in self.losses.items()
            if case_id in self._shared_ids and not loss.is_shared
        ]
        for case_id in decided_ids:
            loss_store.write_loss(work.connection, order.shop_id, order.order_id, case_id, is_shared=True)
        if not (changed or decided_ids):
            return False
        loss_store.mark_waiting(work.connection, order.shop_id, order.order_id, now=work.now)
        return True

    def update_freezes(self) -> None:
        self._unnamed_ids = update_freezes(self._work, self.order, self.notices, self.losses)

    def find_warning(self, data: NoticeReported) -> str | None:
        """Return what a shop would not expect of its accepted notice."""
        if data.case_id in self._ignored_ids:
            return "case_id: the case began with `dispute.opened` or `loss.assigned`, and must end that way"
        warnings = []
        if not self._is_active:
            warnings.append("the shop is suspended, so the notice can only freeze until it is resumed")
        if data.shares and (problem := self._check_shares(data)):
            warnings.append(f"shares: {problem}")
        loss = self.losses.get(data.case_id)
        if data.case_id in self._unnamed_ids:
            warnings.append(_describe_unnamed(loss))
        if data.outcome in {CaseOutcome.WON, CaseOutcome.FAILED} and loss and loss.standing_shares:
            warnings.append(
                "outcome: the `loss.assigned` with this id stands until you send `loss.withdrawn`"
            )
        if data.currency != self.order.currency:
            warnings.append(f"currency: the order is in {self.order.currency}, so the amount is ignored")
        return "; ".join(warnings) or None

    def _check_shares(self, data: NoticeReported) -> str | None:
        shares = {SellerId(share.seller_id): share.amount for share in data.shares or ()}
        if stranger := find_stranger(shares, self._splits_minor):
            return f"{stranger} is not a seller of this order, so the shares are ignored"
        if (loss := self.losses.get(data.case_id)) and loss.is_assigned_or_withdrawn:
            return "the `loss.assigned` or `loss.withdrawn` with this id replaces them"
        notices = [notice for notice in self.notices if notice.case_id == data.case_id]
        naming = find_naming_notice(notices, self._splits_minor)
        if naming is None or _proportions(naming.shares) != _proportions(shares):
            return "a later notice has replaced them, and a repeat changes nothing"
        return None


def _describe_unnamed(loss: loss_store.Loss | None) -> str:
    remedy = "Send the notice again with `shares` for its whole amount"
    if loss and loss.is_assigned_or_withdrawn:
        remedy = "Send `loss.assigned` for the rest, under a new `loss_id`"
    return (
        "shares: all or part of this loss names no seller, so the money of all sellers waits."
        f" {remedy}, or let all share it by resolving the case's freeze without refunds"
    )


def _proportions(shares: Mapping[SellerId, int]) -> dict[SellerId, Fraction]:
    return {
        seller_id: Fraction(share_minor, sum(shares.values())) for seller_id, share_minor in shares.items()
    }


def _answer_id(event: InboundEvent) -> UUID:
    return key_id(f"answer:{NoticeReported.TYPE}", event.envelope.source, event.envelope.id)


def _rejection_of(event: InboundEvent, reason: Reason, detail: str) -> NoticeRejected:
    case_id = event.data.case_id if isinstance(event.data, NoticeReported) else event.subject_id
    return NoticeRejected(case_id=case_id, event_id=event.envelope.id, reason=reason, detail=detail)
