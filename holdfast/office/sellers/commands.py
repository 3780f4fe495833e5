"""Operator actions: freeze and unfreeze a seller, and manage sellers' and shops' destinations."""

from typing import Annotated

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result
from accounting.actions.stops import EndsStop, Stop
from accounting.amounts import money
from accounting.errors import CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.sellers.actions import DESTINATION_REMOVED, SELLER_FROZEN, SELLER_UNFROZEN
from infra.postgres.engine import read_now
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import SellerId, ShopId, derive_id, new_id
from schemas.outgoing import FreezeReason, SellerFrozen, SellerUnfrozen
from workers.messages import ResumeWithdrawal, SubmitTransfer
from workers.payout.gate.reports import describe_leaving, describe_transfer, is_unsent, with_stop_report
from workers.payout.gate.store import find_open_transfers
from workers.payout.identity.destinations import store
from workers.payout.identity.passwords.store import lock_sellers
from workers.payout.pauses import freeze_store
from workers.payout.pauses.freeze_store import ActiveFreeze
from workers.payout.pauses.store import lock_pauses
from workers.payout.withdrawals.processing import remove_destination


class FreezeSeller(Command):
    """
    Block all payouts to a seller. Incoming payments and refunds to buyers continue.

    With --silent, the shop is told only that the seller's withdrawals are over a limit. One operator is
    enough, and this works even if the `approvals` process is down.
    """

    # Not `STOP`: `approvals` executes the stored requests for a freeze that earlier releases made.
    policy = Policy("seller freeze", Approval.ONE, area=Area.SENDERS, remark=", at once")
    example = "acme s-1 --reason review --why 'ticket 4711'"
    form = Form(
        "Freeze a seller",
        "The seller keeps receiving money, but nothing is paid out. Unfreezing needs two operators.",
        name="freeze",
        labels={"reason": "Kind", "silent": "Freeze silently"},
    )

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    reason: Annotated[FreezeReason, Option(help="The reason that is reported to the shop.")]
    silent: Annotated[bool, Option(help="Do not notify the shop.")] = False

    def execute_directly(self, context: Context) -> Result:
        context.require_shop(self.shop)
        is_new = freeze_store.freeze_directly(
            context.connection,
            self.shop,
            self.seller,
            reason=self.reason,
            is_silent=self.silent,
            by=context.operator,
            why=self.why,
        )
        return self._result(context, is_new=is_new)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        freeze = freeze_seller(
            context.work, self.shop, self.seller, reason=self.reason, is_silent=self.silent
        )
        outcome = {"repeated": True} if freeze is None else {"freeze_id": freeze.freeze_id}
        details = {**outcome, "reason": self.reason, "silent": self.silent}
        context.record(SELLER_FROZEN, f"{self.shop}/{self.seller}", details)
        return self._result(context, is_new=freeze is not None)

    def _result(self, context: Context, *, is_new: bool) -> Result:
        result = Result(
            {"shop": self.shop, "seller": self.seller, "changed": is_new},
            f"seller {self.seller} of {self.shop} is frozen"
            + ("" if is_new else " already; your reason is logged"),
        )
        return with_stop_report(
            context.connection, result, find_open_transfers(context.connection, self.shop, self.seller)
        )


class UnfreezeSeller(EndsStop):
    """Unfreeze a seller, so that their waiting payouts continue."""

    policy = Policy("seller unfreeze", Approval.TWO, "unfreezing a seller")
    example = "acme s-1 --why 'ticket 4711'"
    button = "unfreeze the seller"
    may_change = frozenset({"leaving"})
    form = Form("Unfreeze a seller", name="unfreeze")

    shop: fields.ShopArgument
    seller: fields.SellerArgument

    @property
    def stop(self) -> Stop:
        actions = {SELLER_FROZEN: "froze the seller", SELLER_UNFROZEN: "unfroze the seller"}
        return Stop(f"{self.shop}/{self.seller}", actions)

    def facts(self, connection: Connection) -> Facts:
        unsent = filter(is_unsent, find_open_transfers(connection, self.shop, self.seller))
        return [
            *(
                ("Waits", f"{describe_transfer(transfer)}: {str(transfer.reason).replace('_', ' ')}")
                for transfer in unsent
                if transfer.reason
            ),
            *(("Waits", line) for line in self._describe_pending(connection)),
        ]

    def _describe_pending(self, connection: Connection) -> list[str]:
        return [
            f"pending withdrawal {self.shop}/{withdrawal.withdrawal_id},"
            f" {money(withdrawal.amount_minor, withdrawal.currency)}"
            f" to {withdrawal.destination_id}"
            for withdrawal in freeze_store.find_pending(connection, self.shop, self.seller)
        ]

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        leaving: list[str] = []
        ended = unfreeze_seller(context.work, self.shop, self.seller)
        if ended is not None:
            leaving = describe_leaving(find_open_transfers(context.connection, self.shop, self.seller))
            leaving += self._describe_pending(context.connection)
            details = {"freeze_id": ended.freeze_id, **({"leaving": "; ".join(leaving)} if leaving else {})}
            context.record(SELLER_UNFROZEN, f"{self.shop}/{self.seller}", details)
        outcome = "is unfrozen; waiting payouts continue" if ended else "was not frozen; nothing is changed"
        return Result(
            {"shop": self.shop, "seller": self.seller, "was_frozen": ended is not None},
            [f"seller {self.seller} of {self.shop} {outcome}", *(f"leaving: {line}" for line in leaving)],
        )


