"""The checks that only a release runs can still be loaded, with the commands that they read from the docs."""

import subprocess
import sys
from pathlib import Path

import pytest

_TESTS = Path(__file__).parents[1]


@pytest.mark.system
def test_every_manual_check_can_be_collected():
    checks = sorted((_TESTS / "manual").glob("check_*.py"))
    assert checks
    command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", *checks]
    collected = subprocess.run(command, cwd=_TESTS.parent, capture_output=True, text=True, check=False)
    assert collected.returncode == 0, collected.stdout + collected.stderr
