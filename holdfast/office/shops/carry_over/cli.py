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
