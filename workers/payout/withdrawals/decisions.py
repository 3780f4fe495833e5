"""Decisions on a withdrawal after its password check: pure rules."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Final, assert_never
from uuid import UUID

from ledger.names import is_same_person
from ledger.outage_waits import OutageWaits
from ledger.states import Freeze, RecoveryState
from schemas.reasons import Reason
from workers.payout.withdrawals.terms import Conditions
from workers.refusals import Refused

# Why a withdrawal is in review, or a transfer failed: the account is not in the seller's verified name.
NAME_MISMATCH: Final = "name_mismatch"
# Why a withdrawal is in review: operators have rejected another payout to its account number.
ACCOUNT_REFUSED: Final = "account_refused"
# Why a withdrawal is in review: its account was not paid before a password reset that the seller requested.
NEW_AFTER_RESET: Final = "new_after_reset"
_INSUFFICIENT: Final = Refused(Reason.INSUFFICIENT_FUNDS, "the amount exceeds the withdrawable balance")
_HELD_BACK: Final = Refused(
    Reason.INSUFFICIENT_FUNDS, "the amount exceeds the available balance less the holdback"
)
_EXPECTS_LOSS: Final = Refused(
    Reason.INSUFFICIENT_FUNDS,
    f"{_HELD_BACK.detail}, which includes card refunds or disputes that are not deducted yet",
)


class Limit(StrEnum):
    """The kind of limit that a withdrawal exceeds; the value is shown to operators."""

    PER_WITHDRAWAL = "per_withdrawal"
    PER_DAY = "per_day"
    PER_HOUR = "per_hour"


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on withdrawals without review, in one currency; None means no limit."""

    per_withdrawal_minor: int | None = None
    per_day_minor: int | None = None
    per_hour_count: int | None = None


@dataclass(frozen=True, slots=True)
class Usage:
    """Usage against limits: minor units today (UTC), and the number of withdrawals in the last hour."""

    day_minor: int = 0
    hour_count: int = 0

    def with_one_more(self, amount_minor: int) -> Usage:
        return Usage(self.day_minor + amount_minor, self.hour_count + 1)


def find_exceeded(limits: Limits, usage: Usage, amount_minor: int) -> Limit | None:
    """Return the limit that one more withdrawal of this amount would be over, if any."""
    if limits.per_withdrawal_minor is not None and amount_minor > limits.per_withdrawal_minor:
        return Limit.PER_WITHDRAWAL
    if limits.per_day_minor is not None and usage.day_minor + amount_minor > limits.per_day_minor:
        return Limit.PER_DAY
    if limits.per_hour_count is not None and usage.hour_count + 1 > limits.per_hour_count:
        return Limit.PER_HOUR
    return None


def cap_to_limits(limits: Limits, usage: Usage, amount_minor: int) -> int:
    """Return the largest part of an amount that one more withdrawal can have without exceeding a limit."""
    if limits.per_withdrawal_minor is not None:
        amount_minor = min(amount_minor, limits.per_withdrawal_minor)
    if limits.per_day_minor is not None:
        amount_minor = min(amount_minor, limits.per_day_minor - usage.day_minor)
    return 0 if find_exceeded(limits, usage, amount_minor) else max(amount_minor, 0)


def plan_amount(amount_minor: int, limited_by: Sequence[tuple[Limits, Usage]]) -> int:
    """
    Return how much of an amount a scheduled payout takes now; 0 if it should wait for a fresh day's limits.

    A schedule has one run for each due date, so a run that is cut keeps the rest back until the next one. A
    run that fits a fresh day is therefore never cut. A larger one must be, and takes what is left if that is
    at least half of a day's limit: in a busy shop it might never find a whole day unused.
    """
    whole_minor = fresh_day_minor = today_minor = amount_minor
    for limits, usage in limited_by:
        whole_minor = cap_to_limits(Limits(limits.per_withdrawal_minor), Usage(), whole_minor)
        fresh_day_minor = cap_to_limits(limits, Usage(), fresh_day_minor)
        today_minor = cap_to_limits(limits, usage, today_minor)
    if today_minor == whole_minor:
        return today_minor
    must_be_cut = fresh_day_minor < whole_minor
    return today_minor if must_be_cut and 2 * today_minor >= fresh_day_minor else 0


def allows_minimum(limits: Iterable[Limits], minimum_minor: int) -> bool:
    """Return whether the smallest withdrawal is within these limits while they are unused."""
    return not any(find_exceeded(scope_limits, Usage(), max(minimum_minor, 1)) for scope_limits in limits)


