"""
Why a seller is not paid, and what they can do next: the notices on the page's first screen.

A held order has its own row there, with what it waits for. Frozen orders are also named above all notices,
because the seller may be about to ship one. A silent freeze of the seller has no notice.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from enum import StrEnum
from typing import Any, Final

from sqlalchemy import RowMapping
from starlette.responses import Response

from holdfast.gateway.responses import json_response
from holdfast.sellers import store
from holdfast.sellers.views import Document, Visit, describe_balances, describe_payouts, describe_schedules
from ledger.states import ScheduleEnd, Verification
from workers.payout.identity.destinations.store import DestinationStatus, list_destination_statuses
from workers.payout.identity.passwords.decisions import is_locked, may_enrol_again
from workers.payout.identity.passwords.reset_request_store import StoredResetRequest, find_latest
from workers.payout.identity.verification.store import find_verification
from workers.payout.withdrawals.scheduled.outlook import RunWait

# How long the page reports something that has ended, if the seller does nothing about it.
_REPORTED_FOR: Final = timedelta(days=30)


class NoticeCause(StrEnum):
    """Why a seller is not paid. Each has the text `notice.VALUE` in every catalogue."""

    REQUEST_WAITING = "request_waiting"
    NOT_ENROLLED = "not_enrolled"
    ERASED = "erased"
    LOCKED = "locked"
    LOCKED_FOR_GOOD = "locked_for_good"
    RESET_REQUESTED = "reset_requested"
    RESET_DECLINED = "reset_declined"
    RESET_UNANSWERED = "reset_unanswered"
    RESET_OPEN = "reset_open"
    RESET_AFTER_ERASURE = "reset_after_erasure"
    RESET_LAPSED = "reset_lapsed"
    NO_ACCOUNT = "no_account"
    ACCOUNT_CLOSED = "account_closed"
    NOT_VERIFIED = "not_verified"
    VERIFICATION_EXPIRED = "verification_expired"
    FROZEN = "frozen"
    PAUSED = "paused"
    PAYOUT_IN_REVIEW = "payout_in_review"
    PAYOUT_COOLING_OFF = "payout_cooling_off"
    PAYOUT_REJECTED = "payout_rejected"
    PAYOUT_FAILED = "payout_failed"
    PAYOUT_RETURNED = "payout_returned"
    PAYOUT_TO_REPEAT = "payout_to_repeat"
    DEBT = "debt"
    HELD_BACK = "held_back"
    EXPECTED_LOSS = "expected_loss"
    BELOW_MINIMUM = "below_minimum"
    SCHEDULE_ENDED = "schedule_ended"
    SCHEDULE_DISABLED = "schedule_disabled"
    SCHEDULE_LIMITED = "schedule_limited"
    SCHEDULE_LATE = "schedule_late"


class Step(StrEnum):
    """Where a notice's button leads; `notices.js` has each one's label and address."""

    ENROL = "enrol"
    FORGOT = "forgot"
    SET_PASSWORD = "set_password"  # noqa: S105 - a screen, not a secret
    ADD_ACCOUNT = "add_account"
    WITHDRAW = "withdraw"
    PAYOUT = "payout"
    STATEMENT = "statement"
    SCHEDULE = "schedule"
    SHOP = "shop"


@dataclass(frozen=True, slots=True)
class Notice:
    """`values` fill in the text. `detail` is the key of a further sentence."""

    cause: NoticeCause
    step: Step
    values: Mapping[str, Any] = field(default_factory=dict)
    detail: str | None = None


_OF_VERIFICATION: Final = {
    Verification.UNVERIFIED: NoticeCause.NOT_VERIFIED,
    Verification.EXPIRED: NoticeCause.VERIFICATION_EXPIRED,
}
_OF_WAITING_PAYOUTS: Final = {
    "review": NoticeCause.PAYOUT_IN_REVIEW,
    "cooling_off": NoticeCause.PAYOUT_COOLING_OFF,
}
_OF_UNDONE_PAYOUTS: Final = {
    "rejected": NoticeCause.PAYOUT_REJECTED,
    "failed": NoticeCause.PAYOUT_FAILED,
    "returned": NoticeCause.PAYOUT_RETURNED,
}
# Any other problem that the page names lies with the account.
_STEPS_AFTER_FAILURE: Final = {None: Step.SHOP, "removed": Step.PAYOUT, "debt": Step.STATEMENT}
# The other waits have a notice about the payout, the verification or the balance.
_OF_RUN_WAITS: Final = {
    RunWait.DISABLED: NoticeCause.SCHEDULE_DISABLED,
    RunWait.LIMITED: NoticeCause.SCHEDULE_LIMITED,
    RunWait.LATE: NoticeCause.SCHEDULE_LATE,
}


def show_notices(visit: Visit) -> Response:
    """Show the notices in all currencies, those that the seller must act on first."""
    enrolment = store.find_enrolment(visit.connection, visit.link)
    link = visit.link
    accounts = list_destination_statuses(visit.connection, link.shop_id, link.seller_id)
    usable = [account for account in accounts if account.closed_at is None and not account.is_by_operators]
    of_payouts = list(_about_payouts(visit, usable))
    # The waiting request may be the very step that another notice would ask for.
    is_waiting = store.has_waiting_change(visit.connection, link)
    of_password = (
        [Notice(NoticeCause.REQUEST_WAITING, Step.SHOP)] if is_waiting else _about_password(visit, enrolment)
    )
    notices = [*of_password, *of_payouts]
    needs_account = enrolment is not None and enrolment.erased_at is None and not (usable or is_waiting)
    if needs_account and all(notice.step is not Step.ADD_ACCOUNT for notice in of_payouts):
        is_closed = any(account.closed_at for account in accounts)
        notices.append(
            Notice(NoticeCause.ACCOUNT_CLOSED if is_closed else NoticeCause.NO_ACCOUNT, Step.ADD_ACCOUNT)
        )
    notices += [*_about_stops(visit), *_about_balances(visit), *_about_schedules(visit)]
    items = [
        {"cause": notice.cause, "step": notice.step, "detail": notice.detail, **notice.values}
        for notice in notices
    ]
    frozen_orders = store.find_frozen_orders(visit.connection, link)
    return json_response({"items": items, "frozen_orders": frozen_orders._asdict()})


def _about_password(visit: Visit, enrolment: store.Enrolment | None) -> Iterator[Notice]:
    if enrolment is None:
        yield Notice(NoticeCause.NOT_ENROLLED, Step.ENROL)
        return
    now = visit.now
    is_erased = enrolment.erased_at is not None
    until = enrolment.password_reset_until
    if may_enrol_again(password_reset_until=until, now=now):
        if is_erased:
            yield Notice(NoticeCause.RESET_AFTER_ERASURE, Step.ENROL, {"until": until})
        else:
            yield Notice(NoticeCause.RESET_OPEN, Step.SET_PASSWORD, {"until": until})
        return
    request = find_latest(visit.connection, visit.link.shop_id, visit.link.seller_id)
    if request is not None and request.is_open(now):
        yield Notice(NoticeCause.RESET_REQUESTED, Step.SHOP, {"until": request.expires_at})
    elif is_erased:
        yield Notice(NoticeCause.ERASED, Step.SHOP)
    else:
        yield from _about_lost_access(visit, enrolment, request)


def _about_lost_access(
    visit: Visit, enrolment: store.Enrolment, request: StoredResetRequest | None
) -> Iterator[Notice]:
    now = visit.now
    if request is not None and max(enrolment.password_changed_at, now - _REPORTED_FOR) < request.requested_at:
        if request.is_declined:
            yield Notice(NoticeCause.RESET_DECLINED, Step.SHOP)
        elif request.ended_at is None:
            yield Notice(NoticeCause.RESET_UNANSWERED, Step.FORGOT)
    if enrolment.password_reset_until is not None:
        yield Notice(NoticeCause.RESET_LAPSED, Step.FORGOT)
    elif enrolment.locked_by_failures:
        yield Notice(NoticeCause.LOCKED_FOR_GOOD, Step.FORGOT)
    elif is_locked(locked_until=enrolment.locked_until, locked_by_failures=False, now=now):
        yield Notice(NoticeCause.LOCKED, Step.FORGOT, {"until": enrolment.locked_until})


def _about_payouts(visit: Visit, usable: Sequence[DestinationStatus]) -> Iterator[Notice]:
    """Report the latest payout of each currency that came back, and of each kind of wait."""
    rows = store.find_unpaid_payouts(visit.connection, visit.link)
    notices: dict[tuple[object, object], Notice] = {}
    for row, payout in zip(rows, describe_payouts(visit, rows), strict=True):
        state = payout["state"]
        currency = payout["currency"]
        values = {name: payout[name] for name in ("id", "amount", "missing", "currency", "digits", "until")}
        if state in _OF_WAITING_PAYOUTS:
            notices.setdefault((currency, state), Notice(_OF_WAITING_PAYOUTS[state], Step.PAYOUT, values))
        elif state in _OF_UNDONE_PAYOUTS:
            notices.setdefault((currency, None), _about_undone(payout, row, values, usable))
    yield from notices.values()


def _about_undone(
    payout: Document, row: RowMapping, values: Document, usable: Sequence[DestinationStatus]
) -> Notice:
    cause = _OF_UNDONE_PAYOUTS[payout["state"]]
    problem = payout["bank_problem"]
    if cause is NoticeCause.PAYOUT_REJECTED:
        return Notice(cause, Step.PAYOUT, values)
    step = _STEPS_AFTER_FAILURE.get(problem, Step.ADD_ACCOUNT)
    if step is Step.ADD_ACCOUNT and any(account.added_at > row["undone_at"] for account in usable):
        return Notice(NoticeCause.PAYOUT_TO_REPEAT, Step.WITHDRAW, values)
    return Notice(cause, step, values, f"bank.{problem or 'other'}")


def _about_stops(visit: Visit) -> Iterator[Notice]:
    verification = find_verification(visit.connection, visit.link.shop_id, visit.link.seller_id)
    if verification in _OF_VERIFICATION:
        yield Notice(_OF_VERIFICATION[verification], Step.SHOP)
    stops = store.find_announced_stops(visit.connection, visit.link)
    if stops.is_frozen:
        yield Notice(NoticeCause.FROZEN, Step.SHOP)
    if stops.is_paused:
        yield Notice(NoticeCause.PAUSED, Step.SHOP)


def _about_balances(visit: Visit) -> Iterator[Notice]:
    for balance in describe_balances(visit):
        unit = {name: balance[name] for name in ("currency", "digits")}
        if 0 < balance["withdrawable"] < balance["minimum"]:
            yield Notice(NoticeCause.BELOW_MINIMUM, Step.STATEMENT, unit | {"amount": balance["minimum"]})
        elif balance["withdrawable"] <= 0 and balance["owed"]:
            yield Notice(NoticeCause.DEBT, Step.STATEMENT, unit | {"amount": balance["owed"]})
        elif balance["withdrawable"] <= 0 and (loss_minor := balance["expected_loss"]["amount"]):
            yield Notice(NoticeCause.EXPECTED_LOSS, Step.STATEMENT, unit | {"amount": loss_minor})
        elif balance["withdrawable"] <= 0 and balance["held_back"]:
            yield Notice(NoticeCause.HELD_BACK, Step.STATEMENT, unit | {"amount": balance["held_back"]})


def _about_schedules(visit: Visit) -> Iterator[Notice]:
    for schedule in describe_schedules(visit):
        reason = schedule["end_reason"]
        values = {"currency": schedule["currency"]}
        if schedule["waits_for"] in _OF_RUN_WAITS:
            yield Notice(_OF_RUN_WAITS[schedule["waits_for"]], Step.WITHDRAW, values)
        elif reason in {None, ScheduleEnd.CANCELLED, ScheduleEnd.REPLACED, ScheduleEnd.SELLER_ERASED}:
            continue
        elif visit.now < schedule["ended_at"] + _REPORTED_FOR:
            yield Notice(NoticeCause.SCHEDULE_ENDED, Step.SCHEDULE, values, f"schedule.ended.{reason}")
