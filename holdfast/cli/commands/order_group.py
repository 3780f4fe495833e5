"""`holdfast order`: the commands of `orders.py`, and `cancel`, which takes much longer to import."""

import typer

from holdfast.cli.commands import orders
from holdfast.cli.running import add_command
from workers.escrow.disputes.commands import CancelOrder

app = typer.Typer(
    help="List and find orders, see what they wait for, and cancel unpaid ones.", no_args_is_help=True
)
app.command("find")(orders.find)
app.command("list")(orders.list_orders)
add_command(app, "cancel", CancelOrder)
