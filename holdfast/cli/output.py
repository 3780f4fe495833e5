"""Command output as JSON, CSV, tables and lines. Untrusted text is escaped so that it cannot forge a line."""

import logging
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

lazy import structlog
lazy from rich.console import Console
lazy from rich.markup import escape
lazy from rich.progress import Progress

from accounting.actions.result import Table
from holdfast.rendering import as_table_text
from infra.documents import as_json_text, printable
from infra.observability.log_lines import write_exit_message

# The exit code that a shell reports for a closed pipe: 128 + SIGPIPE.
READER_GONE: Final = 141


class OutputLost(Exception):
    """The output cannot be written: the pipe is closed, or the disk is full."""

    def __init__(self, error: OSError) -> None:
        super().__init__(error.strerror or str(error))
        self.reader_gone = isinstance(error, BrokenPipeError)


class Printed:
    """Standard output as a file; it raises `OutputLost`, as an OSError would look like a broker error."""

    def write(self, text: str) -> None:
        """
        Write text unchanged.

        Raises:
            OutputLost: it can't be written.
        """
        # Python has no standard output where the caller closed it.
        if sys.stdout is None:
            return
        try:
            sys.stdout.write(text)
        except OSError as error:
            raise OutputLost(error) from error


def silence_logs() -> None:
    """Keep library logs out of the output; the command's own message has what the operator needs."""
    structlog.configure(
        wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )


def print_json(value: Any) -> None:  # noqa: ANN401 - any JSON value
    """Write one JSON document."""
    Printed().write(as_json_text(value))


def print_line(message: str) -> None:
    """Write one line of text, with control characters escaped."""
    Printed().write(printable(message) + "\n")


def print_error(message: str) -> None:
    """Write one error line to standard error."""
    write_exit_message(f"holdfast: {printable(message)}")


def finish_output() -> None:
    """
    Flush the output, so that no write error is left for interpreter shutdown.

    Raises:
        OutputLost: the flush failed; further output is discarded.
    """
    try:
        if sys.stdout is not None:
            sys.stdout.flush()
    except OSError as error:
        # Python flushes once more when it ends, and would report this with exit code 120.
        with suppress(OSError, ValueError):
            descriptor = os.open(os.devnull, os.O_WRONLY)
            os.dup2(descriptor, sys.stdout.fileno())
            os.close(descriptor)
        raise OutputLost(error) from error


def print_table(
    columns: Sequence[str], rows: Iterable[Sequence[object]], *, title: str | None = None
) -> None:
    """Write a table; columns whose name ends in `#` are right-aligned numbers."""
    Printed().write(as_table_text(Table(columns, list(rows), title), fit=sys.stdout))


@contextmanager
def progress(steps: int) -> Iterator[Callable[[str], None]]:
    """Show a progress bar if standard error is a terminal; the block reports each step by name."""
    console = Console(stderr=True)
    with Progress(console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task("", total=steps)
        yield lambda name: bar.update(task, advance=1, description=escape(printable(name)))
