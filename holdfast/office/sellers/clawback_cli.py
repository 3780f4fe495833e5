"""`holdfast clawback`: recover released money from a seller."""

from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from accounting.errors import unknown
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption, LimitOption, SellerOption, ShopOption
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from workers.escrow.clawbacks.store import ListedClawback, find_clawbacks
from workers.shops.store import is_shop

CLAWBACK_GROUP = Group("clawback", "Recover money that was already released to a seller.")


@subcommand("clawback list")
@example("--shop acme --seller s-1")
def list_clawbacks(
    shop: ShopOption,
    seller: SellerOption = None,
    *,
    everything: Annotated[
        bool, typer.Option("--all", help="Include clawbacks that were repaid to the seller or undone.")
    ] = False,
    limit: LimitOption = 100,
    json: JsonOption = False,
) -> None:
    """List the money recovered from sellers, by operators or after chargebacks, newest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        rows = find_clawbacks(connection, shop, seller, standing_only=not everything, limit=limit)
    if json:
        print_json(rows)
    else:
        print_clawbacks(rows)


def print_clawbacks(rows: list[ListedClawback]) -> None:
    """Print clawbacks as a table."""
    print_table(
        (
            "clawback",
            "seller",
            "order",
            "amount#",
            "recovered#",
            "cause",
            "why",
            "created (UTC)",
            "reversed (UTC)",
        ),
        [
            (
                row.id or row.claim_id,
                row.seller,
                row.order_id or "",
                money(row.amount, row.currency),
                money(row.taken, row.currency),
                row.cause,
                row.reason,
                row.made_at,
                row.returned_at or "",
            )
            for row in rows
        ],
    )
