"""`holdfast order`: the lists of `orders.py`, and the actions on orders."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

app = typer.Typer(
    help="List and find orders, cancel unpaid ones, record deliveries, and end postponements.",
    no_args_is_help=True,
)
lazy_function(app, "find", "holdfast.office.orders.cli:find")
lazy_function(app, "list", "holdfast.office.orders.cli:list_orders")
lazy_function(app, "undelivered", "holdfast.office.orders.cli:list_undelivered")
lazy_command(app, "cancel", "holdfast.office.orders.commands:CancelOrder")
lazy_command(app, "record-delivery", "holdfast.office.orders.delivery_commands:RecordDeliveries")
lazy_command(app, "end-postponement", "holdfast.office.orders.postponement_commands:EndPostponement")
