"""Operator payouts to the sellers of a closing shop, who can no longer request withdrawals."""

from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.kinds import ActionKind
from accounting.actions.policy import Approval, Policy, Resource, SecondCall
from accounting.actions.result import Result, command_line, moment, utc
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.errors import CommandFailed, NotYet
from accounting.journal.balances import read_seller_balances
from accounting.journal.postings import SellerCurrency, lock_available
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.payouts.actions import (
    SELLER_DESTINATION_ADDED,
    SELLER_PAYOUT_APPROVED,
    SELLER_PAYOUT_PROPOSED,
    SELLER_PAYOUT_REJECTED,
)
from holdfast.office.payouts.destination_commands import (
    AccountFileOption,
    NewDestinationArgument,
    read_account,
    register_account,
)
from holdfast.office.payouts.facts import read_seller_facts
from holdfast.office.payouts.records import ACCOUNT_REVIEW
from infra.crypto.destinations import mask_destination
from infra.crypto.encryption import DecryptionFailed
from ledger.ids import SellerId, ShopId, derive_id
from ledger.postings import MAX_AMOUNT_MINOR
from ledger.states import SellerPayoutState
from schemas.outgoing import SellerPayoutProposed
from workers.business_keys import SellerKey
from workers.ordering.outage_store import find_outage_waits
from workers.payout.identity.destinations.store import (
    DestinationKey,
    find_destinations,
    lift_refusal,
    list_usable_destination_ids,
)
from workers.payout.identity.passwords import store as password_store
from workers.payout.identity.verification import store as verification_store
from workers.payout.identity.verification.name_matching import is_same_name
from workers.payout.identity.verification.names import find_mismatches, find_verified_name
from workers.payout.pauses.store import find_frozen
from workers.payout.withdrawals import store
from workers.payout.withdrawals.decisions import Proposed, find_objection
from workers.payout.withdrawals.processing import accept, reserve
from workers.payout.withdrawals.store import Withdrawal
from workers.payout.withdrawals.terms_store import deduct_holdbacks
from workers.shops.store import find_state


@dataclass(frozen=True, slots=True)
class Payee:
    """A seller and the payout's destination."""

    shop_id: ShopId
    seller_id: SellerId
    destination_id: str

    @property
    def seller(self) -> SellerKey:
        return self.shop_id, self.seller_id

    @property
    def destination(self) -> DestinationKey:
        return self.shop_id, self.seller_id, self.destination_id


_CHECKER: Final = SecondCall(
    "seller payout",
    ("shop", "seller", "destination"),
    SELLER_PAYOUT_PROPOSED,
    "seller payout approve",
    alternatives=("destination",),
)
_OTHER_HOLDER: Final = "not confirmed to be the verified name"


class _SellerPayoutCommand(Command):
    shop: fields.ShopArgument
    seller: fields.SellerArgument
    destination: Annotated[
        fields.ExternalId,
        Option(
            metavar="DESTINATION", help="The id of one of the seller's accounts, as `seller show` lists it."
        ),
    ]

    @property
    def payee(self) -> Payee:
        return Payee(self.shop, self.seller, self.destination)

    def facts(self, connection: Connection) -> Facts:
        drafts = store.find_seller_payouts(connection, self.shop, self.seller, lock=False).values()
        withdrawable = store.find_withdrawable(connection, self.shop, self.seller, now=datetime.now(UTC))
        return [
            *(
                ("Withdrawable", money(amount_minor, currency))
                for currency, amount_minor in withdrawable.items()
            ),
            *(
                (f"Notice for {money(draft.amount_minor, draft.currency)} ends", utc(draft.not_before))
                for draft in drafts
                if draft.destination_id == self.destination
            ),
            *read_seller_facts(connection, self.shop, self.seller, self.destination),
        ]

    def _find_mismatch(self, context: Context) -> UUID | None:
        """Return the seller's verdict unless the account is known to be in its name, or was approved."""
        connection = context.connection
        key = (self.shop, self.seller, self.destination)
        if not (holders := verification_store.find_holders(connection, [key])):
            return None
        try:
            return find_mismatches(connection, context.session.vault, [key]).get(key)
        except DecryptionFailed:
            # A name that cannot be read is not known to match.
            return UUID(str(holders[0].verdict_id))

    def _record(
        self,
        context: Context,
        action: ActionKind,
        payouts: dict[UUID, Proposed],
        mismatch: UUID | None = None,
    ) -> None:
        amounts = {
            str(payout_id): money(payout.amount_minor, payout.currency)
            for payout_id, payout in payouts.items()
        }
        details = {"destination_id": self.destination, "payouts": amounts}
        context.record(
            action, f"{self.shop}/{self.seller}", details | ({"holder": _OTHER_HOLDER} if mismatch else {})
        )

    def _describe(self, payout: Proposed) -> str:
        return f"{money(payout.amount_minor, payout.currency)} to seller {self.seller} of {self.shop}"

    def _as_data(self, payouts: dict[UUID, Proposed], state: SellerPayoutState) -> list[dict[str, object]]:
        return [
            {
                "shop": self.shop,
                "seller": self.seller,
                "withdrawal": payout_id.hex,
                "state": state.value,
                "amount": payout.amount_minor,
                "currency": payout.currency,
                "destination_id": payout.destination_id,
                "not_before": payout.not_before,
            }
            for payout_id, payout in payouts.items()
        ]


