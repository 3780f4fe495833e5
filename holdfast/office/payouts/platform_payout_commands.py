"""
Payouts of a shop's platform balance: fees and recovered clawbacks.

They are under dual control and use the same transfers as seller payouts. Money that belongs to sellers or
buyers, or that the bank has charged back, is never payable to the shop.

Sharing the transfers gives them idempotency, pauses and recovery. The payable amount is computed on proposal
and again under a lock on approval. A pseudo-seller would need a shared password, paying at each release would
multiply transfers, and a locked fee balance would serialise releases.
"""

from enum import StrEnum
from typing import Annotated, Any, Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.kinds import ActionKind
from accounting.actions.policy import Approval, Policy, SecondCall
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import money, required_currency
from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.payouts.actions import (
    SHOP_PAYOUT_APPROVED,
    SHOP_PAYOUT_CANCELLED,
    SHOP_PAYOUT_ENDED,
    SHOP_PAYOUT_PROPOSED,
    SHOP_PAYOUT_REJECTED,
)
from holdfast.office.payouts.forms import read_payable
from holdfast.office.payouts.records import read_sent_shop_payout
from holdfast.office.payouts.resolution import RESOLUTION_TEXT, ResolveInstruction, resolution_policy
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.accounts import NO_SELLER
from ledger.ids import ShopId
from ledger.names import is_same_person
from ledger.postings import Posting, PostingKind
from ledger.states import ShopPayoutState
from workers.messages import SubmitTransfer
from workers.payout.gate.decisions import GateReason
from workers.payout.identity.destinations.store import find_destinations, list_destinations
from workers.payout.ids import end_to_end_id_of
from workers.payout.transfers.decisions import TransferSource, posting_kind_for
from workers.payout.transfers.handlers import PAYOUT, cancel_payout, lock_unsent_payout
from workers.payout.transfers.life_cycle import LifeCycle
from workers.payout.transfers.store import (
    ShopPayout,
    StoredPayout,
    decide_shop_payout,
    insert_shop_payout,
    insert_transfers,
    lock_shop_payout,
    renew_shop_payout,
)

_CHECKER: Final = SecondCall(
    "shop payout", ("shop", "reference"), SHOP_PAYOUT_PROPOSED, "shop payout approve"
)
_Reference = Annotated[
    fields.ExternalId, Argument("REFERENCE", "Your id for the payout, which is also its idempotency key.")
]


class PlatformSource(StrEnum):
    """A part of a shop's platform balance."""

    FEES = TransferSource.FEES
    RECOVERED = TransferSource.RECOVERED


class _ShopPayoutCommand(Command):
    shop: fields.ShopArgument
    reference: _Reference
    why: fields.RequiredReasonOption

    def _lock(self, context: Context) -> StoredPayout:
        context.require_shop(self.shop)
        return _lock_known(context.work.connection, self.shop, self.reference)

    def _record(
        self, context: Context, action: ActionKind, payout: ShopPayout, maker: str | None = None
    ) -> None:
        details = {
            "payout_id": payout.payout_id,
            "source": payout.source,
            "amount": payout.amount_minor,
            "currency": payout.currency,
            "destination_id": payout.destination_id,
            "first_name": maker,
        }
        context.record(action, f"{self.shop}/{self.reference}", details)

    @property
    def _name(self) -> str:
        return f"payout {self.reference} of shop {self.shop}"


