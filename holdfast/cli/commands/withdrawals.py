"""`holdfast withdrawal`: list, review and resolve withdrawals."""

import typer

from holdfast.cli.commands.lists import list_withdrawals
from holdfast.cli.running import add_command
from workers.payout.withdrawals.batches.commands import ApproveWithdrawalBatch
from workers.payout.withdrawals.commands import ApproveWithdrawal, RejectWithdrawal, ResolveWithdrawal

app = typer.Typer(help="List, review and resolve sellers' withdrawals.", no_args_is_help=True)
add_command(app, "resolve", ResolveWithdrawal)
app.command("list")(list_withdrawals)
add_command(app, "approve", ApproveWithdrawal)
add_command(app, "approve-batch", ApproveWithdrawalBatch)
add_command(app, "reject", RejectWithdrawal)
