"""Which of a seller's accounts the forms preselect, and which they warn about: pure rules."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple


class PayoutOutcome(NamedTuple):
    """What the bank made of a payout. `known_at` is when it was paid, or when it failed or came back."""

    destination_id: str
    currency: str
    has_arrived: bool
    known_at: datetime


def find_failing_accounts(outcomes: Collection[PayoutOutcome]) -> set[str]:
    """Return the accounts whose latest payout, in any currency, did not arrive."""
    oldest_first = sorted(outcomes, key=lambda outcome: outcome.known_at)
    latest = {outcome.destination_id: outcome for outcome in oldest_first}
    return {account_id for account_id, outcome in latest.items() if not outcome.has_arrived}


def suggest_account(
    added_at: Mapping[str, datetime], outcomes: Collection[PayoutOutcome], currency: str
) -> str | None:
    """
    Return the account to preselect for a currency, or None if the seller must choose.

    `added_at` has the accounts that can be withdrawn to. After a failed payout the choice is the account
    that was added to replace it, and otherwise the one last paid. An account that was never paid in this
    currency may be meant for another, so it is chosen only if it is the only one. A failing one never is.
    """
    failing = find_failing_accounts(outcomes)
    working = [account_id for account_id in added_at if account_id not in failing]
    in_currency = [outcome for outcome in outcomes if outcome.currency == currency]
    newest_first = sorted(in_currency, key=lambda outcome: outcome.known_at, reverse=True)
    if newest_first and not newest_first[0].has_arrived:
        failed_at = newest_first[0].known_at
        if replacements := [account_id for account_id in working if added_at[account_id] > failed_at]:
            return _only(replacements)
    last_paid = next((outcome.destination_id for outcome in newest_first if outcome.has_arrived), None)
    if last_paid in working:
        return last_paid
    return _only(working) if len(added_at) == 1 else None


def _only(account_ids: Sequence[str]) -> str | None:
    return account_ids[0] if len(account_ids) == 1 else None
