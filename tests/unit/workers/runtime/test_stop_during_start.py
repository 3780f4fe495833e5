"""A service that gets SIGTERM before it is ready exits with code 0."""

import base64
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.launcher.catalogue import BY_NAME
from tests.workflow_support.system import CHECKOUT

pytestmark = pytest.mark.system


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("name", BY_NAME)
def test_sigterm_during_imports_exits_with_code_0(name, tmp_path):
    # Every service imports structlog; this stand-in delivers the signal at that moment.
    (tmp_path / "structlog.py").write_text("import signal\nsignal.raise_signal(signal.SIGTERM)\n")
    ended = subprocess.run(
        BY_NAME[name].command, env={"PYTHONPATH": str(tmp_path)}, cwd=CHECKOUT, check=False
    )
    assert ended.returncode == 0


def test_sigterm_during_cli_imports_exits_0_only_for_a_worker(tmp_path):
    (tmp_path / "typer.py").write_text("import signal\nsignal.raise_signal(signal.SIGTERM)\n")
    holdfast = Path(sys.executable).with_name("holdfast")
    for command, exit_code in ((["worker", "payment"], 0), (["migrate"], -signal.SIGTERM)):
        ended = subprocess.run([holdfast, *command], env={"PYTHONPATH": str(tmp_path)}, check=False)
        assert ended.returncode == exit_code


def test_sigterm_while_waiting_for_the_database_exits_with_code_0():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        place = f"127.0.0.1:{silent.getsockname()[1]}"
        environment = {
            "HOLDFAST_BROKER_URL": f"amqp://u:p@{place}/",
            "HOLDFAST_DATABASE_URL": f"postgresql://u:p@{place}/holdfast",
            "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(os.urandom(32)).decode(),
        }
        program = (
            "from workers.runtime.process import run_worker; raise SystemExit(run_worker('payment', id))"
        )
        with subprocess.Popen([sys.executable, "-c", program], env=environment, cwd=CHECKOUT) as worker:
            try:
                with silent.accept()[0]:
                    worker.send_signal(signal.SIGTERM)
                    assert worker.wait(30) == 0
            finally:
                worker.kill()
