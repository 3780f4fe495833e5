"""`holdfast statement`: opening balance, every movement, closing balance."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from enum import StrEnum
from typing import Annotated, Any, Final

import typer

from accounting.actions.policy import Resource
from accounting.actions.result import moment
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed, unknown
from accounting.journal.account_statements import AccountStatement, final_from, read_statement
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import FromOption, JsonOption, OptionalShopOption, SellerOption, ToOption
from holdfast.cli.output import Printed, print_json, print_line, print_table
from holdfast.environment import Environment
from infra.documents import as_csv_text
from infra.postgres.engine import read_now
from ledger.accounts import HOUSE
from schemas.fields import format_rfc3339
from workers.shops.store import is_seller, is_shop

_CSV_COLUMNS: Final = (
    "seller", "account", "currency", "booked_at", "kind",
    "order_id", "withdrawal_id", "amount", "balance", "bank_line",
)  # fmt: skip


class Format(StrEnum):
    TABLE = "table"
    CSV = "csv"
    JSON = "json"


FormatOption = Annotated[Format, typer.Option("--format", help="The output format.")]


@subcommand("statement")
@example("--shop acme --seller s-1 --from 2026-11-01T00:00:00Z --to 2026-12-01T00:00:00Z")
def show_statement(
    start: FromOption,
    end: ToOption,
    shop: OptionalShopOption = None,
    seller: SellerOption = None,
    *,
    house: Annotated[
        bool,
        typer.Option(
            "--operating",
            help="Show your company's costs, income and funds instead of a shop's accounts.",
        ),
    ] = False,
    format_: FormatOption = Format.TABLE,
    json: JsonOption = False,
) -> None:
    """Print an account statement: opening balances, movements and closing balances."""
    if end < start:
        raise BadUsage("--to is earlier than --from")
    if (shop is None) is not house or (house and seller is not None):
        raise BadUsage("give --shop, or --operating alone")
    with Environment(Resource.DATABASE).reading() as connection:
        if shop is not None and not is_shop(connection, shop):
            raise unknown("shop", shop)
        accounts = read_statement(connection, shop or HOUSE, seller, start=start, end=end)
        now = read_now(connection)
        if shop and seller is not None and not accounts and not is_seller(connection, shop, seller):
            raise CommandFailed(f"shop {shop} has no seller {seller}")
    if json or format_ is Format.JSON:
        print_json(
            {
                "shop": shop,
                "seller": seller,
                "from": start,
                "to": end,
                "final": final_from(end) <= now,
                "final_from": final_from(end),
                "accounts": [_as_json(account) for account in accounts],
            }
        )
    elif format_ is Format.CSV:
        Printed().write(as_csv_text(_CSV_COLUMNS, _csv_rows(accounts)))
    else:
        _print_tables(accounts)
        print_line(_print_finality(end, now))


def _print_finality(end: datetime, now: datetime) -> str:
    final = final_from(end)
    if final <= now:
        return "final: nothing more can be booked in this period"
    return (
        f"not final before {moment(final)} UTC: transactions that began in this period may"
        " still be booked in it"
    )


def _as_json(account: AccountStatement) -> dict[str, Any]:
    return {
        "seller": account.seller_id or None,
        "account": account.account,
        "currency": account.currency,
        **({"lies_on": account.lies_on} if account.lies_on else {}),
        "opening": account.opening_minor,
        "movements": [
            {
                "booked_at": movement.booked_at,
                "kind": movement.kind,
                "order_id": movement.order_id,
                "withdrawal_id": movement.withdrawal_id,
                "bank_line": movement.bank_line,
                "amount": movement.amount_minor,
                "balance": movement.balance_minor,
                "posting_id": movement.posting_id,
            }
            for movement in account.movements
        ],
        "closing": account.closing_minor,
    }


def _csv_rows(accounts: Sequence[AccountStatement]) -> Iterator[Sequence[object]]:
    """Yield one row per movement, in minor units; opening and closing are rows of their own."""
    for account in accounts:
        key = (account.seller_id, f"{account.account} {account.lies_on}".rstrip(), account.currency)
        yield (*key, None, "opening", None, None, None, account.opening_minor, None)
        for movement in account.movements:
            yield (
                *key,
                format_rfc3339(movement.booked_at),
                movement.kind,
                movement.order_id,
                movement.withdrawal_id,
                movement.amount_minor,
                movement.balance_minor,
                movement.bank_line,
            )
        yield (*key, None, "closing", None, None, None, account.closing_minor, None)


def _print_tables(accounts: Sequence[AccountStatement]) -> None:
    if not accounts:
        print_line("no movements")
    for account in accounts:
        owner = f"seller {account.seller_id}" if account.seller_id else "shop"
        currency = account.currency
        on = f" · on {account.lies_on}" if account.lies_on else ""
        rows: list[Sequence[object]] = [
            (None, "opening", None, None, None, money(account.opening_minor, currency)),
            *(
                (
                    movement.booked_at,
                    movement.kind,
                    movement.order_id or movement.withdrawal_id,
                    movement.bank_line,
                    money(movement.amount_minor, currency),
                    money(movement.balance_minor, currency),
                )
                for movement in account.movements
            ),
            (None, "closing", None, None, None, money(account.closing_minor, currency)),
        ]
        print_table(
            ("booked at", "kind", "order or withdrawal", "bank entry", "amount#", "balance#"),
            rows,
            title=f"{owner} · {account.account} · {currency}{on}",
        )
