"""Operator actions for a shop: import a refund lost in a restore, or decide on a shop's behalf."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Annotated
from uuid import UUID

from pydantic import ValidationError
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import AMOUNT_HELP, Amount, money
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.postgres.deployment import Gate
from ledger.ids import OrderId, SellerId, ShopId, key_id, order_closed_id
from schemas.disputes import DisputeResolved, RefundPart, RefundRequested
from schemas.envelope import Envelope
from schemas.fields import format_rfc3339
from schemas.order_updates import OrderCancelled
from schemas.outgoing import OUTGOING, CancellationRejected, DisputeRejected, RefundRejected
from workers.escrow.disputes import store
from workers.escrow.disputes.handlers import receive_round
from workers.escrow.disputes.refunds import refund_key_of
from workers.escrow.disputes.working_set import NotHeldYet
from workers.escrow.holds.missing_deliveries import warn_of_missing_delivery
from workers.payment.orders.store import find_order_currency
from workers.payout.refunds.store import mark_imported
from workers.shops.store import find_state

FeesOption = Annotated[
    fields.Fees | None,
    Option(
        "--fee",
        metavar="SELLER=AMOUNT",
        help="The commission returned with a seller's --part; repeatable, default: in proportion.",
    ),
]


def read_fees(fees: Mapping[SellerId, Amount] | None, currency: str) -> dict[SellerId, int]:
    return {seller: amount.minor_in(currency) for seller, amount in (fees or {}).items()}


def describe_parts(parts: Mapping[SellerId, int], fees: Mapping[SellerId, int]) -> dict[str, object]:
    """Return a refund's amounts as the details of an operator action."""
    return {"parts": parts, "named_fees": fees} if fees else {"parts": parts}


@dataclass(frozen=True, slots=True)
class LostRefund:
    """A refund lost in a restore, as the operator and the bank report it; minor units, by seller."""

    shop_id: ShopId
    refund_id: str
    order_id: OrderId
    parts: dict[SellerId, int]
    amount_minor: int
    currency: str
    fees: dict[SellerId, int] = field(default_factory=dict)

    @property
    def refund_key(self) -> UUID:
        return refund_key_of(self.shop_id, "refund", self.refund_id)


def adopt_refund(work: UnitOfWork, lost: LostRefund) -> bool:
    """
    Import a refund that the bank has, as if the shop had requested it again. Return False if it exists.

    The amount comes from money that is still held, or refundable after its release. The bank is queried for
    the status; nothing is sent.

    Raises:
        CommandFailed: the order is unknown, or no longer holds the money.
    """
    if sum(lost.parts.values()) != lost.amount_minor:
        raise CommandFailed(
            f"the sellers' parts add up to {money(sum(lost.parts.values()), lost.currency)}; the bank has"
            f" {money(lost.amount_minor, lost.currency)}"
        )
    known = store.find_refund_outcome(work.connection, lost.refund_key, lock=True)
    if known is not None and known.state != "rejected":
        return False
    if known is not None:
        raise CommandFailed(
            f"refund {lost.refund_id} was already rejected in this database, and a rejection is final"
        )
    try:
        receive_round(work, [_as_asked(lost)], is_import=True)
    except NotHeldYet:
        raise CommandFailed(
            f"order {lost.order_id} is not held yet: wait for the escrow worker to hold it, then try again"
        ) from None
    refund = store.find_refund_outcome(work.connection, lost.refund_key)
    if refund is None:
        raise CommandFailed(_describe_rejection(work))
    if refund.state == "rejected":
        raise CommandFailed(
            f"order {lost.order_id} is unknown or no longer holds that amount: {refund.reason}"
        )
    if refund.currency != lost.currency:
        raise CommandFailed(f"order {lost.order_id} is in {refund.currency}; the bank has {lost.currency}")
    mark_imported(work.connection, lost.refund_key)
    return True


