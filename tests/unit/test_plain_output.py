"""Tests that read a command's output pass where the environment forces colours, as GitHub's runners do."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.cli.app import main


def test_help_has_no_colours(capsys):
    main(["--help"])
    assert "\x1b" not in capsys.readouterr().out


@pytest.mark.system
def test_help_of_a_subprocess_has_no_colours():
    assert b"\x1b" not in subprocess.check_output([sys.executable, "-m", "holdfast", "--help"])


@pytest.mark.system
def test_help_stays_plain_when_the_environment_forces_colours():
    forced = dict.fromkeys(("GITHUB_ACTIONS", "FORCE_COLOR", "PY_COLORS", "TTY_COMPATIBLE"), "1")
    ran = subprocess.run(
        [sys.executable, "-m", "pytest", "--color=no", "-pno:cacheprovider", __file__, "-k", "no_colours"],
        cwd=Path(__file__).parents[2],
        env=os.environ | forced,
        capture_output=True,
        text=True,
        check=False,
    )
    assert " 2 passed, " in ran.stdout, ran.stdout + ran.stderr
