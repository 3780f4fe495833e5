"""
A withdrawal's warnings: one pure rule for every list, page and approval.

A withdrawal stores one cause of review. A limit comes first, and a password change overwrites it, so a thief
can choose which one is stored. The stored cause therefore adds a warning, and never hides another.

A request for a password reset is only a warning, and sends no withdrawal to review by itself, because anybody
with the shop's key can send one.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Final, NamedTuple, Self

from accounting.actions.result import utc
from workers.payout.withdrawals.decisions import Limits, Usage, find_exceeded

# How long a reset, a request for one, or the revocation of a shop's key stays a warning.
RECENT: Final = timedelta(days=30)
_SELLERS_NAMED: Final = 10


class Cause(StrEnum):
    """What a warning is about, in the order shown. Proposals store the values, and JSON output has them."""

    RESET_REQUESTED = "reset_requested"
    NEW_AFTER_RESET = "new_after_reset"
    PASSWORD_RESET = "password_reset"  # noqa: S105 - a cause, not a secret
    PASSWORD_CHANGED = "password_changed"  # noqa: S105 - a cause, not a secret
    KEY_REVOKED = "key_revoked"
    SHARED_ACCOUNT = "shared_account"
    NAME_MISMATCH = "name_mismatch"
    ACCOUNT_REFUSED = "account_refused"
    REJECTION_PROPOSED = "rejection_proposed"
    ACCOUNT_REMOVED = "account_removed"
    NOT_VERIFIED = "not_verified"
    FROZEN = "frozen"
    DEBT = "debt"
    PER_WITHDRAWAL = "per_withdrawal"
    PER_DAY = "per_day"
    PER_HOUR = "per_hour"
    SELLER_LIMIT = "seller_limit"
    SHOP_LIMIT = "shop_limit"


_MESSAGES: Final = {
    Cause.RESET_REQUESTED: "a password reset was requested, and operators have neither approved nor declined"
    " it; the seller may have lost control of their login or password",
    Cause.NEW_AFTER_RESET: "the account was not paid before the password reset; an approval also allows later"
    " withdrawals to it",
    Cause.PASSWORD_RESET: "operators reset the password, and whoever used the reset first set the new one",
    Cause.PASSWORD_CHANGED: "the password was changed or reset after the request",
    Cause.KEY_REVOKED: "a key of the shop was revoked; if it was stolen, the thief may have enrolled sellers",
    Cause.SHARED_ACCOUNT: "another seller has the same account number",
    Cause.NAME_MISMATCH: "the account is or was not in the seller's verified name",
    Cause.ACCOUNT_REFUSED: "operators rejected another payout to this account number; an approval lifts that",
    Cause.REJECTION_PROPOSED: "an operator has proposed to reject this or another withdrawal of the seller",
    Cause.ACCOUNT_REMOVED: "the account is removed",
    Cause.NOT_VERIFIED: "the seller is not verified",
    Cause.FROZEN: "the seller is frozen",
    Cause.DEBT: "the seller has a debt in this currency",
    Cause.PER_WITHDRAWAL: "it was over the limit per withdrawal",
    Cause.PER_DAY: "it was over the limit per day",
    Cause.PER_HOUR: "it was over the limit per hour",
    Cause.SELLER_LIMIT: "it is over one of the seller's current limits",
    Cause.SHOP_LIMIT: "it is over one of the shop's current limits",
}
_NEXT_STEPS: Final = {
    Cause.KEY_REVOKED: "after a theft, first follow docs/runbook.md#a-shops-key-was-stolen",
    Cause.SHARED_ACCOUNT: "the banks may differ, so compare both accounts",
}
# What a list may miss, because only the encryption key reveals it: as causes, and in words.
NOT_CHECKED: Final = (Cause.SHARED_ACCOUNT, Cause.NAME_MISMATCH, Cause.ACCOUNT_REFUSED)
NEEDS_THE_KEY: Final = "shared account numbers, new name mismatches, and refused numbers in another form"
STORED_LIMITS: Final = frozenset({Cause.PER_WITHDRAWAL, Cause.PER_DAY, Cause.PER_HOUR})
LIMITS: Final = STORED_LIMITS | {Cause.SELLER_LIMIT, Cause.SHOP_LIMIT}
# These stop a payout whatever operators approve.
_STOPS: Final = frozenset({Cause.ACCOUNT_REMOVED, Cause.NOT_VERIFIED, Cause.FROZEN, Cause.DEBT})


class ReviewWarning(NamedTuple):
    """A warning. `detail` tells two occurrences of one cause apart: a time, or the other sellers."""

    cause: Cause
    detail: str = ""

    @property
    def label(self) -> str:
        """The short form, which the action log stores: `shared_account (s-2)`."""
        return self._with_detail(self.cause.value)

    @property
    def message(self) -> str:
        meaning = self._with_detail(_MESSAGES[self.cause])
        next_step = _NEXT_STEPS.get(self.cause)
        return f"{meaning}; {next_step}" if next_step else meaning

    @classmethod
    def from_label(cls, label: str) -> Self:
        cause, _, detail = label.partition(" ")
        return cls(Cause(cause), detail[1:-1])

    def _with_detail(self, text: str) -> str:
        return f"{text} ({self.detail})" if self.detail else text


@dataclass(frozen=True, slots=True)
class AccountChecks:
    """What only the encryption key reveals about a withdrawal's account."""

    is_name_mismatch: bool = False
    is_refused: bool = False
    shared_with: Collection[str] = ()
    """The other sellers who have its number."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReviewFacts:
    """
    A withdrawal's stored causes, and the current facts about it; amounts are in minor units.

    No field has a default, because a fact that was not read would then mean "no warning".
    """

    amount_minor: int
    requested_at: datetime
    now: datetime
    stored_cause: str | None
    had_name_mismatch: bool

    reset_requested_at: datetime | None
    """The seller's latest request or proposal of a reset that operators have not approved or declined."""
    reset_at: datetime | None
    """The latest approved reset that was not cancelled."""
    is_new_after_reset: bool
    password_replaced_at: datetime | None
    """The latest change or approved reset after the withdrawal's request."""
    is_changing_password: bool
    key_revoked_at: datetime | None
    is_refused: bool
    is_removed: bool
    is_rejection_proposed: bool
    has_review: bool
    """It has a review of its own, or another withdrawal of its seller has an undecided one."""
    is_unverified: bool
    is_frozen: bool
    has_debt: bool

    seller_limits: Limits
    seller_usage: Usage
    """The seller's other withdrawals on its UTC day, and those within an hour before or after it."""
    shop_limits: Limits
    shop_usage: Usage


