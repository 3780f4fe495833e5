"""Which withdrawals in review a batch may approve: pure rules."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from workers.payout.withdrawals.decisions import Limits, Usage, find_exceeded
from workers.payout.withdrawals.reviews.decisions import STORED_LIMITS, Cause, ReviewFacts, ReviewWarning

# A batch's reasons to leave a withdrawal out, besides its warnings. Proposals store them, and JSON has them.
# An operator has proposed an approval for its seller, which may have replaced a proposed rejection.
REVIEW_BEGUN: Final = "review_begun"
# It was approved, rejected or cancelled after the batch was proposed.
NO_LONGER_IN_REVIEW: Final = "no_longer_in_review"
# The warnings that a batch may approve. Any other leaves the withdrawal out.
_ALLOWED: Final = STORED_LIMITS | {
    Cause.SHOP_LIMIT,
    Cause.PASSWORD_RESET,
    Cause.SHARED_ACCOUNT,
    Cause.KEY_REVOKED,
}
_NEW_WARNING: Final = "this warning arose after the proposal; a new batch can approve the withdrawal"
_NEXT_STEPS: Final[Mapping[str, str]] = {
    REVIEW_BEGUN: "an operator has run `withdrawal approve` for this seller; finish that review",
    NO_LONGER_IN_REVIEW: "it was decided or cancelled after the proposal, and needs nothing more",
    Cause.PASSWORD_RESET: _NEW_WARNING,
    Cause.KEY_REVOKED: _NEW_WARNING,
    Cause.SHARED_ACCOUNT: _NEW_WARNING,
}


@dataclass(frozen=True, slots=True)
class Mentioned:
    """What a batch's proposal has warned of: sellers with a shared account or a reset, and a revocation."""

    sharing: Collection[str]
    reset: Collection[str]
    key_revoked_at: str | None

    def lacks(self, seller_id: str, warning: ReviewWarning) -> bool:
        if warning.cause is Cause.SHARED_ACCOUNT:
            return seller_id not in self.sharing
        if warning.cause is Cause.PASSWORD_RESET:
            return seller_id not in self.reset
        return warning.cause is Cause.KEY_REVOKED and warning.detail != self.key_revoked_at


def find_resets(batch: Mapping[str, Any]) -> dict[str, ReviewWarning]:
    """Return a stored batch's warnings of a password reset, by seller. Release 0.9 stored none."""
    resets: dict[str, ReviewWarning] = {}
    for withdrawal in batch["approved"]:
        for label in batch.get("warnings", {}).get(withdrawal["withdrawal"], ()):
            warning = ReviewWarning.from_label(label)
            if warning.cause is Cause.PASSWORD_RESET:
                resets[withdrawal["seller"]] = warning
    return resets


def find_reasons(
    seller_id: str, facts: ReviewFacts, warnings: Iterable[ReviewWarning], mentioned: Mentioned | None
) -> set[str]:
    """Return why a batch must leave one withdrawal out; `mentioned` is None until there is a proposal."""
    reasons = {
        warning.cause.value
        for warning in warnings
        if warning.cause not in _ALLOWED or (mentioned is not None and mentioned.lacks(seller_id, warning))
    }
    if facts.has_review and not facts.is_rejection_proposed:
        reasons.add(REVIEW_BEGUN)
    return reasons


def explain_reasons(reasons: Collection[str]) -> list[str]:
    """Return the next step for each reason that does not simply call for a review of the withdrawal."""
    return [f"{reason}: {next_step}" for reason, next_step in _NEXT_STEPS.items() if reason in reasons]


@dataclass(frozen=True, slots=True)
class Candidate:
    """A withdrawal in review; the amount is in minor units."""

    withdrawal_id: str
    seller_id: str
    amount_minor: int
    seller_limits: Limits
    seller_usage: Usage
    """What counts against those limits on the day and in the hour of this withdrawal, without the batch."""
    exclusions: Collection[str]
    """The reasons that do not depend on the rest of the batch."""


def find_exclusions(candidates: Iterable[Candidate]) -> dict[str, list[str]]:
    """
    Return the ids of the withdrawals to leave out, with every reason. Pass one currency's, the oldest first.

    A seller's limits also count the withdrawals that the batch has taken so far, whatever their day. With a
    daily limit of 100.00 and withdrawals of 60.00, 50.00 and 40.00, the batch leaves out the 50.00.
    """
    taken: dict[str, Usage] = {}
    left_out: dict[str, list[str]] = {}
    for candidate in candidates:
        in_batch = taken.get(candidate.seller_id, Usage())
        others = candidate.seller_usage
        usage = Usage(others.day_minor + in_batch.day_minor, others.hour_count + in_batch.hour_count)
        reasons = set(candidate.exclusions)
        if find_exceeded(candidate.seller_limits, usage, candidate.amount_minor):
            reasons.add(Cause.SELLER_LIMIT)
        if reasons:
            left_out[candidate.withdrawal_id] = sorted(reasons)
        else:
            taken[candidate.seller_id] = in_batch.with_one_more(candidate.amount_minor)
    return left_out
