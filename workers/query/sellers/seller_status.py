"""A seller's accounts, and what keeps them from withdrawing. It does not show a silent freeze."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from sqlalchemy import Connection, text

from ledger.ids import SellerId, ShopId
from ledger.states import ShopState, Verification
from workers.ordering.outage_store import find_outage_waits
from workers.payout.identity.destinations.store import list_destination_statuses
from workers.payout.identity.passwords.decisions import is_locked
from workers.payout.identity.verification.store import find_verification
from workers.payout.withdrawals.decisions import cooling_off_until

_SELLER: Final = text("""
    SELECT s.enrolled_at, s.password_changed_at, s.password_reset_until, s.money_waited, s.locked_until,
           s.locked_by_failures, s.erased_at, s.passkey_set_at, shops.state AS shop_state,
           EXISTS (SELECT FROM stopped_payouts WHERE shop_id IN ('*', :shop)) AS is_paused,
           EXISTS (SELECT FROM seller_freezes AS f WHERE (f.shop_id, f.seller_id) = (:shop, :seller)
                   AND f.ended_at IS NULL AND NOT f.is_silent) AS is_frozen
    FROM shops LEFT JOIN sellers AS s ON (s.shop_id, s.seller_id) = (:shop, :seller)
    WHERE shops.shop_id = :shop
""")


@dataclass(frozen=True, slots=True)
class Account:
    destination_id: str
    masked: str
    added_at: datetime
    is_closed: bool
    # Operators registered it for a payout of their own, and the seller cannot withdraw to it.
    is_by_operators: bool
    cooling_off_until: datetime | None


@dataclass(frozen=True, slots=True)
class SellerStatus:
    """A lock without `locked_until` needs an operator."""

    enrolled_at: datetime | None
    passkey_set_at: datetime | None
    locked_until: datetime | None
    verification: Verification | None
    accounts: Sequence[Account]
    blocked_by: Sequence[str]


def read_seller_status(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime, cooling_off: timedelta
) -> SellerStatus:
    """Return the status of any seller id in a shop that exists."""
    seller = connection.execute(_SELLER, {"shop": shop_id, "seller": seller_id}).one()
    is_enrolled = seller.enrolled_at is not None
    outages = find_outage_waits(connection)
    accounts = []
    for destination in list_destination_statuses(connection, shop_id, seller_id) if is_enrolled else ():
        until = cooling_off_until(
            enrolled_at=seller.enrolled_at,
            password_changed_at=seller.password_changed_at,
            destination_added_at=destination.added_at,
            money_waited=seller.money_waited,
            cooling_off=cooling_off,
            outages=outages,
        )
        accounts.append(
            Account(
                destination_id=destination.destination_id,
                masked=destination.destination,
                added_at=destination.added_at,
                is_closed=destination.closed_at is not None,
                is_by_operators=destination.is_by_operators,
                cooling_off_until=until if until and now < until else None,
            )
        )
    usable = [account for account in accounts if not account.is_closed and not account.is_by_operators]
    verification = find_verification(connection, shop_id, seller_id)
    for_good = bool(seller.locked_by_failures)
    locked = is_locked(locked_until=seller.locked_until, locked_by_failures=for_good, now=now)
    applies = {
        "shop_suspended": seller.shop_state == ShopState.SUSPENDED,
        "not_enrolled": not is_enrolled,
        "erased": seller.erased_at is not None,
        "password_reset": seller.password_reset_until is not None,
        "locked": locked,
        "not_verified": verification not in {None, Verification.VERIFIED},
        "no_account": is_enrolled and not usable,
        "cooling_off": bool(usable) and all(account.cooling_off_until for account in usable),
        "frozen": seller.is_frozen,
        "paused": seller.is_paused,
    }
    locked_until = seller.locked_until if locked and not for_good else None
    blocked_by = [obstacle for obstacle, holds in applies.items() if holds]
    return SellerStatus(
        enrolled_at=seller.enrolled_at,
        passkey_set_at=seller.passkey_set_at,
        locked_until=locked_until,
        verification=verification,
        accounts=accounts,
        blocked_by=blocked_by,
    )
