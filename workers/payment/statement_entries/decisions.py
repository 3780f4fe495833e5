"""Pure rules for matching credits to payments and debits to the credits that they reverse."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import NewType
from uuid import UUID

from ledger.ids import OrderId, ShopId
from ledger.money import share_out
from workers.business_keys import ShopCurrency

BankId = NewType("BankId", str)
# A bank, and its id for a statement entry.
EntryKey = tuple[BankId, str]


@dataclass(frozen=True, slots=True)
class OpenCredit:
    """
    An unmatched bank credit; minor units, `reference` normalized.

    `shop_id` is the owner, identified by account or reference. If neither identifies one, the credit can
    match a shop that has no account or prefix, unless `is_unmatchable` is set.
    """

    credit_id: UUID
    reference: str
    amount_minor: int
    currency: str
    shop_id: ShopId | None = None
    is_unmatchable: bool = False
    cash_account: str | None = None
    # Set when a wrong match is undone: the new cause id for postings, and the payments not to match again.
    match_id: UUID | None = None
    freed_from: frozenset[UUID] = frozenset()

    @property
    def cause_id(self) -> UUID:
        """The id from which the match's postings and event derive."""
        return self.match_id or self.credit_id


@dataclass(frozen=True, slots=True)
class UnfundedPayment:
    """
    A payment that awaits its credit, or the re-credit of a partial chargeback.

    `amount_minor` is the missing amount and `order_minor` the order's total. `reference` is normalized.
    `accepts_unassigned` is whether it can match credits that no account or prefix assigns to a shop.
    `short_minor` is the shortage that its shop covered.
    """

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    reference: str
    amount_minor: int
    currency: str
    order_minor: int
    charged_back: bool = False
    accepts_unassigned: bool = True
    short_minor: int = 0

    @property
    def lacks_a_part(self) -> bool:
        return self.amount_minor < self.order_minor


@dataclass(frozen=True, slots=True)
class Match:
    """
    A credit and the payment that it confirms. `short_minor` is the shortage that the shop covers.

    `surplus_minor` is the overpayment, which stays in suspense.

    If several credits confirm a payment together, `reported_credit` is the credit reported to the shop.
    """

    credit: OpenCredit
    payment: UnfundedPayment
    short_minor: int = 0
    reported_credit: UUID | None = None
    surplus_minor: int = 0


def leave_out_freed(
    credits_: Iterable[OpenCredit], payments: Collection[UnfundedPayment]
) -> list[OpenCredit]:
    """Drop credits that would again match a payment from which operators have unmatched them."""
    references = {payment.payment_id: payment.reference for payment in payments}
    return [
        credit
        for credit in credits_
        if not any(references.get(payment_id) == credit.reference for payment_id in credit.freed_from)
    ]


# Reference, amount and currency: what a credit and its payment have in common.
_Key = tuple[str, int, str]
# What they have in common if the amounts differ.
_ReferenceCurrency = tuple[str, str]


def decide_matches(credits_: Iterable[OpenCredit], payments: Iterable[UnfundedPayment]) -> list[Match]:
    """
    Pair credits with the payments they confirm: same shop, reference, amount and currency.

    A credit with an owner confirms only that shop's payments. An unassigned credit may fit payments of
    several shops that have no account or prefix. It then stays unmatched, however many such credits there
    are: one buyer may have paid twice, and a guess would fund another shop's order with that money.
    """
    waiting: dict[_Key, list[UnfundedPayment]] = defaultdict(list)
    for payment in payments:
        waiting[_key(payment)].append(payment)
    arrived: dict[_Key, list[OpenCredit]] = defaultdict(list)
    for credit in credits_:
        if not credit.is_unmatchable:
            arrived[_key(credit)].append(credit)
    matches: list[Match] = []
    for key, credits_of_key in arrived.items():
        payments_of_key = waiting.get(key, [])
        owned: set[UUID] = set()
        for shop in sorted({credit.shop_id for credit in credits_of_key if credit.shop_id is not None}):
            pairs = _pair_if_enough(
                [credit for credit in credits_of_key if credit.shop_id == shop],
                [payment for payment in payments_of_key if payment.shop_id == shop],
            )
            owned.update(match.payment.payment_id for match in pairs)
            matches += pairs
        unowned = [
            payment
            for payment in payments_of_key
            if payment.accepts_unassigned and payment.payment_id not in owned
        ]
        if len({payment.shop_id for payment in unowned}) == 1:
            matches += _pair_if_enough(
                [credit for credit in credits_of_key if credit.shop_id is None], unowned
            )
    return matches


def _key(line: OpenCredit | UnfundedPayment) -> _Key:
    return line.reference, line.amount_minor, line.currency


def _pair_if_enough(credits_: Sequence[OpenCredit], payments: Sequence[UnfundedPayment]) -> list[Match]:
    return _pair(credits_, payments) if payments and len(credits_) >= len(payments) else []


