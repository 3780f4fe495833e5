"""`holdfast worker` and `holdfast run`."""

from pathlib import Path
from typing import Annotated

import typer

from accounting.errors import BadUsage
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.launcher.catalogue import BY_NAME, SCALE_VARIABLE, LaunchError
from holdfast.launcher.foreground import become, supervise

EnvDir = Annotated[
    Path | None,
    typer.Option(
        envvar="HOLDFAST_ENV_DIR",
        help="A folder with settings.env for all processes and NAME.env for each; they override the"
        " environment.",
    ),
]


@subcommand("worker")
@example("payment --env-dir /etc/holdfast")
def worker(
    name: Annotated[str, typer.Argument(help=f"One of {', '.join(BY_NAME)}.")],
    *,
    env_dir: EnvDir = None,
    optional: Annotated[
        bool, typer.Option("--optional", help="Idle instead of failing if the process is not configured.")
    ] = False,
) -> None:
    """Run one Holdfast process, such as the escrow worker, in the foreground until SIGTERM or Ctrl-C."""
    try:
        become(name, env_dir, optional=optional)
    except LaunchError as error:
        raise BadUsage(str(error)) from None


@subcommand("run")
@example("--env-dir /etc/holdfast --scale payment=2")
def run(
    names: Annotated[
        list[str] | None, typer.Argument(help="The processes to run; by default all that are configured.")
    ] = None,
    *,
    env_dir: EnvDir = None,
    scale: Annotated[
        str,
        typer.Option(
            envvar=SCALE_VARIABLE, help="How many of each process to run, such as payment=2,escrow=2."
        ),
    ] = "",
) -> None:
    """
    Run all Holdfast processes in the foreground, and restart any that exits.

    Restarts wait up to 30 seconds. If a process exits with code 2 before it was ever ready, all stop, and
    this command exits with 2. The processes share most of their memory, except one that was restarted or
    whose file sets a variable such as PYTHONPATH.
    """
    try:
        raise typer.Exit(supervise(names or (), env_dir, scale))
    except LaunchError as error:
        raise BadUsage(str(error)) from None