class AddSellerDestination(Command):
    """
    Register a bank account for a closed shop's seller who has money but no usable one.

    Confirm the account with the seller first. If the seller has a verified name, it must be the holder. Only
    `holdfast seller payout propose` can pay to it, and its notice to the shop shows the masked number.
    """

    policy = Policy(
        "seller destination add",
        Approval.TWO,
        "registering a seller's account",
        uses=Resource.DATABASE | Resource.VAULT,
    )
    example = "acme s-1 final --file account.json --why 'ticket 4711'"
    button = "add the seller's account"
    review = ACCOUNT_REVIEW

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    destination: NewDestinationArgument
    file: AccountFileOption
    why: fields.RequiredReasonOption

    def check(self) -> None:
        read_account(self.file)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        password_store.lock_sellers(context.connection, [(self.shop, self.seller)])
        balance = self._require_no_usable_account(context.connection)
        account = read_account(self.file)
        name = find_verified_name(context.connection, context.session.vault, self.shop, self.seller)
        if name is not None and not is_same_name(name, account.holder_name):
            raise CommandFailed(
                "--file: holder_name: is not the seller's verified name, which `holdfast seller export` shows"
            )
        masked = mask_destination(account.model_dump())
        if register_account(context, self.shop, self.seller, self.destination, account):
            holder = "not checked: the seller has no verified name" if name is None else "the verified name"
            details = {
                "destination_id": self.destination,
                "account": masked,
                "holder": holder,
                "balance": balance,
            }
            context.record(SELLER_DESTINATION_ADDED, f"{self.shop}/{self.seller}", details)
        propose = command_line("seller payout propose", self.shop, self.seller, destination=self.destination)
        return Result(
            {"shop": self.shop, "seller": self.seller, "destination": self.destination, "account": masked},
            f"seller {self.seller} of {self.shop} has the destination {self.destination}: {masked}; now run"
            f" `{propose}`",
        )

    def _require_no_usable_account(self, connection: Connection) -> str:
        """Raise unless the seller can be paid in no other way; return their money, for the approver."""
        if (state := find_state(connection, self.shop)) != "closing":
            raise CommandFailed(
                f"shop {self.shop} is {state}: operators may register an account only for the sellers of a"
                f" closing shop; run `holdfast shop close {self.shop}` first"
            )
        amounts = []
        for balance in read_seller_balances(connection, self.shop, {self.seller}):
            total_minor = balance.available + balance.held + balance.in_payout
            if total_minor:
                amounts.append(money(total_minor, balance.currency))
        if not amounts:
            raise CommandFailed(f"seller {self.seller} of {self.shop} has no money to pay out")
        for other in list_usable_destination_ids(connection, self.shop, self.seller):
            if other != self.destination:
                remove = command_line("seller destination remove", self.shop, self.seller, other)
                raise CommandFailed(
                    f"seller {self.seller} has the usable destination {other}: pay to it, or run `{remove}`"
                )
        return ", ".join(amounts)


