"""Resolve entries in suspense by hand: match one, undo a match, or book one as the operator's own."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from uuid import UUID

from accounting.amounts import money
from accounting.errors import CommandFailed
from accounting.journal.netting import reverse_repayment
from accounting.journal.platform_balance import find_platform_balance
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import PAYMENT_MATCH
from ledger.accounts import HOUSE, NO_SELLER
from ledger.event_ids import EventKind
from ledger.ids import OrderId, ShopId, derive_id, match_undone_id
from ledger.postings import Posting, PostingKind
from ledger.references import comparable
from ledger.states import PaymentState
from schemas.outgoing import OrderUnfunded
from workers.messages import MatchCredits
from workers.payment.orders.store import mark_unfunded
from workers.payment.settlements import store as settlement_store
from workers.payment.settlements.handlers import request_booking
from workers.payment.statement_entries import part_store, store, suspense_store
from workers.payment.statement_entries.assignments import require_unassigned_debit
from workers.payment.statement_entries.decisions import (
    Credited,
    Match,
    OpenCredit,
    OpenDebit,
    UnfundedPayment,
    reversal_of,
)
from workers.payment.statement_entries.matching import (
    book_reversals,
    confirm_matches,
    lock_payable_fees,
    shortage_return_posting,
    unblock_orders,
)
from workers.payment.statement_entries.suspense_store import StoredCredit, StoredPayment
from workers.payout.refunds import store as refund_store


@dataclass(frozen=True, slots=True)
class Assigned:
    """
    The result of manually matching a credit to an order; minor units. `again` means it was already matched.

    `short_minor` is the shortage: `netted_minor` of it is offset by unsent refunds, and the shop covers the
    rest. `surplus_minor` is the overpayment, in suspense.
    """

    credit_id: UUID
    amount_minor: int
    currency: str
    short_minor: int = 0
    again: bool = False
    surplus_minor: int = 0
    netted_minor: int = 0


def lock_assignment(
    work: UnitOfWork, *, bank_id: str, statement_line: str, shop_id: ShopId, order_id: OrderId
) -> tuple[StoredCredit, StoredPayment]:
    """
    Lock a credit and then an order's payment, check that they can be or already are matched, and return both.

    The amount and the currency must equal the order's: a partial payment confirms nothing.

    Raises:
        CommandFailed: there is no such credit or order, either is matched or booked otherwise, or the amounts
            differ.
    """
    credit, payment = _lock_both(work, bank_id, statement_line, shop_id, order_id)
    if credit.payment_id != payment.payment_id:
        _require_unmatched(credit, payment, statement_line, order_id)
        if (credit.amount_minor, credit.currency) != (payment.amount_minor, payment.currency):
            raise CommandFailed(
                f"{_two_amounts(credit, payment)}: accept the difference with `holdfast suspense accept`, or"
                " return the credit with `holdfast suspense return`"
            )
    return credit, payment


def assign_credit(
    work: UnitOfWork, *, bank_id: str, statement_line: str, shop_id: ShopId, order_id: OrderId
) -> Assigned:
    """
    Confirm an order with a credit in suspense, as if the credit carried the order's reference.

    Raises:
        CommandFailed: as for `lock_assignment`.
    """
    credit, payment = lock_assignment(
        work, bank_id=bank_id, statement_line=statement_line, shop_id=shop_id, order_id=order_id
    )
    if credit.payment_id == payment.payment_id:
        return replace(_assigned(credit, payment.short_minor), again=True)
    _confirm(work, credit, payment, 0)
    return _assigned(credit, 0)


def assign_part(
    work: UnitOfWork, *, bank_id: str, statement_line: str, shop_id: ShopId, order_id: OrderId
) -> None:
    """
    Fund an order with a part of a split credit that covers its amount, or what a chargeback took from it.

    Raises:
        CommandFailed: the order cannot be confirmed by this credit.
    """
    part, payment = _lock_both(work, bank_id, statement_line, shop_id, order_id)
    if not payment.missing_minor:
        _require_unmatched(part, payment, statement_line, order_id)
    _confirm(work, part, payment, 0)


def accept_credit(
    work: UnitOfWork, *, bank_id: str, statement_line: str, shop_id: ShopId, order_id: OrderId
) -> Assigned:
    """
    Confirm an order with a credit of a different amount.

    A shortage is netted against unsent refunds, and the shop covers the rest from its fees. An overpayment
    stays in suspense under the credit's entry.

    Raises:
        CommandFailed: as for `assign_credit`; also if the amounts are equal, or the shop's fees cannot cover
            the shortage.
    """
    credit, payment = _lock_both(work, bank_id, statement_line, shop_id, order_id)
    if credit.payment_id == payment.payment_id:
        netted_minor = suspense_store.find_netted(
            work.connection, payment.payment_id, payment.short_minor, now=work.now
        )
        return replace(
            _assigned(credit, payment.short_minor - credit.surplus_minor, netted_minor), again=True
        )
    _require_unmatched(credit, payment, statement_line, order_id)
    short_minor = payment.amount_minor - credit.amount_minor
    if credit.currency != payment.currency or short_minor == 0:
        raise CommandFailed(f"{_two_amounts(credit, payment)}: there is no difference to accept")
    netted_minor = _cover_shortage(work, payment, short_minor)
    _confirm(work, credit, payment, short_minor)
    return _assigned(credit, short_minor, netted_minor)


def combine_credits(
    work: UnitOfWork, *, bank_id: str, statement_lines: Sequence[str], shop_id: ShopId, order_id: OrderId
) -> list[Assigned]:
    """
    Confirm an order by several credits together, as `accept_credit` does by one.

    An overpayment stays in suspense under the largest credit's entry.

    Raises:
        CommandFailed: as for `accept_credit`; also if one of the credits is not needed.
    """
    suspense_store.lock_credits(work.connection, bank_id, statement_lines)
    found = [_lock_both(work, bank_id, line, shop_id, order_id) for line in dict.fromkeys(statement_lines)]
    _, payment = found[0]
    if all(credit.payment_id == payment.payment_id for credit, _ in found):
        return [replace(_assigned(credit, 0), again=True) for credit, _ in found]
    for (credit, _), line in zip(found, dict.fromkeys(statement_lines), strict=True):
        _require_unmatched(credit, payment, line, order_id)
    first, *others = sorted((credit for credit, _ in found), key=lambda credit: -credit.amount_minor)
    total_minor = first.amount_minor + sum(credit.amount_minor for credit in others)
    short_minor = payment.amount_minor - total_minor
    smallest_minor = min(credit.amount_minor for credit in others)
    if {credit.currency for credit, _ in found} != {payment.currency} or -short_minor >= smallest_minor:
        amounts = " + ".join(money(credit.amount_minor, credit.currency) for credit, _ in found)
        raise CommandFailed(
            f"the credits are {amounts} and the order is {money(payment.amount_minor, payment.currency)}:"
            " omit the credits that are not needed"
        )
    netted_minor = _cover_shortage(work, payment, short_minor)
    _confirm(work, first, payment, short_minor, others)
    return [_assigned(first, short_minor, netted_minor), *(_assigned(credit, 0) for credit in others)]


def _lock_both(
    work: UnitOfWork, bank_id: str, statement_line: str, shop_id: ShopId, order_id: OrderId
) -> tuple[StoredCredit, StoredPayment]:
    """Lock a credit, then the order to confirm; the credit must not belong to another shop."""
    credit = suspense_store.lock_credits(work.connection, bank_id, [statement_line]).get(statement_line)
    payment = suspense_store.lock_payments(work.connection, shop_id, [order_id]).get(order_id)
    if credit is None:
        raise CommandFailed(f"bank {bank_id} has reported no credit {statement_line}")
    if payment is None or payment.state != PaymentState.RECEIVED:
        raise CommandFailed(f"shop {shop_id} has no accepted order {order_id}")
    if payment.cancelled_at is not None:
        raise CommandFailed(f"order {order_id} is cancelled; `holdfast suspense return` sends a credit back")
    if payment.provider is not None:
        raise CommandFailed(f"order {order_id} is paid through {payment.provider}, whose report must fund it")
    if provider := settlement_store.find_paying_provider(work.connection, credit.credit_id):
        raise CommandFailed(
            f"credit {statement_line} is from provider {provider}: see `holdfast provider match`"
        )
    owner = suspense_store.find_owner(work.connection, credit.credit_id)
    if credit.payment_id != payment.payment_id and owner is not None and owner != shop_id:
        raise CommandFailed(
            f"credit {statement_line} belongs to shop {owner}, according to its account or reference"
        )
    return credit, payment


def _require_unmatched(
    credit: StoredCredit, payment: StoredPayment, statement_line: str, order_id: OrderId
) -> None:
    if credit.payment_id is not None:
        raise CommandFailed(f"credit {statement_line} is already matched to another order")
    if credit.taken_minor:
        raise CommandFailed(f"the bank has reversed credit {statement_line}, fully or in part")
    if credit.booked_as is not None:
        raise CommandFailed(f"credit {statement_line} is booked as {credit.booked_as}")
    if payment.funded_at is not None:
        raise CommandFailed(f"order {order_id} is already confirmed by another credit")


def _two_amounts(credit: StoredCredit, payment: StoredPayment) -> str:
    return (
        f"the credit is {money(credit.amount_minor, credit.currency)}, the order"
        f" {money(payment.amount_minor, payment.currency)}"
    )


def _cover_shortage(work: UnitOfWork, payment: StoredPayment, short_minor: int) -> int:
    """Return the part of a shortage that unsent refunds offset; refuse it if fees cannot cover the rest."""
    netted_minor = suspense_store.find_netted(work.connection, payment.payment_id, short_minor, now=work.now)
    if short_minor > netted_minor:
        [payable_minor] = lock_payable_fees(work, [(payment.shop_id, payment.currency)]).values()
        if (borne_minor := short_minor - netted_minor) > payable_minor:
            balance = find_platform_balance(work.connection, payment.shop_id, payment.currency)
            deposit = money(balance.deposit_needed_minor(borne_minor), payment.currency)
            raise CommandFailed(
                f"the shortage is {borne_minor}, but the fees of shop {payment.shop_id} cover only"
                f" {payable_minor} {payment.currency} (minor units): it needs a deposit of {deposit}"
            )
    return netted_minor


def _confirm(
    work: UnitOfWork,
    credit: StoredCredit,
    payment: StoredPayment,
    short_minor: int,
    others: Sequence[StoredCredit] = (),
) -> None:
    """Confirm an order. A negative `short_minor` is a surplus, which is recorded on `credit`."""
    suspense_store.mark_assigned(work.connection, payment.payment_id, credit, others)
    waiting = _unfunded_payment(payment)
    confirm_matches(
        work,
        [
            Match(_open_credit(credit), waiting, max(short_minor, 0), surplus_minor=max(-short_minor, 0)),
            *(Match(_open_credit(other), waiting, reported_credit=credit.credit_id) for other in others),
        ],
    )


def _assigned(credit: StoredCredit, short_minor: int, netted_minor: int = 0) -> Assigned:
    return Assigned(
        credit_id=credit.credit_id,
        amount_minor=credit.amount_minor,
        currency=credit.currency,
        short_minor=max(short_minor, 0),
        surplus_minor=max(-short_minor, 0),
        netted_minor=netted_minor,
    )


def _open_credit(credit: StoredCredit) -> OpenCredit:
    return OpenCredit(
        credit_id=credit.credit_id,
        reference=comparable(credit.bank_reference),
        amount_minor=credit.amount_minor,
        currency=credit.currency,
        cash_account=credit.cash_account,
        match_id=credit.match_id,
    )


def _unfunded_payment(payment: StoredPayment) -> UnfundedPayment:
    return UnfundedPayment(
        payment_id=payment.payment_id,
        shop_id=payment.shop_id,
        order_id=payment.order_id,
        reference=comparable(payment.bank_reference),
        amount_minor=payment.missing_minor or payment.amount_minor,
        currency=payment.currency,
        order_minor=payment.amount_minor,
        charged_back=payment.charged_back_at is not None,
        short_minor=payment.short_minor,
    )


@dataclass(frozen=True, slots=True)
class Decided:
    """
    The result of manually resolving a debit; minor units. `again` means it was already resolved.

    `cost_minor` is the amount beyond the credit's remainder, booked by this call as the operator's cost.
    """

    debit_id: UUID
    amount_minor: int
    currency: str
    again: bool = False
    cost_minor: int = 0


def decide_debit(work: UnitOfWork, *, bank_id: str, statement_line: str, takes_back: str | None) -> Decided:
    """
    Record which credit a debit reverses, by statement entry; None means that it reverses none.

    The reversal is booked as if the bank had named the credit. If part of the credit was returned before, the
    payer has that part twice and the operator bears the cost. A debit that reverses nothing stays in suspense
    and blocks no order. Locks the debit before the credit, as `match_reversals` does.

    Raises:
        CommandFailed: there is no such debit or credit, the debit already reverses another credit, or it
            exceeds the credit.
    """
    debit = suspense_store.lock_debit(work.connection, bank_id, statement_line)
    if debit is None:
        raise CommandFailed(f"bank {bank_id} has reported no debit {statement_line}")
    require_unassigned_debit(work.connection, debit.debit_id)
    decided = Decided(debit.debit_id, debit.amount_minor, debit.currency)
    reversed_line = debit.reversed_line
    if debit.kind == store.SPLIT:
        reversed_line = part_store.find_reversed_line(work.connection, bank_id, statement_line)
    elif debit.kind != "reversal":
        raise CommandFailed(f"debit {statement_line} is not a reversal of a credit: its kind is {debit.kind}")
    if reversed_line not in {None, takes_back}:
        raise CommandFailed(f"debit {statement_line} has already reversed credit {reversed_line}")
    if reversed_line is not None or (debit.takes_nothing and takes_back is None):
        return replace(decided, again=True)
    suspense_store.mark_debit_decided(
        work.connection, debit.debit_id, reverses_nothing=takes_back is None, now=work.now
    )
    open_ = store.lock_open_debits(work.connection, (), debit_ids=[debit.debit_id], also_decided=True)
    if takes_back is None:
        unblock_orders(work, open_)
        return decided
    if _reverse_settlement(work, decided, bank_id, takes_back):
        return decided
    return replace(decided, cost_minor=_reverse(work, open_[0], takes_back))


def _reverse(work: UnitOfWork, debit: OpenDebit, takes_back: str) -> int:
    """Reverse a credit by a locked debit; return the operator's cost."""
    bank_id = debit.bank_id
    credits_ = store.lock_reversible_credits(work.connection, (), {(bank_id, takes_back)})
    if not credits_:
        stored_credit = suspense_store.lock_credits(work.connection, bank_id, [takes_back]).get(takes_back)
        if stored_credit is not None and stored_credit.booked_as == store.CARRY_OVER:
            raise CommandFailed(
                f"credit {takes_back} was carried over to sellers, who keep it: pay the amount in again, and"
                " book that credit and this debit with `holdfast book funding`"
            )
        raise CommandFailed(
            f"bank {bank_id} has reported no credit {takes_back}, or has already reversed all of it"
        )
    [credit] = credits_
    unreversed = credit.credit
    cost_minor = max(debit.amount_minor - unreversed.amount_minor, 0)
    if unreversed.currency != debit.currency or cost_minor > credit.gone_minor:
        raise CommandFailed(
            f"the debit is {money(debit.amount_minor, debit.currency)}, the credit was"
            f" {money(unreversed.amount_minor + credit.gone_minor, unreversed.currency)}"
        )
    of_credit = replace(debit, amount_minor=debit.amount_minor - cost_minor)
    for pair in book_reversals(work, [reversal_of(of_credit, credit, credit.surplus_minor)]):
        seller = store.find_repaid_debt(work.connection, pair.credit.credit_id)
        reverse_repayment(work, pair.debit.debit_id, seller, pair.debit.amount_minor, debit.cash_account)
    if cost_minor:
        work.post(
            [
                Posting(
                    kind=PostingKind.COST_BOOKED,
                    cause_id=debit.debit_id,
                    shop_id=HOUSE,
                    seller_id=NO_SELLER,
                    currency=debit.currency,
                    amount_minor=cost_minor,
                )
            ]
        )
    return cost_minor


