"""Cancel the payments that Holdfast's gate refuses while they are in no file.

A cancellation is recorded in the folder `kept` before the journal has it. Holdfast returns the money when it
is answered `rejected`, so a restore must never make the payment pending again.
"""

import structlog
from sqlalchemy import Connection

from banks.iso20022.payments import gate_store, store
from banks.iso20022.transport.kept_files import Cancellation, KeptFiles

log = structlog.get_logger(__name__)


def cancel_payments(connection: Connection, kept: KeptFiles) -> None:
    """Cancel what the gate refuses, and again what a restore has revived.

    Every kept file must have been imported in this transaction, so that a payment in no file was never sent.
    """
    reasons = gate_store.find_to_cancel(connection)
    if reasons:
        new = [
            Cancellation(
                end_to_end_id=payment.end_to_end_id,
                amount_minor=payment.amount_minor,
                currency=payment.currency,
                reason=reasons[payment.end_to_end_id],
            )
            for payment in gate_store.lock_unfiled(connection, reasons)
            if payment.end_to_end_id not in kept.cancellations
        ]
        kept.record_cancellations(new)
        for cancellation in new:
            log.info(
                "payment_cancelled", end_to_end_id=cancellation.end_to_end_id, reason=cancellation.reason
            )
    if kept.cancellations:
        recorded = (kept.cancellations.get(id_) for id_ in gate_store.find_unfiled(connection))
        cancelled = {
            cancellation.end_to_end_id: cancellation.reason
            for cancellation in recorded
            if cancellation is not None
        }
        if cancelled:
            gate_store.reject_unfiled(connection, cancelled)


def recall_cancellation(connection: Connection, kept: KeptFiles, end_to_end_id: str) -> bool:
    """Import a cancelled payment that the journal lacks; return whether there is one with this id."""
    if (cancellation := kept.cancellations.get(end_to_end_id)) is None:
        return False
    row = {
        "end_to_end_id": end_to_end_id,
        "amount_minor": cancellation.amount_minor,
        "currency": cancellation.currency,
        "account": "",
        "instant": False,
        "state": "rejected",
        "reason": cancellation.reason,
    }
    store.insert_rows(connection, "transfers", [row], returning="end_to_end_id")
    return True
