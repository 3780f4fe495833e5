"""Chooses what the page says about an order. Only the fields of `OrderView` reach the template."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum, auto

from holdfast.sellers.buyer_page.store import OrderRecords
from ledger.states import HoldState, RefundState
from ledger.waiting import OrderState
from schemas.answers import PaymentInstructions
from workers.query.records.order_details import UnappliedPayment
from workers.query.records.status import HoldStatus, OrderStatus
from workers.query.service.payment_instructions import Due


class Stage(StrEnum):
    """The page's headline."""

    UNPAID = auto()
    NO_ACCOUNT = auto()  # unpaid, and operators have chosen no account to pay into
    CHECKING = auto()  # enough has arrived, and has not funded the order yet
    EXPIRED = auto()  # unpaid after its deadline, and not cancelled yet
    HELD = auto()
    FROZEN = auto()
    RELEASED = auto()
    REFUNDED = auto()
    REFUNDED_UNPAID = auto()
    REVERSED = auto()
    CANCELLED = auto()


class Protection(StrEnum):
    """Until when the buyer can object to one seller's share."""

    UNTIL = auto()
    ENDED = auto()  # the period is over, and the share is still held
    FROM_PAYMENT = auto()
    FROM_DELIVERY = auto()
    FROM_DELIVERY_OR_DATE = auto()
    FROZEN = auto()
    RELEASED = auto()
    RETURNED = auto()  # refunds or chargebacks have emptied it


class RefundProgress(StrEnum):
    DEDUCTED = auto()  # from what is still to be paid
    PENDING = auto()
    FAILED = auto()
    PAID = auto()
    NETTED = auto()
    PARTLY_NETTED = auto()
    WITH_PROVIDER = auto()
    PAID_BY_PROVIDER = auto()


@dataclass(frozen=True, slots=True)
class Share:
    """`at` is the end of the period, or with `FROM_DELIVERY_OR_DATE` its latest start."""

    amount_minor: int
    refunded_minor: int
    protection: Protection
    at: datetime | None


@dataclass(frozen=True, slots=True)
class Refunded:
    """All refunds of an order. `part_minor` is the amount that `progress` is about."""

    amount_minor: int
    progress: RefundProgress
    part_minor: int


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderView:
    shop_name: str
    order_id: str
    amount_minor: int
    currency: str
    stage: Stage
    instructions: PaymentInstructions | None
    expires_at: datetime | None
    protection_days: int
    shares: Sequence[Share]
    refunded: Refunded | None
    reversed_minor: int
    unapplied_payments: Sequence[UnappliedPayment]
    can_object: bool


def describe_order(records: OrderRecords) -> OrderView:
    status = records.status
    stage = _choose_stage(records)
    is_over = stage in {Stage.CANCELLED, Stage.EXPIRED}
    holds = () if is_over else status.holds
    return OrderView(
        shop_name=records.shop_name,
        order_id=status.order_id,
        amount_minor=status.amount_minor,
        currency=status.currency,
        stage=stage,
        instructions=records.instructions if stage is Stage.UNPAID else None,
        expires_at=records.due.expires_at if records.due else None,
        protection_days=status.protection_days,
        shares=[_describe_share(hold, records.now) for hold in holds],
        refunded=_describe_refunds(records),
        reversed_minor=records.deducted.charged_back,
        unapplied_payments=records.unapplied_payments,
        can_object=any(_can_object(hold, status, records.now) for hold in holds),
    )


def _choose_stage(records: OrderRecords) -> Stage:
    status = records.status
    if status.state in {OrderState.CANCELLED, OrderState.REJECTED}:
        return Stage.CANCELLED
    if records.due is not None:
        return _choose_unpaid_stage(records, records.due)
    if status.state is OrderState.REFUNDED or status.is_charged_back:
        return _choose_returned_stage(records)
    if status.frozen_holds:
        return Stage.FROZEN
    return Stage.RELEASED if status.state is OrderState.RELEASED else Stage.HELD


def _choose_unpaid_stage(records: OrderRecords, due: Due) -> Stage:
    if due.expires_at is not None and due.expires_at < records.now:
        return Stage.EXPIRED
    if due.amount_minor <= 0:
        return Stage.CHECKING
    return Stage.UNPAID if records.instructions else Stage.NO_ACCOUNT


def _choose_returned_stage(records: OrderRecords) -> Stage:
    if records.deducted.charged_back:
        return Stage.REVERSED
    is_paid = records.status.is_funded or records.status.provider is not None
    return Stage.REFUNDED if is_paid else Stage.REFUNDED_UNPAID


def _describe_share(hold: HoldStatus, now: datetime) -> Share:
    protection, at = _choose_protection(hold, now)
    return Share(hold.amount_minor, hold.refunded_minor, protection, at)


def _choose_protection(hold: HoldStatus, now: datetime) -> tuple[Protection, datetime | None]:
    """Name no end that a delivery could still bring forward."""
    if hold.state is not HoldState.HELD:
        protections = {
            HoldState.FROZEN: Protection.FROZEN,
            HoldState.RELEASED: Protection.RELEASED,
            HoldState.REFUNDED: Protection.RETURNED,
            HoldState.CANCELLED: Protection.RETURNED,
        }
        return protections[hold.state], None
    if hold.awaits_delivery:
        return Protection.FROM_DELIVERY, None
    if hold.delivery is not None and now < hold.delivery.deadline:
        return Protection.FROM_DELIVERY_OR_DATE, hold.delivery.deadline
    if hold.awaits_funding:
        return Protection.FROM_PAYMENT, None
    ends_at = hold.delay.until if hold.delay and hold.delay.until else hold.release_at
    return (Protection.UNTIL, ends_at) if now < ends_at else (Protection.ENDED, None)


def _can_object(hold: HoldStatus, status: OrderStatus, now: datetime) -> bool:
    """After its period, a share can be disputed only while something else keeps it from being released."""
    if hold.state is not HoldState.HELD:
        return False
    protection, _ = _choose_protection(hold, now)
    return protection is not Protection.ENDED or hold.delay is not None or not status.is_backed


def _describe_refunds(records: OrderRecords) -> Refunded | None:
    declared_minor = sum(hold.refunded_minor for hold in records.status.holds)
    amount_minor = declared_minor + records.deducted.provider_refunded
    if not amount_minor:
        return None
    progress, part_minor = _choose_progress(records, amount_minor)
    return Refunded(amount_minor, progress, part_minor)


def _choose_progress(records: OrderRecords, amount_minor: int) -> tuple[RefundProgress, int]:
    failed = [refund for refund in records.refunds if refund.state == RefundState.FAILED]
    failed_minor = sum(refund.outstanding_minor for refund in failed)
    outstanding_minor = sum(refund.outstanding_minor for refund in records.refunds)
    if failed_minor:
        return RefundProgress.FAILED, failed_minor
    if records.status.provider is not None:
        progress = RefundProgress.WITH_PROVIDER if outstanding_minor else RefundProgress.PAID_BY_PROVIDER
        return progress, outstanding_minor
    if outstanding_minor:
        progress = RefundProgress.PENDING if records.status.is_funded else RefundProgress.DEDUCTED
        return progress, outstanding_minor
    if not records.netted_minor:
        return RefundProgress.PAID, amount_minor
    progress = RefundProgress.NETTED if records.netted_minor >= amount_minor else RefundProgress.PARTLY_NETTED
    return progress, records.netted_minor
