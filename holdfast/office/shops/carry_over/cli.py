"""`holdfast shop check-carry-over`: check a list of balances before its transfer."""

from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.errors import BAD_USAGE, unknown
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import (
    JsonOption,
    ShopArgument,
    read_raw_file,
)
from holdfast.cli.output import print_error
from holdfast.cli.running import print_result
from holdfast.environment import Environment
from holdfast.office.shops.carry_over.balance_files import BadBalanceFile, read_balances
from holdfast.office.shops.carry_over.commands import CarryOverBalances
from holdfast.office.shops.carry_over.review import check_list
from workers.shops.store import is_shop


@subcommand("shop check-carry-over")
@example("acme --file balances.csv")
def check_carry_over(
    shop: ShopArgument,
    *,
    file: Annotated[str, typer.Option("--file", metavar="FILE", help="The list; - reads standard input.")],
    json: JsonOption = False,
) -> int:
    """
    Check a list for `shop carry-over` and show its sum, before you make the transfer. Changes nothing.

    Exits 1 if an id looks damaged or a seller is erased, and 2 if the list has bad lines.

    The list is CSV with the columns seller_id, amount and currency; others are ignored. It may use commas,
    semicolons or tabs, and UTF-8, UTF-16 or Windows-1252. It has at most 10,000 balances, 100,000 rows and 8
    MiB. Balances of 0, also written as a dash, are skipped.

    An amount may have a decimal point or comma, digits grouped by thousands or lakhs, and its currency's code
    or symbol. An ambiguous one such as 1.250 is refused, unless another amount shows the decimal mark. In a
    currency with three decimals, write one amount with four: 1.2500. In JPY, KRW and INR, the comma of 12,500
    separates thousands.

    An id looks damaged if it resembles a formatted number, a date, a failed lookup or a total, or differs
    from a known one by leading zeros. The id of a seller who has had an order or enrolled never does. `shop
    carry-over` warns of the same ids, but books them if approved.
    """
    listed = read_raw_file(file, CarryOverBalances.file_limit)
    try:
        balances = read_balances(listed.content)
    except BadBalanceFile as error:
        for problem in error.args:
            print_error(f"{file}: {problem}")
        return BAD_USAGE
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        result = check_list(connection, shop, listed, balances)
    return print_result(result, as_json=json)
