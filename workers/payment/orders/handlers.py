"""Handlers for the orders that shops announce, one transaction per batch."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cache
from typing import NamedTuple, assert_never
from uuid import UUID

from msgspec.structs import replace
from sqlalchemy import Connection

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import ESCROW_HOLD, PAYMENT_INTAKE
from ledger.accounts import NO_SELLER
from ledger.ids import OrderId, ShopId, dated_key_ids, order_answer_id, order_answer_ids
from ledger.postings import Posting, PostingKind
from ledger.protection_period import choose_days
from ledger.references import comparable
from ledger.states import PaymentState
from schemas.currencies import WITHDRAWN_CURRENCIES
from schemas.one_pass import FastOrder
from schemas.order_paid import OrderPaid
from schemas.outgoing import OrderRejected
from schemas.reasons import Reason
from workers.messages import HoldFunds
from workers.payment.orders import store
from workers.payment.orders.decisions import Accepted, begins_with, decide_payment, find_reference_error
from workers.payment.settlements import store as settlement_store
from workers.payment.settlements.handlers import request_booking
from workers.payment.statement_entries.matching import match_references
from workers.refusals import Refused
from workers.runtime.actors import batch_actor
from workers.runtime.errors import LostRace
from workers.runtime.intake import (
    Known,
    deduplicate_events,
    refuse_conflicts,
    refuse_keeping_key,
)
from workers.runtime.rounds import in_rounds

_RECEIVED = PostingKind.PAYMENT_RECEIVED
# The two types that a parsed order can have.
_ORDERS = (FastOrder, OrderPaid)
_SUSPENDED = Refused(Reason.SHOP_SUSPENDED, "the shop is suspended, or closing")
_CANCELLED = Refused(Reason.ALREADY_RESOLVED, "order_id: the order was cancelled; use a new id and reference")


class _NewOrder(NamedTuple):
    """An `order.paid` event that is not a redelivery, and the row that would book it."""

    event: InboundEvent
    row: store.NewPayment


@batch_actor(queue=PAYMENT_INTAKE, message=InboundEvent, name="order_paid")
def receive_orders(transactions: Transactions, events: Sequence[InboundEvent]) -> None:
    """Book `order.paid` events: request holds for accepted orders, and answer repeats and rejections."""

    def book(work: UnitOfWork) -> None:
        for round_ in in_rounds(events, _order_keys):
            _receive_round(work, round_)

    transactions.run("receive_orders", book)


def _order_keys(event: InboundEvent) -> tuple[object, ...]:
    if isinstance(event.data, _ORDERS):
        return event.key, (event.sender_id, event.data.order_id)
    return (event.key,)


def _order_rejection(event: InboundEvent, reason: Reason, detail: str) -> OrderRejected:
    order_id = event.data.order_id if isinstance(event.data, _ORDERS) else event.subject_id
    return OrderRejected(order_id=order_id, event_id=event.envelope.id, reason=reason, detail=detail)


def _answers_of_orders(events: Sequence[InboundEvent]) -> list[UUID]:
    return order_answer_ids((event.sender_id, _order(event).order_id) for event in events)


def _order(event: InboundEvent) -> OrderPaid | FastOrder:
    if not isinstance(event.data, _ORDERS):
        raise TypeError(f"{event.envelope.type} is not order.paid")
    return event.data


def _find_known(connection: Connection, event: InboundEvent) -> Known | None:
    return store.compare_order(connection, event.shop_id, _order(event))


def _receive_round(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    fresh = deduplicate_events(
        work, events, answer_ids=_answers_of_orders, rejection=_order_rejection, find_known=_find_known
    )
    if not fresh:
        return
    shops = store.find_shop_terms(work.connection, {event.sender_id for event in fresh})
    orders = _build_orders(fresh, shops, work.now)
    if refusals := _find_refusals(work, [order.row for order in orders], shops):
        refused = [(event, refusals[row.payment_id]) for event, row in orders if row.payment_id in refusals]
        refuse_keeping_key(work, refused, _order_rejection)
        orders = [order for order in orders if order.row.payment_id not in refusals]
    booked = [order.row for order in orders]
    if known := _insert(work, booked, shops):
        booked = [row for row in booked if row.payment_id not in known]
        for row in _handle_duplicates(work, [order for order in orders if order.row.payment_id in known]):
            _reject_reference(work, row)
    _post_and_request_holds(work, booked)


def _insert(
    work: UnitOfWork, rows: Sequence[store.NewPayment], shops: Mapping[str, store.IntakeTerms]
) -> set[UUID]:
    """Insert the payments whose order and reference are new; return the ids of the others."""
    repeats: set[UUID] = set()
    if any(shop.unkeyed_exist for shop in shops.values()):
        repeats = store.find_unkeyed_repeats(work.connection, rows)
    if repeats:
        rows = [row for row in rows if row.payment_id not in repeats]
    return repeats | store.insert_payments(work.connection, rows, optimistic=work.optimistic)


def _find_refusals(
    work: UnitOfWork, orders: Sequence[store.NewPayment], shops: Mapping[str, store.IntakeTerms]
) -> dict[UUID, Refused]:
    """
    Return the refusals that leave an order's id free, by payment id.

    They are for a suspended shop, and for errors in references, currencies and fees. Known orders are
    skipped: they were validated on arrival.
    """
    faults = (
        _find_withdrawn_currencies(orders)
        | _find_unknown_providers(work, orders)
        | _find_wrong_references(work, orders, shops)
    )
    refusals = {payment_id: Refused(Reason.INVALID_DATA, fault) for payment_id, fault in faults.items()}
    refusals |= {order.payment_id: _SUSPENDED for order in orders if order.reason is not None}
    if not refusals:
        return refusals
    keys = {
        order.payment_id: (order.shop_id, order.order_id) for order in orders if order.payment_id in refusals
    }
    known = store.find_contents(work.connection, keys.values())
    return {payment_id: refusals[payment_id] for payment_id, key in keys.items() if key not in known}


def _find_withdrawn_currencies(rows: Sequence[store.NewPayment]) -> dict[UUID, str]:
    return {
        row.payment_id: (
            f"currency: {row.order.currency} was withdrawn from ISO 4217 and is not accepted for new orders"
        )
        for row in rows
        if row.order.currency in WITHDRAWN_CURRENCIES
    }


def _find_unknown_providers(work: UnitOfWork, rows: Sequence[store.NewPayment]) -> dict[UUID, str]:
    names = {row.order.provider for row in rows if row.order.provider is not None}
    if not names:
        return {}
    providers = settlement_store.find_providers(work.connection, names)
    known = {(provider.shop_id, name) for name, provider in providers.items()}
    return {
        row.payment_id: "provider: the shop has no provider of this name"
        for row in rows
        if row.order.provider is not None and (row.shop_id, row.order.provider) not in known
    }


def _find_wrong_references(
    work: UnitOfWork, orders: Sequence[store.NewPayment], shops: Mapping[str, store.IntakeTerms]
) -> dict[UUID, str]:
    """Other shops' prefixes are queried only for references without a prefix of their own shop."""
    # If no shop has prefixes, only a blank reference is wrong.
    prefixes_exist = any(shop.prefixes or shop.others_have_prefixes for shop in shops.values())
    doubtful = [
        order
        for order in orders
        if (prefixes_exist or not order.reference_key)
        and not begins_with(order.reference_key, shops[order.shop_id].prefixes)
    ]
    if not doubtful:
        return {}
    owners = store.find_prefix_owners(work.connection, (order.reference_key for order in doubtful))
    faults: dict[UUID, str] = {}
    for order in doubtful:
        shop = shops[order.shop_id]
        fault = find_reference_error(
            order.reference_key,
            own_prefixes=shop.prefixes,
            is_another_shops=owners.get(order.reference_key, shop.shop_id) != shop.shop_id,
            in_grace=shop.grace_until is not None and work.now < shop.grace_until,
        )
        if fault is not None:
            faults[order.payment_id] = fault
    return faults


