"""
What a card order's cases will still take from a seller whose share is released. Its payouts keep that back.

`ledger.cards.outlook` says what each seller will keep. For an order of 100.00 with a commission of 10 %:

    a refund of 40.00 is announced, or reported and not booked yet: the seller will lose 36.00
    its line is booked, and the seller debited: nothing more
    a dispute of 100.00 follows: 54.00, which is all that the seller has left of the order
"""

from collections.abc import Collection
from typing import Final

from msgspec import structs

from ledger.cards.cases import Case, CaseOutcome, divide_up_to
from ledger.cards.outlook import match_booked_lines
from ledger.cards.totals import Totals
from ledger.released_share import ReleasedShare

# How long after its last notice a case counts without a line.
CASE_LAPSE_DAYS: Final = 30


def lapse_cases(totals: Totals, recent_ids: Collection[str]) -> Totals:
    """
    Reduce the cases that expect no further line to the lines that they have, which their sellers still bear.

    Those are the `ended` disputes, and the cases without a recent notice.
    """
    taken_minor = match_booked_lines(totals)
    cases = []
    for case in totals.cases:
        expects_line = case.case_id in recent_ids and case.outcome is not CaseOutcome.ENDED
        if expects_line or not case.stands:
            cases.append(case)
        elif taken_minor[case.case_id]:
            cases.append(_reduce(case, taken_minor[case.case_id]))
    return structs.replace(totals, cases=tuple(cases))


def _reduce(case: Case, amount_minor: int) -> Case:
    shares = tuple(divide_up_to(amount_minor, dict(case.shares)).items())
    return structs.replace(case, amount_minor=amount_minor, shares=shares, is_estimate=False)


def decide_expected_loss(share: ReleasedShare, *, will_keep_minor: int) -> int:
    """Return what a seller loses until the buyer pays only `will_keep_minor` for a share, less commission."""
    lacking_minor = max(0, share.kept_minor - will_keep_minor)
    taken_minor = min(lacking_minor, share.left_minor)
    return taken_minor - share.fee_in(taken_minor)
