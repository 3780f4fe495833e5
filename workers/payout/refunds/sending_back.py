"""Begins the return of an unmatched credit to its payer."""

from dataclasses import dataclass
from uuid import UUID

from accounting.errors import CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import ShopId, derive_id
from ledger.states import TransferState
from workers.messages import SubmitCreditReturn
from workers.payment.settlements.store import find_paying_provider
from workers.payment.statement_entries import store as entry_store
from workers.payout.refunds import credit_return_store


@dataclass(frozen=True, slots=True)
class SentBack:
    """A credit return, in flight or done; minor units. `again` is True if it already existed."""

    credit_id: UUID
    end_to_end_id: str
    amount_minor: int
    currency: str
    state: TransferState = TransferState.READY
    again: bool = False


def send_credit_back(
    work: UnitOfWork, *, bank_id: str, statement_line: str, rule_shop_id: ShopId | None = None
) -> SentBack:
    """
    Return a credit's amount in suspense to its payer: its whole remainder, or its surplus.

    `rule_shop_id` is the shop whose standing rule returns it, and against whose daily limit it counts.

    Raises:
        CommandFailed: there is no such credit in suspense, or an unmatched debit may reverse it.
    """
    credit = credit_return_store.lock_credit(work.connection, bank_id, statement_line)
    if credit is None:
        raise CommandFailed(f"bank {bank_id} has reported no credit {statement_line}")
    returns = credit_return_store.find_returns(work.connection, credit.credit_id)
    standing = [
        earlier
        for earlier in returns
        if earlier.refund_key is None and earlier.state not in {"failed", "returned"}
    ]
    if standing and (credit.booked_as == entry_store.SENT_BACK or credit.left_minor == 0):
        last = standing[-1]
        state = TransferState(last.state)
        return SentBack(
            credit_id=credit.credit_id,
            end_to_end_id=last.end_to_end_id,
            amount_minor=last.amount_minor,
            currency=last.currency,
            state=state,
            again=True,
        )
    if credit.payment_id is not None and credit.left_minor == 0:
        raise CommandFailed(
            f"credit {statement_line} is matched to an order: ask the shop to refund the order"
        )
    if credit.booked_as is not None or credit.kind not in {"payment", "other"}:
        what = credit.booked_as or credit.kind
        raise CommandFailed(f"credit {statement_line} is not a payment that can be returned: it is {what}")
    if credit.left_minor == 0:
        raise CommandFailed(f"the bank has already reversed credit {statement_line}")
    if provider := find_paying_provider(work.connection, credit.credit_id):
        raise CommandFailed(
            f"credit {statement_line} is from provider {provider}, to which nothing is returned"
        )
    if credit.awaits_debit:
        raise CommandFailed(
            f"an unmatched debit may reverse credit {statement_line}: match that debit first with"
            " `holdfast suspense debit`"
        )
    # Derived, so that a return lost in a restore is resent under the id that the bank knows. The first one
    # does not count refunds of the credit, which a replay may book before it.
    number = len(returns) if any(earlier.refund_key is None for earlier in returns) else 0
    return_id = derive_id(f"credit_return:{number}", credit.credit_id)
    credit_return_store.insert_return(work.connection, return_id, credit, rule_shop_id, now=work.now)
    entry_store.set_aside(work.connection, [(credit.credit_id, credit.left_minor)])
    work.command(PAYOUT_BANK, SubmitCreditReturn(return_ids=(return_id,)))
    return SentBack(credit.credit_id, return_id.hex, credit.left_minor, credit.currency)