def _build_orders(
    events: Sequence[InboundEvent], shops: Mapping[str, store.IntakeTerms], now: datetime
) -> list[_NewOrder]:
    """Build the rows of new orders. Ids are deterministic, so an order lost in a restore keeps its id."""

    @cache
    def evaluate(shop_id: ShopId, asked_days: int | None) -> tuple[str, Reason | None, int]:
        shop = shops[shop_id]
        decision = decide_payment(
            shop_active=shop.active,
            shop_protection_days=shop.protection_days,
            requested_protection_days=asked_days,
        )
        match decision:
            case Accepted(protection_days):
                return PaymentState.RECEIVED.value, None, protection_days
            case Refused(reason=reason):
                return (
                    PaymentState.REJECTED.value,
                    reason,
                    choose_days(shop_days=shop.protection_days, asked_days=asked_days),
                )
            case _:
                assert_never(decision)

    orders = [_order(event) for event in events]
    payment_ids = dated_key_ids(
        "payment",
        ((event.sender_id, order.order_id) for event, order in zip(events, orders, strict=True)),
        [order.paid_at for order in orders],
    )
    built: list[_NewOrder] = []
    for payment_id, event, order in zip(payment_ids, events, orders, strict=True):
        state, reason, protection_days = evaluate(event.sender_id, order.protection_days)
        row = store.NewPayment(
            payment_id=payment_id,
            shop_id=ShopId(event.sender_id),
            order_id=OrderId(order.order_id),
            event_id=event.envelope.id,
            content_hash=event.content_hash,
            state=state,
            reason=reason,
            splits=order.splits_json(),
            protection_days=protection_days,
            received_at=now,
            reference_key=comparable(order.bank_reference),
            order=order,
        )
        built.append(_NewOrder(event, row))
    return built


