"""`holdfast shop add --tolerance`: how much a credit may lack of an order, for its shop to bear."""

from typing import Annotated, Final

import typer
from sqlalchemy import Connection

from ledger.ids import ShopId
from ops.commands.shop_collection import require_contracted
from ops.failures import BadUsage
from ops.store.actions import Action, record_actions
from ops.store.tolerances import write_tolerance
from schemas.fields import MAX_AMOUNT_MINOR

# The schema from which on workers know what a shop bore.
_NEEDED: Final = "0042"

ToleranceOption = Annotated[
    int | None,
    typer.Option(
        "--tolerance",
        min=0,
        max=MAX_AMOUNT_MINOR,
        help="A credit that lacks no more confirms its order, and the shop's fees bear it; minor units.",
    ),
]


def set_tolerance(
    connection: Connection,
    shop: ShopId,
    *,
    tolerance: int | None,
    currency: str | None,
    operator: str,
    why: str,
) -> None:
    """Set how much of a shortage a shop bears without being asked, in the caller's transaction."""
    if tolerance is None:
        return
    if currency is None:
        raise BadUsage("--tolerance needs a --currency")
    require_contracted(connection, _NEEDED, "know no shortages")
    before = write_tolerance(connection, shop, currency, tolerance)
    if before != tolerance:
        details = {"currency": currency, "before": before, "after": tolerance}
        record_actions(connection, [Action(operator, "shop_tolerance_changed", shop, why, details)])
