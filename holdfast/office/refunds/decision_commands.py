"""Operator actions for a shop: import a refund lost in a restore, or decide on a shop's behalf."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import AMOUNT_HELP, Amount, money
from accounting.cards.order_store import find_orders
from accounting.errors import BadUsage, CommandFailed, NotYet
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.orders.forms import order_page
from holdfast.office.orders.shop_decisions import (
    DecisionForShop,
    as_event,
    describe_rejection,
    lock_shares,
    valid_event,
)
from holdfast.office.refunds import decision_store as operator_store
from holdfast.office.refunds.actions import DISPUTE_RESOLVED, REFUND_REQUESTED
from holdfast.office.refunds.decision_limit import count_decision, describe_excess
from holdfast.office.refunds.forms import disputes_page, read_dispute, read_refundable_order
from infra.messaging.ingress import InboundEvent
from infra.postgres.deployment import Gate
from ledger.cards.cases import Case
from ledger.cards.notices import decide_cases
from ledger.ids import OrderId, SellerId, ShopId, key_id
from ledger.states import HoldState
from schemas.disputes import DisputeResolved, RefundPart, RefundRequested
from workers.escrow.clawbacks.store import find_released_share
from workers.escrow.disputes import store
from workers.escrow.disputes.case_store import find_notices
from workers.escrow.disputes.handlers import receive_round
from workers.escrow.disputes.operator_decisions import (
    OPERATORS_PREFIX,
    next_refund_id,
    refuse_card_refund,
    refuse_changed_shares,
    refuse_disputed_refund,
    refuse_refunds_since,
    repeat_command,
)
from workers.escrow.disputes.refunds import refund_key_of
from workers.escrow.disputes.working_set import NotHeldYet
from workers.escrow.holds.missing_deliveries import warn_of_missing_delivery
from workers.escrow.holds.resume import resume_orders, wake_due_holds
from workers.ordering.lost_decision_store import (
    DecidedPart,
    OperatorDecision,
    find_missing_decisions,
    list_parts,
)
from workers.ordering.replay_store import is_replay_open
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
            f" {money(lost.amount_minor, lost.currency)}: correct --part"
        )
    known = store.find_refund_outcome(work.connection, lost.refund_key, lock=True)
    if known is not None and known.state != "rejected":
        return False
    if known is not None:
        raise CommandFailed(
            f"refund {lost.refund_id} was already rejected in this database, and a rejection is final: see"
            " `transfer_paid_though_refused` in `holdfast recover report`"
        )
    try:
        by_operators = lost.refund_id.startswith(OPERATORS_PREFIX)
        receive_round(work, [_as_asked(lost)], is_import=True, by_operators=by_operators)
    except NotHeldYet:
        raise CommandFailed(
            f"order {lost.order_id} is not held yet: wait for the escrow worker to hold it, then try again"
        ) from None
    refund = store.find_refund_outcome(work.connection, lost.refund_key)
    if refund is None:
        raise CommandFailed(f"{describe_rejection(work)}; check the options against the shop's request")
    if refund.state == "rejected":
        raise CommandFailed(
            f"order {lost.order_id} is unknown or no longer holds that amount: {refund.reason}. Check --order"
            " and --part. If the money is released, take the sellers' shares with `holdfast clawback add`,"
            " book the debit with `holdfast book write-off` and --no-payout, and have the shop repay you"
        )
    if refund.currency != lost.currency:
        raise CommandFailed(
            f"order {lost.order_id} is in {refund.currency}; the bank has {lost.currency}: check --order"
        )
    mark_imported(work.connection, lost.refund_key)
    # A proposal may have held the rest.
    orders = store.lock_orders(work.connection, [(lost.shop_id, lost.order_id)])
    wake_due_holds(work, [order.payment_id for order in orders.values()])
    return True


class _RefundingDecision(DecisionForShop):
    """A decision that can refund a buyer, while the shop may be deciding the same."""

    # It compares these amounts itself, and only those of the sellers that `--part` names.
    may_change = frozenset({"kept", "earlier_refunds", "provider_total", WARNING})

    def _read_decision(self, context: Context) -> OperatorDecision:
        raise NotImplementedError

    def required_approval(self, context: Context) -> str | None:
        decision = self._read_decision(context)
        self.lock_for_proposal(context.connection)
        return describe_excess(context, decision)

    def _decide(self, context: Context, decision: OperatorDecision) -> bool:
        """Book and log the decision; return False if it is booked already."""
        work = context.work
        connection = work.connection
        data = _as_data(decision)
        order = self._lock(connection, decision)
        if _is_booked(connection, self.shop, data):
            return False
        # The bank or the shop may have paid a lost decision, so what has happened since cannot refuse it.
        is_repeat = _is_lost(connection, decision)
        earlier = operator_store.find_order_refunds(connection, self.shop, decision.order_id)
        if order is None or earlier is None:
            raise CommandFailed(f"shop {self.shop} has no order {decision.order_id}")
        if not is_repeat and is_replay_open(connection):
            raise NotYet("lost events are being replayed, and may decide this order: try again afterwards")
        cases = _find_cases(connection, order)
        divided = earlier.divide(decision.amounts_minor.keys(), cases)
        if decision.parts and not is_repeat:
            self._check_refund(context, decision, order, cases, divided.own_minor)
        key = refund_key_of(self.shop, decision.origin, decision.subject_id)
        limit_used = {} if context.approver else {"limit_used": count_decision(connection, decision)}
        self._send(work, key, data, is_import=is_repeat)
        if not _is_booked(connection, self.shop, data):
            raise CommandFailed(describe_rejection(work))
        kept_minor = _find_kept(connection, order)
        if is_repeat:
            resume_orders(work, [order.payment_id])
        else:
            _require_kept_as_shown(context, decision, kept_minor)
            # Its proposal has held the rest.
            wake_due_holds(work, [order.payment_id])
        details = {
            "order": decision.order_id,
            "refund_key": key if decision.parts else None,
            **describe_parts(decision.amounts_minor, decision.fees_minor),
            "currency": decision.currency,
            "kept": kept_minor,
            **limit_used,
        }
        if decision.new_period:
            details["new_period"] = True
        if decision.parts:
            details["earlier_refunds"] = divided.own_minor | divided.others_minor
        if decision.parts and order.is_card:
            # The to-do list asks for this refund until the provider's refunds have reached that total.
            before_minor = earlier.accepted_minor if is_repeat else earlier.listed_minor
            details["provider_total"] = sum(before_minor.values()) + sum(decision.amounts_minor.values())
        action = DISPUTE_RESOLVED if decision.origin == "dispute" else REFUND_REQUESTED
        context.record(action, f"{self.shop}/{decision.subject_id}", details)
        return True

    def _lock(self, connection: Connection, decision: OperatorDecision) -> store.DisputedOrder | None:
        """Lock as the escrow worker does, so that no refund of the shop's comes between check and booking."""
        if decision.origin == "dispute":
            store.lock_disputes(connection, [(self.shop, decision.subject_id)])
        return store.lock_orders(connection, [decision.order], exclusive=True).get(decision.order)

    def _check_refund(
        self,
        context: Context,
        decision: OperatorDecision,
        order: store.DisputedOrder,
        cases: Sequence[Case],
        earlier_minor: Mapping[str, int],
    ) -> None:
        """`earlier_minor` are the earlier refunds that may concern the decision's sellers."""
        connection = context.connection
        refusal = None
        if order.is_card:
            card = find_orders(connection, [order.payment_id])[order.payment_id]
            refusal = refuse_card_refund(
                cases,
                is_charged_back=card.totals.charged_back_minor > 0,
                is_shop_closing=self._is_closing(connection),
            )
        if refusal is None and context.approved_effect:
            shown_minor = context.approved_effect[0]["details"].get("earlier_refunds", {})
            refusal = refuse_refunds_since(shown_minor, earlier_minor, order.currency)
        if refusal is None and decision.origin == "refund":
            disputes = operator_store.find_shop_disputes(connection, self.shop, order.order_id)
            refusal = refuse_disputed_refund(self.shop, disputes, decision.amounts_minor.keys())
        if refusal is not None:
            raise CommandFailed(refusal)

    def _is_closing(self, connection: Connection) -> bool:
        return find_state(connection, self.shop) == "closing"