def find_warnings(facts: ReviewFacts, checks: AccountChecks | None = None) -> list[ReviewWarning]:
    """Return every warning about a withdrawal. Without `checks`, say that `NEEDS_THE_KEY` is not checked."""
    checks = checks or AccountChecks()
    # A warning that arose while the withdrawal waited does not expire, or a thief would only have to wait.
    since = min(facts.now - RECENT, facts.requested_at)
    recent = {
        Cause.RESET_REQUESTED: facts.reset_requested_at,
        Cause.PASSWORD_RESET: facts.reset_at,
        Cause.KEY_REVOKED: facts.key_revoked_at,
    }
    applies = {
        Cause.NEW_AFTER_RESET: facts.is_new_after_reset,
        Cause.NAME_MISMATCH: facts.had_name_mismatch or checks.is_name_mismatch,
        Cause.ACCOUNT_REFUSED: facts.is_refused or checks.is_refused,
        Cause.REJECTION_PROPOSED: facts.is_rejection_proposed,
        Cause.ACCOUNT_REMOVED: facts.is_removed,
        Cause.NOT_VERIFIED: facts.is_unverified,
        Cause.FROZEN: facts.is_frozen,
        Cause.DEBT: facts.has_debt,
        Cause.SELLER_LIMIT: find_exceeded(facts.seller_limits, facts.seller_usage, facts.amount_minor),
        Cause.SHOP_LIMIT: find_exceeded(facts.shop_limits, facts.shop_usage, facts.amount_minor),
    }
    details = {cause: "" for cause, is_true in applies.items() if is_true}
    if facts.stored_cause is not None:
        details[Cause(facts.stored_cause)] = ""
    details |= {cause: utc(at) for cause, at in recent.items() if at is not None and at > since}
    if facts.is_changing_password:
        details[Cause.PASSWORD_CHANGED] = "a change is being checked"
    elif facts.password_replaced_at is not None:
        details[Cause.PASSWORD_CHANGED] = utc(facts.password_replaced_at)
    if checks.shared_with:
        details[Cause.SHARED_ACCOUNT] = name_sellers(checks.shared_with)
    return [ReviewWarning(cause, details[cause]) for cause in Cause if cause in details]


def find_unseen(warnings: Iterable[ReviewWarning], seen: Collection[ReviewWarning]) -> list[ReviewWarning]:
    """
    Return the warnings that void a proposal to approve, because its author was not shown them.

    A limit does not, since approving one withdrawal may use it up for the next. Nor does what stops the
    payout in spite of an approval.
    """
    return [warning for warning in warnings if warning not in seen and warning.cause not in LIMITS | _STOPS]


def name_sellers(sellers: Collection[str]) -> str:
    """Name the first ten sellers, and count the rest."""
    first_ids = ", ".join(sorted(sellers)[:_SELLERS_NAMED])
    more_count = len(sellers) - _SELLERS_NAMED
    return f"{first_ids} and {more_count:,} more" if more_count > 0 else first_ids


def summarize(warnings: Sequence[ReviewWarning]) -> str:
    """Return the causes in words, for a row of a list: `reset requested, limit per day`."""
    causes = (
        f"limit {warning.cause}" if warning.cause in STORED_LIMITS else warning.cause for warning in warnings
    )
    return ", ".join(causes).replace("_", " ")