class _DecisionForShop(Command):
    """Books the event that a shop would have sent, under the same rules. A repeat moves no money."""

    shop: fields.ShopArgument

    def _read_parts(
        self, connection: Connection, order: OrderId, parts: Mapping[SellerId, Amount]
    ) -> tuple[dict[SellerId, int], str]:
        """Return the sellers' amounts in minor units of the order's currency, and that currency."""
        currency = find_order_currency(connection, self.shop, order)
        if currency is None:
            raise CommandFailed(f"shop {self.shop} has no order {order}")
        return {seller: amount.minor_in(currency) for seller, amount in parts.items()}, currency

    def _send(
        self, work: UnitOfWork, key: UUID, data: RefundRequested | DisputeResolved | OrderCancelled
    ) -> None:
        try:
            receive_round(work, [_as_event(self.shop, key, data)], by_operators=True)
        except NotHeldYet:
            raise CommandFailed(
                "the order is not held yet: wait for the escrow worker to hold it, then try again"
            ) from None

    def _book(self, work: UnitOfWork, key: UUID, data: RefundRequested | DisputeResolved) -> None:
        self._send(work, key, data)
        if isinstance(data, DisputeResolved):
            is_booked = store.is_resolved_as(work.connection, self.shop, data.dispute_id, data.content_hash())
        else:
            is_booked = store.is_refunded_as(work.connection, self.shop, data.refund_id, data.content_hash())
        if not is_booked:
            raise CommandFailed(_describe_rejection(work))


class ResolveDispute(_DecisionForShop):
    """
    Decide a dispute on the shop's behalf, if it is overdue or the shop is closed. Needs two operators.

    The amounts in --part are refunded to the buyer, and the sellers keep the rest. A dispute is overdue after
    HOLDFAST_DISPUTE_ALARM_SECONDS (30 days by default).
    """

    policy = Policy("dispute resolve", Approval.TWO, "deciding on behalf of a shop")
    example = "acme x-1 --part 's-1=10.50 EUR' --why 'ticket 4711'"
    button = "resolve the dispute"
    form = Form(
        "Resolve a dispute",
        "Decide an overdue dispute on the shop's behalf. The buyer gets the refunds, and the sellers keep"
        " the rest. Leave them empty to refund nothing.",
        omit=("fees",),
    )

    dispute: Annotated[fields.ExternalId, Argument("DISPUTE", "The dispute's id.")]
    parts: Annotated[
        fields.Parts | None,
        Option(
            "--part",
            metavar="SELLER=AMOUNT",
            help=f"Refund to the buyer from a seller's share; repeatable, default: no refund. {AMOUNT_HELP}",
        ),
    ] = None
    fees: FeesOption = None

    def find_currency(self, connection: Connection) -> str | None:
        opened = store.find_opening(connection, self.shop, self.dispute)
        return None if opened is None else find_order_currency(connection, self.shop, opened.order_id)

    def execute(self, context: Context) -> Result:
        work = context.work
        shop = self.shop
        dispute = self.dispute
        context.require_shop(shop)
        opened = store.find_opening(work.connection, shop, dispute)
        if opened is None:
            raise CommandFailed(f"shop {shop} has no dispute {dispute}")
        parts, currency = self._read_parts(work.connection, opened.order_id, self.parts or {})
        fees = read_fees(self.fees, currency)
        with valid_event():
            data = DisputeResolved(dispute_id=dispute, refunds=_as_refunds(parts, fees))
        overdue_at = opened.opened_at + timedelta(seconds=context.settings.dispute_alarm_seconds)
        if find_state(work.connection, shop) != "closing" and work.certain_now <= overdue_at:
            raise CommandFailed(
                f"only shop {shop} may resolve dispute {dispute} until it is overdue, at"
                f" {format_rfc3339(overdue_at)}; if the shop is no longer operating, run `holdfast shop"
                " close` first"
            )
        key = refund_key_of(shop, "dispute", dispute)
        self._book(work, key, data)
        details = {"refund_key": key if parts else None, **describe_parts(parts, fees), "currency": currency}
        context.record("dispute_resolved", f"{shop}/{dispute}", details)
        refunded = money(sum(parts.values()), currency)
        disputed_ids = store.find_disputed_holds(work.connection, key_id("dispute", shop, dispute))
        return Result(
            {"shop": shop, "dispute": dispute, "state": "resolved"},
            f"dispute {dispute} of shop {shop} is resolved; the buyer gets {refunded} back",
            warning=warn_of_missing_delivery(work.connection, disputed_ids),
        )


