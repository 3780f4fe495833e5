"""`holdfast provider`: payment providers, their settlements, and lines that are not booked yet."""

from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import GivenShop, JsonOption, LimitOption, owner_id
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from holdfast.office.cards.overcharges import find_overcharges
from workers.query.receipts.settlements import (
    ListedSettlement,
    find_open_lines,
    find_providers,
    find_settlements,
)

PROVIDER_GROUP = Group("provider", "Payment providers for card payments, and their settlements.")

_ShopOption = Annotated[GivenShop | None, typer.Option("--shop", help="Only this shop.", callback=owner_id)]


@subcommand("provider list")
@example("--shop acme")
def list_providers(*, shop: _ShopOption = None, json: JsonOption = False) -> None:
    """List the registered payment providers."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_providers(connection, shop)
    if json:
        print_json(rows)
        return
    print_table(
        ("provider", "shop", "format", "payer account", "statement text", "added (UTC)"),
        [
            (
                row.provider,
                row.shop,
                row.format,
                row.payer_account or "",
                row.statement_text or "",
                row.added_at,
            )
            for row in rows
        ],
    )


@subcommand("provider settlements")
@example("--shop acme")
def list_settlements(*, shop: _ShopOption = None, limit: LimitOption = 100, json: JsonOption = False) -> None:
    """List providers' settlements with their state and bank entry, newest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_settlements(connection, shop, limit=limit)
    if json:
        print_json(rows)
        return
    print_table(
        ("provider", "settlement", "state", "net#", "lines#", "open#", "bank entry", "received (UTC)"),
        [
            (
                row.provider,
                row.settlement,
                row.state,
                money(row.net, row.currency),
                row.lines,
                row.open_lines,
                row.entry or _suggest(row),
                row.received_at,
            )
            for row in rows
        ],
    )


def _suggest(settlement: ListedSettlement) -> str:
    if settlement.returned_in:
        return f"failed? {settlement.returned_in} returns its sum"
    return f"perhaps {' or '.join(settlement.candidates)}" if settlement.candidates else ""


@subcommand("provider lines")
@example("--shop acme")
def list_lines(*, shop: _ShopOption = None, limit: LimitOption = 100, json: JsonOption = False) -> None:
    """
    List the lines of providers' settlement reports that are not booked yet.

    A line waits for manual review (`provider resolve`), or for the shop to cover what the provider kept
    (`shop deposit`).
    """
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_open_lines(connection, shop, limit=limit)
    if json:
        print_json(rows)
        return
    print_table(
        ("provider", "settlement", "line", "kind", "reference", "gross#", "fee#", "why", "cause"),
        [
            (
                row.provider,
                row.settlement,
                row.line,
                row.kind,
                row.reference or "",
                money(row.gross, row.currency),
                money(row.fee, row.currency),
                row.why,
                row.cause or "",
            )
            for row in rows
        ],
    )


@subcommand("provider overcharges")
@example("--shop acme")
def list_overcharges(*, shop: _ShopOption = None, json: JsonOption = False) -> None:
    """
    List the card orders whose refunds and chargebacks an earlier release booked differently.

    `twice` is what their sellers bore too much. The remedy `correct` is `provider correct`. With `resolve`,
    the order has a line of kind other in review: if that is a failed refund, use `provider resolve`.
    With `assign`, a dispute from before 0.6 costs or may cost other sellers: use `loss assign` with its id.
    """
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_overcharges(connection, shop)
    if json:
        print_json(rows)
        return
    print_table(
        ("shop", "order", "amount#", "declared#", "deducted#", "twice#", "remedy"),
        [
            (
                row["shop"],
                row["order"],
                money(row["amount"], row["currency"]),
                money(row["declared"], row["currency"]),
                money(row["deducted"], row["currency"]),
                money(row["twice"], row["currency"]),
                f"{row['remedy']} {row.get('dispute', '')}".rstrip(),
            )
            for row in rows
        ],
    )