class RemoveDestination(Command):
    """
    Remove a seller's bank account, and cancel withdrawals to it that have not been sent to the bank.

    Their money returns to the seller's balance. The seller can add the same account under a new id.
    """

    policy = Policy("seller destination remove", Approval.ONE, area=Area.SENDERS)
    example = "acme s-1 d-2 --why 'ticket 4711'"
    form = Form("Remove a seller's bank account")

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    destination: Annotated[
        fields.ExternalId, Argument("DESTINATION", "The account's id, as `seller show` lists it.")
    ]
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        work = context.work
        key = (self.shop, self.seller, self.destination)
        context.require_shop(self.shop)
        lock_sellers(work.connection, [(self.shop, self.seller)])
        known = store.find_destinations(work.connection, [key]).get(key)
        if known is None:
            raise CommandFailed(f"seller {self.seller} of {self.shop} has no destination {self.destination}")
        subject = f"destination {self.destination} of seller {self.seller} of {self.shop}"
        if known.is_removed:
            return Result(
                {"changed": False, "stopped": [], "may_be_at_bank": []},
                f"{subject} is already removed; nothing is changed",
            )
        removal = remove_destination(work, key)
        details = {"destination_id": self.destination, "stopped": [str(id_) for id_ in removal.stopped]}
        context.record(DESTINATION_REMOVED, f"{self.shop}/{self.seller}", details)
        uncertain = [id_.hex for id_ in removal.uncertain]
        return Result(
            {"changed": True, "stopped": [id_.hex for id_ in removal.stopped], "may_be_at_bank": uncertain},
            [
                f"{subject} is removed; withdrawals stopped: {len(removal.stopped)}",
                *(
                    f"the bank may already have transfer {id_}: ask the bank to recall it"
                    for id_ in uncertain
                ),
            ],
        )


def freeze_seller(
    work: UnitOfWork, shop_id: ShopId, seller_id: SellerId, *, reason: FreezeReason, is_silent: bool
) -> ActiveFreeze | None:
    """
    Block payouts to a seller; return the new freeze, or None if the same freeze is already active.

    After the commit no worker starts a submission for this seller. A different reason or `is_silent` replaces
    the previous freeze.

    Raises:
        CommandFailed: neither enrolled nor named by an order.
    """
    if store.find_seller(work.connection, shop_id, seller_id) is None:
        raise CommandFailed(f"shop {shop_id} has no seller {seller_id}")
    lock_pauses(work.connection)
    # Read the clock under the lock, so that earlier submissions have earlier timestamps.
    now = read_now(work.connection)
    before = freeze_store.find_freeze(work.connection, shop_id, seller_id)
    if before is not None:
        if (before.reason, before.is_silent) == (reason, is_silent):
            return None
        freeze_store.end_freeze(work.connection, before.freeze_id, now=now)
    freeze = ActiveFreeze(new_id(), reason, is_silent, now)
    freeze_store.insert_freeze(work.connection, shop_id, seller_id, freeze)
    if not is_silent:
        work.emit(
            derive_id("seller_frozen", freeze.freeze_id),
            shop_id,
            SellerFrozen(seller_id=seller_id, reason=reason),
        )
    return freeze


def unfreeze_seller(work: UnitOfWork, shop_id: ShopId, seller_id: SellerId) -> ActiveFreeze | None:
    """
    End a seller's freeze and resume the waiting payouts; return None if the seller is not frozen.

    Every transaction that saw the freeze commits before the lock is granted, so all waiting withdrawals are
    found. Only the freeze's row is locked here: workers wait for this lock while holding their row locks.
    """
    lock_pauses(work.connection)
    freeze = freeze_store.find_freeze(work.connection, shop_id, seller_id)
    if freeze is None:
        return None
    freeze_store.end_freeze(work.connection, freeze.freeze_id, now=read_now(work.connection))
    pending = [
        withdrawal.payout_id for withdrawal in freeze_store.find_pending(work.connection, shop_id, seller_id)
    ]
    unsent = freeze_store.find_unsent(work.connection, shop_id, seller_id)
    work.command_for_each(PAYOUT_BANK, pending, lambda ids: ResumeWithdrawal(payout_ids=ids))
    work.command_for_each(PAYOUT_BANK, unsent, lambda ids: SubmitTransfer(payout_ids=ids))
    if not freeze.is_silent:
        work.emit(
            derive_id("seller_unfrozen", freeze.freeze_id),
            shop_id,
            SellerUnfrozen(seller_id=seller_id, reason=freeze.reason),
        )
    return freeze