def _handle_duplicates(work: UnitOfWork, left_out: Sequence[_NewOrder]) -> list[store.NewPayment]:
    """
    Handle orders whose insert hit a unique key: answer duplicates again, and reject conflicts.

    A cancelled order is refused: after `order.held`, its buyer would pay for nothing.

    Orders that reuse another order's bank reference are stored as rejected, and returned.
    """
    known = store.find_contents(work.connection, ((row.shop_id, row.order_id) for _, row in left_out))
    booked_by = store.find_event_ids(work.connection, (row.payment_id for _, row in left_out))
    cancelled = store.find_cancelled(work.connection, booked_by)
    conflicts: list[InboundEvent] = []
    too_late: list[tuple[InboundEvent, Refused]] = []
    reference_taken: list[store.NewPayment] = []
    for event, row in left_out:
        content = known.get((row.shop_id, row.order_id))
        if content is None:
            reference_taken.append(_rejected(row, Reason.INVALID_DATA))
        elif content == row.content_hash:
            answer_id = order_answer_id(row.shop_id, row.order_id)
            if booked_by.get(row.payment_id) == row.event_id:
                # The original event, after retention has deleted its inbox row.
                work.emit_again([answer_id])
            elif row.payment_id in cancelled:
                too_late.append((event, _CANCELLED))
            else:
                work.answer_again([answer_id], shop_id=row.shop_id, event_id=row.event_id)
        else:
            conflicts.append(event)
    refuse_conflicts(work, conflicts, _order_rejection, _find_known)
    refuse_keeping_key(work, too_late, _order_rejection)
    if store.insert_payments(work.connection, reference_taken):
        raise LostRace("an order was booked concurrently by another worker")
    return reference_taken


def _rejected(row: store.NewPayment, reason: Reason) -> store.NewPayment:
    return replace(row, state=PaymentState.REJECTED.value, reason=reason)


def _reject_reference(work: UnitOfWork, row: store.NewPayment) -> None:
    unique = "bank_reference" if row.order.provider is None else "bank_reference or provider_reference"
    detail = f"{unique}: already used by another order of the shop"
    work.emit(
        order_answer_id(row.shop_id, row.order_id),
        row.shop_id,
        OrderRejected(
            order_id=row.order_id, event_id=row.event_id, reason=Reason.INVALID_DATA, detail=detail
        ),
    )


def _post_and_request_holds(work: UnitOfWork, booked: Sequence[store.NewPayment]) -> None:
    if not booked:
        return
    work.post(
        [
            Posting(
                kind=_RECEIVED,
                cause_id=row.payment_id,
                shop_id=row.shop_id,
                seller_id=NO_SELLER,
                currency=row.order.currency,
                amount_minor=row.order.amount,
            )
            for row in booked
        ]
    )
    work.command_for_each(
        ESCROW_HOLD, [row.payment_id for row in booked], lambda ids: HoldFunds(payment_ids=ids)
    )
    # The credit may have arrived before the order.
    match_references(work, {row.reference_key for row in booked})
    # So may its line in a provider's settlement.
    if cards := [
        (row.order.provider, row.order.provider_reference)
        for row in booked
        if row.order.provider and row.order.provider_reference
    ]:
        request_booking(work, settlement_store.find_awaiting_orders(work.connection, cards))