class ProposeShopPayout(_ShopPayoutCommand):
    """Propose to pay a shop its fees or clawed-back money. Nothing moves until a second operator approves."""

    policy = Policy("shop payout propose", Approval.TWO_CALLS, second_call=_CHECKER)
    example = "acme fees-11 --from fees --amount '2500.00 EUR' --to main --why 'ticket 4711'"
    button = "pay the shop"
    form = Form(
        "Pay out a shop's fees",
        "Nothing moves until a second operator approves.",
        name="shop-payout",
        labels={"reference": "Payout id", "source": "Pay from", "destination": "Account"},
        figures=read_payable,
    )

    source: Annotated[
        PlatformSource,
        Option("--from", help="Pay from the shop's fees, or from money clawed back from its sellers."),
    ]
    amount: Annotated[fields.PositiveAmount, fields.amount_option("The amount to pay out.")]
    destination: Annotated[
        fields.ExternalId,
        Option(
            "--to", metavar="DESTINATION", help="The account to pay, as `shop destination list` shows it."
        ),
    ]
    currency: fields.AmountCurrencyOption = None

    def check(self) -> None:
        required_currency(self.currency, self.amount)

    def facts(self, connection: Connection) -> Facts:
        currency = required_currency(self.currency, self.amount)
        balance = find_platform_balance(connection, self.shop, currency)
        payable = balance.payable_minor(TransferSource(self.source))
        return [
            ("Can be paid out", money(payable, currency)),
            *(
                (
                    "Destination",
                    f"{self.destination}: {account.destination}, added {account.added_at:%Y-%m-%d}",
                )
                for account in list_destinations(connection, self.shop, NO_SELLER)
                if account.destination_id == self.destination
            ),
        ]

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        currency = required_currency(self.currency, self.amount)
        amount_minor = self.amount.minor
        payout = ShopPayout(
            shop_id=self.shop,
            reference=self.reference,
            source=TransferSource(self.source),
            amount_minor=amount_minor,
            currency=currency,
            destination_id=self.destination,
        )
        is_new = propose_shop_payout(context.work, payout, by=context.operator, why=self.why)
        stored = self._lock(context)
        is_open = stored.state == ShopPayoutState.PROPOSED
        if is_open and not is_new and context.first_approver is None:
            _refuse_too_much(context.connection, payout)
            renew_shop_payout(context.connection, payout, by=context.operator, why=self.why, now=context.now)
            is_new = True
        if is_new:
            self._record(context, SHOP_PAYOUT_PROPOSED, payout)
        lead = f"{context.operator} proposes" if is_new else "already proposed:"
        status = "it needs a second operator" if is_open else f"it was {stored.state} by {stored.decided_by}"
        return Result(
            {"shop": self.shop, "reference": self.reference, "again": not is_new},
            f"{self._name}: {lead} {money(amount_minor, currency)} of {self.source} to {self.destination};"
            f" {status}",
        )


class ApproveShopPayout(_ShopPayoutCommand):
    """Approve a proposed shop payout: the money is reserved and submitted to the bank."""

    policy = Policy("shop payout approve", Approval.TWO_CALLS, second_call=_CHECKER)
    example = "acme fees-11 --why 'ticket 4711'"
    button = "pay the shop"

    def execute(self, context: Context) -> Result:
        stored = self._lock(context)
        payout = stored.payout
        checker = stored.decided_by
        if stored.state == ShopPayoutState.REJECTED:
            raise CommandFailed(f"{self._name} was rejected by {checker}")
        if stored.state == ShopPayoutState.PROPOSED:
            maker = context.first_approver
            checker = context.operator
            if maker is None:
                raise CommandFailed(
                    f"the proposal of {self._name} was rejected or has expired, or its author is not an"
                    " operator: propose it again"
                )
            if is_same_person(maker, checker):
                raise CommandFailed(f"{checker} proposed payout {self.reference}; it needs a second operator")
            execute_shop_payout(context.work, payout, by=checker, why=self.why)
            self._record(context, SHOP_PAYOUT_APPROVED, payout, maker)
        return Result(
            {"shop": self.shop, "reference": self.reference, "state": ShopPayoutState.APPROVED},
            f"{self._name}: {money(payout.amount_minor, payout.currency)} approved by {checker}; `holdfast"
            f" shop payout list {self.shop}` shows its bank status",
        )


class RejectShopPayout(_ShopPayoutCommand):
    """Reject a shop payout that is proposed, or approved but not sent yet."""

    policy = Policy("shop payout reject", Approval.ONE, second_call=_CHECKER)
    example = "acme fees-11 --why 'ticket 4711'"
    button = "reject the shop's payout"
    review = Review(is_rejection=True)

    def execute(self, context: Context) -> Result:
        stored = self._lock(context)
        state = ShopPayoutState.REJECTED
        if stored.state == ShopPayoutState.APPROVED:
            return self._cancel(context, stored)
        if stored.state == ShopPayoutState.PROPOSED:
            decide_shop_payout(
                context.connection, stored.payout, state, by=context.operator, why=self.why, now=context.now
            )
            self._record(context, SHOP_PAYOUT_REJECTED, stored.payout)
        return Result(
            {"shop": self.shop, "reference": self.reference, "state": state}, f"{self._name} is rejected"
        )

    def _cancel(self, context: Context, stored: StoredPayout) -> Result:
        transfer = lock_unsent_payout(context.connection, stored.payout.payout_id)
        if transfer is None:
            raise CommandFailed(
                f"{self._name} was approved by {stored.decided_by}, and has been sent or has failed"
            )
        text = f"{self._name} is rejected already; nothing is changed"
        if transfer.reason is not GateReason.CANCELLED:
            text = f"{self._name} is rejected; {cancel_payout(context.work, transfer.key)}"
            self._record(context, SHOP_PAYOUT_CANCELLED, stored.payout)
        return Result(
            {"shop": self.shop, "reference": self.reference, "state": ShopPayoutState.REJECTED}, text
        )


