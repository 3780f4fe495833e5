"""Handlers for providers' settlements: record their parts, and book them once a bank entry pays them."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from uuid import UUID

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.postgres.sweep_marks import ALL_TIME, Window
from infra.rabbitmq.topology import PAYMENT_MATCH
from ledger.ids import derive_id, key_id
from ledger.states import LineState
from schemas.provider_settled import LineKind, ProviderSettled, SettlementLine
from workers.messages import ApplySettlements
from workers.payment.settlements import store
from workers.payment.settlements.booking import book_next_step
from workers.runtime.actors import batch_actor


@batch_actor(queue=PAYMENT_MATCH, message=ApplySettlements)
def apply_settlements(transactions: Transactions, commands: Sequence[ApplySettlements]) -> None:
    """
    Book all that can be booked for the shops of these settlements.

    Decisions use the current rows, so late and duplicate commands are safe.
    """
    keys = {key for command in commands for key in command.settlement_keys}
    shops = None
    for_lines = None
    while shops is None or shops:
        with transactions.begin("apply_settlements") as work:
            if shops is None:
                shops = store.find_shops(work.connection, keys)
                for_lines = keys if store.are_positive_lines(work.connection, keys) else None
            if shops and not book_next_step(work, *shops[-1], for_lines=for_lines):
                shops.pop()


def request_booking(work: UnitOfWork, settlement_keys: Iterable[UUID]) -> None:
    """Enqueue `ApplySettlements` commands for these settlement or line keys."""
    work.command_for_each(
        PAYMENT_MATCH, sorted(settlement_keys), lambda ids: ApplySettlements(settlement_keys=ids)
    )


def resume_settlements(work: UnitOfWork, *, with_lines: bool = False, cancelled: Window = ALL_TIME) -> None:
    """Enqueue the settlements that await a bank entry; `with_lines` adds those with unbooked lines."""
    request_booking(work, store.find_unfinished(work.connection, with_lines=with_lines, cancelled=cancelled))


def receive_parts(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    """Record new `provider.settled` events. A repeated line has no effect."""
    parts = [
        (_settlement_key(event.sender_id, event.data), event, event.data)
        for event in events
        if isinstance(event.data, ProviderSettled)
    ]
    if not parts:
        return
    incomplete = store.lock_incomplete(
        work.connection, {key: _settlement_row(key, event, part, work.now) for key, event, part in parts}
    )
    store.insert_lines(
        work.connection,
        [
            _line_row(key, part.provider, line)
            for key, _, part in parts
            if key in incomplete
            for line in part.lines
        ],
    )
    resume_settlements(work)


def _settlement_key(bank_id: str, part: ProviderSettled) -> UUID:
    """Derive a settlement's key from its ids and totals, so that parts which disagree are never combined."""
    totals = (part.currency, str(part.net), str(part.line_count), part.digest)
    return key_id("settlement", bank_id, part.provider, part.format, part.settlement_id, *totals)


def _settlement_row(
    key: UUID, event: InboundEvent, part: ProviderSettled, now: datetime
) -> dict[str, object]:
    return {
        "settlement_key": key,
        "bank_id": event.sender_id,
        "event_id": event.envelope.id,
        "provider": part.provider,
        "format": part.format.value,
        "settlement_id": part.settlement_id,
        "currency": part.currency,
        "net_minor": part.net,
        "line_count": part.line_count,
        "digest": part.digest,
        "received_at": now,
    }


def _line_row(settlement_key: UUID, provider: str, line: SettlementLine) -> dict[str, object]:
    # Providers put a fee of its own into either column.
    gross_minor, fee_minor = (0, -line.net) if line.kind is LineKind.FEE else (line.gross, line.fee)
    return {
        "line_key": derive_id(f"line:{line.line_id}", settlement_key),
        "settlement_key": settlement_key,
        "provider": provider,
        "line_id": line.line_id,
        "kind": line.kind.value,
        "order_reference": line.reference,
        "gross_minor": gross_minor,
        "fee_minor": fee_minor,
        "state": (LineState.WAITING if gross_minor else LineState.APPLIED).value,
        "is_fee_open": fee_minor != 0,
    }
