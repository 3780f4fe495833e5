"""The warnings that a proposal to approve one withdrawal has found, as the action log stores them."""

from collections.abc import Sequence
from typing import NamedTuple

from sqlalchemy import Connection

from accounting.actions.store import find_actions
from holdfast.office.payouts.actions import WITHDRAWAL_REVIEWED
from ledger.ids import ShopId
from workers.payout.withdrawals.reviews.decisions import NEEDS_THE_KEY, Cause, ReviewWarning
from workers.payout.withdrawals.store import find_withdrawal


class Findings(NamedTuple):
    """The warnings that one run of `withdrawal approve` has shown."""

    warnings: Sequence[ReviewWarning]
    has_checked_account: bool

    def as_details(self) -> dict[str, object]:
        labels = {"warnings": [warning.label for warning in self.warnings]}
        return {**labels} if self.has_checked_account else {**labels, "not_checked": NEEDS_THE_KEY}


def read_proposed_warnings(connection: Connection, shop_id: ShopId, withdrawal_id: str) -> Findings:
    """Return the findings of a withdrawal's latest proposal, which must be one to approve it."""
    subject = f"{shop_id}/{withdrawal_id}"
    runs = find_actions(connection, action=WITHDRAWAL_REVIEWED.name, subject=subject, limit=1)
    details = runs[0].details if runs else {}
    if "warnings" not in details:
        # Release 0.9 recorded none. Its author has at least seen the stored causes.
        row = find_withdrawal(connection, shop_id, withdrawal_id)
        stored = [row.over_limit, row.mismatched_verdict and Cause.NAME_MISMATCH] if row else []
        return Findings(
            [ReviewWarning(Cause(str(cause))) for cause in stored if cause], has_checked_account=False
        )
    return Findings([*map(ReviewWarning.from_label, details["warnings"])], "not_checked" not in details)
