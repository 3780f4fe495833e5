"""`holdfast suspense` and `holdfast book`: bank credits and debits that match nothing."""

from dataclasses import asdict
from enum import StrEnum
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.actions.result import command_line
from accounting.amounts import money
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.listing import OffsetOption, require_shop
from holdfast.cli.options import (
    GivenShop,
    JsonOption,
    LimitOption,
    owner_id,
)
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from holdfast.office.suspense.lists import SuspenseEntry, SuspenseFilter, find_suspense, sum_suspense

SUSPENSE_GROUP = Group("suspense", "Resolve bank credits and debits that match no order or transfer.")
BOOK_GROUP = Group("book", "Book bank charges, interest, funding, write-offs and differences.")


class EntryDirection(StrEnum):
    """The direction of a statement entry."""

    CREDIT = "credit"
    DEBIT = "debit"


@subcommand("suspense list")
@example("--shop acme --kind credit")
def list_suspense(
    *,
    kind: Annotated[EntryDirection | None, typer.Option(help="Only credits, or only debits.")] = None,
    bank: Annotated[str | None, typer.Option(help="Only this bank's entries.", callback=owner_id)] = None,
    shop: Annotated[
        GivenShop | None,
        typer.Option(help="Only credits with this shop's account, reference or order.", callback=owner_id),
    ] = None,
    sums: Annotated[bool, typer.Option("--sums", help="Show only the totals, by currency and kind.")] = False,
    limit: LimitOption = 100,
    offset: OffsetOption = 0,
    json: JsonOption = False,
) -> None:
    """List bank statement entries that match no order or transfer, oldest first, with totals."""
    only = SuspenseFilter(kind and kind.value, bank, shop)
    with Environment(Resource.DATABASE).reading() as connection:
        require_shop(connection, shop)
        rows = [] if sums else find_suspense(connection, only, limit=limit, offset=offset)
        totals = sum_suspense(connection, only)
    if json:
        print_json([asdict(total) for total in totals] if sums else [asdict(row) for row in rows])
        return
    if not sums:
        _print_suspense(rows, sum(total.lines for total in totals))
    print_table(
        ("in suspense", "entries#", "sum#"),
        [(f"{total.kind}s", total.lines, money(total.amount_minor, total.currency)) for total in totals],
    )


def _print_hints(row: SuspenseEntry) -> None:
    if row.twin_of:
        print_line(
            f"{row.statement_line} looks like {row.twin_of}: the bank may have reported one"
            " entry under two ids"
        )
    for transfer in row.transfers:
        name = f"{transfer.what} {transfer.shop}/{transfer.id}" if transfer.shop else f"a {transfer.what}"
        match = command_line(
            "suspense match-return",
            row.bank_id,
            row.statement_line,
            transfer=transfer.end_to_end_id,
            why="REASON",
        )
        amount = money(transfer.amount, transfer.currency)
        print_line(f"{row.statement_line} may return {name} of {amount}: `{match}`")
    for refund in row.refunds:
        named = {"shop": refund.shop_id, refund.origin: refund.refund_id, "why": "REASON"}
        match = command_line("suspense match-refund", row.bank_id, row.statement_line, **named)
        print_line(f"{row.statement_line} may be order {refund.order_id}'s refund, paid by hand: `{match}`")
    for fit in row.files:
        print_line(f"{row.statement_line} fits payment file {fit.file} {fit.description}")
    if row.files:
        match = command_line(
            "suspense match-file", row.bank_id, row.statement_line, file="FILE", why="REASON"
        )
        print_line(f"ask the bank which file it paid, and then run `{match}`")


def _print_suspense(rows: list[SuspenseEntry], total: int) -> None:
    print_table(
        (
            "kind",
            "bank",
            "entry",
            "reference",
            "amount#",
            "received (UTC)",
            "shop",
            "candidate orders",
        ),
        [
            (
                row.kind,
                row.bank_id,
                row.statement_line,
                row.bank_reference,
                money(row.amount_minor, row.currency),
                row.received_at,
                row.shop_id,
                ", ".join(f"{hint.shop}/{hint.order} ({hint.like})" for hint in row.hints)
                or ", ".join(row.fits),
            )
            for row in rows
        ],
    )
    for row in rows:
        _print_hints(row)
    print_line(
        f"{len(rows)} of {total} entries; match a credit with `holdfast suspense assign`, or"
        " send it back with `holdfast suspense return`"
    )
