"""`holdfast console`: the web console."""

import typer

from holdfast.cli.declarations import subcommand
lazy from holdfast.console.server import main


@subcommand("console")
def console() -> None:
    """
    Serve the web console, by default at http://127.0.0.1:8480, until it is stopped.

    Operators log in with their own database logins. The login in HOLDFAST_DATABASE_URL is not used.
    """
    raise typer.Exit(main())
