"""A seller, a shop and an order's details, as the shop may see them. A silent freeze is not shown."""

from collections.abc import Iterator, Mapping
from datetime import UTC, timedelta
from http import HTTPStatus
from typing import Any, Final

from sqlalchemy import Connection, Row, text

from accounting.journal.balances import read_seller_balances
from accounting.journal.platform_balance import find_platform_balance
from accounting.journal.postings import SellerCurrency
from holdfast.gateway import resources
from holdfast.gateway.list_store import find_disputes
from holdfast.gateway.problems import Problem
from ledger.accounts import AccountKind
from ledger.ids import SellerId, ShopId
from ledger.money import fee_minor, hold_rate_bps
from ledger.postings import PostingKind
from ledger.states import HoldState, ShopState, Verification
from schemas.reasons import Reason
from workers.payout.passwords.decisions import is_locked
from workers.payout.schedules.store import list_schedules
from workers.payout.sellers.store import list_destinations
from workers.payout.verification.store import find_verification
from workers.payout.withdrawals.decisions import cooling_off_until
from workers.payout.withdrawals.terms_store import find_conditions
from workers.query.sellers import is_known
from workers.query.snapshots import Snapshot
from workers.shops.store import SHOP_STATE

_IS_PAUSED: Final = "EXISTS (SELECT FROM stopped_payouts AS stopped WHERE stopped.shop_id IN ('*', :shop))"
_SELLER: Final = text(f"""
    SELECT s.enrolled_at, s.password_changed_at, s.password_reset_until, s.money_waited, s.locked_until,
           s.locked_by_failures, s.erased_at, shops.state AS shop_state, {_IS_PAUSED} AS is_paused,
           EXISTS (SELECT FROM seller_freezes AS f WHERE (f.shop_id, f.seller_id) = (:shop, :seller)
                   AND f.ended_at IS NULL AND NOT f.is_silent) AS is_frozen
    FROM shops LEFT JOIN sellers AS s ON (s.shop_id, s.seller_id) = (:shop, :seller)
    WHERE shops.shop_id = :shop
""")
_SHOP: Final = text(f"""
    SELECT {SHOP_STATE} AS state, {_IS_PAUSED} AS is_paused, protection_days, period_starts, delivery_days,
           refund_days, funding, fee_bps, verification_since IS NOT NULL AS requires_verification,
           scheduled_payouts
    FROM shops WHERE shop_id = :shop
""")
_IS_PROVIDER_FEE: Final = f"kind IN ('{PostingKind.PROVIDER_FEE}', '{PostingKind.PROVIDER_FEE_RETURNED}')"
_PROVIDER_FEES: Final = text(f"""
    SELECT currency, -sum(net_minor) FILTER (WHERE account = 'fees' AND {_IS_PROVIDER_FEE})
    FROM balance_lines WHERE shop_id = :shop GROUP BY currency
""")
_DEPOSITS: Final = text("SELECT currency, amount_minor FROM needed_deposits WHERE shop_id = :shop")
_ORDER: Final = text("""
    SELECT payment_id, buyer_id, bank_reference, paid_at, provider, provider_reference,
           CASE WHEN p.provider IS NOT NULL AND p.state = 'received' THEN (
               SELECT CAST(sum(l.fee_minor) AS bigint) FROM settlement_lines AS l
               WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                 AND l.state = 'applied' AND NOT l.is_fee_open) END AS provider_fee
    FROM payments AS p WHERE (shop_id, order_id) = (:shop, :order)
""")
_HOLDS: Final = text("""
    SELECT seller_id, state, amount_minor, refunded_minor, fee_minor, fee_bps, split_fee_minor
    FROM holds WHERE payment_id = :payment ORDER BY seller_id
""")