def _pair(credits_: Sequence[OpenCredit], payments: Sequence[UnfundedPayment]) -> list[Match]:
    in_order = sorted(credits_, key=lambda credit: credit.credit_id)
    return [
        Match(credit, payment)
        for credit, payment in zip(
            in_order, sorted(payments, key=lambda payment: payment.payment_id), strict=False
        )
    ]


def decide_shortages(
    credits_: Iterable[OpenCredit],
    payments: Iterable[UnfundedPayment],
    tolerances: Mapping[ShopCurrency, int],
    refunds_minor: Mapping[UUID, int] = {},
) -> list[Match]:
    """
    Pair payments with underpaying credits within the shop's tolerance.

    A shortage is also excused by the payment's unsent refunds, `refunds_minor`. The smallest shortage wins. A
    credit that no account or reference assigns to a shop is skipped if it could match payments of several.
    """
    waiting: dict[_ReferenceCurrency, list[UnfundedPayment]] = defaultdict(list)
    for payment in payments:
        if not payment.lacks_a_part:
            waiting[payment.reference, payment.currency].append(payment)
    matches: list[Match] = []
    taken: set[UUID] = set()
    largest_first = sorted(credits_, key=lambda credit: (-credit.amount_minor, credit.credit_id))
    for credit in largest_first:
        candidates = [
            payment
            for payment in waiting[credit.reference, credit.currency]
            if payment.shop_id == credit.shop_id or (credit.shop_id is None and payment.accepts_unassigned)
        ]
        if credit.is_unmatchable or len(candidates) != 1 or candidates[0].payment_id in taken:
            continue
        [payment] = candidates
        short_minor = payment.order_minor - credit.amount_minor
        tolerance_minor = tolerances.get((payment.shop_id, payment.currency), 0)
        if 0 < short_minor <= max(tolerance_minor, refunds_minor.get(payment.payment_id, 0)):
            taken.add(payment.payment_id)
            matches.append(Match(credit, payment, short_minor))
    return matches


def decide_sum(credits_: Iterable[OpenCredit], payment: UnfundedPayment, excused_minor: int) -> list[Match]:
    """
    Fund a payment with as few of its credits as reach its amount, less `excused_minor`; else with none.

    The largest credit carries the surplus or the shortage, and is the one reported to the shop.
    """
    needed: list[OpenCredit] = []
    missing_minor = payment.amount_minor
    for credit in sorted(credits_, key=lambda credit: (-credit.amount_minor, credit.credit_id)):
        if missing_minor > 0:
            needed.append(credit)
            missing_minor -= credit.amount_minor
    if not needed or missing_minor > excused_minor:
        return []
    first, *others = needed
    return [
        Match(first, payment, max(missing_minor, 0), surplus_minor=max(-missing_minor, 0)),
        *(Match(other, payment, reported_credit=first.cause_id) for other in others),
    ]


@dataclass(frozen=True, slots=True)
class OpenDebit:
    """A bank debit; minor units. `takes_back` is the statement entry that it reverses, if it names one."""

    debit_id: UUID
    bank_id: BankId
    reference: str
    amount_minor: int
    currency: str
    reason: str
    booked_at: datetime
    account: str | None = None
    takes_back: str | None = None
    cash_account: str | None = None


@dataclass(frozen=True, slots=True)
class ReversibleCredit:
    """
    A credit that is not fully reversed, and its payment, if any.

    `credit` has the amount that is not reversed yet, of which `surplus_minor` is in suspense. `gone_minor`
    was already reversed or returned to the payer.

    A credit that was split over several orders has `parts`, and its amount is their sum. `is_repayment` is
    set if it repaid a seller's debt.
    """

    bank_id: BankId
    statement_line: str
    account: str | None
    credit: OpenCredit
    payment_id: UUID | None
    surplus_minor: int = 0
    gone_minor: int = 0
    is_part: bool = False
    is_repayment: bool = False
    parts: tuple[ReversibleCredit, ...] = ()

    @property
    def is_unused(self) -> bool:
        return self.payment_id is None and not self.is_repayment and not self.parts


@dataclass(frozen=True, slots=True)
class Reversal:
    """
    A debit paired with the credit that it reverses, and that credit's payment, if any.

    `credit` has the amount from before this debit. `surplus_minor` is the part of the debit taken from an
    overpayment. `is_repayment` and `parts` are copied from the `ReversibleCredit`.
    """

    debit: OpenDebit
    credit: OpenCredit
    payment_id: UUID | None
    surplus_minor: int = 0
    is_repayment: bool = False
    parts: tuple[ReversibleCredit, ...] = ()

    @property
    def touches_a_repayment(self) -> bool:
        return self.is_repayment or any(part.is_repayment for part in self.parts)

    @property
    def of_order_minor(self) -> int:
        return self.debit.amount_minor - self.surplus_minor


def reversal_of(debit: OpenDebit, credit: ReversibleCredit, surplus_minor: int) -> Reversal:
    """Deduct a debit from a credit, starting with the remaining surplus, which funds no order."""
    off_surplus = min(debit.amount_minor, surplus_minor)
    payment_id = None if off_surplus == debit.amount_minor else credit.payment_id
    return Reversal(
        debit=debit,
        credit=credit.credit,
        payment_id=payment_id,
        surplus_minor=off_surplus,
        is_repayment=credit.is_repayment,
        parts=credit.parts,
    )