def _reverse_settlement(work: UnitOfWork, debit: Decided, bank_id: str, statement_line: str) -> bool:
    """If a credit pays a provider's settlement, have a worker book its reversal by a locked debit."""
    paid = settlement_store.find_paid_by(work.connection, bank_id, statement_line)
    if paid is None:
        return False
    if (paid.amount_minor, paid.currency) != (debit.amount_minor, debit.currency):
        raise CommandFailed(
            f"credit {statement_line} pays a provider's settlement, which can only be reversed in full:"
            " charge the debit to its shop with `holdfast shop deposit`"
        )
    suspense_store.name_reversed_credit(work.connection, debit.debit_id, statement_line)
    request_booking(work, [paid.settlement_key])
    return True


@dataclass(frozen=True, slots=True)
class Undone:
    """The result of undoing a match: the order that is unfunded again, and its credits; minor units."""

    shop_id: ShopId
    order_id: OrderId
    credit_ids: tuple[UUID, ...]
    amount_minor: int
    currency: str


def undo_match(work: UnitOfWork, *, bank_id: str, statement_line: str) -> Undone:
    """
    Unmatch a credit from its order, along with all other credits that confirm the order.

    These credits are never matched to that order automatically again. Locks credits, then the payment,
    refunds and holds, so nothing is released or sent to the bank meanwhile.

    Raises:
        CommandFailed: the credit confirms no order, or part of the order was released, refunded or charged
            back.
    """
    payment_id = suspense_store.find_matched_payment(work.connection, bank_id, statement_line)
    if payment_id is None:
        raise CommandFailed(f"credit {statement_line} of bank {bank_id} is not matched to an order")
    credits_ = suspense_store.lock_credits_of(work.connection, payment_id)
    if (bank_id, statement_line) not in {(credit.bank_id, credit.statement_line) for credit in credits_}:
        raise CommandFailed(f"credit {statement_line} of bank {bank_id} is not matched to an order")
    [order] = store.lock_credited(work.connection, [payment_id]).values()
    store.lock_open_refunds(work.connection, [payment_id])
    _refuse_if_money_moved(work, payment_id, order.order_id)
    if any(credit.taken_minor for credit in credits_):
        raise CommandFailed(f"a part of credit {statement_line} has been returned to its payer")
    for credit in credits_:
        freed = _free(work, credit, order)
    if order.short_minor:
        work.post([shortage_return_posting(order, freed)])
    mark_unfunded(work.connection, payment_id)
    refund_store.hold_back_refunds(work.connection, [payment_id], now=work.now)
    amount_minor = sum(credit.amount_minor for credit in credits_)
    work.emit(
        derive_id(EventKind.ORDER_UNFUNDED, freed),
        order.shop_id,
        OrderUnfunded(
            order_id=order.order_id,
            amount=amount_minor,
            remaining=0,
            currency=order.currency,
            booked_at=work.now,
            reason="match_undone",
        ),
    )
    ids = tuple(credit.credit_id for credit in credits_)
    work.command_for_each(PAYMENT_MATCH, ids, lambda chunk: MatchCredits(credit_ids=chunk))
    return Undone(
        shop_id=order.shop_id,
        order_id=order.order_id,
        credit_ids=ids,
        amount_minor=amount_minor,
        currency=order.currency,
    )


