"""`holdfast retention`: archive and delete old rows."""

import typer

from accounting.retention_runs.commands import RunRetention
from holdfast.cli.running import add_command

app = typer.Typer(help="Archive and delete old events and messages.", no_args_is_help=True)
add_command(app, "run", RunRetention)


@app.callback()
def _retention() -> None:
    """Keep `run` a subcommand: typer collapses a group that has only one."""
