"""Book credits from a shop's platform balance, for its own requests and for operators."""

from collections.abc import Sequence
from uuid import UUID

from accounting.journal.debts import lock_standing_debts
from accounting.journal.netting import emit_debt_paid, pay_debts
from accounting.journal.platform_balance import find_cost_limits, find_platform_balance, lock_platform_balance
from accounting.journal.unit_of_work import UnitOfWork
from infra.postgres.advisory_locks import lock_names
from ledger.ids import ShopId, key_id
from ledger.platform_balance import PlatformBalance
from ledger.postings import Posting, PostingKind
from schemas.outgoing import CreditAccepted
from schemas.reasons import Reason
from workers.escrow.clawbacks.store import find_seller_currencies, is_enrolled
from workers.escrow.credits import store
from workers.escrow.credits.decisions import decide_credit
from workers.escrow.credits.store import Credit
from workers.refusals import Refused


def accepted_id(shop_id: ShopId, credit_id: str) -> UUID:
    return key_id("answer:credit.requested", shop_id, credit_id)


class CreditBooking:
    """
    The credits of one transaction. Create it before reading stored credits.

    Lock order: the shops' credit ids, which all currencies share, then platform balances, then debts.
    """

    def __init__(self, work: UnitOfWork, credits_: Sequence[Credit]) -> None:
        self._work = work
        self._balances: dict[tuple[ShopId, str], PlatformBalance] = {}
        lock_names(work.connection, "seller credits", {credit.shop_id for credit in credits_})
        for platform in sorted({(credit.shop_id, credit.currency) for credit in credits_}):
            lock_platform_balance(work.connection, *platform)
        self._debts = lock_standing_debts(work.connection, [credit.seller for credit in credits_])

    def book(self, credit: Credit) -> Refused | None:
        """Book a new credit and notify the shop, or return why it is refused."""
        work, platform = self._work, (credit.shop_id, credit.currency)
        if refused := self._refuse_seller(credit):
            return refused
        if platform not in self._balances:
            self._balances[platform] = find_platform_balance(work.connection, *platform)
        balance = self._balances[platform]
        parts = decide_credit(credit.amount_minor, balance, owed_minor=self._debts.get(credit.seller, 0))
        if parts is None:
            return Refused(Reason.INSUFFICIENT_FUNDS, "amount: the platform balance does not cover it")
        if credit.counted_on is not None and (refused := self._refuse_over_limit(credit)):
            return refused
        self._balances[platform] = parts.deduct_from(balance)
        store.insert_credit(work.connection, credit, now=work.now)
        work.post(
            Posting(kind, credit.credit_key, credit.shop_id, credit.seller_id, credit.currency, minor)
            for kind, minor in (
                (PostingKind.SELLER_CREDITED, parts.fees_minor),
                (PostingKind.SELLER_CREDITED_RECOVERED, parts.recovered_minor),
                (PostingKind.SELLER_CREDIT_NETTED, parts.debt_minor),
            )
            if minor
        )
        event_id = accepted_id(credit.shop_id, credit.credit_id)
        accepted = CreditAccepted(
            credit_id=credit.credit_id,
            seller_id=credit.seller_id,
            amount=credit.amount_minor,
            currency=credit.currency,
            event_id=credit.event_id or str(event_id),
        )
        work.emit(event_id, credit.shop_id, accepted)
        if parts.debt_minor:
            [paid] = pay_debts(work, [(credit.seller, parts.debt_minor)])
            self._debts[credit.seller] = paid.owed_minor
            emit_debt_paid(work, credit.credit_key, credit.seller, paid)
        return None

    def _refuse_over_limit(self, credit: Credit) -> Refused | None:
        connection = self._work.connection
        limit_minor = find_cost_limits(connection, credit.shop_id, credit.currency).credit_limit_minor
        if not limit_minor:
            return Refused(Reason.OVER_LIMIT, f"amount: the shop's daily credit limit is 0 {credit.currency}")
        if store.sum_requested(connection, credit) + credit.amount_minor > limit_minor:
            return Refused(Reason.OVER_LIMIT, "amount: it exceeds what is left of the daily credit limit")
        return None

    def _refuse_seller(self, credit: Credit) -> Refused | None:
        seller = (self._work.connection, credit.shop_id, credit.seller_id)
        if store.is_erased(*seller):
            return Refused(Reason.SELLER_ERASED, "seller_id: the seller is erased")
        if not (is_enrolled(*seller) or find_seller_currencies(*seller)):
            return Refused(
                Reason.UNKNOWN_SELLER, "seller_id: the seller is not enrolled and has had no order"
            )
        return None
