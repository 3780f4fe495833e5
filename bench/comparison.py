"""
Runs an experiment on this checkout, alone or in turns with another commit.

Each is measured by running this file with its code first on the import path, so the modules imported here
may use only what both commits have. Both use this Python, and each has the packages of its own lock file.
"""

import compileall
import json
import logging
import platform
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
class _Side:
    """A commit's code, and the interpreter that has its packages."""

    name: str
    checkout: Path
    python: Path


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
        sides = [_Side("this checkout", CHECKOUT, Path(sys.executable))]
        if commit:
            checkout = stack.enter_context(_exported(commit))
            sides.append(_Side(commit, checkout, _install_packages(commit, checkout)))
        reports = [stack.enter_context(closing(_measure_in(side, experiment, size, say))) for side in sides]
        return Comparison(EXPERIMENTS[experiment].title, commit, *take_turns(reports))


@contextmanager
def _exported(commit: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder:
        archive = subprocess.check_output(["git", "archive", commit], cwd=CHECKOUT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        # Its data goes to the same disk as ours, and where `make clean` finds it.
        LOCAL.mkdir(exist_ok=True)
        Path(folder, LOCAL.name).symlink_to(LOCAL)
        yield Path(folder)


def _install_packages(commit: str, checkout: Path) -> Path:
    """Give a commit a virtual environment, which later runs reuse; return its interpreter."""
    environment = LOCAL / "bench" / f"venv-{commit}-python{platform.python_version()}"
    python = environment / "bin" / "python"
    commands = [
        [sys.executable, "-m", "venv", environment],
        [CHECKOUT / "tools" / "install_lock.sh", environment, checkout / "requirements" / "runtime.lock"],
        [python, "-m", "pip", "install", "--no-build-isolation", "--no-deps", "--editable", checkout],
    ]
    for command in commands:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise MeasurementFailed(f"the packages of {commit} could not be installed:\n{done.stderr}")
    return python


def _measure_in(side: _Side, experiment: str, size: Size, say: Callable[[str], None]) -> Iterator[Any]:
    """Yield what `_serve` reports from a process that runs this side's code."""
    # Otherwise start-up would include compiling for only one of the two.
    for folder in side.checkout.glob("[!.]*/"):
        if folder.name != "tests":
            compileall.compile_dir(folder, quiet=2)
    with subprocess.Popen(
        [side.python, __file__, experiment, json.dumps(size)],
        env=clean_environment() | {"PYTHONPATH": str(side.checkout)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        for report in map(json.loads, process.stdout):
            if isinstance(report, str):
                step = report
            else:
                figures = "; ".join(f"{what} {value:,.2f}" for what, value in report.items())
                say(f"{side.name}, {step}: {figures}")
            yield report
            print(file=process.stdin, flush=True)
    if process.returncode != 0:
        raise MeasurementFailed(f"{side.name} could not be measured")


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
