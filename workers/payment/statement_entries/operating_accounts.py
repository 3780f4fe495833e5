"""
The operator's own statement entries: neither buyers' payments nor their reversals.

These entries enter suspense like any other. Transfers between two operating accounts are booked here. Those
about our own bank instructions go to the payout worker, which knows those instructions.
"""

from collections.abc import Sequence
from datetime import date
from typing import get_args
from uuid import UUID

from accounting.errors import CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import derive_id, key_id
from ledger.postings import Posting, PostingKind
from workers.messages import ReconcileEntries
from workers.payment.statement_entries import store

# Per table, the posting that clears suspense and the posting that books the transfer.
_OWN = {
    "bank_credits": (PostingKind.CREDIT_CLAIMED, PostingKind.CASH_ARRIVED),
    "bank_debits": (PostingKind.DEBIT_EXPLAINED, PostingKind.CASH_LEFT),
}


def book_operating_entries(work: UnitOfWork, table: store.EntryTable, line_ids: Sequence[UUID]) -> None:
    """Book transfers between operating accounts; send entries about our instructions to the payout worker."""
    if not line_ids:
        return
    for line in store.mark_own_transfers(work.connection, table, line_ids):
        work.post(
            Posting(
                kind=kind,
                cause_id=line.id,
                shop_id=HOUSE,
                seller_id=NO_SELLER,
                currency=line.currency,
                amount_minor=line.amount_minor,
                account=line.cash_account,
            )
            for kind in _OWN[table]
        )
    work.command_for_each(
        PAYOUT_BANK,
        store.mark_for_comparison(work.connection, table, line_ids),
        lambda ids: ReconcileEntries(line_ids=ids),
    )


def explain_waiting(work: UnitOfWork, account_key: str) -> None:
    """Book transfers between operating accounts that were reported before this account was registered."""
    for table in get_args(store.EntryTable):
        if line_ids := store.lock_own_transfers(work.connection, table, account_key):
            assign_cash_accounts(work, table, line_ids)
            book_operating_entries(work, table, line_ids)


def count_since_opening(
    work: UnitOfWork, *, bank_id: str, account_key: str, currency: str, after: date
) -> None:
    """Assign to a newly registered bank account its known entries from the days after its opening day."""
    found = store.find_without_cash_account(
        work.connection, bank_id=bank_id, account_key=account_key, currency=currency, after=after
    )
    for table, line_ids in found.items():
        if line_ids:
            assign_cash_accounts(work, table, line_ids)


def assign_cash_accounts(work: UnitOfWork, table: store.EntryTable, line_ids: Sequence[UUID]) -> None:
    """Move an entry's cash from unassigned cash to its account, once that account is known."""
    for line in store.set_cash_accounts(work.connection, table, line_ids):
        # For a debit, restore the unassigned cash and charge the debit's own account.
        into, out_of = (line.cash_account, None) if table == "bank_credits" else (None, line.cash_account)
        cause = derive_id("account_told", line.id)
        work.post(
            Posting(
                kind=kind,
                cause_id=cause,
                shop_id=HOUSE,
                seller_id=NO_SELLER,
                currency=line.currency,
                amount_minor=line.amount_minor,
                account=account,
            )
            for kind, account in ((PostingKind.CASH_LEFT, out_of), (PostingKind.CASH_ARRIVED, into))
        )


def assign_cash(work: UnitOfWork, *, cash_account: str, currency: str, amount_minor: int, name: str) -> bool:
    """
    Move unassigned cash to this account. Return False if this assignment was already booked.

    Used for cash booked before the account was registered. `name` is the idempotency key.

    Raises:
        CommandFailed: there is not enough unassigned cash.
    """
    cause = key_id("cash_assigned", cash_account, name)
    known = store.find_posted_minor(work.connection, derive_id(PostingKind.CASH_ARRIVED, cause))
    if known is not None and known != amount_minor:
        raise CommandFailed(f"{name} was already booked with {known} (minor units); use a different --id")
    if known is not None:
        return False
    unassigned = store.find_unassigned_cash(work.connection, currency)
    if amount_minor > unassigned:
        raise CommandFailed(
            f"only {unassigned} {currency} (minor units) of cash is not assigned to an account"
        )
    work.post(
        Posting(
            kind=kind,
            cause_id=cause,
            shop_id=HOUSE,
            seller_id=NO_SELLER,
            currency=currency,
            amount_minor=amount_minor,
            account=account,
        )
        for kind, account in ((PostingKind.CASH_LEFT, None), (PostingKind.CASH_ARRIVED, cash_account))
    )
    return True