class ResolveDispute(_RefundingDecision):
    """
    Decide a dispute on the shop's behalf.

    The amounts in --part are refunded to the buyer, and the sellers keep the rest. The first decision counts,
    whether it is the shop's or yours. The shop makes a card order's refund at the provider. A card case's
    freeze can be ended, but takes no --part.
    """

    policy = Policy(
        "dispute resolve", Approval.TWO_ABOVE_LIMIT, "deciding on behalf of a shop", support_uses_limit=True
    )
    example = "acme x-1 --part 's-1=10.50 EUR' --why 'ticket 4711'"
    button = "resolve the dispute"
    form = Form(
        "Resolve a dispute",
        "The buyer gets the refunds, and the sellers keep the rest. Leave them empty to refund nothing. If"
        " the shop decides first, its decision counts.",
        omit=("fees",),
        figures=read_dispute,
        page=disputes_page,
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
    new_period: Annotated[
        bool,
        Option(
            "--new-period",
            help="Start a full protection period for what the sellers keep, as after a wrong scan.",
        ),
    ] = False

    def find_currency(self, connection: Connection) -> str | None:
        opened = store.find_opening(connection, self.shop, self.dispute)
        return None if opened is None else find_order_currency(connection, self.shop, opened.order_id)

    def lock_for_proposal(self, connection: Connection) -> None:
        for dispute in store.lock_disputes(connection, [(self.shop, self.dispute)]).values():
            lock_shares(connection, self.shop, dispute.order_id)

    def _read_decision(self, context: Context) -> OperatorDecision:
        shop = self.shop
        dispute = self.dispute
        context.require_shop(shop)
        opened = store.find_opening(context.connection, shop, dispute)
        if opened is None:
            raise CommandFailed(f"shop {shop} has no dispute {dispute}")
        if opened.case_id is not None and self.parts:
            raise CommandFailed(
                f"--part: {dispute} freezes the money of card case {opened.case_id}, which only the"
                " provider's report deducts. End it without a refund, or name its sellers with"
                " `holdfast loss assign`"
            )
        if self.new_period:
            context.require_finalized(Gate.RELEASE_0_14, "do not know a resolution's new period")
        parts, currency = self._read_parts(context.connection, opened.order_id, self.parts or {})
        return OperatorDecision(
            shop_id=shop,
            order_id=opened.order_id,
            origin="dispute",
            subject_id=dispute,
            currency=currency,
            parts=_as_parts(parts, read_fees(self.fees, currency)),
            new_period=self.new_period,
        )

    def execute(self, context: Context) -> Result:
        work = context.work
        shop = self.shop
        dispute = self.dispute
        decision = self._read_decision(context)
        state = "resolved" if self._decide(context, decision) else "already resolved so"
        refunded = money(sum(decision.amounts_minor.values()), decision.currency)
        disputed_ids = store.find_disputed_holds(work.connection, key_id("dispute", shop, dispute))
        return Result(
            {"shop": shop, "dispute": dispute, "state": "resolved"},
            f"dispute {dispute} of shop {shop} is {state}; the buyer gets {refunded} back",
            warning=warn_of_missing_delivery(work.connection, disputed_ids),
        )


class RequestRefund(_RefundingDecision):
    """
    Refund a buyer on the shop's behalf.

    It adds to the order's other refunds, so its approval fails if its sellers' amounts have changed since the
    proposal. If the shop has opened a dispute of only these sellers, resolve that instead. Holdfast pays a
    transfer back, and the shop makes a card order's refund at the provider. Released money is refundable only
    within the shop's --refund-days.

    A proposal holds the unreleased shares that it would refund. If it fails, is rejected or expires, they
    wait one more protection day, in which you can propose again. New decisions wait while a replay runs, and
    one that a restore loses must be repeated.
    """

    policy = Policy(
        "refund request", Approval.TWO_ABOVE_LIMIT, "deciding on behalf of a shop", support_uses_limit=True
    )
    example = "acme operators~o-1~1 --order o-1 --part 's-1=10.50 EUR' --why 'ticket 4711'"
    button = "refund the buyer"
    form = Form(
        "Refund the buyer",
        "Enter what the buyer gets back from each seller's share. It adds to the order's earlier refunds.",
        labels={"refund": "Refund id"},
        omit=("fees",),
        fixed=("order",),
        figures=read_refundable_order,
        page=order_page,
    )

    refund: Annotated[
        fields.ExternalId,
        Argument(
            "REFUND",
            f"Your id for the refund, and its idempotency key. It begins with {OPERATORS_PREFIX}, unless the"
            " shop is closed.",
        ),
    ]
    order: Annotated[fields.Order, Option(help="The order's id.")]
    parts: Annotated[
        fields.Parts,
        Option(
            "--part",
            metavar="SELLER=AMOUNT",
            help=f"Refund to the buyer from a seller's share; repeatable. {AMOUNT_HELP}",
        ),
    ]
    fees: FeesOption = None

    def find_currency(self, connection: Connection) -> str | None:
        return find_order_currency(connection, self.shop, self.order)

    def lock_for_proposal(self, connection: Connection) -> None:
        lock_shares(connection, self.shop, self.order)

    def _read_decision(self, context: Context) -> OperatorDecision:
        connection = context.connection
        shop = self.shop
        refund = self.refund
        context.require_shop(shop)
        parts, currency = self._read_parts(connection, self.order, self.parts)
        if not parts:
            raise BadUsage("--part: give an amount above 0 for at least one seller")
        if not (self._is_closing(connection) or refund.startswith(OPERATORS_PREFIX)):
            raise CommandFailed(
                f"the shop could use the id {refund} too: begin it with {OPERATORS_PREFIX}, as in"
                f" {next_refund_id(self.order, ())}"
            )
        return OperatorDecision(
            shop_id=shop,
            order_id=self.order,
            origin="refund",
            subject_id=refund,
            currency=currency,
            parts=_as_parts(parts, read_fees(self.fees, currency)),
        )

    def execute(self, context: Context) -> Result:
        shop = self.shop
        refund = self.refund
        decision = self._read_decision(context)
        state = "requested" if self._decide(context, decision) else "already requested"
        refunded = money(sum(decision.amounts_minor.values()), decision.currency)
        return Result(
            {"shop": shop, "refund": refund, "order": self.order},
            f"refund {refund} of shop {shop} is {state}: {refunded}; `holdfast refund list` shows its status",
        )


def _as_refunds(parts: Mapping[SellerId, int], fees: Mapping[SellerId, int]) -> tuple[RefundPart, ...]:
    if strangers := sorted(fees.keys() - parts.keys()):
        raise BadUsage(f"--fee: seller {strangers[0]} has no --part")
    return tuple(
        RefundPart(seller_id=seller, amount=amount_minor, **({"fee": fees[seller]} if seller in fees else {}))
        for seller, amount_minor in parts.items()
    )


def _as_parts(parts: Mapping[SellerId, int], fees: Mapping[SellerId, int]) -> tuple[DecidedPart, ...]:
    with valid_event():
        _as_refunds(parts, fees)
    return list_parts(parts, fees)


def _as_data(decision: OperatorDecision) -> RefundRequested | DisputeResolved:
    with valid_event():
        refunds = _as_refunds(decision.amounts_minor, decision.fees_minor)
        if decision.origin == "dispute":
            return DisputeResolved(
                dispute_id=decision.subject_id, refunds=refunds, new_period=decision.new_period
            )
        return RefundRequested(refund_id=decision.subject_id, order_id=decision.order_id, refunds=refunds)


def _is_booked(connection: Connection, shop_id: ShopId, data: RefundRequested | DisputeResolved) -> bool:
    if isinstance(data, DisputeResolved):
        return store.is_resolved_as(connection, shop_id, data.dispute_id, data.content_hash())
    return store.is_refunded_as(connection, shop_id, data.refund_id, data.content_hash())


def _is_lost(connection: Connection, decision: OperatorDecision) -> bool:
    """Return whether it repeats a lost decision; refuse any other of an order that has one to repeat."""
    missing = [lost for lost in find_missing_decisions(connection) if lost.order == decision.order]
    if missing and decision not in missing:
        raise CommandFailed(
            f"a restore has lost a decision of order {decision.order_id}, which may have been paid. Repeat"
            f" it first, unchanged: `{repeat_command(missing[0])}`"
        )
    return bool(missing)


def _find_cases(connection: Connection, order: store.DisputedOrder) -> Sequence[Case]:
    if not order.is_card:
        return []
    holds = store.lock_holds_of(connection, [order.payment_id])[order.payment_id].values()
    splits_minor = {hold.seller_id: hold.amount_minor for hold in holds}
    notices = find_notices(connection, order.shop_id, order.order_id)
    return decide_cases(notices, splits_minor, order.currency)


def _require_kept_as_shown(
    context: Context, decision: OperatorDecision, kept_minor: Mapping[SellerId, int]
) -> None:
    if not context.approved_effect:
        return
    shown_minor = context.approved_effect[0]["details"].get("kept", {})
    named_minor = {seller_id: kept_minor[seller_id] for seller_id in decision.amounts_minor}
    if refusal := refuse_changed_shares(shown_minor, named_minor, decision.currency):
        raise CommandFailed(refusal)


def _find_kept(connection: Connection, order: store.DisputedOrder) -> dict[SellerId, int]:
    """Return what each seller has left of the order, before commission."""
    kept_minor = {}
    for hold in store.lock_holds_of(connection, [order.payment_id])[order.payment_id].values():
        if hold.state is HoldState.RELEASED:
            kept_minor[hold.seller_id] = find_released_share(connection, hold.hold_id).left_minor
        else:
            kept_minor[hold.seller_id] = hold.remaining_minor
    return kept_minor


def _as_asked(lost: LostRefund) -> InboundEvent:
    """
    Build the `refund.requested` event for a refund lost in a restore.

    It bypasses the inbox, so the shop can still resend the original event.
    """
    with valid_event():
        refunds = _as_refunds(lost.parts, lost.fees)
        data = RefundRequested(refund_id=lost.refund_id, order_id=lost.order_id, refunds=refunds)
    return as_event(lost.shop_id, lost.refund_key, data)
