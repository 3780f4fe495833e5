"""`holdfast order`: the commands of `orders.py`, and the actions, which take much longer to import."""

import typer

from holdfast.cli.commands import orders
from holdfast.cli.running import add_command
from workers.escrow.disputes.commands import CancelOrder
from workers.escrow.disputes.delivery_commands import RecordDeliveries
from workers.escrow.postponements.commands import EndPostponement

app = typer.Typer(
    help="List and find orders, cancel unpaid ones, record deliveries, and end postponements.",
    no_args_is_help=True,
)
app.command("find")(orders.find)
app.command("list")(orders.list_orders)
app.command("undelivered")(orders.list_undelivered)
add_command(app, "cancel", CancelOrder)
add_command(app, "record-delivery", RecordDeliveries)
add_command(app, "end-postponement", EndPostponement)
