"""
Sellers' debts and netting: money that becomes withdrawable pays debts first.

Otherwise a seller could shield money from a clawback, for example with a payout that is bound to fail, and
withdraw the money afterwards.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple
from uuid import UUID

from accounting.journal.debts import lock_debts, lock_standing_debts, write_debts
from accounting.journal.postings import SellerCurrency, lock_available
from accounting.journal.unit_of_work import UnitOfWork
from ledger.event_ids import EventKind, debt_incurred_id
from ledger.ids import OrderId, derive_id
from ledger.postings import Posting, PostingKind
from schemas.outgoing import SellerDebtIncurred, SellerDebtPaid


class DebtPaid(NamedTuple):
    """The amount applied to a seller's debt, and the debt that remains; minor units."""

    amount_minor: int
    owed_minor: int


_NOTHING_PAID: Final = DebtPaid(0, 0)


def pay_debts(work: UnitOfWork, coming: Sequence[tuple[SellerCurrency, int]]) -> list[DebtPaid]:
    """
    Pay sellers' debts from their money that becomes withdrawable in this transaction.

    Args:
        work: the caller's unit of work.
        coming: sellers and amounts in minor units; a seller's amounts are applied in the order given.

    Returns:
        the part of each amount that pays a debt; the caller posts it and emits the event.
    """
    debts = lock_standing_debts(work.connection, (key for key, _ in coming))
    if not any(debts.values()):
        return [_NOTHING_PAID] * len(coming)
    paid: list[DebtPaid] = []
    reduced: dict[SellerCurrency, int] = {}
    for key, amount_minor in coming:
        part = min(amount_minor, debts.get(key, 0))
        if not part:
            paid.append(DebtPaid(0, debts.get(key, 0)))
            continue
        debts[key] -= part
        reduced[key] = debts[key]
        paid.append(DebtPaid(part, debts[key]))
    if reduced:
        write_debts(work.connection, reduced)
    return paid


def repay_from_payouts(work: UnitOfWork, back: Sequence[tuple[UUID, SellerCurrency, int]]) -> None:
    """Pay sellers' debts from failed or returned payouts; `back` holds (payout id, seller, minor units)."""
    debts_paid = pay_debts(work, [(key, amount_minor) for _, key, amount_minor in back])
    for (payout_id, key, _), paid in zip(back, debts_paid, strict=True):
        if paid.amount_minor:
            work.post([_posting(PostingKind.DEBT_REPAID, payout_id, key, paid.amount_minor)])
            emit_debt_paid(work, payout_id, key, paid)


def emit_debt_paid(
    work: UnitOfWork,
    cause_id: UUID,
    key: SellerCurrency,
    paid: DebtPaid,
    *,
    order_id: OrderId | None = None,
    by_transfer: bool = False,
) -> None:
    """Notify the shop that money paid a debt; `cause_id` is the hold, payout or entry behind it."""
    work.emit(
        derive_id(EventKind.SELLER_DEBT_PAID, cause_id),
        key.shop_id,
        SellerDebtPaid(
            seller_id=key.seller_id,
            amount=paid.amount_minor,
            owed=paid.owed_minor,
            currency=key.currency,
            order_id=order_id,
            by_transfer=by_transfer or None,
        ),
    )


def book_repayment(
    work: UnitOfWork, cause_id: UUID, key: SellerCurrency, amount_minor: int, account: str | None
) -> int:
    """Book a seller's transfer against a locked debt of at least that amount; return the remaining debt."""
    [paid] = pay_debts(work, [(key, amount_minor)])
    work.post([_posting(PostingKind.REPAYMENT_RECEIVED, cause_id, key, amount_minor, account)])
    emit_debt_paid(work, cause_id, key, paid, by_transfer=True)
    return paid.owed_minor


def reverse_repayment(
    work: UnitOfWork, debit_id: UUID, key: SellerCurrency, amount_minor: int, account: str | None
) -> None:
    """Reinstate a debt whose repayment the bank reversed, then pay it from any withdrawable balance."""
    owed_minor = lock_debts(work.connection, [key])[key] + amount_minor
    _incur_debt(
        work, _posting(PostingKind.REPAYMENT_REVERSED, debit_id, key, amount_minor, account), owed_minor
    )
    netted_minor = min(amount_minor, lock_available(work.connection, [key])[key])
    if netted_minor:
        work.post([_posting(PostingKind.REPAYMENT_NETTED, debit_id, key, netted_minor)])
        emit_debt_paid(work, debit_id, key, DebtPaid(netted_minor, owed_minor - netted_minor))
    write_debts(work.connection, {key: owed_minor - netted_minor})


def reserve_with_advance(work: UnitOfWork, payout_id: UUID, key: SellerCurrency, amount_minor: int) -> int:
    """
    Reserve an imported payout's money; advance any shortfall as a debt, and return the shortfall.

    After a restore, the money for the payout may not have been released again yet.
    """
    debts = lock_debts(work.connection, [key])
    missing = max(0, amount_minor - lock_available(work.connection, [key])[key])
    if missing:
        debts[key] += missing
        _incur_debt(work, _posting(PostingKind.PAYOUT_ADVANCED, payout_id, key, missing), debts[key])
        write_debts(work.connection, {key: debts[key]})
    work.post([_posting(PostingKind.PAYOUT_RESERVED, payout_id, key, amount_minor)])
    return missing


def debit_late_payouts(
    work: UnitOfWork, paid: Sequence[tuple[UUID, SellerCurrency, int, str | None]]
) -> None:
    """
    Debit payouts that were declared failed but were paid after all; any shortfall becomes a debt.

    The money went back to the seller when operators resolved the payouts as not made. `paid` holds (payout,
    seller, amount, source account).
    """
    keys = sorted({key for _, key, _, _ in paid})
    debts = lock_debts(work.connection, keys)
    available = lock_available(work.connection, keys)
    for payout_id, key, amount_minor, account in paid:
        missing = max(0, amount_minor - available[key])
        available[key] += missing - amount_minor
        debts[key] += missing
        if missing:
            _incur_debt(work, _posting(PostingKind.PAYOUT_OWED_LATE, payout_id, key, missing), debts[key])
        work.post([_posting(PostingKind.PAYOUT_PAID_LATE, payout_id, key, amount_minor, account)])
    write_debts(work.connection, {key: debts[key] for key in keys})


def _incur_debt(work: UnitOfWork, posting: Posting, owed_minor: int) -> None:
    work.post([posting])
    work.emit(
        debt_incurred_id(posting.posting_id),
        posting.shop_id,
        SellerDebtIncurred(
            seller_id=posting.seller_id,
            amount=posting.amount_minor,
            owed=owed_minor,
            currency=posting.currency,
            by_transfer=posting.kind is PostingKind.REPAYMENT_REVERSED or None,
        ),
    )


def _posting(
    kind: PostingKind, cause_id: UUID, key: SellerCurrency, amount_minor: int, account: str | None = None
) -> Posting:
    return Posting(
        kind=kind,
        cause_id=cause_id,
        shop_id=key.shop_id,
        seller_id=key.seller_id,
        currency=key.currency,
        amount_minor=amount_minor,
        account=account,
    )
