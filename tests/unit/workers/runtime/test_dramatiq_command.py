"""`dramatiq workers.…` exits with the command that starts the worker, instead of consuming nothing."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize(
    ("module", "advice"),
    [
        ("workers.payment.worker", "workers.payment.worker"),
        ("workers.payment.bank_events", "workers.payment.bank_events"),
        ("workers.escrow.worker:broker", "workers.escrow.worker"),
        ("workers.escrow.holds.handlers", "workers.NAME.worker"),
    ],
)
def test_dramatiq_cli_exits_and_suggests_the_worker_command(module, advice):
    ran = subprocess.run(
        [sys.executable, "-m", "dramatiq", module, "--processes", "1"],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert ran.returncode == 2
    assert f"Run `python -m {advice}`" in ran.stderr
    assert "ready for action" not in ran.stderr


def test_another_dramatiq_application_may_import_the_package():
    program = "import sys, dramatiq.cli; sys.argv[1:] = ['shop.tasks']; import workers"
    subprocess.run([sys.executable, "-c", program], check=True)
