"""`holdfast retention`: archive and delete old rows."""

import typer

from holdfast.cli.running import add_command
from holdfast.office.books.retention_commands import RunRetention

app = typer.Typer(help="Archive and delete old events and messages.", no_args_is_help=True)
add_command(app, "run", RunRetention)


@app.callback()
def _retention() -> None:
    """Keep `run` a subcommand: typer collapses a group that has only one."""
