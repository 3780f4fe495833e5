"""Operator actions: pause and resume the submission of payouts and refunds to the bank."""

from typing import Annotated, Final

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.actions.stop_store import PauseKind
from accounting.actions.stops import EVERY_SHOP, EndsStop, Stop
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.payouts.actions import PAYOUTS_RESUMED
from holdfast.office.payouts.records import read_payout_pause
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import ALL_SHOPS, ShopId
from workers.messages import CheckRefund, CheckTransfer, SubmitRefund, SubmitTransfer
from workers.payout.gate.reports import describe_leaving, with_stop_report
from workers.payout.gate.store import find_open_transfers
from workers.payout.pauses import store
from workers.payout.refunds import store as refund_store
from workers.payout.transfers import store as transfer_store

# The subject in the action log of the pause for a shortfall.
_SHORTFALL: Final = "all shops (shortfall)"


class PausePayouts(Command):
    """
    Stop sending payouts and refunds to the bank, for one shop or for all.

    The command lists the transfers that it stopped, and those that the bank may already have.
    Withdrawal requests are still accepted, and wait. Transfers already sent are still tracked and
    booked.
    """

    policy = Policy("payouts pause", Approval.STOP)
    example = "--shop acme --why 'ticket 4711'"
    form = Form(
        "Pause payouts",
        "No new transfer is sent to the bank until payouts are resumed. Withdrawals are still accepted."
        " Without a shop, it applies to all shops.",
        name="pause",
        page="/bank",
    )

    shop: fields.OptionalShopOption = None
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        if self.shop is not None:
            context.require_shop(self.shop)
        store.lock_pauses(context.connection)
        is_new = store.pause_payouts(context.connection, self.shop, by=context.operator, why=self.why)
        result = Result(
            {"shop": self.shop, "was_paused": not is_new},
            f"payouts of {self.shop or EVERY_SHOP} are paused"
            + ("" if is_new else " already; your reason is added"),
        )
        return with_stop_report(
            context.connection, result, find_open_transfers(context.connection, self.shop)
        )


class ResumePayouts(EndsStop):
    """
    Resume submitting payouts and refunds to the bank, starting with those that waited.

    Without --shop, this lifts the global pause; shops that were paused individually stay paused. The pause
    for a shortfall ends only with --shortfall, and a stop after a data loss only with `recover resume`.
    """

    policy = Policy("payouts resume", Approval.TWO)
    example = "--shop acme --why 'ticket 4711'"
    button = "resume payouts"
    review = Review(records=[read_payout_pause])
    # Payouts keep arriving during a pause.
    may_change = frozenset(
        {"ready_transfers", "unknown_transfers", "ready_refunds", "unknown_refunds", "leaving"}
    )
    form = Form(
        "Resume payouts", name="resume", labels={"shortfall": "End the pause for a shortfall"}, page="/bank"
    )

    shop: fields.OptionalShopOption = None
    shortfall: Annotated[
        bool, Option(help="End the pause for missing money instead of any other. Pay that money in first.")
    ] = False
    why: fields.RequiredReasonOption

    @property
    def stop(self) -> Stop:
        pauses = {
            (PauseKind.PAYOUTS, self.shop or ALL_SHOPS),
            (PauseKind.PAYOUTS, ALL_SHOPS),
            (PauseKind.SHORTFALL, ALL_SHOPS),
        }
        subject = _SHORTFALL if self.shortfall else self.shop or EVERY_SHOP
        return Stop(subject, {PAYOUTS_RESUMED: "resumed payouts"}, pauses)

    def check(self) -> None:
        if self.shortfall and self.shop is not None:
            raise BadUsage("a shortfall pauses all shops: give --shortfall without --shop")

    def execute(self, context: Context) -> Result:
        work = context.work
        whose = self.shop or EVERY_SHOP
        if self.shop is not None:
            context.require_shop(self.shop)
        if self.shop is None and not self.shortfall and store.has_payment_to_another_account(work.connection):
            raise CommandFailed(
                "payouts cannot resume: a lost payment went to another account than the transfer with its id;"
                " see `holdfast recover report`"
            )
        was_paused = store.delete_pause(work.connection, self.shop, is_shortfall=self.shortfall)
        remaining = describe_remaining_stops(work.connection)
        for_what = " for a shortfall" if self.shortfall else ""
        if not was_paused:
            return Result(
                {"shop": self.shop, "was_paused": False, "submitted": 0},
                [f"payouts of {whose} were not paused{for_what}; nothing is changed", *remaining],
            )
        counts = submit_waiting(work, self.shop)
        leaving = describe_leaving(find_open_transfers(work.connection, self.shop))
        context.record(
            PAYOUTS_RESUMED,
            self.stop.subject,
            counts | ({"leaving": "; ".join(leaving)} if leaving else {}),
        )
        return Result(
            {"shop": self.shop, "was_paused": True, "submitted": sum(counts.values())},
            [f"payouts of {whose} are resumed", *(f"leaving: {line}" for line in leaving), *remaining],
        )


def describe_remaining_stops(connection: Connection) -> list[str]:
    """Return a line for each stop that still holds all payouts, for a command that has lifted another."""
    stops = [str(stop) for stop in store.find_data_loss_stops(connection)]
    stops += [
        f"{pause.paused_by} paused them ({pause.reason}): run `{pause.resume_command}`"
        for pause in store.find_pauses(connection)
        if pause.shop is None
    ]
    return [f"all payouts are still stopped, because {stop}" for stop in stops]


def submit_waiting(work: UnitOfWork, shop_id: ShopId | None) -> dict[str, int]:
    """
    Enqueue the waiting transfers of one shop or all; return the count of each kind.

    Transfers that were never sent are submitted; for those in doubt, the bank is queried first. A shop whose
    payouts are still stopped is skipped.
    """
    connection = work.connection
    now = work.now
    waiting = {
        "ready_transfers": transfer_store.touch_waiting(connection, shop_id, in_doubt=False, now=now),
        "unknown_transfers": transfer_store.touch_waiting(connection, shop_id, in_doubt=True, now=now),
        "ready_refunds": refund_store.touch_waiting(connection, shop_id, in_doubt=False, now=now),
        "unknown_refunds": refund_store.touch_waiting(connection, shop_id, in_doubt=True, now=now),
    }
    work.command_for_each(PAYOUT_BANK, waiting["ready_transfers"], lambda ids: SubmitTransfer(payout_ids=ids))
    work.command_for_each(
        PAYOUT_BANK, waiting["unknown_transfers"], lambda ids: CheckTransfer(payout_ids=ids)
    )
    work.command_for_each(PAYOUT_BANK, waiting["ready_refunds"], lambda ids: SubmitRefund(refund_keys=ids))
    work.command_for_each(PAYOUT_BANK, waiting["unknown_refunds"], lambda ids: CheckRefund(refund_keys=ids))
    return {what: len(ids) for what, ids in waiting.items()}
