"""`make test-cluster` leaves no process behind, not even a detached one that ignores SIGTERM."""

import signal
import subprocess
import sys

import pytest

from holdfast.launcher.process_records import record_of
from tests.workflow_support.child_processes import CHECKOUT

pytestmark = pytest.mark.system

RUN = """
import os, signal, subprocess, sys, threading
from tests.cluster.cleanup import run_and_clean_up

def run():
    threading.Thread(target=threading.Event().wait).start()
    detach = "trap '' TERM; sleep 600 >/dev/null 2>&1 & echo $!"
    subprocess.run(["sh", "-c", detach], start_new_session=True, check=True)
    return eval(sys.stdin.readline())

sys.exit(run_and_clean_up(run))
"""


@pytest.mark.parametrize(
    ("ending", "exit_code"),
    [
        ("0", 0),
        ("1 / 0", 1),
        ("os.kill(os.getpid(), signal.SIGKILL)", 1),
        (signal.SIGINT, 130),
        (signal.SIGTERM, 143),
        (signal.SIGHUP, 129),
    ],
)
def test_detached_process_is_stopped_however_the_cluster_test_run_ends(ending, exit_code):
    with subprocess.Popen(
        [sys.executable, "-c", RUN], cwd=CHECKOUT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as run:
        detached = record_of(int(run.stdout.readline()))
        assert detached is not None
        if isinstance(ending, signal.Signals):
            run.send_signal(ending)
        else:
            run.stdin.write(f"{ending}\n")
            run.stdin.flush()
        assert run.wait(60) == exit_code
    assert record_of(detached.pid) != detached
