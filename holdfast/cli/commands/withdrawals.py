"""`holdfast withdrawal`: list, review and resolve withdrawals."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

app = typer.Typer(help="List, review and resolve sellers' withdrawals.", no_args_is_help=True)
lazy_command(app, "resolve", "holdfast.office.payouts.commands:ResolveWithdrawal")
lazy_function(app, "list", "holdfast.office.payouts.withdrawal_cli:list_withdrawals")
lazy_command(app, "approve", "holdfast.office.payouts.commands:ApproveWithdrawal")
lazy_command(app, "approve-batch", "holdfast.office.payouts.batches.commands:ApproveWithdrawalBatch")
lazy_command(app, "reject", "holdfast.office.payouts.commands:RejectWithdrawal")
