"""Books the difference between a returned payout and what came back."""

from dataclasses import dataclass
from enum import StrEnum
from uuid import UUID

from accounting.amounts import money
from accounting.errors import CommandFailed
from accounting.journal.netting import emit_debt_paid, pay_debts
from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import UnitOfWork
from ledger.accounts import HOUSE, NO_SELLER, AccountKind
from ledger.event_ids import EventKind
from ledger.ids import derive_id, difference_id
from ledger.postings import Posting, PostingKind
from schemas.outgoing import SellerCredited
from workers.payment.statement_entries import store as entry_store
from workers.payout.transfers import store
from workers.payout.transfers.decisions import TransferSource


class BorneBy(StrEnum):
    """The party that bears the amount that banks deducted from a returned payout."""

    HOUSE = "house"
    SHOP = "shop"
    SELLER = "seller"


@dataclass(frozen=True, slots=True)
class BookedDifference:
    """
    The amount booked for a payout, in minor units; `again` is True if it was already booked.

    `borne_by` is None for a further partial return.
    """

    payout_id: UUID
    amount_minor: int
    currency: str
    borne_by: BorneBy | None
    again: bool = False


def book_difference(
    work: UnitOfWork, *, bank_id: str, statement_line: str, borne_by: BorneBy | None
) -> BookedDifference | None:
    """
    Book the shortfall of the payout whose return this entry reports; return None if there is no such payout.

    A further return that is in suspense goes to the seller, regardless of who bears the rest. If the bank
    reports no statement lines, `statement_line` is the payout's id at the bank.

    Raises:
        CommandFailed: there is no shortfall, another party already bears it, or the shop's fees cannot
            cover it.
    """
    shortfall = store.lock_shortfall(work.connection, bank_id, statement_line)
    if shortfall is None or shortfall.source != TransferSource.SELLER:
        return None
    if shortfall.difference_borne_by is not None:
        if shortfall.difference_borne_by != borne_by:
            raise CommandFailed(f"the difference is already borne by the {shortfall.difference_borne_by}")
        return BookedDifference(shortfall.payout_id, 0, shortfall.currency, borne_by, again=True)
    if shortfall.state != "returned" or shortfall.missing_minor == 0:
        raise CommandFailed("that payout has no shortfall")
    if shortfall.credit_id is not None and shortfall.booked_as is None:
        return _book_further_return(work, shortfall, shortfall.credit_id)
    if borne_by is None:
        raise CommandFailed(
            f"that payout has a shortfall of {money(shortfall.missing_minor, shortfall.currency)}:"
            " choose who bears it with --borne-by"
        )
    _charge_shortfall(work, shortfall, borne_by)
    return BookedDifference(shortfall.payout_id, shortfall.missing_minor, shortfall.currency, borne_by)


def _book_further_return(work: UnitOfWork, shortfall: store.Shortfall, credit_id: UUID) -> BookedDifference:
    """Credit the seller with a further partial return of their payout, taking it out of suspense."""
    if shortfall.credited_minor > shortfall.missing_minor:
        raise CommandFailed(f"the shortfall is only {money(shortfall.missing_minor, shortfall.currency)}")
    entry_store.mark_booked(work.connection, "bank_credits", credit_id, "transfer_return")
    work.post(
        [
            Posting(
                kind=PostingKind.CREDIT_CLAIMED,
                cause_id=credit_id,
                shop_id=HOUSE,
                seller_id=NO_SELLER,
                currency=shortfall.currency,
                amount_minor=shortfall.credited_minor,
                account=shortfall.cash_account,
            )
        ]
    )
    _credit_seller(work, shortfall, credit_id, shortfall.credited_minor, shortfall.cash_account)
    return BookedDifference(shortfall.payout_id, shortfall.credited_minor, shortfall.currency, None)


def _charge_shortfall(work: UnitOfWork, shortfall: store.Shortfall, borne_by: BorneBy) -> None:
    store.mark_difference_borne(work.connection, shortfall.payout_id, borne_by.value)
    match borne_by:
        case BorneBy.SELLER:
            return
        case BorneBy.SHOP:
            lock_platform_balance(work.connection, shortfall.shop_id, shortfall.currency)
            platform_balance = find_platform_balance(work.connection, shortfall.shop_id, shortfall.currency)
            bearable_minor = platform_balance.payable_minor(AccountKind.FEES)
            if shortfall.missing_minor > bearable_minor:
                raise CommandFailed(
                    f"the shortfall is {money(shortfall.missing_minor, shortfall.currency)}, but the"
                    f" shop's fees cover only {money(bearable_minor, shortfall.currency)}"
                )
            kind = PostingKind.DIFFERENCE_BORNE
            owner = shortfall.shop_id
        case BorneBy.HOUSE:
            kind = PostingKind.DIFFERENCE_COST
            owner = HOUSE
    cause = difference_id(shortfall.payout_id)
    work.post(
        [
            Posting(
                kind=kind,
                cause_id=cause,
                shop_id=owner,
                seller_id=NO_SELLER,
                currency=shortfall.currency,
                amount_minor=shortfall.missing_minor,
            )
        ]
    )
    _credit_seller(work, shortfall, cause, shortfall.missing_minor, None)


def _credit_seller(
    work: UnitOfWork, shortfall: store.Shortfall, cause: UUID, amount_minor: int, account: str | None
) -> None:
    """Credit the seller: pay the seller's debts first, and make the rest withdrawable."""
    store.add_made_good(work.connection, shortfall.payout_id, amount_minor)
    key = SellerCurrency(shortfall.shop_id, shortfall.seller_id, shortfall.currency)
    [paid] = pay_debts(work, [(key, amount_minor)])
    amounts = [
        (PostingKind.DIFFERENCE_RETURNED, amount_minor, account),
        (PostingKind.CLAIM_PAID, paid.amount_minor, None),
    ]
    work.post(
        Posting(
            kind=kind,
            cause_id=cause,
            shop_id=key.shop_id,
            seller_id=key.seller_id,
            currency=key.currency,
            amount_minor=posted_minor,
            account=cash_account,
        )
        for kind, posted_minor, cash_account in amounts
        if posted_minor
    )
    work.emit(
        derive_id(EventKind.SELLER_CREDITED, cause),
        key.shop_id,
        SellerCredited(
            seller_id=key.seller_id,
            amount=amount_minor,
            currency=key.currency,
            withdrawal_id=shortfall.reference,
        ),
    )
    if paid.amount_minor:
        emit_debt_paid(work, cause, key, paid)
