"""Let one credit in suspense pay several orders, a seller's debt, or the balances that sellers bring."""

from collections.abc import Sequence
from dataclasses import dataclass
from uuid import UUID

from accounting.amounts import money
from accounting.errors import CommandFailed
from accounting.journal.debts import lock_standing_debts
from accounting.journal.netting import book_repayment
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import UnitOfWork
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import OrderId, SellerId, ShopId
from ledger.postings import Posting, PostingKind
from ledger.states import PaymentState
from workers.payment.settlements.store import find_paying_provider
from workers.payment.statement_entries import part_store, store, suspense_store
from workers.payment.statement_entries.part_store import Part
from workers.payment.statement_entries.suspense import assign_part
from workers.payment.statement_entries.suspense_store import StoredCredit


@dataclass(frozen=True, slots=True)
class CreditSplit:
    """The result of splitting a credit: a part per order and any remainder; `again` if already split."""

    credit_id: UUID
    currency: str
    parts: dict[OrderId, Part]
    rest: Part | None = None
    again: bool = False


def split_credit(
    work: UnitOfWork, *, bank_id: str, statement_line: str, shop_id: ShopId, order_ids: Sequence[OrderId]
) -> CreditSplit:
    """
    Confirm each order with a part of one credit. Locks the credit, then the payments, as matching does.

    Raises:
        CommandFailed: the credit is not in suspense or too small, or an order cannot be confirmed by it.
    """
    credit = lock_credit(work, bank_id, statement_line, shop_id)
    payments = suspense_store.lock_payments(work.connection, shop_id, order_ids)
    for order_id in order_ids:
        if order_id not in payments or payments[order_id].state != PaymentState.RECEIVED:
            raise CommandFailed(f"shop {shop_id} has no accepted order {order_id}")
        if payments[order_id].currency != credit.currency:
            raise CommandFailed(
                f"the credit is in {credit.currency}, order {order_id} in {payments[order_id].currency}"
            )
    if credit.booked_as == store.SPLIT:
        used = {
            row.payment_id: row for row in part_store.find_parts(work.connection, bank_id, statement_line)
        }
        if all(payment.payment_id in used for payment in payments.values()):
            known = {order_id: _as_part(used[payments[order_id].payment_id]) for order_id in order_ids}
            return CreditSplit(credit.credit_id, credit.currency, known, again=True)
    require_in_suspense(work, credit)
    amounts = [payments[order_id].missing_minor or payments[order_id].amount_minor for order_id in order_ids]
    if sum(amounts) > credit.amount_minor:
        raise CommandFailed(
            f"the credit is {money(credit.amount_minor, credit.currency)}, and the orders need"
            f" {money(sum(amounts), credit.currency)}"
        )
    parts, rest = _split(work, credit, amounts)
    for order_id, part in zip(order_ids, parts, strict=True):
        assign_part(
            work, bank_id=bank_id, statement_line=part.statement_line, shop_id=shop_id, order_id=order_id
        )
    return CreditSplit(credit.credit_id, credit.currency, dict(zip(order_ids, parts, strict=True)), rest)


@dataclass(frozen=True, slots=True)
class Repaid:
    """The result of repaying a debt from a credit; `owed_minor` is what remains, `again` marks a repeat."""

    credit_id: UUID
    part: Part
    currency: str
    owed_minor: int
    rest: Part | None = None
    again: bool = False


def repay_debt(
    work: UnitOfWork, *, bank_id: str, statement_line: str, shop_id: ShopId, seller_id: SellerId
) -> Repaid:
    """
    Reduce a seller's debt by a credit. Locks the credit, then the debt.

    Raises:
        CommandFailed: the credit is not in suspense, or the seller owes nothing in its currency.
    """
    credit = lock_credit(work, bank_id, statement_line, shop_id)
    seller = SellerCurrency(shop_id, seller_id, credit.currency)
    owed_minor = lock_standing_debts(work.connection, [seller]).get(seller, 0)
    for row in (credit, *part_store.find_parts(work.connection, bank_id, statement_line)):
        if row.taken_back_at is not None:
            continue
        if (
            row.booked_as == store.REPAYMENT
            and store.find_repaid_debt(work.connection, row.credit_id) == seller
        ):
            return Repaid(credit.credit_id, _as_part(row), credit.currency, owed_minor, again=True)
    require_in_suspense(work, credit)
    if not owed_minor:
        raise CommandFailed(f"seller {seller_id} of shop {shop_id} owes nothing in {credit.currency}")
    part = _as_part(credit)
    rest = None
    cause_id = credit.match_id or credit.credit_id
    if credit.amount_minor > owed_minor:
        [part], rest = _split(work, credit, [owed_minor])
        cause_id = part.id
    store.mark_booked(work.connection, "bank_credits", part.id, store.REPAYMENT)
    work.post([_house_posting(PostingKind.CREDIT_CLAIMED, cause_id, credit, part.amount_minor)])
    still_owed_minor = book_repayment(work, cause_id, seller, part.amount_minor, credit.cash_account)
    return Repaid(
        credit_id=credit.credit_id,
        part=part,
        currency=credit.currency,
        owed_minor=still_owed_minor,
        rest=rest,
    )