def _free(work: UnitOfWork, credit: StoredCredit, order: Credited) -> UUID:
    """Put a credit back into suspense; return the new cause id for its postings."""
    freed = match_undone_id(credit.credit_id, len(credit.freed_from))
    work.post(
        Posting(
            kind=kind,
            cause_id=freed,
            shop_id=owner,
            seller_id=NO_SELLER,
            currency=credit.currency,
            # Its surplus is already in suspense.
            amount_minor=credit.amount_minor - credit.surplus_minor,
            account=credit.cash_account,
        )
        for kind, owner in (
            (PostingKind.PAYMENT_UNFUNDED, order.shop_id),
            (PostingKind.CREDIT_SUSPENDED, HOUSE),
        )
    )
    suspense_store.mark_unmatched(work.connection, credit.credit_id, order.payment_id, match_id=freed)
    return freed


def _refuse_if_money_moved(work: UnitOfWork, payment_id: UUID, order_id: OrderId) -> None:
    gone = suspense_store.lock_and_find_movements(work.connection, payment_id)
    if gone.released:
        raise CommandFailed(
            f"money of order {order_id} was already released: claw it back from its sellers with"
            " `holdfast clawback add`"
        )
    if gone.refunded:
        raise CommandFailed(f"a refund of order {order_id} was already submitted to the bank")
    if gone.charged_back:
        raise CommandFailed(f"order {order_id} has a chargeback")


