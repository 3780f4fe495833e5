"""A stop signal is handled whatever the main thread is doing."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

# `Event.wait` holds this lock for a moment whenever it begins or ends.
_SIGNALLED_INSIDE_WAIT = """
import signal, threading
from infra.stop_signals import on_stop_signal

stopping = threading.Event()
on_stop_signal(lambda _number: stopping.set())
with stopping._cond:
    signal.raise_signal(signal.SIGTERM)
stopping.wait()
"""


def test_stop_signal_inside_event_wait_does_not_deadlock():
    subprocess.run([sys.executable, "-c", _SIGNALLED_INSIDE_WAIT], check=True, timeout=60)
