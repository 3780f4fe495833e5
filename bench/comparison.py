"""
Measures this checkout and another commit with the same benchmark, one after the other.

Each is measured by running this file with its code first on the import path, so the modules imported here
may use only what both commits have. Both use this environment's packages.
"""

import compileall
import json
import logging
import os
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import structlog
from installed import clean_environment, running_holdfast
from lifecycle import BATCH_SIZES, Credits, measure_lifecycles
from measuring import MeasurementFailed
from operation import LATENCY_ORDERS_PER_SECOND, measure_idle, measure_latency
from over_http import CALLERS, measure_many_callers, measure_one_caller, open_api

from holdfast.sandbox.installation import CHECKOUT, LOCAL

Figures = dict[str, float]


@dataclass(frozen=True, slots=True)
class Comparison:
    """The same figures for `commit` and for this checkout, by description."""

    commit: str
    theirs: Figures
    ours: Figures


def resolve_commit(name: str) -> str | None:
    """Return the short hash of a commit, branch or tag; None if there is none of this name."""
    command = ["git", "rev-parse", "--verify", "--short=8", "--end-of-options", f"{name}^{{commit}}"]
    return (
        subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False).stdout.strip()
        or None
    )


def compare(name: str, *, seconds: float) -> Comparison:
    """Measure both; `seconds` is the length of each lifecycle measurement."""
    commit = resolve_commit(name) or name
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder:
        archive = subprocess.check_output(["git", "archive", commit], cwd=CHECKOUT)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        # Its data goes to the same disk as ours, and where `make clean` finds it.
        LOCAL.mkdir(exist_ok=True)
        Path(folder, LOCAL.name).symlink_to(LOCAL)
        theirs = _measure_in(Path(folder), seconds)
    return Comparison(commit, theirs, _measure_in(CHECKOUT, seconds))


def _measure_in(checkout: Path, seconds: float) -> Figures:
    # Otherwise start-up would include compiling for only one of the two.
    for folder in checkout.glob("[!.]*/"):
        if folder.name != "tests":
            compileall.compile_dir(folder, quiet=2)
    path = os.pathsep.join(map(str, (checkout, checkout / "compat")))
    measured = subprocess.run(
        [sys.executable, __file__, str(seconds)],
        env=clean_environment() | {"PYTHONPATH": path},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if measured.returncode != 0:
        raise MeasurementFailed(f"the code in {checkout} could not be measured")
    return json.loads(measured.stdout.splitlines()[-1])


def _measure(seconds: float) -> Figures:
    with running_holdfast() as holdfast:
        system, api = holdfast.system, open_api(holdfast)
        idle = measure_idle(holdfast, seconds=seconds)
        caller = measure_one_caller(api, system)
        latency = measure_latency(system, seconds=seconds)
        lifecycles = {f"{CALLERS} HTTP callers": measure_many_callers(api, system, seconds=seconds)} | {
            f"AMQP, {size} a message": measure_lifecycles(
                system, batch_size=size, credits_=Credits.INTERLEAVED, seconds=seconds
            )
            for size in BATCH_SIZES
        }
    return {
        "one HTTP caller: CPU an order, ms": caller.cpu_ms,
        "one HTTP caller: median round trip, ms": caller.median_ms,
        f"median at {LATENCY_ORDERS_PER_SECOND} orders a second, ms": latency.p50_ms,
        **{f"lifecycle, {name}: orders/s": one.per_second for name, one in lifecycles.items()},
        **{f"lifecycle, {name}: CPU an order, ms": one.cpu_us() / 1000 for name, one in lifecycles.items()},
        "idle: CPU, s a minute": idle.cpu_seconds_per_minute,
        "idle: SQL statements a second": idle.statements_per_second,
        "idle: memory (PSS), MiB": idle.pss_mib,
        "start-up: a first `holdfast up`, s": holdfast.start_up.seconds,
        "start-up: until all workers are ready, s": holdfast.start_up.workers_seconds,
    }


if __name__ == "__main__":
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    print(json.dumps(_measure(float(sys.argv[1]))))
