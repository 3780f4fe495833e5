"""A forked process behaves like one that was started anew, and the server never sees its settings."""

import json
import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest

from holdfast.launcher.catalogue import BY_NAME, python_command
from holdfast.launcher.fork_server import ForkServer, can_fork
from holdfast.launcher.process_records import record_of
from holdfast.launcher.supervisor import Plan
from tests.unit.holdfast.sandbox.supervisors import pid_of, supervise
from tests.workflow_support.child_processes import wait_until

pytestmark = pytest.mark.system

__all__ = ["supervise"]

LIBRARY = """
import os
VERSION, IMPORTED_BY, IMPORTED_WITH = {version}, os.getpid(), dict(os.environ)
"""
PROGRAM = """
import atexit, gc, json, os, pathlib, signal, sys, time
import library

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(3))
    atexit.register(print, "ended")
    facts = {
        "version": library.VERSION,
        "imported_by": library.IMPORTED_BY,
        "imported_with": library.IMPORTED_WITH,
        "environment": dict(os.environ),
        "parent": os.getppid(),
        "collects": gc.isenabled(),
    }
    pathlib.Path(os.environ["REPORT"]).write_text(json.dumps(facts))
    pathlib.Path(os.environ["HOLDFAST_READY_FILE"]).touch()
    while True:
        time.sleep(0.1)
"""
IN_THE_FOREGROUND = """
import pathlib, sys
from holdfast.launcher.supervisor import Folders, Plan, Supervisor
folders = Folders(pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[1]))
Supervisor(folders, Plan.load(folders.plan), lambda _: None, foreground=True).run()
"""


@pytest.fixture
def plan(tmp_path, monkeypatch):
    """Two programs that share a library, each with a secret of its own."""
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("SHARED", "secret-of-all")
    (tmp_path / "library.py").write_text(LIBRARY.format(version=1))
    names = ("first", "second")
    for name in names:
        (tmp_path / f"{name}.py").write_text(PROGRAM)
    own = {name: {name.upper(): f"secret-of-{name}", "REPORT": str(tmp_path / name)} for name in names}
    return Plan({name: python_command(name) for name in names}, dict.fromkeys(names, 1), 5.0, own)


def report_of(plan, name):
    return json.loads(Path(plan.variables[name]["REPORT"]).read_text())


def descriptors_of(pid):
    """Return a process's open files, except the library that newer versions of libffi keep open."""
    found = {}
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            found[link.name] = link.readlink()
    return {number: path for number, path in found.items() if not path.match("libffi.so*")}


def test_forked_processes_share_imports_but_not_settings(plan, supervise):
    running = supervise(plan)
    pid = pid_of(running.wait_ready("first.1", "second.1"), "second.1")
    first = report_of(plan, "first")
    second = report_of(plan, "second")
    assert first["imported_by"] == second["imported_by"]
    assert not Path(f"/proc/{first['imported_by']}").exists()
    assert "secret-of" not in str(second["imported_with"])
    for seen in (str(second["environment"]), Path(f"/proc/{pid}/environ").read_text()):
        assert [f"secret-of-{whose}" in seen for whose in ("all", "first", "second")] == [True, False, True]
    assert second["parent"] == running.process.pid
    assert os.getsid(pid) == pid
    assert second["collects"] is True
    assert Path(f"/proc/{pid}/cmdline").read_text().rstrip("\0") == "\0".join(python_command("second"))
    # It may not have closed its ready file yet.
    wait_until(lambda: descriptors_of(pid).keys() == {"0", "1", "2"}, log=lambda: descriptors_of(pid))
    os.kill(pid, signal.SIGTERM)
    assert running.wait(lambda states: states["second.1"]["restarts"])["second.1"]["last_exit"] == 3
    assert running.folders.instance_log("second.1").read_text() == "ended\n"


def test_restarted_process_loads_changed_code(plan, supervise, tmp_path):
    running = supervise(plan)
    pid = pid_of(running.wait_ready("first.1", "second.1"), "first.1")
    (tmp_path / "library.py").write_text(LIBRARY.format(version=22))
    os.kill(pid, signal.SIGKILL)
    running.wait(lambda states: states["first.1"]["restarts"] and states["first.1"]["state"] == "ready")
    assert [report_of(plan, name)["version"] for name in ("first", "second")] == [22, 1]


def test_import_error_in_one_process_stops_no_other(plan, supervise, tmp_path):
    (tmp_path / "first.py").write_text("import missing_library")
    running = supervise(plan)
    running.wait(lambda states: states and states["second.1"]["state"] == "ready")
    running.wait(lambda states: states["first.1"]["last_exit"] == 1)
    assert "missing_library" in running.folders.instance_log("first.1").read_text()


def test_forked_processes_end_when_a_foreground_supervisor_is_killed(plan, tmp_path):
    plan.save(tmp_path / "plan.json")
    command = [sys.executable, "-c", IN_THE_FOREGROUND, tmp_path]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as supervisor:
        events = map(json.loads, supervisor.stdout)
        try:
            pids = [next(events)["pid"] for _ in plan.commands]
            assert [next(events)["event"] for _ in pids] == ["process_ready"] * 2
        finally:
            supervisor.kill()
    assert report_of(plan, "first")["imported_by"] not in pids
    wait_until(lambda: not any(map(record_of, pids)), what="both have ended")


@pytest.mark.parametrize("name", ["PYTHONPATH", "LD_PRELOAD", "TZ", "HOLDFAST_CRASH_AT"])
def test_variable_read_at_interpreter_start_prevents_forking(name):
    command = BY_NAME["relay"].command
    assert can_fork(command, os.environ | {"HOLDFAST_BROKER_URL": "own"})
    assert not can_fork(command, os.environ | {name: "own"})


def test_every_process_forks_and_exits_2_on_missing_settings(tmp_path):
    modules = [process.module for process in BY_NAME.values()]
    with closing(ForkServer(modules)) as server:
        for module in modules:
            with (tmp_path / module).open("w") as log:
                child = server.fork([module], {}, outputs=[log.fileno()] * 2, ends_with_parent=True)
            child.wait()
            printed = (tmp_path / module).read_text()
            assert child.returncode == 2, printed
            assert "HOLDFAST_" in printed, printed
            assert "Traceback" not in printed, printed
