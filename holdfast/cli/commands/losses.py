"""`holdfast loss`: say which sellers bear a refund or chargeback of a card order."""

import typer

from holdfast.cli.running import add_command
from workers.escrow.card_orders.commands import AssignLoss, WithdrawLoss

app = typer.Typer(help="Assign a card order's refund or chargeback to sellers.", no_args_is_help=True)
add_command(app, "assign", AssignLoss)
add_command(app, "withdraw", WithdrawLoss)
