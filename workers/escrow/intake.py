"""The actor of the queue `escrow.dispute`: it passes each of a shop's events to its subject."""

from collections.abc import Sequence
from itertools import groupby
from typing import Final

from accounting.journal.unit_of_work import Transactions
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import ESCROW_DISPUTE
from schemas.credit_requested import CreditRequested
from schemas.disputes import DisputeOpened, DisputeResolved, RefundRequested
from schemas.losses import LossAssigned, LossWithdrawn
from schemas.notices import NoticeReported
from workers.escrow.card_orders.assignments import receive_losses
from workers.escrow.credits.handlers import receive_credits
from workers.escrow.disputes.handlers import await_orders, receive_or_defer
from workers.escrow.disputes.late_refunds import RefundMustWait
from workers.escrow.disputes.working_set import NAMES_ORDER
from workers.escrow.notices.handlers import receive_notices
from workers.ordering.handlers import Deferral, leave_out
from workers.runtime.actors import batch_actor
from workers.runtime.rounds import in_rounds

_LOSS_TYPES: Final = frozenset({LossAssigned.TYPE, LossWithdrawn.TYPE})


# Each of these events takes statements of its own, and the transaction locks holds that may be due.
@batch_actor(queue=ESCROW_DISPUTE, message=InboundEvent, name="recourse_asked", max_events=256)
def receive_escrow_events(transactions: Transactions, events: Sequence[InboundEvent]) -> list[Deferral]:
    """
    Book disputes, refunds, deliveries, cancellations, losses, notices and credits; return deferrals.

    Each round is a transaction of its own. A second round in the same one would take its locks out of order.
    """
    deferrals: list[Deferral] = []
    # A notice names no order, so only its place in the batch keeps it in sequence with that order's events.
    for are_notices, run in groupby(events, lambda event: event.envelope.type == NoticeReported.TYPE):
        for round_ in in_rounds(list(run), _keys):
            if are_notices:
                with transactions.begin("receive_notices") as work:
                    deferrals += receive_notices(work, round_)
            else:
                deferrals += _receive_round(transactions, round_)
    return deferrals


def _receive_round(transactions: Transactions, events: Sequence[InboundEvent]) -> list[Deferral]:
    deferrals: list[Deferral] = []
    if losses := [event for event in events if event.envelope.type in _LOSS_TYPES]:
        with transactions.begin("receive_losses") as work:
            deferrals += await_orders(work, losses)
            receive_losses(work, leave_out(losses, deferrals))
    if credits_ := [event for event in events if event.envelope.type == CreditRequested.TYPE]:
        with transactions.begin("receive_credits") as work:
            deferrals += receive_credits(work, credits_)
    events = [event for event in events if event.envelope.type not in {*_LOSS_TYPES, CreditRequested.TYPE}]
    set_aside: list[InboundEvent] = []
    while events:
        try:
            with transactions.begin("receive_recourse") as work:
                deferred = receive_or_defer(work, events, set_aside)
        except RefundMustWait as wait:
            set_aside.append(wait.event)
        else:
            return deferrals + deferred
    return deferrals


def _keys(event: InboundEvent) -> tuple[object, ...]:
    """Return an event's own key, and those of what it names; events that share one run in sequence."""
    data = event.data
    keys: list[object] = [event.key]
    if isinstance(data, NAMES_ORDER):
        keys.append(("order", event.sender_id, data.order_id))
    if isinstance(data, DisputeOpened | DisputeResolved):
        keys.append(("dispute", event.sender_id, data.dispute_id))
    if isinstance(data, RefundRequested):
        keys.append(("refund", event.sender_id, data.refund_id))
    if isinstance(data, NoticeReported):
        keys.append(("card payment", data.provider, data.provider_reference))
    return tuple(keys)
