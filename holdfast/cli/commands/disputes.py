"""`holdfast dispute`: list disputes, and resolve them for a shop."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

dispute_app = typer.Typer(help="List disputes, and resolve them for a shop.", no_args_is_help=True)
lazy_function(dispute_app, "list", "holdfast.cli.commands.lists:list_disputes")
lazy_command(dispute_app, "resolve", "workers.escrow.disputes.commands:ResolveDispute")