class ProposeSellerPayout(_SellerPayoutCommand):
    """
    Propose to pay out the available balance, less any holdback, of a seller whose shop is closed.

    The shop is notified. A second operator can approve the payout after a notice period, 14 days by default.
    The proposal expires three days later; a new one then starts a new notice period.
    """

    policy = Policy("seller payout propose", Approval.TWO_CALLS, second_call=_CHECKER)
    example = "acme s-1 --destination d-1"
    button = "pay the seller"
    review = Review(template="proposed_seller_payout.html")

    def execute(self, context: Context) -> Result:
        before = store.find_seller_payouts(context.connection, self.shop, self.seller, lock=False)
        proposed = propose_seller_payout(
            context.work,
            self.payee,
            by=context.operator,
            why=self.why,
            cooling_off=timedelta(seconds=context.settings.cooling_off),
            notice=timedelta(seconds=context.settings.closing_notice),
            first_approver=context.first_approver,
        )
        mismatch = self._find_mismatch(context)
        if proposed.keys() - before.keys():
            self._record(context, SELLER_PAYOUT_PROPOSED, proposed, mismatch)
        lines = [
            f"{self._describe(payout)}: proposed; a second operator can approve it from"
            f" {moment(payout.not_before)} UTC"
            for payout in proposed.values()
        ]
        if mismatch:
            names = command_line("seller names", self.shop, self.seller)
            lines.append(f"the holder of {self.destination} is {_OTHER_HOLDER}; `{names}` shows both names")
        not_before = max(payout.not_before for payout in proposed.values())
        return Result(self._as_data(proposed, SellerPayoutState.PROPOSED), lines, not_before=not_before)


class ApproveSellerPayout(_SellerPayoutCommand):
    """Approve a proposed seller payout once its notice period has ended, and send it to the bank."""

    policy = Policy("seller payout approve", Approval.TWO_CALLS, second_call=_CHECKER)
    example = "acme s-1 --destination d-1"
    button = "pay the seller"

    def execute(self, context: Context) -> Result:
        mismatch = self._find_mismatch(context)
        paid = approve_seller_payout(
            context.work,
            self.payee,
            by=context.operator,
            why=self.why,
            first_approver=context.first_approver,
            mismatched_verdict=mismatch,
        )
        self._record(context, SELLER_PAYOUT_APPROVED, paid, mismatch)
        lines = [
            f"{self._describe(payout)} is submitted to the bank as withdrawal {id_.hex}"
            for id_, payout in paid.items()
        ]
        return Result(self._as_data(paid, SellerPayoutState.APPROVED), lines)


class RejectSellerPayout(_SellerPayoutCommand):
    """Reject a proposed seller payout."""

    policy = Policy("seller payout reject", Approval.ONE, second_call=_CHECKER)
    example = "acme s-1 --destination d-1"
    button = "reject the seller's payout"
    review = Review(is_rejection=True)

    def execute(self, context: Context) -> Result:
        rejected = reject_seller_payout(context.work, self.payee, by=context.operator, why=self.why)
        self._record(context, SELLER_PAYOUT_REJECTED, rejected)
        return Result(
            {"shop": self.shop, "seller": self.seller, "destination": self.destination, "state": "rejected"},
            f"the payout to seller {self.seller} of {self.shop} is rejected",
        )


def propose_seller_payout(
    work: UnitOfWork,
    payee: Payee,
    *,
    by: str,
    why: str,
    cooling_off: timedelta,
    notice: timedelta,
    first_approver: str | None,
) -> dict[UUID, Proposed]:
    """
    Propose to pay out a seller's withdrawable balance, one payout per currency, and notify the shop.

    An open proposal for the same destination stays, with its notice period; any other is replaced.

    Raises:
        CommandFailed: the shop is not closing, the destination is unknown or still cooling off, the seller
            is unverified, or nothing is withdrawable.
    """
    _lock(work, payee)
    account = _find_operators_account(work, payee)
    if account is None:
        _require_cooled_off(work, payee, cooling_off)
    _require_verified(work, payee, CommandFailed)

    def mark_replaced(payout_id: UUID) -> None:
        store.decide_seller_payout(
            work.connection, payout_id, SellerPayoutState.REPLACED, by=by, why=why, now=work.now
        )

    stored = store.find_seller_payouts(work.connection, *payee.seller, lock=True)
    open_by_currency: dict[str, UUID] = {}
    for payout_id, payout in stored.items():
        if first_approver is None:
            mark_replaced(payout_id)
        else:
            open_by_currency[payout.currency] = payout_id
    proposals: dict[UUID, Proposed] = {}
    withdrawable = store.find_withdrawable(work.connection, *payee.seller, now=work.certain_now)
    for currency, available_minor in withdrawable.items():
        if (open_id := open_by_currency.get(currency)) is not None:
            if stored[open_id].destination_id == payee.destination_id:
                proposals[open_id] = stored[open_id]
                continue
            mark_replaced(open_id)
        new = Proposed(
            currency=currency,
            amount_minor=min(available_minor, MAX_AMOUNT_MINOR),
            destination_id=payee.destination_id,
            not_before=work.now + notice,
            proposed_by=by,
        )
        proposals[_write_proposal(work, payee, new, account=account, why=why)] = new
    if not proposals:
        limits = command_line("seller limits", *payee.seller)
        raise CommandFailed(
            f"seller {payee.seller_id} has no withdrawable balance; `{limits}` shows any holdback"
        )
    return proposals


