"""`holdfast limit`: the amounts above which an action needs a second operator."""

from accounting.actions.approval_limits_store import find_bounds
from accounting.actions.policy import Resource
from accounting.amounts import money
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment
from holdfast.office.staff.commands import daily_total_of, kind_name

LIMIT_GROUP = Group("limit", "Approval limits: the amounts above which a second operator must approve.")


@subcommand("limit list")
def list_bounds(*, json: JsonOption = False) -> None:
    """List the amounts above which an action needs a second operator. `*` stands for all other currencies."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_bounds(connection)
    if json:
        print_json(rows)
    else:
        print_table(
            ("kind", "currency", "amount#", "per day#", "for each"),
            [
                (
                    kind_name(row.kind),
                    row.currency,
                    _format_limit(row.amount, row.currency),
                    _format_limit(row.per_day, row.currency),
                    daily_total_of(row.kind),
                )
                for row in rows
            ],
        )


def _format_limit(limit_minor: int, currency: str) -> int | str:
    return limit_minor if currency == "*" else money(limit_minor, currency)
