"""`holdfast balances`: sellers' ledger balances."""

from collections.abc import Sequence
from typing import Any

from accounting.actions.policy import Resource
from accounting.amounts import money
from accounting.errors import CommandFailed, unknown
from accounting.journal.balances import SellerBalance, read_seller_balances
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import AsOfOption, JsonOption, SellerOption, ShopOption
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from ledger.ids import SellerId, ShopId
from workers.shops.store import is_seller, is_shop

_PARTS = ("held", "available", "in_payout", "paid_out")


@subcommand("balances")
@example("--shop acme --seller s-1")
def show_balances(
    shop: ShopOption, seller: SellerOption = None, as_of: AsOfOption = None, *, json: JsonOption = False
) -> None:
    """Show a shop's sellers' balances: in escrow (held), available, being paid out, paid out, and debt."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        rows = read_seller_balances(connection, shop, {seller} if seller else None, at=as_of)
        if seller is not None and not rows and not is_seller(connection, shop, seller):
            raise CommandFailed(f"shop {shop} has no seller {seller}")
    if not json:
        print_table(
            ("seller", *(f"{part.replace('_', ' ')}#" for part in (*_PARTS, "owed"))),
            [
                (row.seller_id, *(money(getattr(row, part), row.currency) for part in (*_PARTS, "owed")))
                for row in rows
            ],
        )
    elif seller is not None:
        print_json(_as_json(shop, seller, rows))
    else:
        by_seller: dict[SellerId, list[SellerBalance]] = {}
        for row in rows:
            by_seller.setdefault(row.seller_id, []).append(row)
        print_json([_as_json(shop, name, its_rows) for name, its_rows in by_seller.items()])


def _as_json(shop: ShopId, seller: SellerId, rows: Sequence[SellerBalance]) -> dict[str, Any]:
    balances = {}
    for row in rows:
        amounts = {part: getattr(row, part) for part in _PARTS}
        # The amount owed is omitted when it is zero, which is the usual case.
        if row.owed:
            amounts["owed"] = row.owed
        balances[row.currency] = amounts
    return {"shop": shop, "seller": seller, "balances": balances}
