"""`holdfast dispute`: list disputes, and resolve them for a shop."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

dispute_app = typer.Typer(help="List disputes, and resolve them for a shop.", no_args_is_help=True)
lazy_function(dispute_app, "list", "holdfast.office.refunds.dispute_cli:list_disputes")
lazy_command(dispute_app, "resolve", "holdfast.office.refunds.decision_commands:ResolveDispute")
