"""`holdfast events`: republish the events sent to a shop."""

import typer

from holdfast.cli.running import add_command
from holdfast.office.shops.event_commands import ReplayEvents

app = typer.Typer(help="Republish the events sent to a shop.", no_args_is_help=True)
add_command(app, "replay", ReplayEvents)


@app.callback()
def _events() -> None:
    """Keep `replay` a subcommand: typer collapses a group that has only one."""
