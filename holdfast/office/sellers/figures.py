"""
A seller's money as staff see it, on every page that shows it.

A seller has 90.00 available with a holdback of 80.00, a paid order of 5.00 and an unpaid one of 25.00. Then
10.00 is withdrawable and 5.00 is held, while the ledger's accounts have 90.00 and 30.00.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from sqlalchemy import Connection

from accounting.journal.balances import SellerBalance, read_seller_balances
from accounting.journal.postings import SellerCurrency
from infra.postgres.engine import read_now
from ledger.ids import OrderId, SellerId, ShopId
from workers.payout.withdrawals.terms_store import find_conditions
from workers.query.sellers.unpaid_holds import sum_unpaid


@dataclass(frozen=True, slots=True)
class SellerFigures:
    """One seller's money in one currency; minor units."""

    currency: str
    # The two parts of the account `available`.
    withdrawable: int
    held_back: int
    # The orders whose card refunds or disputes are part of `held_back`, and what each will take.
    expected_losses: Mapping[OrderId, int]
    # The two parts of the account `held`.
    held: int
    unpaid: int
    in_payout: int
    paid_out: int
    owed: int
    minimum_withdrawal: int


def read_seller_figures(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[SellerFigures]:
    """Return a seller's figures in each currency that they have used."""
    balances = read_seller_balances(connection, shop_id, {seller_id})
    keyed = {SellerCurrency(shop_id, seller_id, balance.currency): balance for balance in balances}
    return [*split_balances(connection, keyed).values()]


def split_balances(
    connection: Connection, balances: Mapping[SellerCurrency, SellerBalance]
) -> dict[SellerCurrency, SellerFigures]:
    """Return the figures of a page of balances. This reads all their open holds."""
    conditions = find_conditions(connection, balances, now=read_now(connection))
    unpaid = {key: sum_unpaid(connection, *key) if balance.held else 0 for key, balance in balances.items()}
    return {
        key: SellerFigures(
            balance.currency,
            withdrawable=conditions[key].withdrawable(balance.available),
            held_back=conditions[key].held_back(balance.available),
            expected_losses=conditions[key].expected_losses,
            held=balance.held - unpaid[key],
            unpaid=unpaid[key],
            in_payout=balance.in_payout,
            paid_out=balance.paid_out,
            owed=balance.owed,
            minimum_withdrawal=conditions[key].minimum_minor,
        )
        for key, balance in balances.items()
    }
