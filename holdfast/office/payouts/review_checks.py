"""The checks of withdrawals' accounts that need the encryption key, and so run in `approvals`."""

from collections.abc import Collection, Iterable

from sqlalchemy import Connection

from infra.crypto.encryption import Vault
from ledger.ids import SellerId
from workers.payout.identity.destinations.accounts import find_refused
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.identity.verification.names import find_mismatches
from workers.payout.withdrawals.reviews.decisions import AccountChecks
from workers.payout.withdrawals.store import find_changes


def check_accounts(
    connection: Connection,
    vault: Vault,
    destinations: Collection[DestinationKey],
    shared: Iterable[Collection[tuple[SellerId, str]]],
) -> dict[DestinationKey, AccountChecks]:
    """
    Check destinations of one shop, whose sellers are locked.

    `shared` is the result of `find_shared_accounts`. Call that before any lock: it searches the whole shop.
    """
    accounts = find_changes(connection, destinations)
    mismatched = find_mismatches(connection, vault, accounts)
    refused = find_refused(
        connection, vault, (key for key, changes in accounts.items() if changes.has_refusals)
    )
    owners: dict[tuple[SellerId, str], frozenset[SellerId]] = {}
    for group in shared:
        owners |= dict.fromkeys(group, frozenset(seller for seller, _ in group))
    checks: dict[DestinationKey, AccountChecks] = {}
    for key in destinations:
        _, seller_id, destination_id = key
        checks[key] = AccountChecks(
            is_name_mismatch=key in mismatched,
            is_refused=key in refused,
            shared_with=owners.get((seller_id, destination_id), frozenset()) - {seller_id},
        )
    return checks
