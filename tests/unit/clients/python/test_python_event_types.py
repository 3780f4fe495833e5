"""The Python client's generated event types."""

import subprocess
import sys

import pytest

from tools.client_types import MODULE, render

_PROGRAM = """
from typing import assert_type

from holdfast_client.event_types import AnyEvent, OrderFunded
from holdfast_client.events import Event


def handle(event: AnyEvent) -> Event:
    if event.type == "order.funded":
        assert_type(event.data, OrderFunded)
        assert_type(event.data["amount"], int)
        event.data["seller_id"]  # type: ignore[typeddict-item]
    elif event.type in ("payout.settled", "payout.failed"):
        assert_type(event.data["withdrawal_id"], str)
    elif event.type == "order.fundet":  # type: ignore[comparison-overlap]
        pass
    match event.type:
        case "order.held":
            assert_type(event.data["holds"][0]["seller_id"], str)
        case "statement.reported":
            assert_type(event.data["from"], str)
    return event
"""


def test_generated_types_match_the_schemas():
    assert MODULE.read_text() == render(), "run `make contract`"


@pytest.mark.system
def test_mypy_narrows_event_data_after_a_type_check(tmp_path):
    # Only these two modules, because checking the client's dependencies takes many times as long.
    package = tmp_path / "holdfast_client"
    package.mkdir()
    (package / "__init__.py").touch()
    for module in MODULE, MODULE.with_name("events.py"):
        (package / module.name).write_bytes(module.read_bytes())
    (tmp_path / "program.py").write_text(_PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "--no-site-packages", "program.py"]
    checked = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