def approve_seller_payout(
    work: UnitOfWork,
    payee: Payee,
    *,
    by: str,
    why: str,
    first_approver: str | None,
    mismatched_verdict: UUID | None = None,
) -> dict[UUID, Proposed]:
    """
    Execute a seller's proposed payouts, up to the withdrawable balance, and return them.

    Each then proceeds as an ordinary withdrawal, without a password check.

    Raises:
        CommandFailed: see `_lock_proposed`.
        NotYet: the notice period has not ended, the seller is frozen or unverified, or the approver is the
            proposer.
    """
    proposed = _lock_proposed(work, payee, first_approver, mismatched_verdict)
    is_frozen = payee.seller in find_frozen(work.connection, [payee.seller])
    shop_id, seller_id = payee.seller
    keys = {
        payout.currency: SellerCurrency(shop_id=shop_id, seller_id=seller_id, currency=payout.currency)
        for payout in proposed.values()
    }
    locked = lock_available(work.connection, keys.values())
    available = deduct_holdbacks(work.connection, locked, now=work.certain_now)
    outages = find_outage_waits(work.connection)
    paid: dict[UUID, Proposed] = {}
    objections: list[str] = []
    for payout_id, payout in proposed.items():
        available_minor = available.get(keys[payout.currency], 0)
        objection = find_objection(
            replace(payout, not_before=outages.extend(payout.not_before)),
            destination_id=payee.destination_id,
            by=by,
            now=work.certain_now,
            is_frozen=is_frozen,
            available_minor=available_minor,
        )
        if objection is not None:
            objections.append(objection)
            continue
        paid[payout_id] = replace(payout, amount_minor=min(payout.amount_minor, available_minor))
    if not paid:
        raise NotYet(objections[0])
    for payout_id, payout in paid.items():
        store.decide_seller_payout(
            work.connection, payout_id, SellerPayoutState.APPROVED, by=by, why=why, now=work.now, paid=payout
        )
        withdrawal = _write_withdrawal(work, payee, payout_id, payout, mismatched_verdict)
        reserve(work, [withdrawal])
        accept(work, [withdrawal])
    lift_refusal(work.connection, payee.destination)
    return paid


def _lock_proposed(
    work: UnitOfWork, payee: Payee, first_approver: str | None, mismatched_verdict: UUID | None
) -> dict[UUID, Proposed]:
    """Lock the open proposals; refuse a removed destination, or a mismatch that they did not show."""
    _lock(work, payee)
    proposed: dict[UUID, Proposed] = {}
    for payout_id, payout in store.find_seller_payouts(work.connection, *payee.seller, lock=True).items():
        if first_approver is not None:
            proposed[payout_id] = replace(payout, proposed_by=first_approver)
    if not proposed:
        propose = command_line("seller payout propose", *payee.seller, destination=payee.destination_id)
        raise CommandFailed(f"no payout to seller {payee.seller_id} is proposed: run `{propose}` first")
    destinations = find_destinations(work.connection, [payee.destination])
    if any(destination.is_removed for destination in destinations.values()):
        raise CommandFailed(f"destination {payee.destination_id} of seller {payee.seller_id} was removed")
    _require_verified(work, payee, NotYet)
    since = verification_store.find_in_force_since(work.connection, *payee.seller)
    if mismatched_verdict and any(
        store.is_proposed_before(work.connection, payout_id, since) for payout_id in proposed
    ):
        raise CommandFailed(
            f"the holder of {payee.destination_id} is {_OTHER_HOLDER}, by a verdict that is newer than the"
            " proposal: reject the payout, and propose it again"
        )
    return proposed


