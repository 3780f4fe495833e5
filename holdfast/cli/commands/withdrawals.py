"""`holdfast withdrawal`: list, review and resolve withdrawals."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

app = typer.Typer(help="List, review and resolve sellers' withdrawals.", no_args_is_help=True)
lazy_command(app, "resolve", "workers.payout.withdrawals.commands:ResolveWithdrawal")
lazy_function(app, "list", "holdfast.cli.commands.lists:list_withdrawals")
lazy_command(app, "approve", "workers.payout.withdrawals.commands:ApproveWithdrawal")
lazy_command(app, "approve-batch", "workers.payout.withdrawals.batches.commands:ApproveWithdrawalBatch")
lazy_command(app, "reject", "workers.payout.withdrawals.commands:RejectWithdrawal")