def cooling_off_until(
    *,
    enrolled_at: datetime,
    password_changed_at: datetime,
    destination_added_at: datetime,
    money_waited: bool,
    cooling_off: timedelta,
    outages: OutageWaits,
) -> datetime | None:
    """
    Return when the cooling-off after the latest change ends, or None if none applies.

    A first enrolment counts as a change if money was already held for the seller, because enrolling gives
    control of that money. An outage prolongs it, because the seller could not object meanwhile.
    """
    last = max(password_changed_at, destination_added_at)
    return outages.extend(last + cooling_off) if money_waited or last > enrolled_at else None


@dataclass(frozen=True, slots=True)
class Reserve:
    """The funds are reserved and the payout proceeds."""


@dataclass(frozen=True, slots=True)
class KeepPending:
    """
    The funds are reserved and the withdrawal waits: for review (over a limit, account refused, in another
    name or new after a reset, or seller frozen) or for its cooling-off.

    If both apply, the review comes first, and `until` is kept for the remaining cooling-off.
    """

    over_limit: Limit | None
    until: datetime | None
    freeze: Freeze | None = None
    mismatched_verdict: UUID | None = None
    is_account_refused: bool = False
    is_new_after_reset: bool = False

    @property
    def review_cause(self) -> str | None:
        """Why operators must approve it; None if it continues by itself after the freeze or cooling-off."""
        if self.over_limit or self.mismatched_verdict:
            return self.over_limit or NAME_MISMATCH
        if self.is_account_refused:
            return ACCOUNT_REFUSED
        return NEW_AFTER_RESET if self.is_new_after_reset else None

    @property
    def reason(self) -> Reason:
        """The reason given to the shop; a silent freeze is reported as over the limit."""
        if self.review_cause in {NAME_MISMATCH, ACCOUNT_REFUSED, NEW_AFTER_RESET}:
            return Reason.UNDER_REVIEW
        if self.over_limit is not None or self.freeze is Freeze.SILENT:
            return Reason.OVER_LIMIT
        return Reason.COOLING_OFF if self.freeze is None else Reason.UNDER_REVIEW


def decide_withdrawal(
    *,
    password_ok: bool,
    amount_minor: int,
    available_minor: int,
    over_limit: Limit | None,
    cooling_until: datetime | None,
    now: datetime,
    freeze: Freeze | None = None,
    conditions: Conditions = Conditions(),  # noqa: B008 - immutable
    is_unverified: bool = False,
    mismatched_verdict: UUID | None = None,
    is_account_refused: bool = False,
    is_new_after_reset: bool = False,
) -> Reserve | KeepPending | Refused:
    """Decide a withdrawal whose password was checked."""
    if not password_ok:
        return Refused(Reason.WRONG_PASSWORD, "the withdrawal password is wrong")
    if is_unverified:
        return Refused(Reason.NOT_VERIFIED, "the seller's identity is not verified")
    if amount_minor > available_minor:
        return _INSUFFICIENT
    if amount_minor > conditions.withdrawable(available_minor):
        return _EXPECTS_LOSS if conditions.expected_losses else _HELD_BACK
    if amount_minor < conditions.minimum_minor:
        return Refused(Reason.BELOW_MINIMUM, f"amount: must be at least {conditions.minimum_minor}")
    until = cooling_until if cooling_until is not None and now < cooling_until else None
    pend = KeepPending(
        over_limit=over_limit,
        until=until,
        freeze=freeze,
        mismatched_verdict=mismatched_verdict,
        is_account_refused=is_account_refused,
        is_new_after_reset=is_new_after_reset,
    )
    return pend if pend.review_cause or until or freeze else Reserve()


@dataclass(frozen=True, slots=True)
class DataLossImpact:
    """What a data loss means for a withdrawal; by default, nothing."""

    state: RecoveryState | None = None
    may_be_decided: bool = False
    """The lost database may have decided it."""
    released_minor: int = 0
    """The seller's releases since the restore point, which may have come before or after that decision."""
    has_rival: bool = False
    """Another request for the same money is set aside."""

    def ignores_expected_losses(self, *, is_replayed: bool) -> bool:
        """
        Whether the withdrawal may have been paid before its seller's card cases were known.

        They count again once the bank is known not to have it, so that one which they stopped stays unpaid.
        """
        return is_replayed if self.state is None else self.state in {RecoveryState.PAID, RecoveryState.FUNDED}


