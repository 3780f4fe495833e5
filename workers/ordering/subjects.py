"""Find the orders, disputes and sellers that a pending event blocks, as its type declares."""

from typing import Any, assert_never

from sqlalchemy import Connection

from infra.messaging.ingress import InboundEvent
from ledger.references import comparable
from schemas.bank_debited import BankDebited
from schemas.bank_line import DebitKind
from schemas.handling import Blocks
from schemas.inbound import INBOUND, InvalidData
from schemas.notices import NoticeReported
from workers.ordering import store
from workers.ordering.decisions import (
    balance_subject,
    card_subject,
    dispute_subject,
    entry_subject,
    link_subject,
    order_subject,
    payment_subject,
    postponement_subject,
    reference_subject,
    seller_subject,
)


def find_subjects(connection: Connection, event: InboundEvent) -> list[str]:
    """Return the keys that an event blocks until it is processed. An invalid one will have no effect."""
    if isinstance(event.data, InvalidData):
        return []
    declared = INBOUND[event.envelope.type].HANDLING.blocks
    return sorted(
        {key for blocks in declared for key in _keys(connection, blocks, event.sender_id, event.data)}
    )


def _keys(connection: Connection, blocks: Blocks, sender_id: str, data: Any) -> list[str]:  # noqa: ANN401, C901, PLR0911, PLR0912 - any model with the fields that `blocks` names
    match blocks:
        case Blocks.ORDER:
            return [order_subject(sender_id, data.order_id)]
        case Blocks.CARD_ORDER:
            return _of_card_order(connection, sender_id, data)
        case Blocks.POSTPONED_ORDER:
            may_delay = store.may_be_delayed_by_delivery(connection, sender_id, data.order_id)
            return [order_subject(sender_id, data.order_id)] if may_delay else []
        case Blocks.POSTPONEMENT:
            return [postponement_subject(sender_id, data.order_id)]
        case Blocks.PAYMENT:
            paid = reference_subject("paid", comparable(data.bank_reference))
            return [payment_subject(sender_id, data.order_id), paid]
        case Blocks.DISPUTE:
            return [dispute_subject(sender_id, data.dispute_id)]
        case Blocks.SELLER:
            return [seller_subject(sender_id, data.seller_id)]
        case Blocks.LINK:
            return [link_subject(sender_id, data.seller_id)]
        case Blocks.REFUNDED_SELLERS:
            return [balance_subject(sender_id, part.seller_id) for part in data.refunds]
        case Blocks.ORDER_SELLERS:
            sellers = store.find_sellers_of_order(connection, sender_id, data.order_id)
            return [balance_subject(sender_id, seller_id) for seller_id in sellers]
        case Blocks.CREDITED_ORDERS:
            references = (comparable(data.bank_reference), *(data.other_references or ()))
            orders = [
                payment_subject(shop_id, order_id)
                for reference in references
                for shop_id, order_id, _ in store.find_holds_of_entry(
                    connection, sender_id, reference=reference
                )
            ]
            entry = entry_subject(sender_id, data.currency, data.amount)
            return [entry, *(reference_subject("credited", reference) for reference in references), *orders]
        case Blocks.DEBITED_ORDERS:
            entry = entry_subject(sender_id, data.currency, -data.amount)
            if data.kind not in {None, DebitKind.REVERSAL}:
                return [entry]
            return [entry, *_debited(connection, sender_id, data)]
        case Blocks.REPORTED_ORDERS:
            # The relay adds the orders and sellers before it advances a watermark.
            return [
                card_subject(data.provider, line.reference)
                for line in data.lines
                if line.reference is not None and line.gross < 0
            ]
        case _:
            assert_never(blocks)


def _of_card_order(connection: Connection, shop_id: str, notice: NoticeReported) -> list[str]:
    """Return a notice's order and its sellers. It blocks nothing if the provider is another shop's."""
    found = store.find_card_order(connection, shop_id, notice.provider, notice.provider_reference)
    if found is None:
        return []
    if found.order_id is None:
        # The relay adds the order once it is booked.
        return [card_subject(notice.provider, notice.provider_reference)]
    sellers = store.find_sellers_of_order(connection, shop_id, found.order_id)
    return [order_subject(shop_id, found.order_id), *(balance_subject(shop_id, id_) for id_ in sellers)]


def _debited(connection: Connection, bank_id: str, debit: BankDebited) -> list[str]:
    """Return the orders that a debit may reverse, and their sellers, from whom it would be clawed back."""
    reference = comparable(debit.bank_reference)
    keys = [reference_subject("debited", reference)] if reference else []
    holds = store.find_holds_of_entry(
        connection, bank_id, reference=reference, takes_back=debit.takes_back, debit_minor=debit.amount
    )
    for shop_id, order_id, seller_id in holds:
        keys += [order_subject(shop_id, order_id), payment_subject(shop_id, order_id)]
        keys += [] if seller_id is None else [seller_subject(shop_id, seller_id)]
    return keys
