"""`holdfast order`: the lists of `orders.py`, and the actions on orders."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

app = typer.Typer(
    help="List and find orders, cancel unpaid ones, record deliveries, and end postponements.",
    no_args_is_help=True,
)
lazy_function(app, "find", "holdfast.cli.commands.orders:find")
lazy_function(app, "list", "holdfast.cli.commands.orders:list_orders")
lazy_function(app, "undelivered", "holdfast.cli.commands.orders:list_undelivered")
lazy_command(app, "cancel", "workers.escrow.disputes.commands:CancelOrder")
lazy_command(app, "record-delivery", "workers.escrow.disputes.delivery_commands:RecordDeliveries")
lazy_command(app, "end-postponement", "workers.escrow.postponements.commands:EndPostponement")
