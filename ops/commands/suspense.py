"""`holdfast suspense`: money at the bank of which nobody knows what it is for."""

from enum import StrEnum
from typing import Annotated, Any, Final

import typer

from ledger.ids import OrderId, ShopId
from ops.commands.differing_credits import accept, combine, send_back, undo
from ops.commands.endings import end_credit_return
from ops.dual_control import Deed, require_second_above_bound, require_two, require_two_people
from ops.environment import Environment, Need
from ops.failures import BadUsage, CommandFailed, unknown
from ops.options import (
    BankArgument,
    GivenOrder,
    JsonOption,
    LimitOption,
    LineArgument,
    OperatorOption,
    RequiredWhyOption,
    SecondOperatorOption,
    ShopOption,
    external_id,
    owner_id,
)
from ops.output import money, print_json, print_table, say
from ops.reference_hints import likeness
from ops.store.actions import Action, record_actions
from ops.store.bounds import BoundKind
from ops.store.manual_resolution import count_suspense, find_order_sellers, find_suspense
from ops.store.senders import is_shop
from workers.payment.bank_lines.operator import (
    Assigned,
    CannotAssign,
    CannotDecide,
    assign_credit,
    decide_debit,
)

_HINTS: Final = 5

app = typer.Typer(help="Money at the bank of which nobody knows what it is for.", no_args_is_help=True)
app.command("accept")(accept)
app.command("combine")(combine)
app.command("return")(send_back)
app.command("end")(end_credit_return)
app.command("undo")(undo)


class LineKind(StrEnum):
    """The two kinds of line."""

    CREDIT = "credit"
    DEBIT = "debit"


@app.command("list")
def list_suspense(
    *,
    kind: Annotated[LineKind | None, typer.Option(help="Only these.")] = None,
    bank: Annotated[str | None, typer.Option(help="Only this bank's.", callback=owner_id)] = None,
    limit: LimitOption = 100,
    offset: Annotated[int, typer.Option(min=0, help="Leave out so many of the oldest.")] = 0,
    json: JsonOption = False,
) -> None:
    """Show credits that confirm no order, and debits whose credit has not come, the oldest first."""
    only = {"kind": kind and kind.value, "bank_id": bank}
    with Environment(Need.DATABASE).reading() as connection:
        rows = [_with_hints(row) for row in find_suspense(connection, limit=limit, offset=offset, **only)]
        total = count_suspense(connection, **only)
    if json:
        print_json(rows)
        return
    print_table(
        (
            "kind",
            "bank",
            "statement line",
            "reference",
            "amount#",
            "received (UTC)",
            "shop",
            "orders like it",
        ),
        [
            (
                row["kind"],
                row["bank_id"],
                row["statement_line"],
                row["bank_reference"],
                money(row["amount_minor"], row["currency"]),
                row["received_at"],
                row["shop_id"],
                ", ".join(f"{hint['shop']}/{hint['order']} ({hint['like']})" for hint in row["hints"])
                or ", ".join(row["fits"]),
            )
            for row in rows
        ],
    )
    for row in rows:
        if row["twin_of"]:
            say(f"{row['statement_line']} looks like {row['twin_of']}: is it one line, told under two ids?")
    say(
        f"{len(rows)} of {total} lines; assign a credit with `holdfast suspense assign`, or have the bank"
        " send it back"
    )


def _with_hints(row: dict[str, Any]) -> dict[str, Any]:
    """Name up to five orders of the same amount, and up to five whose reference is like what was quoted."""
    near = row.pop("near") or []
    same_amount = [order for order in near if order["amount"] == row["amount_minor"]]
    hints = [
        {name: order[name] for name in ("shop", "order", "reference", "amount")} | {"like": like}
        for order in near
        for like in (
            likeness(row["bank_reference"], order["reference"])
            or likeness(row["text"] or "", order["reference"]),
        )
        if like is not None
    ]
    fits = [f"{order['shop']}/{order['order']}" for order in same_amount[:_HINTS]]
    return {**row, "fits": fits, "hints": hints[:_HINTS]}


