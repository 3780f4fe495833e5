"""The operator action that ends postponements, which a stolen shop key could use to lock sellers' money."""

from typing import Annotated, Final

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING, Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.orders.actions import POSTPONEMENT_ENDED
from ledger.ids import postponement_ended_id
from schemas.fields import format_rfc3339
from schemas.outgoing import PostponementEnded
from workers.escrow.holds.resume import set_timers
from workers.escrow.holds.store import write_deadlines
from workers.escrow.postponements import store

MAX_ORDERS: Final = 10_000
_SHOWN: Final = 20


class EndPostponement(Command):
    """
    End the postponed delivery of one order, or of all that were postponed since a time.

    The delivery's deadline is then now, or after the shop's --delivery-days if that is later. The shop gets
    postponement.ended, and can postpone again unless its --postpone-days are 0.
    """

    policy = Policy("order end-postponement", Approval.TWO, "ending a postponement")
    example = "acme --order o-1 --why 'ticket 4711'"
    button = "end the postponement"
    # It ends no postponement that began after the proposal.
    may_change = frozenset({"orders", WARNING})

    shop: fields.ShopArgument
    order: Annotated[fields.Order | None, Option(help="The order's id.")] = None
    since: Annotated[
        fields.Instant | None,
        Option(
            metavar="TIME",
            help=f"Instead of --order: all orders last postponed since this time, {MAX_ORDERS:,} in one run.",
        ),
    ] = None
    why: fields.RequiredWhyOption

    def facts(self, connection: Connection) -> Facts:
        found = store.find_postponed(
            connection, self.shop, order_id=self.order, since=self.since, limit=_SHOWN
        )
        return [
            ("Postponed orders", f"{found[0].among if found else 0:,}"),
            *((f"Order {order.order_id}", f"to {format_rfc3339(order.deliver_by)}") for order in found),
        ]

    def execute(self, context: Context) -> Result:
        if (self.order is None) == (self.since is None):
            raise BadUsage("give either --order or --since")
        work = context.work
        request = context.session.request
        context.require_shop(self.shop)
        # The approver has not seen the postponements that came after the proposal.
        until = request.proposed_at if request and self.since else None
        found = store.find_postponed(
            work.connection, self.shop, order_id=self.order, since=self.since, until=until, limit=MAX_ORDERS
        )
        orders = store.lock_running(work.connection, (id_ for order in found for id_ in order.hold_ids))
        if not orders:
            what = f"order {self.order}" if self.order else "an order that was postponed since then"
            raise CommandFailed(f"shop {self.shop} has no running postponement of {what}")
        event_ids = {order: postponement_ended_id(self.shop, order, work.now) for order in orders}
        ended_by = {hold_id: event_ids[order] for order, hold_ids in orders.items() for hold_id in hold_ids}
        write_deadlines(work.connection, ended_by, None)
        holds = store.describe_holds(work.connection, list(ended_by))
        set_timers(work, {hold_id: hold.release_at for hold_id, hold in holds.items()})
        for order, hold_ids in orders.items():
            ended = PostponementEnded(order_id=order, holds=tuple(holds[hold_id] for hold_id in hold_ids))
            work.emit(event_ids[order], self.shop, ended)
        details = {"order": self.order, "since": self.since, "orders": len(orders)}
        context.record(POSTPONEMENT_ENDED, self.shop, details)
        remaining_orders = found[0].among - len(found)
        return Result(
            {"shop": self.shop, "orders": sorted(orders)},
            f"the postponement of {f'order {self.order}' if self.order else f'{len(orders):,} order(s)'} of"
            f" shop {self.shop} has ended",
            warning=f"{remaining_orders:,} more are left: run it again" if remaining_orders else None,
        )
