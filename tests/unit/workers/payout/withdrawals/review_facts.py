"""The facts of a withdrawal that gives a reviewer nothing to warn of."""

from datetime import UTC, datetime

from workers.payout.withdrawals.decisions import Limits, Usage
from workers.payout.withdrawals.reviews.decisions import ReviewFacts

NOW = datetime(2027, 3, 1, tzinfo=UTC)
WITHOUT_WARNINGS = ReviewFacts(
    amount_minor=90,
    requested_at=NOW,
    now=NOW,
    stored_cause=None,
    had_name_mismatch=False,
    reset_requested_at=None,
    reset_at=None,
    is_new_after_reset=False,
    password_replaced_at=None,
    is_changing_password=False,
    key_revoked_at=None,
    is_refused=False,
    is_removed=False,
    is_rejection_proposed=False,
    has_review=False,
    is_unverified=False,
    is_frozen=False,
    has_debt=False,
    seller_limits=Limits(),
    seller_usage=Usage(),
    shop_limits=Limits(),
    shop_usage=Usage(),
)