def read_seller(
    snapshot: Snapshot, shop_id: ShopId, seller_id: SellerId, *, cooling_off: timedelta
) -> resources.SellerProfile:
    """Return a seller's profile; raises `Problem` if the shop has no such seller."""
    connection = snapshot.connection
    if not is_known(connection, shop_id, seller_id):
        detail = "the seller is not enrolled and appears in no order"
        raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, detail, reason=Reason.UNKNOWN_SELLER)
    seller = connection.execute(_SELLER, {"shop": shop_id, "seller": seller_id}).one()
    is_enrolled = seller.enrolled_at is not None
    destinations = list_destinations(connection, shop_id, seller_id, "closed_at") if is_enrolled else []
    accounts = [_describe_account(snapshot, seller, one, cooling_off) for one in destinations]
    usable = [account for account in accounts if not account.is_closed]
    verification = find_verification(connection, shop_id, seller_id)
    for_good = bool(seller.locked_by_failures)
    locked = is_locked(locked_until=seller.locked_until, locked_by_failures=for_good, now=snapshot.now)
    applies: dict[resources.Obstacle, bool] = {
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
    return resources.SellerProfile(
        as_of=snapshot.as_of,
        seller_id=seller_id,
        can_withdraw=not any(applies.values()),
        blocked_by=tuple(obstacle for obstacle, holds in applies.items() if holds),
        accounts=tuple(accounts),
        balances=tuple(_describe_funds(snapshot, shop_id, seller_id)),
        schedules=tuple(_describe_schedules(snapshot, shop_id, seller_id)),
        enrolled_at=seller.enrolled_at,
        locked_until=seller.locked_until if locked and not for_good else None,
        verification=verification.value if verification else None,
    )


def _describe_account(
    snapshot: Snapshot, seller: Row[Any], destination: Mapping[str, Any], cooling_off: timedelta
) -> resources.SellerAccount:
    until = cooling_off_until(
        enrolled_at=seller.enrolled_at,
        password_changed_at=seller.password_changed_at,
        destination_added_at=destination["added_at"],
        money_waited=seller.money_waited,
        cooling_off=cooling_off,
    )
    return resources.SellerAccount(
        destination_id=destination["destination_id"],
        masked=destination["destination"],
        added_at=destination["added_at"],
        is_closed=destination["closed_at"] is not None,
        cooling_off_until=until if until is not None and snapshot.now < until else None,
    )


def _describe_funds(
    snapshot: Snapshot, shop_id: ShopId, seller_id: SellerId
) -> Iterator[resources.SellerFunds]:
    balances = {
        SellerCurrency(shop_id, seller_id, one.currency): one
        for one in read_seller_balances(snapshot.connection, shop_id, {seller_id})
    }
    conditions = find_conditions(snapshot.connection, list(balances), now=snapshot.as_of)
    for key, one in balances.items():
        yield resources.SellerFunds(
            currency=one.currency,
            withdrawable=conditions[key].withdrawable(one.available),
            minimum=conditions[key].minimum_minor,
            held=one.held,
            owed=one.owed,
        )


def _describe_schedules(
    snapshot: Snapshot, shop_id: ShopId, seller_id: SellerId
) -> Iterator[resources.SellerSchedule]:
    """Yield each currency's active schedule, or else its latest."""
    schedules = list_schedules(snapshot.connection, shop_id, seller_id)
    for one in {one.currency: one for one in reversed(schedules)}.values():
        yield resources.SellerSchedule(
            schedule_id=one.schedule_id,
            destination_id=one.destination_id,
            currency=one.currency,
            interval=one.recurrence.interval,
            day=one.recurrence.day,
            next_payday=one.next_payday(snapshot.now.astimezone(UTC).date()),
            end_reason=one.end_reason,
        )


def read_shop(snapshot: Snapshot, shop_id: ShopId) -> resources.ShopProfile:
    connection, of_shop = snapshot.connection, {"shop": shop_id}
    terms = connection.execute(_SHOP, of_shop).one()._asdict()
    provider_fees = {
        currency: int(minor or 0) for currency, minor in connection.execute(_PROVIDER_FEES, of_shop)
    }
    deposits = {currency: int(minor) for currency, minor in connection.execute(_DEPOSITS, of_shop)}
    balances = []
    for currency in sorted({*provider_fees, *deposits}):
        balance = find_platform_balance(connection, shop_id, currency)
        # Both accounts draw on the same cash.
        payable = sum(map(balance.payable_minor, (AccountKind.FEES, AccountKind.RECOVERED)))
        balances.append(
            resources.ShopFunds(
                currency=currency,
                fees=balance.fees_minor,
                recovered=balance.recovered_minor,
                payable=min(payable, max(0, balance.left_minor)),
                owed_by_sellers=balance.owed_minor,
                provider_fees=provider_fees.get(currency, 0),
                provider_reserve=balance.reserve_minor,
                deposit_needed=deposits.get(currency, 0),
            )
        )
    return resources.ShopProfile(
        as_of=snapshot.as_of,
        shop_id=shop_id,
        state=terms.pop("state"),
        payouts_paused=terms.pop("is_paused"),
        terms=resources.ShopTerms(**terms),
        balances=tuple(balances),
    )


def read_order_details(connection: Connection, shop_id: ShopId, order_id: str) -> resources.OrderDetails:
    """Return the details of an order that exists."""
    order = connection.execute(_ORDER, {"shop": shop_id, "order": order_id}).one()._asdict()
    holds = connection.execute(_HOLDS, {"payment": order.pop("payment_id")})
    fees = [resources.Commission(seller_id=hold.seller_id, amount=_commission_minor(hold)) for hold in holds]
    disputes = find_disputes(
        connection, "(d.shop_id, d.order_id) = (:shop, :order)", shop=shop_id, order=order_id
    )
    return resources.OrderDetails.model_validate(order | {"fees": fees, "disputes": list(disputes.values())})


def _commission_minor(hold: Row[Any]) -> int:
    if hold.state not in {HoldState.HELD, HoldState.FROZEN}:
        return int(hold.fee_minor)
    rate = hold_rate_bps(hold.fee_bps, hold.split_fee_minor, hold.amount_minor)
    return fee_minor(hold.amount_minor - hold.refunded_minor, rate)