def share_reversal(amount_minor: int, parts: Sequence[ReversibleCredit]) -> list[int]:
    """Share a debit over a split credit's parts: those in suspense first, then the others in proportion."""
    unused = [part.credit.amount_minor if part.is_unused else 0 for part in parts]
    used = [0 if part.is_unused else part.credit.amount_minor for part in parts]
    off_unused = min(amount_minor, sum(unused))
    shares = zip(share_out(off_unused, unused), share_out(amount_minor - off_unused, used), strict=True)
    return [first + second for first, second in shares]


def left_after(credit: ReversibleCredit, pair: Reversal) -> ReversibleCredit:
    """Return the credit with the reversal's amount deducted."""
    rest = replace(credit.credit, amount_minor=credit.credit.amount_minor - pair.debit.amount_minor)
    return replace(credit, credit=rest, surplus_minor=credit.surplus_minor - pair.surplus_minor)


@dataclass(frozen=True, slots=True)
class Credited:
    """A locked order's amount and the parts of it that the bank has not credited; minor units."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    amount_minor: int
    missing_minor: int
    # The shortage that the shop covered; the bank never credited it.
    short_minor: int = 0
    currency: str = ""


def remaining_after(orders: Mapping[UUID, Credited], pairs: Iterable[Reversal]) -> dict[UUID, int]:
    """Apply the debits in order; return, per debit, the amount of its order that remains credited."""
    credited_minor = {
        order.payment_id: order.amount_minor - order.missing_minor - order.short_minor
        for order in orders.values()
    }
    remaining: dict[UUID, int] = {}
    for pair in pairs:
        if pair.payment_id is not None:
            credited_minor[pair.payment_id] -= pair.of_order_minor
            remaining[pair.debit.debit_id] = credited_minor[pair.payment_id]
    return remaining


# Bank, currency, and the entry id or the reference by which a debit names its credit.
_ReversalKey = tuple[BankId, str, str]


def decide_reversals(debits: Iterable[OpenDebit], credits_: Iterable[ReversibleCredit]) -> list[Reversal]:
    """
    Pair debits with the credits that they reverse, wholly or in part: same bank, account and currency.

    A debit that names a credit matches only that credit, so such debits go first. Any other debit takes the
    whole remainder of a credit with its reference. It prefers an unmatched credit: a buyer who paid twice
    gets the second payment back and the order stays funded. Otherwise exactly one credit must fit. If several
    fit, or the amount differs, operators decide.
    """
    reversible = sorted(credits_, key=lambda candidate: (not candidate.is_unused, candidate.credit.credit_id))
    by_line: dict[_ReversalKey, list[ReversibleCredit]] = defaultdict(list)
    by_reference: dict[_ReversalKey, list[ReversibleCredit]] = defaultdict(list)
    for candidate in reversible:
        by_line[candidate.bank_id, candidate.credit.currency, candidate.statement_line].append(candidate)
        # The bank knows only the whole credit.
        if not candidate.is_part:
            reference_key = (candidate.bank_id, candidate.credit.currency, candidate.credit.reference)
            by_reference[reference_key].append(candidate)
    unreversed_minor = {candidate.credit.credit_id: candidate.credit.amount_minor for candidate in reversible}
    surplus_minor = {candidate.credit.credit_id: candidate.surplus_minor for candidate in reversible}
    pairs: list[Reversal] = []
    for debit in sorted(debits, key=lambda debit: (debit.takes_back is None, debit.debit_id)):
        if debit.takes_back is None:
            candidates = by_reference[debit.bank_id, debit.currency, debit.reference]
        else:
            candidates = by_line[debit.bank_id, debit.currency, debit.takes_back]
        fitting = [
            credit for credit in candidates if _fits(debit, credit, unreversed_minor[credit.credit.credit_id])
        ]
        chosen = next((credit for credit in fitting if credit.is_unused), None)
        if chosen is None and len(fitting) == 1:
            [chosen] = fitting
        if chosen is not None:
            pair = reversal_of(debit, chosen, surplus_minor[chosen.credit.credit_id])
            unreversed_minor[chosen.credit.credit_id] -= debit.amount_minor
            surplus_minor[chosen.credit.credit_id] -= pair.surplus_minor
            pairs.append(pair)
    return pairs


def _fits(debit: OpenDebit, credit: ReversibleCredit, left_minor: int) -> bool:
    """Return whether a debit of the same bank and currency can reverse a credit with `left_minor` left."""
    # If either side names no account, any account matches.
    if debit.account and credit.account and debit.account != credit.account:
        return False
    if debit.takes_back is not None:
        return debit.takes_back == credit.statement_line and debit.amount_minor <= left_minor
    # A debit without a reference identifies no payment.
    return debit.amount_minor == left_minor and debit.reference == credit.credit.reference != ""
