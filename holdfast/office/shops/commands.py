"""Operator commands that change a shop's state: suspend, resume and close."""

from typing import Final

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result, Table
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.amounts import money
from accounting.errors import unknown
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.actions import SHOP_CLOSED, SHOP_RESUMED, SHOP_SUSPENDED
from holdfast.office.shops.records import read_what_remains
from holdfast.office.shops.remaining_store import RemainingBalance, find_remaining
from ledger.ids import ShopId, new_id
from schemas.outgoing import ShopClosing
from workers.escrow.interruptions.reminders import remind_of_pause
from workers.escrow.interruptions.store import pause_releases
from workers.shops import store

_CAN_REFUND: Final = "the shop can refund its buyers"


class SuspendShop(Command):
    """
    Suspend a shop: reject its orders, withdrawals, resolutions and refunds until `shop resume`.

    The shop can still open disputes and send queries. Its card notices freeze money, and do the rest once it
    is resumed. Its releases are paused too, or sellers would get what it tries to refund. Only `releases
    resume` ends that pause.
    """

    policy = Policy("shop suspend", Approval.STOP)
    example = "acme --why 'ticket 4711'"
    form = Form(
        "Suspend a shop",
        "Its orders, withdrawals, resolutions and refunds are rejected until it is resumed. Its releases are"
        " paused too, and must be resumed separately.",
    )

    shop: fields.ShopArgument
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        is_new = store.suspend_shop(context.connection, self.shop, by=context.operator, why=self.why)
        pause_releases(context.connection, self.shop, by=context.operator, why=f"suspended: {self.why}")
        return Result(
            {"shop": self.shop, "state": "suspended", "releases_paused": True},
            [
                f"shop {self.shop} is suspended" + ("" if is_new else " already"),
                *remind_of_pause(context.connection, self.shop, until=_CAN_REFUND),
            ],
        )


class _EndsSuspension(EndsStop):
    """Resuming a shop ends its suspension, and so does closing it."""

    shop: fields.ShopArgument

    @property
    def stop(self) -> Stop:
        actions = {
            SHOP_SUSPENDED: "suspended the shop",
            SHOP_RESUMED: "resumed the shop",
            SHOP_CLOSED: "closed the shop",
        }
        return Stop(self.shop, actions)


class ResumeShop(_EndsSuspension):
    """Lift a shop's suspension, so that its events are accepted again. Its releases stay paused."""

    policy = Policy("shop resume", Approval.ONE, area=Area.SETTINGS)
    example = "acme --why 'ticket 4711'"
    review = Review(records=[read_shop])
    form = Form("Resume a shop", "Its releases stay paused until they are resumed too.")

    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        before = store.change_state(context.connection, self.shop, "active")
        if before is None:
            raise unknown("shop", self.shop)
        if before != "active":
            context.record(SHOP_RESUMED, self.shop)
        reminder = remind_of_pause(context.connection, self.shop, until=_CAN_REFUND)
        return Result(
            {"shop": self.shop, "state": "active", "releases_paused": bool(reminder)},
            [f"shop {self.shop} is active" + (" already" if before == "active" else ""), *reminder],
        )


class CloseShop(_EndsSuspension):
    """
    Close a shop to new orders; withdrawals, disputes and refunds continue.

    `holdfast shop remaining` shows the money that is still to be paid out.
    """

    policy = Policy("shop close", Approval.TWO, "closing a shop", area=Area.SETTINGS)
    example = "acme --why 'ticket 4711'"
    button = "close the shop"
    review = Review(records=[read_shop, read_what_remains])
    form = Form("Close a shop")

    def execute(self, context: Context) -> Result:
        work = context.work
        shop = self.shop
        before = store.change_state(work.connection, shop, "closing")
        if before is None:
            raise unknown("shop", shop)
        if before != "closing":
            work.emit(new_id(), shop, ShopClosing(shop_id=shop))
            context.record(SHOP_CLOSED, shop, {"before": before})
        remaining = find_remaining(work.connection, shop)
        outcome = " already" if before == "closing" else ": new orders are rejected"
        return Result(
            {"shop": shop, "state": "closing", "rest": remaining},
            [
                f"shop {shop} is closing{outcome}",
                describe_remaining(shop, remaining),
                *remind_of_pause(work.connection, shop, until=_CAN_REFUND),
            ],
        )


def describe_remaining(shop: ShopId, remaining: list[RemainingBalance]) -> str | Table:
    """Format the money that a shop and its sellers still have as a table, or report that there is none."""
    if not remaining:
        return f"shop {shop} has no money remaining"
    return Table(
        ("owner", "what", "amount#"),
        [
            (
                row["seller"] or ("card buyers" if row["what"] == "surplus" else "the shop"),
                row["what"],
                money(row["amount"], row["currency"]),
            )
            for row in remaining
        ],
    )
