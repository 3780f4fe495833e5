"""
Lock a batch's withdrawals, and find every reason to leave each one out.

A withdrawal stores only its first cause of review, and a limit comes first. A thief could therefore hide any
other cause by withdrawing above the limit. So the stored cause can exclude a withdrawal, but never admits it.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.debts import lock_standing_debts
from infra.crypto.encryption import Vault
from ledger.ids import ShopId
from ledger.states import Purpose
from workers.payout.destinations.accounts import find_refused
from workers.payout.earlier_events_store import find_open_attempts
from workers.payout.ids import payout_id_of
from workers.payout.passwords.store import lock_sellers
from workers.payout.pauses.store import find_frozen
from workers.payout.verification.names import find_mismatches
from workers.payout.verification.store import find_unverified
from workers.payout.withdrawals.batches.decisions import Candidate, Exclusion, find_exclusions
from workers.payout.withdrawals.batches.store import History, Listed, read_histories
from workers.payout.withdrawals.decisions import Limit, Limits, Usage
from workers.payout.withdrawals.limit_store import find_seller_limits
from workers.payout.withdrawals.processing import balance_key
from workers.payout.withdrawals.store import PendingWithdrawal, Withdrawal, find_changes, lock_pending


class Selection(NamedTuple):
    approvable: list[PendingWithdrawal]
    left_out: dict[str, list[Exclusion]]
    """By withdrawal id."""


def lock_and_select(
    connection: Connection, vault: Vault, shop_id: ShopId, listed: Sequence[Listed]
) -> Selection:
    """Lock the listed withdrawals and their sellers, and select those that wait only for the shop's limit."""
    by_payout = {payout_id_of(shop_id, one.withdrawal): one for one in listed}
    lock_sellers(connection, ((shop_id, one.seller) for one in listed))
    pending = {one.withdrawal.payout_id: one for one in lock_pending(connection, by_payout)}
    histories = read_histories(connection, pending)
    withdrawals = [pending[id_].withdrawal for id_ in histories]
    left_out = find_exclusions(_read_candidates(connection, vault, withdrawals, histories))
    for id_ in by_payout.keys() - histories.keys():
        left_out[by_payout[id_].withdrawal] = [Exclusion.NO_LONGER_IN_REVIEW]
    approvable = [pending[one.payout_id] for one in withdrawals if one.withdrawal_id not in left_out]
    return Selection(approvable, left_out)


def _read_candidates(
    connection: Connection, vault: Vault, withdrawals: Sequence[Withdrawal], histories: Mapping[UUID, History]
) -> Iterator[Candidate]:
    sellers = {one.payout_id: one.seller for one in withdrawals}
    balances = sorted(set(map(balance_key, withdrawals)))
    frozen = find_frozen(connection, sellers.values())
    debts = lock_standing_debts(connection, balances)
    limits = find_seller_limits(connection, balances)
    unverified = find_unverified(connection, sellers.values())
    changing_password = find_open_attempts(connection, sellers, [Purpose.PASSWORD_CHANGE], with_held=True)
    accounts = find_changes(connection, (one.destination for one in withdrawals))
    mismatched = find_mismatches(connection, vault, accounts)
    refused = find_refused(connection, vault, (key for key, one in accounts.items() if one.has_refusals))
    for one in withdrawals:
        history, account = histories[one.payout_id], accounts.get(one.destination)
        applies = {
            # Accepting a withdrawal that stores a mismatch would allow later ones to its account.
            Exclusion.NAME_MISMATCH: one.destination in mismatched or history.had_name_mismatch,
            Exclusion.NOT_VERIFIED: one.seller in unverified,
            Exclusion.ACCOUNT_REFUSED: one.destination in refused,
            Exclusion.ACCOUNT_REMOVED: account is None,
            Exclusion.PASSWORD_CHANGED: history.is_password_replaced or one.payout_id in changing_password,
            Exclusion.NEW_AFTER_RESET: account is not None and account.is_new_after_reset,
            Exclusion.REJECTION_PROPOSED: history.is_rejection_proposed,
            Exclusion.REVIEW_BEGUN: history.has_review and not history.is_rejection_proposed,
            Exclusion.FROZEN: one.seller in frozen,
            Exclusion.DEBT: debts.get(balance_key(one), 0) > 0,
        }
        if history.stored_cause not in set(Limit):
            applies[Exclusion(history.stored_cause)] = True
        yield Candidate(
            one.withdrawal_id,
            one.seller_id,
            one.amount_minor,
            seller_limits=limits.get(balance_key(one), Limits()),
            seller_usage=Usage(history.day_minor, history.hour_count),
            exclusions={exclusion for exclusion, is_true in applies.items() if is_true},
        )
