"""`holdfast shop list`: all shops with their terms."""

from accounting.actions.policy import Resource
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import (
    JsonOption,
)
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from workers.query.shops.shop_list import ListedShop, find_shops


@subcommand("shop list")
def list_shops(*, json: JsonOption = False) -> None:
    """List all shops with their terms."""
    with Environment(Resource.DATABASE).reading() as connection:
        shops = find_shops(connection)
    if json:
        print_json([_describe_shop(shop) | shop.reported() for shop in shops])
        return
    rows = [
        _describe_shop(shop) | {"reference_prefixes": ", ".join(shop.reference_prefixes)} for shop in shops
    ]
    columns = ("shop", "state", "days#", "funding", "fee bps#", "registered", "prefixes", "accounts#")
    print_table(columns, [[*row.values()] for row in rows])


def _describe_shop(shop: ListedShop) -> dict[str, object]:
    return {
        "shop": shop.shop_id,
        "state": shop.state,
        "protection_days": shop.protection_days,
        "funding": shop.funding,
        "fee_bps": shop.fee_bps,
        "created_at": shop.created_at,
        "reference_prefixes": shop.reference_prefixes,
        "collection_accounts": shop.collection_accounts,
    }
