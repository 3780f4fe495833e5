"""The local installation's parts work in a Python that lacks Linux's own facilities, as on macOS."""

import subprocess
import sys

import pytest

from holdfast.launcher.catalogue import python_command
from holdfast.launcher.supervisor import Plan
from tests.unit.holdfast.sandbox.supervisors import supervise

pytestmark = pytest.mark.system

__all__ = ["supervise"]

# psutil keeps /proc, in place of the other system's calls: it does not use pathlib.
SITECUSTOMIZE = """
import ctypes, os, pathlib

def without(owner, method, is_missing, error):
    original = getattr(owner, method)
    def checked(*given, **named):
        if is_missing(*given):
            raise error(given)
        return original(*given, **named)
    setattr(owner, method, checked)

without(ctypes.CDLL, "__getitem__", lambda _, name: name == "prctl", AttributeError)
for method in ("open", "iterdir"):
    without(pathlib.Path, method, lambda path, *_: path.is_relative_to("/proc"), FileNotFoundError)
del os.fdatasync
system = os.uname_result(("Darwin", *os.uname()[1:]))
os.uname = lambda: system
"""
IDLE = "import os, signal; open(os.environ['HOLDFAST_READY_FILE'], 'w'); signal.pause()"
USE_THE_PARTS = """
import os, pathlib
from banks.simulated.book import Book, Journal
from holdfast.launcher.fork_server import end_with_parent
from holdfast.launcher.process_records import *
from holdfast.sandbox.command_runner import CommandRunner

here = pathlib.Path()
end_with_parent()
Book(Journal(here / "journal"))
assert "Example: holdfast up" in CommandRunner().run(["up", "--help"], os.environ).stdout
record, log = here / "pid.json", here / "log"
child = start_background(["sleep", "60"], record=record, log=log, environment=os.environ, folder=here)
assert [find_running(record)] == children_of(record_of(os.getpid())) == [child]
assert not is_alive(ProcessRecord(child.pid, child.started_ticks - 1, child.boot_id))
assert stop_recorded(record, timeout_s=10) and not is_alive(child)
"""


@pytest.fixture(autouse=True)
def _another_system(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))


def test_commands_process_records_and_bank_journal_work_without_linux_apis(tmp_path):
    subprocess.run([sys.executable, "-c", USE_THE_PARTS], cwd=tmp_path, check=True)


def test_the_supervisor_starts_processes_without_forking(tmp_path, supervise):
    (tmp_path / "idle.py").write_text(IDLE)
    running = supervise(Plan({"idle": python_command("idle")}, {"idle": 2}, 5.0))
    try:
        running.wait_ready("idle.1", "idle.2")
        assert running.folders.instance_record("idle.2").exists()
        assert "fork_failed" not in running.folders.supervisor_log.read_text()
    finally:
        running.process.terminate()
        running.process.wait()
