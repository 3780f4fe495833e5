"""The figures of the forms for withdrawal limits and shops' payouts."""

from collections.abc import Iterator

from sqlalchemy import Connection, text

from accounting.actions.command import Facts
from accounting.actions.form import Figures, Values
from accounting.journal.platform_balance import find_platform_balance
from holdfast.console.formats import money
from holdfast.office.payouts.terms_changes import label_terms
from ledger.accounts import NO_SELLER
from ledger.ids import SellerId, ShopId
from workers.payout.identity.destinations.store import list_destinations
from workers.payout.transfers.decisions import TransferSource
from workers.payout.withdrawals.limit_store import LimitKey, find_limits
from workers.payout.withdrawals.terms_store import find_terms


def read_shop_limits(connection: Connection, values: Values) -> Figures:
    shop = ShopId(values.get("shop", ""))
    return Figures(_limits(connection, LimitKey(shop, "shop")) if shop else [])


def read_seller_limits(connection: Connection, values: Values) -> Figures:
    shop = ShopId(values.get("shop", ""))
    seller = SellerId(values.get("seller", ""))
    if not shop:
        return Figures()
    limits = _limits(connection, LimitKey(shop, "seller" if seller else "sellers", seller))
    return Figures([*limits, *_terms(connection, shop, seller)])


def _limits(connection: Connection, key: LimitKey) -> Facts:
    facts = []
    for currency, current in find_limits(connection, key).items():
        limits = {
            "per withdrawal": money(current.per_withdrawal_minor, currency),
            "per day": money(current.per_day_minor, currency),
            f"{currency} withdrawals per hour": ""
            if current.per_hour_count is None
            else current.per_hour_count,
        }
        facts += [("Limit now", f"{limit} {unit}") for unit, limit in limits.items() if limit != ""]
    return facts or [("Limit now", "None of their own" if key.seller_id else "None")]


def _terms(connection: Connection, shop: ShopId, seller: SellerId) -> Iterator[tuple[str, str]]:
    for label, value in label_terms(find_terms(connection, shop)):
        yield f"{label} for each seller", value
    if seller:
        for label, value in label_terms(find_terms(connection, shop, seller)):
            yield f"{label} for this seller", value


def read_payable(connection: Connection, values: Values) -> Figures:
    shop = ShopId(values.get("shop", ""))
    currencies = text("SELECT DISTINCT currency FROM balance_lines WHERE shop_id = :shop ORDER BY currency")
    facts = []
    for currency in connection.scalars(currencies, {"shop": shop}).all():
        balance = find_platform_balance(connection, shop, currency)
        facts.append(("Payable fees", money(balance.payable_minor(TransferSource.FEES), currency)))
        if recovered_minor := balance.payable_minor(TransferSource.RECOVERED):
            facts.append(("Payable clawbacks", money(recovered_minor, currency)))
    destinations = [
        (account.destination_id, f"{account.destination_id}: {account.destination}")
        for account in list_destinations(connection, shop, NO_SELLER)
    ]
    return Figures(facts, choices={"destination": destinations})
