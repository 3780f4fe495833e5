"""A seller, a shop and an order's details, as the shop may see them. A silent freeze is not shown."""

from collections.abc import Iterator
from dataclasses import asdict
from datetime import UTC, timedelta
from http import HTTPStatus
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.balances import read_seller_balances
from accounting.journal.platform_balance import find_platform_balance
from accounting.journal.postings import SellerCurrency
from holdfast.gateway import resources
from holdfast.gateway.lists import describe_dispute
from holdfast.gateway.problems import Problem
from ledger.accounts import AccountKind
from ledger.ids import SellerId, ShopId
from ledger.postings import PostingKind
from schemas.reasons import Reason
from workers.payout.schedules.store import list_schedules
from workers.payout.withdrawals.terms_store import find_conditions
from workers.query.records import order_details
from workers.query.sellers.balances import is_known
from workers.query.sellers.seller_status import read_seller_status
from workers.query.service.snapshots import Snapshot
from workers.query.shops.shop_list import find_shops

_IS_PROVIDER_FEE: Final = f"kind IN ('{PostingKind.PROVIDER_FEE}', '{PostingKind.PROVIDER_FEE_RETURNED}')"
_PROVIDER_FEES: Final = text(f"""
    SELECT currency, -sum(net_minor) FILTER (WHERE account = 'fees' AND {_IS_PROVIDER_FEE})
    FROM balance_lines WHERE shop_id = :shop GROUP BY currency
""")
_DEPOSITS: Final = text("SELECT currency, amount_minor FROM needed_deposits WHERE shop_id = :shop")


def read_seller(
    snapshot: Snapshot, shop_id: ShopId, seller_id: SellerId, *, cooling_off: timedelta
) -> resources.SellerProfile:
    """Return a seller's profile; raises `Problem` if the shop has no such seller."""
    connection = snapshot.connection
    if not is_known(connection, shop_id, seller_id):
        detail = "the seller is not enrolled and appears in no order"
        raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, detail, reason=Reason.UNKNOWN_SELLER)
    status = read_seller_status(connection, shop_id, seller_id, now=snapshot.now, cooling_off=cooling_off)
    return resources.SellerProfile(
        **asdict(status),
        as_of=snapshot.as_of,
        seller_id=seller_id,
        can_withdraw=not status.blocked_by,
        balances=tuple(_describe_funds(snapshot, shop_id, seller_id)),
        schedules=tuple(_describe_schedules(snapshot, shop_id, seller_id)),
    )


def _describe_funds(
    snapshot: Snapshot, shop_id: ShopId, seller_id: SellerId
) -> Iterator[resources.SellerFunds]:
    balances = {
        SellerCurrency(shop_id, seller_id, balance.currency): balance
        for balance in read_seller_balances(snapshot.connection, shop_id, {seller_id})
    }
    conditions = find_conditions(snapshot.connection, list(balances), now=snapshot.as_of)
    for key, balance in balances.items():
        yield resources.SellerFunds(
            currency=balance.currency,
            withdrawable=conditions[key].withdrawable(balance.available),
            minimum=conditions[key].minimum_minor,
            held=balance.held,
            owed=balance.owed,
        )


def _describe_schedules(
    snapshot: Snapshot, shop_id: ShopId, seller_id: SellerId
) -> Iterator[resources.SellerSchedule]:
    """Yield each currency's active schedule, or else its latest."""
    schedules = list_schedules(snapshot.connection, shop_id, seller_id)
    by_currency = {schedule.currency: schedule for schedule in reversed(schedules)}
    for schedule in by_currency.values():
        yield resources.SellerSchedule(
            schedule_id=schedule.schedule_id,
            destination_id=schedule.destination_id,
            currency=schedule.currency,
            interval=schedule.recurrence.interval,
            day=schedule.recurrence.day,
            next_payday=schedule.next_payday(snapshot.now.astimezone(UTC).date()),
            end_reason=schedule.end_reason,
        )


def read_shop(snapshot: Snapshot, shop_id: ShopId) -> resources.ShopProfile:
    connection = snapshot.connection
    of_shop = {"shop": shop_id}
    [shop] = find_shops(connection, shop_id)
    provider_fees = {
        currency: int(fees_minor or 0) for currency, fees_minor in connection.execute(_PROVIDER_FEES, of_shop)
    }
    deposits = {
        currency: int(deposit_minor) for currency, deposit_minor in connection.execute(_DEPOSITS, of_shop)
    }
    balances = []
    for currency in sorted({*provider_fees, *deposits}):
        balance = find_platform_balance(connection, shop_id, currency)
        # Both accounts draw on the same cash.
        payable = sum(map(balance.payable_minor, (AccountKind.FEES, AccountKind.RECOVERED)))
        cash_minor = max(0, balance.left_minor)
        balances.append(
            resources.ShopFunds(
                currency=currency,
                fees=balance.fees_minor,
                recovered=balance.recovered_minor,
                payable=min(payable, cash_minor),
                owed_by_sellers=balance.owed_minor,
                provider_fees=provider_fees.get(currency, 0),
                provider_reserve=balance.reserve_minor,
                deposit_needed=deposits.get(currency, 0),
            )
        )
    return resources.ShopProfile(
        as_of=snapshot.as_of,
        shop_id=shop.shop_id,
        state=shop.state,
        payouts_paused=shop.payouts_paused,
        terms=resources.ShopTerms.model_validate(shop, from_attributes=True),
        balances=tuple(balances),
    )


def read_order_details(connection: Connection, shop_id: ShopId, order_id: str) -> resources.OrderDetails:
    """Return the details of an order that exists."""
    details = order_details.read_order_details(connection, shop_id, order_id)
    stored = asdict(details)
    fields = {name: stored[name] for name in resources.OrderDetails.model_fields}
    fields["disputes"] = [
        describe_dispute(dispute) | {"created_at": dispute.opened_at} for dispute in details.disputes
    ]
    for name in ("fees", "net_fees"):
        fields[name] = _list_by_seller(fields[name])
    for case in fields["cases"]:
        case["shares"] = _list_by_seller(case["shares"])
    return resources.OrderDetails.model_validate(fields)


def _list_by_seller(amounts_minor: dict[str, int]) -> list[dict[str, object]]:
    return [{"seller_id": seller, "amount": amount_minor} for seller, amount_minor in amounts_minor.items()]