class BookedAs(StrEnum):
    """The categories that operators may assign to an entry, under dual control."""

    CHARGE = "charge"
    INTEREST = "interest"
    DIFFERENCE = "difference"
    WRITE_OFF = "write_off"
    FUNDING = "funding"


@dataclass(frozen=True, slots=True)
class BookedEntry:
    """The result of manually booking an entry; minor units. `again` means it was already booked."""

    line_id: UUID
    amount_minor: int
    currency: str
    is_credit: bool
    again: bool = False
    # The end-to-end id, if the entry is the debit of an outgoing transfer.
    transfer_id: str | None = None


def book_entry(work: UnitOfWork, *, bank_id: str, statement_line: str, as_: BookedAs) -> BookedEntry:
    """
    Book an entry's remaining amount out of suspense, as the operator's cost, income or funding.

    Raises:
        CommandFailed: the bank has reported no such entry, or it is not in suspense.
    """
    row = suspense_store.lock_entry(work.connection, bank_id, statement_line)
    if row is None:
        raise CommandFailed(f"bank {bank_id} has reported no statement entry {statement_line}")
    is_credit = row.is_credit
    booked = BookedEntry(
        line_id=row.line_id,
        amount_minor=row.amount_minor,
        currency=row.currency,
        is_credit=is_credit,
        again=row.booked_as == as_,
        transfer_id=row.transfer_id,
    )
    if booked.again:
        return booked
    if row.booked_as is not None or not row.in_suspense:
        what = row.booked_as or (
            "matched to an order, reversed, or partly returned" if is_credit else "a reversal of a credit"
        )
        raise CommandFailed(f"entry {statement_line} is not in suspense: it is {what}")
    if not is_credit:
        require_unassigned_debit(work.connection, row.line_id)
    store.mark_booked(work.connection, "bank_credits" if is_credit else "bank_debits", row.line_id, as_.value)
    if as_ is BookedAs.FUNDING:
        kind = PostingKind.OWN_MONEY_IN if is_credit else PostingKind.OWN_MONEY_OUT
    else:
        kind = PostingKind.INCOME_BOOKED if is_credit else PostingKind.COST_BOOKED
    work.post(
        [
            Posting(
                kind=kind,
                cause_id=row.line_id,
                shop_id=HOUSE,
                seller_id=NO_SELLER,
                currency=row.currency,
                amount_minor=row.amount_minor,
            )
        ]
    )
    return booked
