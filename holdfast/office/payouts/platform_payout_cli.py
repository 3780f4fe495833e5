"""`holdfast shop destination` and `holdfast shop payout`: pay out a shop's platform balance."""

from accounting.actions.policy import Resource
from accounting.amounts import money
from accounting.errors import unknown
from accounting.journal.platform_balance import find_platform_balance
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    JsonOption,
    ShopArgument,
)
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from ledger.accounts import NO_SELLER
from workers.payout.identity.destinations import store as seller_store
from workers.payout.transfers.decisions import TransferSource
from workers.payout.transfers.store import (
    find_platform_currencies,
    find_shop_payouts,
)
from workers.shops.store import is_shop

SHOP_DESTINATION_GROUP = Group(
    "shop destination", "Manage the bank accounts to which a shop's fees are paid out."
)
SHOP_PAYOUT_GROUP = Group("shop payout", "Pay a shop its fees and the money clawed back from its sellers.")


@subcommand("shop destination list")
@example("acme")
def list_destinations(shop: ShopArgument, *, json: JsonOption = False) -> None:
    """List a shop's payout accounts, masked."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        destinations = seller_store.list_destinations(connection, shop, NO_SELLER)
    if json:
        print_json(destinations)
        return
    print_table(
        ("destination", "account", "added (UTC)"),
        [
            (destination.destination_id, destination.destination, destination.added_at)
            for destination in destinations
        ],
    )


@subcommand("shop payout list")
@example("acme")
def list_payouts(shop: ShopArgument, *, json: JsonOption = False) -> None:
    """List a shop's payouts, and show how much of its fees and clawed-back money can be paid out."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        platform_balances = {
            currency: find_platform_balance(connection, shop, currency)
            for currency in find_platform_currencies(connection, shop)
        }
        payouts = find_shop_payouts(connection, shop)
    if json:
        balances = {
            currency: {
                "fees": balance.fees_minor,
                "recovered": balance.recovered_minor,
                "payable_fees": balance.payable_minor(TransferSource.FEES),
                "payable_recovered": balance.payable_minor(TransferSource.RECOVERED),
            }
            for currency, balance in platform_balances.items()
        }
        print_json({"shop": shop, "own_money": balances, "payouts": payouts})
        return
    print_table(
        ("platform balance", "balance#", "available#"),
        [
            (source.value, money(in_books, currency), money(balance.payable_minor(source), currency))
            for currency, balance in platform_balances.items()
            for source, in_books in (
                (TransferSource.FEES, balance.fees_minor),
                (TransferSource.RECOVERED, balance.recovered_minor),
            )
        ],
    )
    print_table(
        ("payout", "source", "amount#", "to", "state", "operators", "bank"),
        [
            (
                row.reference,
                row.source,
                money(row.amount, row.currency),
                row.destination,
                row.state,
                ", ".join(filter(None, (row.proposed_by, row.decided_by))),
                " ".join(filter(None, (row.transfer, row.reason))),
            )
            for row in payouts
        ],
    )