class ResolveShopPayout(ResolveInstruction):
    """Record whether a shop payout was paid, when the bank sends no final status."""

    policy = resolution_policy("shop payout end")
    example = "acme fees-11 --paid --evidence 'statement 231, line 7' --why 'ticket 4711'"
    button = "record the payout's outcome"
    review = Review(records=[read_sent_shop_payout])
    form = Form("Record a shop payout's outcome", RESOLUTION_TEXT)
    action = SHOP_PAYOUT_ENDED

    shop: fields.ShopArgument
    reference: _Reference

    @property
    def subject(self) -> tuple[str, str]:
        return self.shop, self.reference

    def find_instruction(self, connection: Connection) -> tuple[LifeCycle[Any], UUID]:
        return PAYOUT, _lock_known(connection, self.shop, self.reference).payout.payout_id


def _lock_known(connection: Connection, shop_id: ShopId, reference: str) -> StoredPayout:
    stored = lock_shop_payout(connection, shop_id, reference)
    if stored is None:
        raise CommandFailed(f"shop {shop_id} has no payout {reference}")
    return stored


def propose_shop_payout(work: UnitOfWork, payout: ShopPayout, *, by: str, why: str) -> bool:
    """
    Record the maker's proposal without reserving funds; return False if it already exists.

    Raises:
        CommandFailed: the reference is known with other content, or the shop has no such destination.
    """
    lock_platform_balance(work.connection, payout.shop_id, payout.currency)
    standing = lock_shop_payout(work.connection, payout.shop_id, payout.reference)
    if standing is not None:
        if standing.payout != payout:
            raise CommandFailed(
                f"payout {payout.reference} already exists with different details; use a different reference"
            )
        return False
    if not find_destinations(work.connection, [(payout.shop_id, NO_SELLER, payout.destination_id)]):
        raise CommandFailed(
            f"shop {payout.shop_id} has no destination {payout.destination_id} of its own: see"
            " `holdfast shop destination add`"
        )
    _refuse_too_much(work.connection, payout)
    insert_shop_payout(work.connection, payout, by=by, why=why, now=work.now)
    return True


def execute_shop_payout(work: UnitOfWork, payout: ShopPayout, *, by: str, why: str) -> None:
    """
    Reserve the funds of a proposed payout and queue its submission; the row must be locked.

    Raises:
        CommandFailed: the funds are no longer available.
    """
    lock_platform_balance(work.connection, payout.shop_id, payout.currency)
    _refuse_too_much(work.connection, payout)
    decide_shop_payout(work.connection, payout, ShopPayoutState.APPROVED, by=by, why=why, now=work.now)
    work.post(
        [
            Posting(
                kind=posting_kind_for(payout.source, PostingKind.PAYOUT_RESERVED),
                cause_id=payout.payout_id,
                shop_id=payout.shop_id,
                seller_id=NO_SELLER,
                currency=payout.currency,
                amount_minor=payout.amount_minor,
            )
        ]
    )
    insert_transfers(work.connection, [(payout.payout_id, end_to_end_id_of(payout.payout_id))], now=work.now)
    work.command(PAYOUT_BANK, SubmitTransfer(payout_ids=(payout.payout_id,)))


def _refuse_too_much(connection: Connection, payout: ShopPayout) -> None:
    balance = find_platform_balance(connection, payout.shop_id, payout.currency)
    payable = balance.payable_minor(payout.source)
    if payout.amount_minor > payable:
        other = TransferSource.RECOVERED if payout.source == TransferSource.FEES else TransferSource.FEES
        more_minor = min(balance.payable_minor(other), balance.left_minor - payable)
        more = f"; {other} can pay {money(more_minor, payout.currency)} more" if more_minor > 0 else ""
        raise CommandFailed(
            f"{money(payout.amount_minor, payout.currency)} is more than the"
            f" {money(payable, payout.currency)} of {payout.source} that can be paid out{more}: see"
            f" `holdfast shop payout list {payout.shop_id}`"
        )
