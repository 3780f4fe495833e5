"""Operator actions: pause and resume releases."""

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result, moment
from accounting.actions.review import Review
from accounting.actions.stop_store import PauseKind
from accounting.actions.stops import EVERY_SHOP, EndsStop, Stop
from holdfast.office.orders.actions import RELEASES_RESUMED
from holdfast.office.orders.records import read_release_pause
from ledger.ids import ALL_SHOPS
from workers.escrow.holds.resume import wake_paused
from workers.escrow.interruptions import store


class PauseReleases(Command):
    """
    Stop releasing holds while a shop cannot send disputes, for one shop or for all.

    Use it for what Holdfast cannot see: the shop's own outage, an expired key, a failed proxy or a stopped
    `api`. Orders, disputes, refunds and payouts continue.
    """

    policy = Policy("releases pause", Approval.STOP)
    example = "--shop acme --why 'ticket 4711'"
    form = Form(
        "Pause releases",
        "No hold is released until releases are resumed. Use it while a shop cannot send disputes."
        " Without a shop, it applies to all shops.",
        page="/shops",
    )

    shop: fields.OptionalShopOption = None
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        if self.shop is not None:
            context.require_shop(self.shop)
        is_new = store.pause_releases(context.connection, self.shop, by=context.operator, why=self.why)
        return Result(
            {"shop": self.shop, "was_paused": not is_new},
            f"releases of {self.shop or EVERY_SHOP} are paused"
            + ("" if is_new else " already; your reason is added"),
        )


class ResumeReleases(EndsStop):
    """
    Resume releases, after a wait in which the shop's delayed disputes can arrive.

    The wait is as long as the pause: at least a minute, and at most one protection day. Without --shop, this
    lifts the global pause; shops that were paused individually stay paused.
    """

    policy = Policy("releases resume", Approval.TWO)
    example = "--shop acme --why 'ticket 4711'"
    button = "resume releases"
    review = Review(records=[read_release_pause])
    may_change = frozenset({"due_holds"})
    form = Form(
        "Resume releases",
        "Releases wait as long again as the pause lasted, but at most one protection day.",
        page="/shops",
    )

    shop: fields.OptionalShopOption = None
    why: fields.RequiredWhyOption

    @property
    def stop(self) -> Stop:
        pauses = {(PauseKind.RELEASES, self.shop or ALL_SHOPS), (PauseKind.RELEASES, ALL_SHOPS)}
        return Stop(self.shop or EVERY_SHOP, {RELEASES_RESUMED: "resumed releases"}, pauses)

    def execute(self, context: Context) -> Result:
        work = context.work
        whose = self.shop or EVERY_SHOP
        if self.shop is not None:
            context.require_shop(self.shop)
        waits_until = store.end_pause(work.connection, self.shop, now=work.now)
        if waits_until is None:
            return Result(
                {"shop": self.shop, "was_paused": False, "waits_until": None, "due_holds": 0},
                f"releases of {whose} were not paused; nothing is changed",
            )
        due_holds = wake_paused(work, self.shop, at=waits_until)
        context.record(RELEASES_RESUMED, whose, {"due_holds": due_holds})
        return Result(
            {"shop": self.shop, "was_paused": True, "waits_until": waits_until, "due_holds": due_holds},
            f"the pause of {whose} is over: releases wait until {moment(waits_until)} UTC",
        )
