"""Lock a batch's withdrawals, and find every reason to leave each one out."""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from sqlalchemy import Connection

from accounting.journal.debts import lock_standing_debts
from holdfast.office.payouts.batches.decisions import (
    NO_LONGER_IN_REVIEW,
    Candidate,
    Mentioned,
    find_exclusions,
    find_reasons,
)
from holdfast.office.payouts.review_checks import check_accounts
from infra.crypto.encryption import Vault
from ledger.ids import SellerId, ShopId
from workers.payout.identity.passwords.store import lock_sellers
from workers.payout.ids import payout_id_of
from workers.payout.pauses.store import share_pauses
from workers.payout.withdrawals.processing import balance_key
from workers.payout.withdrawals.reviews.batch_store import Listed, keep_in_review
from workers.payout.withdrawals.reviews.decisions import Cause, ReviewWarning, find_warnings
from workers.payout.withdrawals.reviews.store import read_review_facts
from workers.payout.withdrawals.store import PendingWithdrawal, lock_pending


class BatchSelection(NamedTuple):
    approvable: list[PendingWithdrawal]
    left_out: dict[str, list[str]]
    """By withdrawal id."""
    warnings: dict[str, list[ReviewWarning]]
    """Of the approvable ones, by withdrawal id."""

    def find(self, cause: Cause) -> dict[str, ReviewWarning]:
        """Return the warnings with this cause, by seller."""
        return {
            pending.withdrawal.seller_id: warning
            for pending in self.approvable
            for warning in self.warnings[pending.withdrawal.withdrawal_id]
            if warning.cause is cause
        }


def lock_and_select(
    connection: Connection,
    vault: Vault,
    shop_id: ShopId,
    listed: Sequence[Listed],
    *,
    shared: Iterable[Collection[tuple[SellerId, str]]],
    mentioned: Mentioned | None,
) -> BatchSelection:
    """Lock the listed withdrawals and their sellers, and select those that wait only for the shop's limit."""
    by_payout = {payout_id_of(shop_id, candidate.withdrawal): candidate for candidate in listed}
    lock_sellers(connection, ((shop_id, candidate.seller) for candidate in listed))
    pending = {locked.withdrawal.payout_id: locked for locked in lock_pending(connection, by_payout)}
    in_review = {id_: pending[id_].withdrawal for id_ in keep_in_review(connection, pending)}
    # No freeze, verdict or debt can now arise until the batch has committed.
    share_pauses(connection)
    lock_standing_debts(connection, map(balance_key, in_review.values()))
    destinations = {withdrawal.destination for withdrawal in in_review.values()}
    checks = check_accounts(connection, vault, destinations, shared)
    candidates = []
    warnings = {}
    for id_, facts in read_review_facts(connection, in_review).items():
        withdrawal = in_review[id_]
        found_warnings = find_warnings(facts, checks[withdrawal.destination])
        warnings[withdrawal.withdrawal_id] = found_warnings
        candidates.append(
            Candidate(
                withdrawal_id=withdrawal.withdrawal_id,
                seller_id=withdrawal.seller_id,
                amount_minor=withdrawal.amount_minor,
                seller_limits=facts.seller_limits,
                seller_usage=facts.seller_usage,
                exclusions=find_reasons(withdrawal.seller_id, facts, found_warnings, mentioned),
            )
        )
    left_out = find_exclusions(candidates)
    for id_ in by_payout.keys() - in_review.keys():
        left_out[by_payout[id_].withdrawal] = [NO_LONGER_IN_REVIEW]
    kept = {
        withdrawal_id: found_warnings
        for withdrawal_id, found_warnings in warnings.items()
        if withdrawal_id not in left_out
    }
    approvable = [pending[payout_id_of(shop_id, withdrawal_id)] for withdrawal_id in kept]
    return BatchSelection(approvable=approvable, left_out=left_out, warnings=kept)