class RequestRefund(_DecisionForShop):
    """Refund a buyer from money in escrow, on behalf of a shop that is closed. Needs two operators."""

    policy = Policy("refund request", Approval.TWO, "deciding on behalf of a shop")
    example = "acme r-1 --order o-1 --part 's-1=10.50 EUR' --why 'ticket 4711'"
    button = "refund the buyer"

    refund: Annotated[
        fields.ExternalId, Argument("REFUND", "Your id for the refund, which is also its idempotency key.")
    ]
    order: Annotated[fields.Order, Option(help="The order's id.")]
    parts: Annotated[
        fields.Parts,
        Option("--part", metavar="SELLER=AMOUNT", help=f"One seller's share; repeatable. {AMOUNT_HELP}"),
    ]
    fees: FeesOption = None

    def find_currency(self, connection: Connection) -> str | None:
        return find_order_currency(connection, self.shop, self.order)

    def execute(self, context: Context) -> Result:
        work = context.work
        shop = self.shop
        refund = self.refund
        context.require_shop(shop)
        parts, currency = self._read_parts(work.connection, self.order, self.parts)
        fees = read_fees(self.fees, currency)
        with valid_event():
            data = RefundRequested(refund_id=refund, order_id=self.order, refunds=_as_refunds(parts, fees))
        state = find_state(work.connection, shop)
        if state != "closing":
            raise CommandFailed(
                f"shop {shop} is {state}: operators may act only for a closing shop; run"
                " `holdfast shop close` first"
            )
        key = refund_key_of(shop, "refund", refund)
        self._book(work, key, data)
        details = {"refund_key": key, **describe_parts(parts, fees), "currency": currency}
        context.record("refund_requested", f"{shop}/{refund}", details)
        refunded = money(sum(parts.values()), currency)
        return Result(
            {"shop": shop, "refund": refund, "order": self.order},
            f"refund {refund} of shop {shop} is requested: {refunded}; `holdfast refund list` shows its"
            " status",
        )


class CancelOrder(_DecisionForShop):
    """
    Cancel an order that was never paid, or whose whole payment was reversed. Needs two operators.

    Its open holds, disputes and unpaid refunds end, and the shop gets order.closed. Holds that are already
    released stay as they are. A payment that arrives later stays in suspense.
    """

    policy = Policy("order cancel", Approval.TWO, "deciding on behalf of a shop")
    example = "acme o-1 --why 'ticket 4711'"
    button = "cancel the order"

    order: Annotated[fields.Order, Argument("ORDER", "The order's id.")]
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        work = context.work
        shop = self.shop
        order = self.order
        context.require_shop(shop)
        context.require_finalized(Gate.PROMISES, "expect each cancellation to come from its shop")
        self._send(work, order_closed_id(shop, order), OrderCancelled(order_id=order))
        if any(event.type == CancellationRejected.TYPE for event in work.events):
            raise CommandFailed(f"cannot cancel order {order}: {_describe_rejection(work)}")
        context.record("order_cancelled", f"{shop}/{order}")
        return Result(
            {"shop": shop, "order": order, "state": "cancelled"}, f"order {order} of shop {shop} is cancelled"
        )


@contextmanager
def valid_event() -> Iterator[None]:
    """Turn a schema validation error in the block into `BadUsage`, naming the first invalid field."""
    try:
        yield
    except ValidationError as error:
        first = error.errors(include_input=False, include_url=False, include_context=False)[0]
        raise BadUsage(f"{'.'.join(map(str, first['loc']))}: {first['msg']}") from None


def _as_refunds(parts: Mapping[SellerId, int], fees: Mapping[SellerId, int]) -> tuple[RefundPart, ...]:
    if strangers := sorted(fees.keys() - parts.keys()):
        raise BadUsage(f"--fee: seller {strangers[0]} has no --part")
    return tuple(
        RefundPart(seller_id=seller, amount=amount_minor, **({"fee": fees[seller]} if seller in fees else {}))
        for seller, amount_minor in parts.items()
    )


def _describe_rejection(work: UnitOfWork) -> str:
    """Return the reason and detail of the rejection event that this unit of work would emit."""
    for event in work.events:
        answer = OUTGOING[event.type].model_validate_json(event.data)
        if isinstance(answer, RefundRejected | DisputeRejected | CancellationRejected):
            return f"{answer.reason}: {answer.detail}"
    return "the request conflicts with an earlier decision"


def _as_asked(lost: LostRefund) -> InboundEvent:
    """
    Build the `refund.requested` event for a refund lost in a restore.

    It bypasses the inbox, so the shop can still resend the original event.
    """
    with valid_event():
        refunds = _as_refunds(lost.parts, lost.fees)
        data = RefundRequested(refund_id=lost.refund_id, order_id=lost.order_id, refunds=refunds)
    return _as_event(lost.shop_id, lost.refund_key, data)


def _as_event(
    shop_id: ShopId, key: UUID, data: RefundRequested | DisputeResolved | OrderCancelled
) -> InboundEvent:
    envelope = Envelope(key.hex, f"/shops/{shop_id}", data.TYPE, None)
    return InboundEvent(
        sender_id=shop_id, sender_active=True, envelope=envelope, data=data, content_hash=data.content_hash()
    )
