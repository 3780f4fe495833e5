"""Measures the CPU time of `holdfast` commands, each in a new interpreter; needs only PostgreSQL."""

import resource
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from console_pages import seeded_database
from installed import clean_environment
from measuring import Figures, MeasurementFailed

from holdfast.launcher.catalogue import python_command

_STATEMENT_ORDERS = 40_000
_STATEMENT = "statement --shop shop-1 --from 2000-01-01T00:00:00Z --to 2100-01-01T00:00:00Z"
# So few that a command's time is that of its start.
_START_ORDERS = 1_000
_REFERENCE = "shop list"
_READING = ("shop exposure shop-1", "seller show shop-1 s-1", "bank account list", "proposal list")
# They name something that does not exist, so they are refused and every round finds the same database.
_REFUSED = (
    "shop suspend unknown --why benchmark",
    "seller freeze unknown s-1 --reason review --why benchmark",
    "suspense return bank unknown --why benchmark",
    "withdrawal reject shop-1 unknown --why benchmark",
    "proposal show 999999",
)


class _Shell:
    """Runs commands as the database's owner."""

    def __init__(self, variables: dict[str, str]) -> None:
        self._environment = clean_environment() | variables

    def cpu_seconds(self, line: str) -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        done = subprocess.run(
            [*python_command("holdfast"), *line.split()],
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        expected_code = 1 if line in _REFUSED else 0
        if done.returncode != expected_code or "unexpected error" in done.stderr:
            raise MeasurementFailed(f"`holdfast {line}` exited with {done.returncode}: {done.stderr}")
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


@contextmanager
def _seeded_shell(orders: int) -> Iterator[_Shell]:
    with seeded_database(orders) as (services, settings):
        yield _Shell(
            {
                "HOLDFAST_DATABASE_URL": services.postgres.url("postgres"),
                "HOLDFAST_ENCRYPTION_KEY": settings.encryption_key.get_secret_value(),
            }
        )


def table_steps(*, rounds: int) -> Iterator[tuple[str, Callable[[], Figures]]]:
    """Yield a step for each round, which prints a shop's statement as a table and as CSV."""
    with _seeded_shell(_STATEMENT_ORDERS) as shell:
        # The first run compiles the libraries.
        shell.cpu_seconds(_STATEMENT)
        for _ in range(rounds):
            yield f"`statement` on {_STATEMENT_ORDERS:,} orders", partial(_time_statement, shell)


def command_steps(*, rounds: int) -> Iterator[tuple[str, Callable[[], Figures]]]:
    """Yield a step for each round, which runs light and heavy commands that have little to do."""
    with _seeded_shell(_START_ORDERS) as shell:
        # The first run compiles the libraries.
        _time_commands(shell)
        for _ in range(rounds):
            yield "CPU", partial(_time_commands, shell)


def _time_statement(shell: _Shell) -> Figures:
    table_seconds = shell.cpu_seconds(_STATEMENT)
    csv_seconds = shell.cpu_seconds(f"{_STATEMENT} --format csv")
    return {
        "CPU as a table, s": table_seconds,
        "CPU as CSV, s": csv_seconds,
        "table ÷ CSV": table_seconds / csv_seconds,
    }


def _time_commands(shell: _Shell) -> Figures:
    seconds = {line: shell.cpu_seconds(line) for line in (_REFERENCE, *_READING, *_REFUSED)}
    figures = {f"`{' '.join(line.split()[:2])}`, s": used for line, used in seconds.items()}
    return figures | {f"the slowest ÷ `{_REFERENCE}`": max(seconds.values()) / seconds[_REFERENCE]}
