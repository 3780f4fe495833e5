"""A command whose output is closed exits like other tools, without a traceback."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[4]
COMMAND = [sys.executable, "-c", "import sys; from holdfast.cli.app import main; sys.exit(main())"]
# Short and long: below and above what Python buffers.
SHORT = ["--help"]
LONG = ["contract", "asyncapi"]


def run_command(arguments: list[str], stdout: int) -> tuple[int, str]:
    ran = subprocess.run(
        [*COMMAND, *arguments],
        cwd=CHECKOUT,
        stdout=stdout,
        stderr=subprocess.PIPE,
        text=True,
        check=False,
        timeout=60,
    )
    return ran.returncode, ran.stderr


@pytest.mark.parametrize("arguments", [SHORT, LONG], ids=["short", "long"])
def test_closed_output_pipe_exits_141_without_an_error_message(arguments: list[str]) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    try:
        assert run_command(arguments, writing) == (141, "")
    finally:
        os.close(writing)


@pytest.mark.parametrize("arguments", [SHORT, LONG], ids=["short", "long"])
def test_full_disk_exits_1_with_a_one_line_error(arguments: list[str]) -> None:
    with Path("/dev/full").open("wb") as full:
        exit_code, complaint = run_command(arguments, full.fileno())
    assert exit_code == 1
    assert complaint.count("\n") == 1
    assert "No space left on device" in complaint