def _require_verified(work: UnitOfWork, payee: Payee, error: type[CommandFailed]) -> None:
    if verification_store.find_unverified(work.connection, [payee.seller]):
        raise error(f"seller {payee.seller_id} is not verified: run `holdfast seller verify` first")


def reject_seller_payout(work: UnitOfWork, payee: Payee, *, by: str, why: str) -> dict[UUID, Proposed]:
    """
    Reject the proposed payouts to a destination, and return them.

    Raises:
        CommandFailed: no payout to that destination is proposed.
    """
    rejected = {
        payout_id: payout
        for payout_id, payout in store.find_seller_payouts(work.connection, *payee.seller, lock=True).items()
        if payout.destination_id == payee.destination_id
    }
    if not rejected:
        raise CommandFailed(f"no payout to {payee.destination_id} of seller {payee.seller_id} is proposed")
    for payout_id in rejected:
        store.decide_seller_payout(
            work.connection, payout_id, SellerPayoutState.REJECTED, by=by, why=why, now=work.now
        )
    return rejected


def _lock(work: UnitOfWork, payee: Payee) -> None:
    """Check that the shop is closing, and take the same seller lock as a withdrawal decision."""
    state = find_state(work.connection, payee.shop_id)
    if state != "closing":
        raise CommandFailed(
            f"shop {payee.shop_id} is {state or 'unknown'}: operators may pay out only the sellers of a"
            f" closing shop; run `holdfast shop close {payee.shop_id}` first"
        )
    # A seller who never enrolled has no row to lock, and cannot withdraw either.
    password_store.lock_sellers(work.connection, [payee.seller])


def _find_operators_account(work: UnitOfWork, payee: Payee) -> str | None:
    """Return the destination's masked number if operators registered it, and have not removed it."""
    known = find_destinations(work.connection, [payee.destination]).get(payee.destination)
    return known.masked if known is not None and known.is_by_operators and not known.is_removed else None


def _require_cooled_off(work: UnitOfWork, payee: Payee, cooling_off: timedelta) -> None:
    """Refuse a destination that no password has confirmed, or that is still cooling off."""
    changes = store.find_changes(work.connection, [payee.destination]).get(payee.destination)
    if changes is None:
        raise CommandFailed(
            f"seller {payee.seller_id} has no destination {payee.destination_id}: see `holdfast seller show`,"
            " or register one with `holdfast seller destination add`"
        )
    until = changes.cooling_until(cooling_off, find_outage_waits(work.connection))
    if until is not None and work.certain_now < until:
        raise CommandFailed(
            f"destination {payee.destination_id} is in its cooling-off period until"
            f" {until:%Y-%m-%d %H:%M:%S} UTC"
        )


def _write_proposal(
    work: UnitOfWork, payee: Payee, proposed: Proposed, *, account: str | None, why: str
) -> UUID:
    payout_id = store.insert_seller_payout(work.connection, *payee.seller, proposed, why=why, now=work.now)
    work.emit(
        derive_id("seller_payout_proposed", payout_id),
        payee.shop_id,
        SellerPayoutProposed(
            seller_id=payee.seller_id,
            amount=proposed.amount_minor,
            currency=proposed.currency,
            not_before=proposed.not_before,
            account=account,
        ),
    )
    return payout_id


def _write_withdrawal(
    work: UnitOfWork, payee: Payee, payout_id: UUID, paid: Proposed, mismatched_verdict: UUID | None
) -> Withdrawal:
    """Insert an operator-initiated withdrawal; its id is the payout id, which no shop's id can equal."""
    withdrawal = Withdrawal(
        payout_id=payout_id,
        shop_id=payee.shop_id,
        withdrawal_id=payout_id.hex,
        event_id=payout_id.hex,
        seller_id=payee.seller_id,
        amount_minor=paid.amount_minor,
        currency=paid.currency,
        destination_id=payee.destination_id,
    )
    store.insert_by_operator(work.connection, withdrawal, mismatched_verdict=mismatched_verdict, now=work.now)
    return withdrawal