@app.command("assign")
def assign(  # noqa: PLR0917 - typer passes options by name
    bank: BankArgument,
    line: LineArgument,
    shop: ShopOption,
    order: Annotated[
        GivenOrder, typer.Option("--order", help="The order that it paid.", callback=external_id)
    ],
    why: RequiredWhyOption,
    operator: OperatorOption,
    second_operator: SecondOperatorOption = None,
    *,
    json: JsonOption = False,
) -> None:
    """
    Confirm an order by a credit whose reference is another.

    Amount and currency must be the order's. What follows is what follows a credit that came right:
    order.funded, and the release of holds that waited for it.
    """
    require_two_people(operator=operator, second_operator=second_operator)
    environment = Environment(Need.DATABASE)
    try:
        with environment.step("assign_credit") as step:
            if not is_shop(step.connection, shop):
                raise unknown("shop", shop)
            assigned = assign_credit(step, bank_id=bank, statement_line=line, shop_id=shop, order_id=order)
            if not assigned.again:
                parts = find_order_sellers(step.connection, shop, order)
                require_second_above_bound(
                    step.connection,
                    environment.settings,
                    Deed(BoundKind.ASSIGNMENTS, shop, parts, assigned.currency),
                    second_operator=second_operator,
                )
                details = _described(assigned, shop, order) | {
                    "bank": bank,
                    "statement_line": line,
                    "second_operator": second_operator,
                }
                record_actions(
                    step.connection, [Action(operator, "credit_assigned", f"{shop}/{order}", why, details)]
                )
    except CannotAssign as error:
        raise CommandFailed(str(error)) from None
    if json:
        print_json(_described(assigned, shop, order) | {"again": assigned.again})
    else:
        confirms = "already confirms" if assigned.again else "confirms"
        say(f"{money(assigned.amount_minor, assigned.currency)} of {line} {confirms} order {order} of {shop}")


@app.command("debit")
def decide(  # noqa: PLR0917 - typer passes options by name
    bank: BankArgument,
    line: LineArgument,
    why: RequiredWhyOption,
    operator: OperatorOption,
    second_operator: SecondOperatorOption = None,
    takes_back: Annotated[
        str | None,
        typer.Option(metavar="LINE", help="The statement line of the credit.", callback=external_id),
    ] = None,
    *,
    nothing: Annotated[bool, typer.Option("--nothing", help="It takes back no credit.")] = False,
    json: JsonOption = False,
) -> None:
    """Say which credit a debit takes back, wholly or in part, or that it takes none. Needs two people."""
    if (takes_back is not None) == nothing:
        raise BadUsage("give --takes-back LINE or --nothing")
    require_two("deciding a debit", operator=operator, second_operator=second_operator)
    try:
        with Environment(Need.DATABASE).step("decide_debit") as step:
            decided = decide_debit(step, bank_id=bank, statement_line=line, takes_back=takes_back)
            details = {
                "debit_id": decided.debit_id,
                "takes_back": takes_back,
                "amount": decided.amount_minor,
                "currency": decided.currency,
            }
            if decided.cost_minor:
                details["cost"] = decided.cost_minor
            if not decided.again:
                by_two = details | {"second_operator": second_operator}
                record_actions(
                    step.connection, [Action(operator, "debit_decided", f"{bank}/{line}", why, by_two)]
                )
    except CannotDecide as error:
        raise CommandFailed(str(error)) from None
    if json:
        print_json(details | {"again": decided.again})
        return
    what = "no credit" if takes_back is None else f"credit {takes_back}"
    say(f"{money(decided.amount_minor, decided.currency)} of {line} takes back {what}")
    if decided.cost_minor:
        cost = money(decided.cost_minor, decided.currency)
        say(f"{cost} of that had gone back before: a cost of the house")


def _described(assigned: Assigned, shop: ShopId, order: OrderId) -> dict[str, object]:
    return {
        "credit_id": assigned.credit_id,
        "shop": shop,
        "order": order,
        "amount": assigned.amount_minor,
        "currency": assigned.currency,
    }
