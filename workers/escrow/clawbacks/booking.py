"""
Book clawbacks (`claims`) of money that was already released to sellers.

A clawback takes from the withdrawable balance. The rest becomes a debt, which later releases pay first.
"""

from collections.abc import Sequence
from typing import Final, Literal

from accounting.journal.debts import lock_debts, write_debts
from accounting.journal.netting import DebtPaid, pay_debts
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import UnitOfWork
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import claims
from ledger.accounts import NO_SELLER
from ledger.event_ids import EventKind
from ledger.ids import derive_id
from ledger.postings import Posting, PostingKind
from schemas.outgoing import SellerDebited, SellerDebitReversed
from workers.escrow.clawbacks.store import (
    ActiveClawback,
    Clawback,
    clawback_row,
    mark_returned,
    without_known,
)

_REPORTED_CAUSES: Final[dict[str, Literal["chargeback", "claim", "refund"]]] = {
    "chargeback": "chargeback",
    "operator": "claim",
    "refund": "refund",
}


def make_clawbacks(work: UnitOfWork, clawbacks: Sequence[Clawback]) -> int:
    """
    Book clawbacks in the caller's unit of work, skipping known ids. Returns how many are new.

    Locks debts before withdrawable balances, each in key order, as releases do.
    """
    if not clawbacks:
        return 0
    keys = sorted({clawback.key for clawback in clawbacks})
    debts = lock_debts(work.connection, keys)
    # Check after locking, so that a concurrent insert of the same clawback has committed and is visible.
    new = without_known(work.connection, clawbacks)
    available = lock_available(work.connection, keys)
    rows: list[dict[str, object]] = []
    for clawback in sorted(new, key=lambda clawback: (clawback.key, clawback.claim_id)):
        taken = min(clawback.amount_minor, available[clawback.key])
        available[clawback.key] -= taken
        debts[clawback.key] += clawback.amount_minor - taken
        rows.append(clawback_row(work, clawback, taken=taken, owed=debts[clawback.key]))
        _post_clawback(work, clawback, taken=taken)
        _emit_debited(work, clawback, taken=taken, owed=debts[clawback.key])
    if rows:
        insert_rows(work.connection, claims, rows)
        write_debts(work.connection, debts)
    return len(new)


def return_clawbacks(work: UnitOfWork, clawbacks: Sequence[ActiveClawback]) -> None:
    """Reverse clawbacks. The money pays the seller's debt first; the rest becomes withdrawable."""
    if not clawbacks:
        return
    waived = pay_debts(work, [(clawback.key, clawback.amount_minor) for clawback in clawbacks])
    for clawback, paid in zip(clawbacks, waived, strict=True):
        _post_return(work, clawback, waived=paid.amount_minor)
        _emit_reversed(work, clawback, paid)
    mark_returned(work.connection, clawbacks, [paid.owed_minor for paid in waived], now=work.now)


def _post_clawback(work: UnitOfWork, clawback: Clawback, *, taken: int) -> None:
    parts = (
        (PostingKind.CLAIM_TAKEN, clawback.seller_id, taken),
        (PostingKind.CLAIM_OWED, clawback.seller_id, clawback.amount_minor - taken),
        (PostingKind.FEE_RETURNED, NO_SELLER, clawback.fee_minor),
    )
    work.post(
        Posting(
            kind=kind,
            cause_id=clawback.claim_id,
            shop_id=clawback.shop_id,
            seller_id=seller_id,
            currency=clawback.currency,
            amount_minor=amount,
        )
        for kind, seller_id, amount in parts
        if amount
    )


def _post_return(work: UnitOfWork, clawback: ActiveClawback, *, waived: int) -> None:
    parts = (
        (PostingKind.CLAIM_WAIVED, clawback.key.seller_id, waived),
        (PostingKind.CLAIM_RETURNED, clawback.key.seller_id, clawback.amount_minor - waived),
        (PostingKind.FEE_RESTORED, NO_SELLER, clawback.fee_minor),
    )
    work.post(
        Posting(
            kind=kind,
            cause_id=clawback.claim_id,
            shop_id=clawback.key.shop_id,
            seller_id=seller_id,
            currency=clawback.key.currency,
            amount_minor=amount,
        )
        for kind, seller_id, amount in parts
        if amount
    )


def _emit_debited(work: UnitOfWork, clawback: Clawback, *, taken: int, owed: int) -> None:
    work.emit(
        derive_id(EventKind.SELLER_DEBITED, clawback.claim_id),
        clawback.shop_id,
        SellerDebited(
            seller_id=clawback.seller_id,
            amount=clawback.amount_minor,
            taken=taken,
            owed=owed,
            currency=clawback.currency,
            cause=_REPORTED_CAUSES[clawback.cause],
            order_id=clawback.order_id,
            fee_returned=clawback.fee_minor or None,
            provider_refund=clawback.is_provider_refund or None,
        ),
    )


def _emit_reversed(work: UnitOfWork, clawback: ActiveClawback, paid: DebtPaid) -> None:
    work.emit(
        derive_id(EventKind.SELLER_DEBIT_REVERSED, clawback.claim_id),
        clawback.key.shop_id,
        SellerDebitReversed(
            seller_id=clawback.key.seller_id,
            amount=clawback.amount_minor,
            owed=paid.owed_minor,
            currency=clawback.key.currency,
            order_id=clawback.order_id,
            debt_paid=paid.amount_minor or None,
            fee_restored=clawback.fee_minor or None,
            provider_refund=clawback.is_provider_refund or None,
        ),
    )
