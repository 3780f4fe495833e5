"""Book credits to sellers: from a shop's platform balance, or carried over from its previous system."""

from collections.abc import Mapping, Sequence
from uuid import UUID

from accounting.journal.debts import lock_standing_debts
from accounting.journal.netting import DebtPaid, emit_debt_paid, pay_debts
from accounting.journal.platform_balance import find_cost_limits, find_platform_balance, lock_platform_balance
from accounting.journal.unit_of_work import UnitOfWork
from ledger.ids import ShopId, key_id
from ledger.platform_balance import PlatformBalance
from ledger.postings import Posting, PostingKind
from schemas.outgoing import CreditAccepted
from schemas.reasons import Reason
from workers.business_keys import ShopCurrency
from workers.escrow.clawbacks.store import find_seller_currencies, is_enrolled
from workers.escrow.credits import store
from workers.escrow.credits.decisions import decide_credit
from workers.escrow.credits.store import SellerCredit
from workers.refusals import Refused


def accepted_id(shop_id: ShopId, credit_id: str) -> UUID:
    return key_id("answer:credit.requested", shop_id, credit_id)


def _post_and_emit(
    work: UnitOfWork, credit: SellerCredit, sources: Mapping[PostingKind, int], paid: DebtPaid
) -> None:
    """Post a credit's minor units from each source and the debt that it repaid, and notify the shop."""
    work.post(
        Posting(
            kind=kind,
            cause_id=credit.credit_key,
            shop_id=credit.shop_id,
            seller_id=credit.seller_id,
            currency=credit.currency,
            amount_minor=amount_minor,
        )
        for kind, amount_minor in (*sources.items(), (PostingKind.SELLER_CREDIT_NETTED, paid.amount_minor))
        if amount_minor
    )
    event_id = accepted_id(credit.shop_id, credit.credit_id)
    accepted = CreditAccepted(
        credit_id=credit.credit_id,
        seller_id=credit.seller_id,
        amount=credit.amount_minor,
        currency=credit.currency,
        event_id=credit.event_id or str(event_id),
        carried_over=PostingKind.CARRIED_OVER in sources or None,
    )
    work.emit(event_id, credit.shop_id, accepted)
    if paid.amount_minor:
        emit_debt_paid(work, credit.credit_key, credit.seller, paid)


def book_carried_balances(work: UnitOfWork, credits_: Sequence[SellerCredit], *, entry_id: UUID) -> int:
    """
    Give sellers their shares of a bank credit, after `lock_credit_ids`; return the debts that they repay.

    The caller moves the same sum, in minor units, from suspense to the shop's `received`.
    """
    store.insert_credits(work.connection, credits_, now=work.now, entry_id=entry_id)
    debts_paid = pay_debts(work, [(credit.seller, credit.amount_minor) for credit in credits_])
    for credit, paid in zip(credits_, debts_paid, strict=True):
        _post_and_emit(work, credit, {PostingKind.CARRIED_OVER: credit.amount_minor}, paid)
    return sum(paid.amount_minor for paid in debts_paid)


class CreditBooking:
    """
    The credits of one transaction. Create it before reading stored credits.

    Lock order: the shops' credit ids, which all currencies share, then platform balances, then debts.
    """

    def __init__(self, work: UnitOfWork, credits_: Sequence[SellerCredit]) -> None:
        self._work = work
        self._balances: dict[ShopCurrency, PlatformBalance] = {}
        store.lock_credit_ids(work.connection, (credit.shop_id for credit in credits_))
        for platform in sorted({(credit.shop_id, credit.currency) for credit in credits_}):
            lock_platform_balance(work.connection, *platform)
        self._debts = lock_standing_debts(work.connection, [credit.seller for credit in credits_])

    def book(self, credit: SellerCredit) -> Refused | None:
        """Book a new credit and notify the shop, or return why it is refused."""
        work = self._work
        platform = (credit.shop_id, credit.currency)
        if refused := self._refuse_seller(credit):
            return refused
        if platform not in self._balances:
            self._balances[platform] = find_platform_balance(work.connection, *platform)
        balance = self._balances[platform]
        parts = decide_credit(
            credit.amount_minor,
            balance,
            owed_minor=self._debts.get(credit.seller, 0),
            by_operators=credit.event_id is None,
        )
        if parts is None:
            return Refused(Reason.INSUFFICIENT_FUNDS, "amount: the platform balance does not cover it")
        if credit.counted_on is not None and (refused := self._refuse_over_limit(credit)):
            return refused
        self._balances[platform] = parts.deduct_from(balance)
        store.insert_credits(work.connection, [credit], now=work.now)
        paid = DebtPaid(0, 0)
        if parts.debt_minor:
            [paid] = pay_debts(work, [(credit.seller, parts.debt_minor)])
            self._debts[credit.seller] = paid.owed_minor
        sources = {
            PostingKind.SELLER_CREDITED: parts.fees_minor,
            PostingKind.SELLER_CREDITED_RECOVERED: parts.recovered_minor,
        }
        _post_and_emit(work, credit, sources, paid)
        return None

    def _refuse_over_limit(self, credit: SellerCredit) -> Refused | None:
        connection = self._work.connection
        limit_minor = find_cost_limits(connection, credit.shop_id, credit.currency).credit_limit_minor
        if not limit_minor:
            return Refused(Reason.OVER_LIMIT, f"amount: the shop's daily credit limit is 0 {credit.currency}")
        if store.sum_requested(connection, credit) + credit.amount_minor > limit_minor:
            return Refused(Reason.OVER_LIMIT, "amount: it exceeds what is left of the daily credit limit")
        return None

    def _refuse_seller(self, credit: SellerCredit) -> Refused | None:
        seller = (self._work.connection, credit.shop_id, credit.seller_id)
        if store.is_erased(*seller):
            return Refused(Reason.SELLER_ERASED, "seller_id: the seller is erased")
        if not (is_enrolled(*seller) or find_seller_currencies(*seller)):
            return Refused(
                Reason.UNKNOWN_SELLER, "seller_id: the seller is not enrolled and has had no order"
            )
        return None
