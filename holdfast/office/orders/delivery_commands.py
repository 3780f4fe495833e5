"""The operator action that records deliveries which a shop does not report."""

from collections import Counter
from collections.abc import Sequence
from typing import Annotated, Final

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING, Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.orders.actions import DELIVERY_RECORDED
from holdfast.office.orders.delivery_store import UndeliveredShare, find_undelivered_shares
from holdfast.office.orders.forms import order_page
from ledger.ids import OrderId, key_id
from ledger.states import HoldState
from workers.escrow.disputes import store
from workers.escrow.disputes.order_updates import book_deliveries

# As many as fit into a stored request.
MAX_ORDERS: Final = 500
_SHOWN: Final = 20


class RecordDeliveries(Command):
    """
    Record that orders were delivered, on behalf of a shop that does not report it.

    A full protection period starts at the approval, and the shop gets hold.scheduled. The shop may be closed
    or suspended. A delivery cannot be undone. Shares that await no delivery are left alone.

    One proposal takes up to 500 orders, and records nothing if one is unknown or has no share of --seller. A
    disputed share stays frozen. If the shop reports the delivery later, the date stays. A hold from before
    0.13 that was never postponed can only be released earlier. `holdfast trace` shows both operators and the
    reason, and the audit accepts the action in place of the shop's event.
    """

    policy = Policy("order record-delivery", Approval.TWO, "deciding on behalf of a shop")
    example = "acme --order o-1 --order o-2 --why 'carrier confirms, ticket 4711'"
    button = "record the deliveries"
    # The shop may report some of these deliveries meanwhile.
    may_change = frozenset({"sellers", WARNING})
    form = Form(
        "Record deliveries",
        "Record that the buyers have their goods, if the shop does not report it. A full protection period"
        " starts at the approval, and the sellers are paid after it. A delivery cannot be undone.",
        labels={"order": "Orders"},
        page=order_page,
    )

    shop: fields.ShopArgument
    order: Annotated[
        tuple[fields.Order, ...],
        Option(help="A delivered order; give the option once for each order."),
    ]
    seller: Annotated[
        fields.Seller | None, Option(help="Only this seller's goods have arrived, and not all of each order.")
    ] = None
    why: fields.RequiredWhyOption

    def check(self) -> None:
        if not 1 <= len(self.order) <= MAX_ORDERS:
            raise BadUsage(f"give --order for 1 to {MAX_ORDERS} orders, and make another proposal for more")

    def facts(self, connection: Connection) -> Facts:
        shares = self._find_shares(connection)
        totals: Counter[str] = Counter()
        for share in shares:
            totals[share.currency] += share.amount_minor
        facts = [("Shares that await a delivery", f"{len(shares):,}")]
        facts += [("Held for them", money(minor, currency)) for currency, minor in sorted(totals.items())]
        facts += [
            (f"Order {share.order_id}", f"{money(share.amount_minor, share.currency)} for {share.seller_id}")
            for share in shares[:_SHOWN]
        ]
        if disputed := sorted({share.order_id for share in shares if share.state == HoldState.FROZEN}):
            facts.append((WARNING, f"A dispute is open on {_name_orders(disputed)}."))
        return facts

    def execute(self, context: Context) -> Result:
        work = context.work
        context.require_shop(self.shop)
        self._lock_orders(work.connection)
        shares_of: dict[OrderId, list[UndeliveredShare]] = {}
        for share in self._find_shares(work.connection):
            shares_of.setdefault(share.order_id, []).append(share)
        recorded = []
        for order_id, shares in shares_of.items():
            release_times = book_deliveries(
                work,
                (self.shop, order_id),
                {share.hold_id: share.seller_id for share in shares},
                event_id=key_id("delivery_recorded", self.shop, order_id).hex,
            )
            recorded += [
                {"order": order_id, "seller": share.seller_id, "release_at": release_times[share.hold_id]}
                for share in shares
            ]
        context.record_each(
            DELIVERY_RECORDED,
            [
                (f"{self.shop}/{order_id}", {"sellers": [share.seller_id for share in shares]})
                for order_id, shares in shares_of.items()
            ],
        )
        skipped = sorted(set(self.order) - shares_of.keys())
        return Result(
            {"shop": self.shop, "deliveries": recorded, "skipped": skipped},
            f"the delivery of {len(shares_of):,} order(s) of shop {self.shop} is recorded",
            warning=f"no share awaits a delivery in {_name_orders(skipped)}" if skipped else None,
        )

    def _find_shares(self, connection: Connection) -> list[UndeliveredShare]:
        shares = find_undelivered_shares(connection, self.shop, self.order)
        return [share for share in shares if self.seller in {None, share.seller_id}]

    def _lock_orders(self, connection: Connection) -> None:
        """Lock the orders and their holds. One mistyped id refuses them all."""
        orders = store.lock_orders(connection, [(self.shop, order_id) for order_id in self.order])
        if unknown := sorted(set(self.order) - {order_id for _, order_id in orders}):
            raise CommandFailed(
                f"nothing was recorded, because shop {self.shop} has no {_name_orders(unknown)}"
            )
        holds = store.lock_holds_of(connection, [order.payment_id for order in orders.values()])
        for order in orders.values():
            sellers = {hold.seller_id for hold in holds[order.payment_id].values()}
            if not sellers:
                raise CommandFailed(
                    f"order {order.order_id} is not held yet: wait for the escrow worker, then try again"
                )
            if self.seller is not None and self.seller not in sellers:
                raise CommandFailed(f"--seller: {self.seller} is not a seller of order {order.order_id}")


def _name_orders(order_ids: Sequence[str]) -> str:
    more = f" and {len(order_ids) - _SHOWN:,} more" if len(order_ids) > _SHOWN else ""
    return f"order {', '.join(order_ids[:_SHOWN])}{more}"
