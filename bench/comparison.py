"""
Runs an experiment on this checkout, alone or in turns with another commit.

Each is measured by running this file with its code first on the import path, so the modules imported here
may use only what both commits have. Both use this environment's packages.
"""

import compileall
import json
import logging
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import structlog
from experiments import EXPERIMENTS, Size
from installed import clean_environment
from measuring import MeasurementFailed
from paired import Samples, take_turns

from holdfast.sandbox.installation import CHECKOUT, LOCAL


@dataclass(frozen=True, slots=True)
class Comparison:
    """An experiment's figures for this checkout, and for `commit` if there is one."""

    title: str
    commit: str | None
    ours: Samples
    theirs: Samples | None = None


def resolve_commit(name: str) -> str | None:
    """Return the short hash of a commit, branch or tag; None if there is none of this name."""
    command = ["git", "rev-parse", "--verify", "--short=8", "--end-of-options", f"{name}^{{commit}}"]
    return (
        subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False).stdout.strip()
        or None
    )


def compare(experiment: str, size: Size, *, against: str | None, say: Callable[[str], None]) -> Comparison:
    """Run an experiment. Both commits' installations stay up, but only one has work at any time."""
    commit = resolve_commit(against) if against else None
    with ExitStack() as stack:
        checkouts = {"this checkout": CHECKOUT}
        if commit:
            checkouts[commit] = stack.enter_context(_exported(commit))
        sides = [
            stack.enter_context(closing(_measure_in(checkout, name, experiment, size, say)))
            for name, checkout in checkouts.items()
        ]
        return Comparison(EXPERIMENTS[experiment].title, commit, *take_turns(sides))


@contextmanager
def _exported(commit: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder:
        archive = subprocess.check_output(["git", "archive", commit], cwd=CHECKOUT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        # Its data goes to the same disk as ours, and where `make clean` finds it.
        LOCAL.mkdir(exist_ok=True)
        Path(folder, LOCAL.name).symlink_to(LOCAL)
        yield Path(folder)


def _measure_in(
    checkout: Path, name: str, experiment: str, size: Size, say: Callable[[str], None]
) -> Iterator[Any]:
    """Yield what `_serve` reports from a process that runs this checkout's code."""
    # Otherwise start-up would include compiling for only one of the two.
    for folder in checkout.glob("[!.]*/"):
        if folder.name != "tests":
            compileall.compile_dir(folder, quiet=2)
    with subprocess.Popen(
        [sys.executable, __file__, experiment, json.dumps(size)],
        env=clean_environment() | {"PYTHONPATH": str(checkout)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        for report in map(json.loads, process.stdout):
            if isinstance(report, str):
                step = report
            else:
                say(f"{name}, {step}: {'; '.join(f'{what} {value:,.1f}' for what, value in report.items())}")
            yield report
            print(file=process.stdin, flush=True)
    if process.returncode != 0:
        raise MeasurementFailed(f"{name} could not be measured")


def _serve(experiment: str, size: Size) -> None:
    """Print each step's name and then its figures, waiting for a line of input after each."""
    reports, sys.stdout = sys.stdout, sys.stderr

    def report(content: object) -> None:
        print(json.dumps(content), file=reports, flush=True)
        if not sys.stdin.readline():
            sys.exit(1)

    structlog.configure(
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )
    with closing(EXPERIMENTS[experiment].steps(size)) as steps:
        for name, measure in steps:
            report(name)
            report(measure())


if __name__ == "__main__":
    _serve(sys.argv[1], Size(*json.loads(sys.argv[2])))