@dataclass(frozen=True, slots=True)
class SetAside:
    """The withdrawal stays undecided, and moves from one recovery state to another."""

    old: RecoveryState | None
    new: RecoveryState


Decision = Reserve | KeepPending | Refused | SetAside


def apply_data_loss_impact(
    decision: Reserve | KeepPending | Refused, impact: DataLossImpact, *, left_minor: int
) -> Decision:
    """
    Set a withdrawal aside if its outcome depends on how far a recovery has repeated its seller's releases.

    `left_minor` is what would stay withdrawable after it.
    """
    is_short = isinstance(decision, Refused)
    if isinstance(decision, Refused) and decision.reason is not Reason.INSUFFICIENT_FUNDS:
        return decision
    match impact.state:
        case None:
            must_wait = impact.has_rival or (impact.may_be_decided and left_minor < impact.released_minor)
            return SetAside(None, RecoveryState.UNASKED) if must_wait else decision
        case RecoveryState.PAID | RecoveryState.FUNDED:
            return SetAside(impact.state, RecoveryState.PAID) if is_short else decision
        case RecoveryState.UNASKED | RecoveryState.UNPAID:
            return SetAside(impact.state, impact.state)
        case RecoveryState.CLEARED:
            return decision
        case RecoveryState.SHORT:
            return _INSUFFICIENT
        case _:
            assert_never(impact.state)


class ReviewVerdict(StrEnum):
    """The operators' verdict on a pending withdrawal."""

    APPROVE = "approve"
    REJECT = "reject"


@dataclass(frozen=True, slots=True)
class Proposal:
    """The maker's verdict; a checker must confirm it."""

    verdict: ReviewVerdict
    proposed_by: str


class ReviewStep(StrEnum):
    """The effect of an operator's verdict on a review."""

    PROPOSED = "proposed"
    ALREADY_PROPOSED = "said_already"
    DECIDED = "decided"


def decide_review(proposal: Proposal | None, *, verdict: ReviewVerdict, by: str) -> ReviewStep:
    """Apply dual control: two different operators must agree; a different verdict starts a new proposal."""
    if proposal is None or proposal.verdict is not verdict:
        return ReviewStep.PROPOSED
    if is_same_person(proposal.proposed_by, by):
        return ReviewStep.ALREADY_PROPOSED
    return ReviewStep.DECIDED


@dataclass(frozen=True, slots=True)
class WaitUntil:
    """The withdrawal stays pending until the given time."""

    until: datetime


@dataclass(frozen=True, slots=True)
class AwaitReview:
    """The withdrawal stays pending until operators review it."""


def decide_resumption(
    *, reason: Reason, until: datetime | None, in_review: bool, now: datetime, is_unfrozen: bool = False
) -> Reserve | WaitUntil | AwaitReview:
    """
    Decide a pending withdrawal when its timer fires or its seller's freeze ends (`is_unfrozen`).

    A withdrawal with an open proposal to reject it stays pending until two operators have decided.
    """
    if in_review:
        return AwaitReview()
    if is_unfrozen and until is None:
        return Reserve()
    if until is None or not (is_unfrozen or reason is Reason.COOLING_OFF):
        return AwaitReview()
    return WaitUntil(until) if now < until else Reserve()


@dataclass(frozen=True, slots=True)
class Proposed:
    """The maker's proposal to pay out a seller's whole balance in one currency; minor units."""

    currency: str
    amount_minor: int
    destination_id: str
    not_before: datetime
    proposed_by: str


def find_objection(
    proposed: Proposed, *, destination_id: str, by: str, now: datetime, is_frozen: bool, available_minor: int
) -> str | None:
    """Return why a proposal may not be executed; None if it may."""
    if proposed.destination_id != destination_id:
        return (
            f"the proposed payout goes to {proposed.destination_id}: name that destination, or make a new"
            " proposal"
        )
    if is_same_person(proposed.proposed_by, by):
        return f"{by} proposed this payout; a different operator must approve it"
    if now < proposed.not_before:
        return (
            f"the seller has until {proposed.not_before:%Y-%m-%d %H:%M:%S} UTC to object; approve the payout"
            " after that"
        )
    if is_frozen:
        return "the seller is frozen: run `holdfast seller unfreeze` first"
    return None if available_minor > 0 else "none of the proposed amount is still withdrawable"
