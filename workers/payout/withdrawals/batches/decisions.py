"""Which withdrawals in review a batch may approve: pure rules."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import StrEnum

from workers.payout.withdrawals.decisions import Limits, Usage, find_exceeded


class Exclusion(StrEnum):
    """Why a batch leaves a withdrawal out. Proposals store the values, and JSON output has them."""

    SELLER_LIMIT = "seller_limit"
    NAME_MISMATCH = "name_mismatch"
    NOT_VERIFIED = "not_verified"
    ACCOUNT_REFUSED = "account_refused"
    ACCOUNT_REMOVED = "account_removed"
    PASSWORD_CHANGED = "password_changed"  # noqa: S105 - a cause, not a secret
    """The password was changed or reset after the request, or a change is being checked."""
    NEW_AFTER_RESET = "new_after_reset"
    REJECTION_PROPOSED = "rejection_proposed"
    """An operator has proposed to reject this or another withdrawal of the seller."""
    REVIEW_BEGUN = "review_begun"
    """The same for an approval, since one operator can replace a proposed rejection with it."""
    FROZEN = "frozen"
    DEBT = "debt"
    NO_LONGER_IN_REVIEW = "no_longer_in_review"
    """It was approved, rejected or cancelled after the batch was proposed."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A withdrawal in review; the amount is in minor units."""

    withdrawal_id: str
    seller_id: str
    amount_minor: int
    seller_limits: Limits
    seller_usage: Usage
    """What counts against those limits on the day and in the hour of this withdrawal, without the batch."""
    exclusions: Collection[Exclusion]
    """All but `SELLER_LIMIT`, which depends on the rest of the batch."""


def find_exclusions(candidates: Iterable[Candidate]) -> dict[str, list[Exclusion]]:
    """
    Return the ids of the withdrawals to leave out, with every reason. Pass one currency's, the oldest first.

    A seller's limits also count the withdrawals that the batch has taken so far, whatever their day. With a
    daily limit of 100.00 and withdrawals of 60.00, 50.00 and 40.00, the batch leaves out the 50.00.
    """
    taken: dict[str, Usage] = {}
    left_out: dict[str, list[Exclusion]] = {}
    for candidate in candidates:
        in_batch, others = taken.get(candidate.seller_id, Usage()), candidate.seller_usage
        usage = Usage(others.day_minor + in_batch.day_minor, others.hour_count + in_batch.hour_count)
        reasons = set(candidate.exclusions)
        if find_exceeded(candidate.seller_limits, usage, candidate.amount_minor):
            reasons.add(Exclusion.SELLER_LIMIT)
        if reasons:
            left_out[candidate.withdrawal_id] = sorted(reasons)
        else:
            taken[candidate.seller_id] = in_batch.with_one_more(candidate.amount_minor)
    return left_out
