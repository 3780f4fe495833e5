"""
A fork server that imports everything once, so that tests can start processes quickly.

Run as a program it imports everything once, without starting a thread, and forks a process for every line of
JSON on its standard input: `{"name", "run", "environment", "log", "sabotage", "die_at"}`, see `start_process`
in child_processes.py. It answers `started <name> <pid>` and, when one has ended, `ended <name> <exit code>`.
It ends, and its children with it, when its standard input does.
"""

import gc
import importlib
import json
import os
import runpy
import select
import signal
import sys
import threading
import traceback
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import typer.main

import banks.simulated.server  # noqa: F401 - as the next, for processes that are born later
import holdfast.cli.app
import holdfast.monitoring.gauges
from infra import failpoints
from tests.crash import sabotages
from tests.workflow_support import shortcuts
from tests.workflow_support.child_processes import crash_point_file
from workers.escrow import worker as escrow
from workers.payment import bank_events
from workers.payment import worker as payment
from workers.payout import worker as payout
from workers.query import worker as query
from workers.relay import worker as relay
from workers.relay.loops import build_loops
from workers.runtime.process import WorkerProcess, run_worker


def declare_all(process: WorkerProcess) -> None:
    """Declare every worker's actors, as each `worker.py` does."""
    for worker in (payment, bank_events, escrow, payout, query, relay):
        worker.declare_actors(process)


def _loops_before_death(
    places: Collection[str], process: WorkerProcess, stopping: threading.Event
) -> list[threading.Thread]:
    """Skip the relay's costly start-up housekeeping, unless the process is to crash in it."""
    left_out = {"stream_coverage", "tidy", "sealed"}
    if not any(place.startswith("report_disputes:") for place in places):
        left_out.add("report")
    return [thread for thread in build_loops(process, stopping) if thread.name not in left_out]


def _die_at_first(places: Collection[str], emitted: Path) -> None:
    """Exit at the first of these failpoints, like HOLDFAST_CRASH_AT, and record its name."""
    dying = threading.Lock()

    def end_there(place: str) -> None:
        if place in places:
            # Never given back: whoever comes to the next place meanwhile gets no further.
            dying.acquire()
            emitted.write_text(place)
            os._exit(failpoints.CRASH_EXIT_CODE)

    failpoints.watch(end_there)


def _run_child(order: dict[str, Any]) -> int:
    """Run the requested process until it exits."""
    log = os.open(order["log"], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.dup2(log, 1)
    os.dup2(log, 2)
    for name in [name for name in os.environ if name.startswith("HOLDFAST_")]:
        del os.environ[name]
    os.environ.update(order["environment"])
    # It reads its variable at import, which was before this process was born.
    importlib.reload(failpoints)
    if order["sabotage"] is not None:
        getattr(sabotages, order["sabotage"])()
    if order["die_at"]:
        _die_at_first(order["die_at"], crash_point_file(Path(order["log"])))
    match order["run"]:
        case ["everything"]:
            loops = partial(_loops_before_death, order["die_at"]) if order["die_at"] else build_loops
            return run_worker("everything", declare_all, loops=loops)
        case ["holdfast", *arguments]:
            return holdfast.cli.app.main(arguments)
        case [module, *arguments]:
            return _run_module(module, arguments)
    raise AssertionError(order)


def _run_module(module: str, arguments: list[str]) -> int:
    """Run a module like `python -m`."""
    # Run anew, under its name as a program.
    sys.modules.pop(module, None)
    sys.argv = [module, *arguments]
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else 0 if end.code is None else 1
    return 0


def _fork(order: dict[str, Any]) -> int:
    pid = os.fork()
    if pid:
        return pid
    code = 70
    try:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        code = _run_child(order)
    except BaseException:  # noqa: BLE001 - a child never returns into its parent's loop
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


def _reply(*fields: object) -> None:
    sys.stdout.write(" ".join(map(str, fields)) + "\n")
    sys.stdout.flush()


def _prepare() -> None:
    """Do once what each child would repeat."""
    shortcuts.cache_setup_work()
    # The first client fills it for all children.
    httpx.Client().close()
    # A command imports its subject when it is given, and SQLAlchemy its dialect with the first engine.
    typer.main.get_command(holdfast.cli.app.build_app())
    for module in ("sqlalchemy.dialects.postgresql.psycopg", "rich.progress"):
        importlib.import_module(module)
    importlib.import_module("tests.workflow_support.operator_shell").find_policy([])
    # What is there by now stays; looking at it again would copy it into every child.
    gc.freeze()
    gc.set_threshold(shortcuts.ALLOCATIONS_BETWEEN_COLLECTIONS)


def serve() -> None:
    _prepare()
    children: dict[int, str] = {}
    waking, waker = os.pipe()
    os.set_blocking(waking, False)
    os.set_blocking(waker, False)
    signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    _reply("ready")
    pending = b""
    while True:
        ready, _, _ = select.select([0, waking], [], [])
        if waking in ready:
            os.read(waking, 4096)
        while children:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid == 0:
                break
            _reply("ended", children.pop(pid), os.waitstatus_to_exitcode(status))
        if 0 in ready:
            piece = os.read(0, 65536)
            if not piece:
                break
            *lines, pending = (pending + piece).split(b"\n")
            for line in lines:
                order = json.loads(line)
                pid = _fork(order)
                children[pid] = order["name"]
                _reply("started", order["name"], pid)
    for pid in children:
        os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    serve()
