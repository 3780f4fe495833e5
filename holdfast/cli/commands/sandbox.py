"""`holdfast demo`, `up`, `down` and `status`: a local installation with private servers."""

import errno
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from typing import Annotated

import typer

from accounting.errors import FAILED
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import finish_output, print_error, print_json, print_line, silence_logs
from holdfast.launcher.catalogue import LaunchError
from holdfast.sandbox.errors import DISK_IS_FULL, LocalServiceError
from holdfast.sandbox.installation import Installation, installations, local_folder, shown_path
from holdfast.sandbox.services import stop_abandoned_runs
from holdfast.sandbox.status import Status, read_status
lazy from holdfast.sandbox.demo.run import run_demo


@subcommand("demo")
@example("--keep")
def demo(
    *,
    keep: Annotated[
        bool, typer.Option("--keep", help="Keep the servers and their data running, until `holdfast down`.")
    ] = False,
    bank_files: Annotated[
        bool, typer.Option("--bank-files", help="Simulate two days at a bank that exchanges ISO 20022 files.")
    ] = False,
) -> None:
    """Run a demo on temporary local servers: 2,000 orders from payment to payout, then an audit."""
    silence_logs()
    with _reporting_failures():
        raise typer.Exit(run_demo(bank_files=bank_files, keep=keep))


@subcommand("up")
def up() -> None:
    """Start a development setup in the background: RabbitMQ, PostgreSQL, a simulated bank and all workers."""
    begun_at = time.monotonic()
    with _reporting_failures():
        installation = Installation()
        installation.up(_print_progress)
    if installation.api_url:
        print_line(f"the API is at {installation.api_url}")
    for line in installation.describe_console():
        print_line(line)
    env_file = shown_path(installation.env_file)
    print_line(
        f"ready after {time.monotonic() - begun_at:.1f} s; run `. {env_file}` to point `holdfast` at it"
    )


@subcommand("down")
@example("--everything")
def down(
    *,
    everything: Annotated[
        bool, typer.Option("--everything", help="Also stop servers left by interrupted tests and benchmarks.")
    ] = False,
) -> None:
    """Stop the local servers and workers that `up` or `demo --keep` started. Their data is kept."""
    with _reporting_failures():
        found = installations()
        for installation in found:
            installation.down()
        if everything:
            stop_abandoned_runs(local_folder())
    print_line("stopped; data is kept" if found else _nothing_runs())


@subcommand("status")
def status(*, json: JsonOption = False) -> None:
    """Show whether the local servers and workers of `up` or `demo --keep` are ready, and if not, why."""
    with _reporting_failures():
        sandboxes = [read_status(installation) for installation in installations()]
    running = [sandbox for sandbox in sandboxes if sandbox.processes or sandbox.problems]
    if json:
        print_json([asdict(sandbox) for sandbox in running])
    elif not running:
        print_line(_nothing_runs())
    else:
        for sandbox in running:
            if len(running) > 1:
                print_line(f"{shown_path(sandbox.folder)}:")
            _print_status(sandbox)


def _print_status(found: Status) -> None:
    for process in found.processes:
        state = f"{process.state}, {process.crashes} crashes in a row" if process.crashes else process.state
        shown = f"not ready: {process.problem}" if process.problem else state
        print_line(f"{process.name:12} {shown}  {process.metrics_url or ''}".rstrip())
    if found.api_url:
        print_line(f"the API is at {found.api_url}")
    if found.console_url:
        print_line(f"the console is at {found.console_url}")
    for problem in found.problems:
        print_line(problem)


def _nothing_runs() -> str:
    return f"nothing is running in {shown_path(local_folder())}"


def _print_progress(line: str) -> None:
    print_line(f"  {line}")
    finish_output()


@contextmanager
def _reporting_failures() -> Iterator[None]:
    try:
        yield
    except (LocalServiceError, LaunchError) as error:
        # The message may end with the last lines of a log.
        for line in str(error).splitlines():
            print_error(line)
        raise typer.Exit(FAILED) from None
    except OSError as error:
        if error.errno == errno.ENOSPC:
            print_error(DISK_IS_FULL)
        elif error.errno in {errno.EACCES, errno.EROFS}:
            print_error(f"cannot use {error.filename}: {error.strerror}; run this in a folder of your own")
        else:
            raise
        raise typer.Exit(FAILED) from None
