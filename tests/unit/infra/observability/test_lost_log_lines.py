"""A process survives a broken standard error and later reports the lost log lines."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

CHECKOUT = Path(__file__).parents[4]
CHILD = [sys.executable, str(Path(__file__).parent / "lost_lines_child.py")]
ALL_LINES = 401


def run_child(scenario: str, stderr: int | None) -> tuple[int, int]:
    """Run the child with this standard error, or none at all; return its exit code and the lines lost."""
    command = CHILD if stderr is not None else ["sh", "-c", 'exec "$@" 2>&-', "sh", *CHILD]
    ran = subprocess.run(
        [*command, scenario],
        env=os.environ | {"PYTHONPATH": str(CHECKOUT)},
        stdout=subprocess.PIPE,
        stderr=stderr,
        check=False,
        timeout=60,
    )
    return ran.returncode, int(ran.stdout)


def test_lines_lost_to_a_full_disk_are_counted_without_an_exception() -> None:
    with Path("/dev/full").open("wb") as full:
        assert run_child("lost", full.fileno()) == (0, ALL_LINES)


def test_lines_lost_to_a_closed_pipe_are_counted_without_an_exception() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    try:
        assert run_child("lost", writing) == (0, ALL_LINES)
    finally:
        os.close(writing)


def test_process_without_stderr_keeps_running_and_counts_lost_lines() -> None:
    """
    A process started with standard error closed has no `sys.stderr`, and file descriptor 2 is reused
    for the next file or socket that the process opens.
    """
    assert run_child("lost", None) == (0, ALL_LINES)


def test_hanging_log_reader_does_not_block_the_process() -> None:
    reading, writing = os.pipe()
    try:
        exit_code, lost = run_child("lost", writing)
        assert exit_code == 0
        assert 0 < lost < ALL_LINES, "the pipe has taken some"
    finally:
        os.close(reading)
        os.close(writing)


@pytest.mark.parametrize("kept_bytes", [0, 4_000])
def test_lost_lines_are_reported_when_writing_works_again(tmp_path: Path, kept_bytes: int) -> None:
    """A partly written line does not corrupt the next one."""
    path = tmp_path / "worker.log"
    path.write_text("\n" * kept_bytes)
    with path.open("ab") as log:
        exit_code, lost = run_child("disk_full_for_a_while", log.fileno())
    assert exit_code == 0
    assert lost > 0
    lines = [line for line in path.read_text().splitlines() if line]
    emitted = json.loads(lines[-2])
    assert (
        emitted.items()
        >= {
            "event": "log_lines_lost",
            "level": "warning",
            "process": "payment",
            "count": lost,
            "because": "File too large",
        }.items()
    )
    assert json.loads(lines[-1])["event"] == "after"
