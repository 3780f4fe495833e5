"""`holdfast loss`: say which sellers bear a refund or chargeback of a card order."""

from dataclasses import asdict

from accounting.actions.policy import Resource
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.listing import OffsetOption, print_paging_hint, require_shop
from holdfast.cli.options import JsonOption, LimitOption, OptionalShopOption
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from holdfast.office.cards.unnamed_losses import find_unnamed_losses

LOSS_GROUP = Group("loss", "Assign a card order's refund or chargeback to sellers.")


@subcommand("loss list")
@example("--shop acme")
def list_losses(
    shop: OptionalShopOption = None,
    *,
    limit: LimitOption = 100,
    offset: OffsetOption = 0,
    json: JsonOption = False,
) -> None:
    """List the card losses that name no seller, and for which a cart's money waits, oldest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        require_shop(connection, shop)
        losses = find_unnamed_losses(connection, shop, limit=limit, offset=offset)
    if json:
        print_json([asdict(loss) for loss in losses])
        return
    print_table(
        ("since (UTC)", "shop", "order", "case", "amount#"),
        [
            (loss.since, loss.shop, loss.order, loss.case, money(loss.amount, loss.currency))
            for loss in losses
        ],
    )
    print_paging_hint(len(losses), limit=limit, offset=offset)
