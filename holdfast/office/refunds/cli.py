"""`holdfast refund`: list refunds, and resolve those that the bank rejected or returned."""

from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    GivenShop,
    JsonOption,
    LimitOption,
    owner_id,
)
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from ledger.states import RefundState
from workers.query.listing.lists import ListFilter
from workers.query.records.refunds import REFUNDS, Refund

REFUND_GROUP = Group("refund", "List, request and correct refunds, and resolve failed ones.")


@subcommand("refund list")
@example("--shop acme --state failed")
def list_refunds(
    *,
    shop: Annotated[
        GivenShop | None, typer.Option("--shop", help="Only this shop.", callback=owner_id)
    ] = None,
    state: Annotated[RefundState | None, typer.Option(help="Only in this state.")] = None,
    limit: LimitOption = 100,
    json: JsonOption = False,
) -> None:
    """List refunds with their bank status, newest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = [*REFUNDS.read(connection, ListFilter(shop, stored_state=state, limit=limit))]
    if json:
        print_json([_describe(row) for row in rows])
        return
    print_table(
        (
            "shop",
            "of",
            "id",
            "order",
            "state",
            "reason",
            "amount#",
            "outstanding#",
            "attempt#",
            "requested (UTC)",
            "bank status",
        ),
        [
            (
                row.shop_id,
                row.origin,
                row.refund_id,
                row.order_id,
                row.stored_state,
                row.reason or "",
                "" if row.currency is None else money(row.standing_minor, row.currency),
                "" if row.currency is None else money(row.outstanding_minor, row.currency),
                row.attempt + 1,
                row.requested_at,
                row.end_to_end_id or "",
            )
            for row in rows
        ],
    )


def _describe(refund: Refund) -> dict[str, object]:
    return {
        "shop_id": refund.shop_id,
        "origin": refund.origin,
        "refund_id": refund.refund_id,
        "order_id": refund.order_id,
        "state": refund.stored_state,
        "reason": refund.reason,
        "amount_minor": refund.amount_minor,
        "corrected_minor": refund.corrected_minor,
        "currency": refund.currency,
        "open_minor": refund.outstanding_minor,
        "end_to_end_id": refund.end_to_end_id,
        "attempt": refund.attempt,
        "requested_at": refund.requested_at,
        "ended_at": refund.ended_at,
    }