def claim_for_sellers(work: UnitOfWork, credit: StoredCredit, shop_id: ShopId) -> None:
    """
    Move a locked credit from suspense to a shop's `received`; the caller passes all of it on to sellers.

    Only these postings move cash, and their cause is the entry, so they count on the bank's day.
    """
    cause_id = credit.match_id or credit.credit_id
    store.mark_booked(work.connection, "bank_credits", credit.credit_id, store.CARRY_OVER)
    work.post(
        Posting(
            kind=kind,
            cause_id=cause_id,
            shop_id=owner,
            seller_id=NO_SELLER,
            currency=credit.currency,
            amount_minor=credit.amount_minor,
            account=credit.cash_account,
        )
        for kind, owner in ((PostingKind.CREDIT_CLAIMED, HOUSE), (PostingKind.CARRY_OVER_RECEIVED, shop_id))
    )


def lock_credit(work: UnitOfWork, bank_id: str, statement_line: str, shop_id: ShopId) -> StoredCredit:
    """Lock a credit; raise `CommandFailed` if there is none, or if it is another shop's."""
    credit = suspense_store.lock_credits(work.connection, bank_id, [statement_line]).get(statement_line)
    if credit is None:
        raise CommandFailed(f"bank {bank_id} has reported no credit {statement_line}")
    owner = suspense_store.find_owner(work.connection, credit.credit_id)
    if owner is not None and owner != shop_id:
        raise CommandFailed(
            f"credit {statement_line} belongs to shop {owner}, according to its account or reference"
        )
    return credit


def require_in_suspense(work: UnitOfWork, credit: StoredCredit) -> None:
    """Raise `CommandFailed` unless all of a locked credit is in suspense, and operators may use it."""
    line = credit.statement_line
    if credit.payment_id is not None:
        raise CommandFailed(f"credit {line} is already matched to an order")
    if credit.taken_minor or credit.taken_back_at is not None:
        raise CommandFailed(f"credit {line} has been reversed or returned, fully or in part")
    if credit.booked_as is not None:
        raise CommandFailed(f"credit {line} is booked as {credit.booked_as}")
    if credit.kind not in {None, "payment", "other"}:
        raise CommandFailed(f"credit {line} is not a payment: its kind is {credit.kind}")
    if provider := find_paying_provider(work.connection, credit.credit_id):
        raise CommandFailed(f"credit {line} is from provider {provider}: see `holdfast provider match`")
    if debit_line := suspense_store.find_possible_reversal(work.connection, credit.credit_id):
        raise CommandFailed(
            f"debit {debit_line} may reverse credit {line}: resolve it first with `holdfast suspense debit`"
        )


def _split(
    work: UnitOfWork, credit: StoredCredit, amounts_minor: list[int]
) -> tuple[list[Part], Part | None]:
    """Split a credit in suspense into parts of these amounts; return the parts and any remainder."""
    if credit.part_of is not None:
        raise CommandFailed(f"{credit.statement_line} is a part of a credit, and cannot be split again")
    if credit.match_id is not None:
        # Parts count from the day of the entry, when the money was still the other order's.
        raise CommandFailed(
            f"credit {credit.statement_line} was matched to an order before, and cannot be split: use"
            " `holdfast suspense accept` or `holdfast suspense return`"
        )
    rest_minor = credit.amount_minor - sum(amounts_minor)
    parts_minor = [*amounts_minor, rest_minor] if rest_minor else amounts_minor
    parts = part_store.split_entry(
        work.connection, "bank_credits", credit.credit_id, parts_minor, now=work.now
    )
    work.post([_house_posting(PostingKind.CREDIT_CLAIMED, credit.credit_id, credit, credit.amount_minor)])
    work.post(
        _house_posting(PostingKind.CREDIT_SUSPENDED, part.id, credit, part.amount_minor) for part in parts
    )
    return parts[: len(amounts_minor)], parts[-1] if rest_minor else None


def _house_posting(kind: PostingKind, cause_id: UUID, credit: StoredCredit, amount_minor: int) -> Posting:
    return Posting(
        kind=kind,
        cause_id=cause_id,
        shop_id=HOUSE,
        seller_id=NO_SELLER,
        currency=credit.currency,
        amount_minor=amount_minor,
        account=credit.cash_account,
    )


def _as_part(credit: StoredCredit) -> Part:
    return Part(credit.credit_id, credit.statement_line, credit.amount_minor)
