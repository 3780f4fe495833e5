"""`holdfast dispute`: list disputes, and resolve them for a shop."""

import typer

from holdfast.cli.commands.lists import list_disputes
from holdfast.cli.running import add_command
from workers.escrow.disputes.commands import ResolveDispute

dispute_app = typer.Typer(help="List disputes, and resolve them for a shop.", no_args_is_help=True)
dispute_app.command("list")(list_disputes)
add_command(dispute_app, "resolve", ResolveDispute)
