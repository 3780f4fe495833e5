"""Untrusted text in an id can neither split a log line nor forge its fields."""

import json
import logging
from collections.abc import Iterator

import pytest
import structlog

from infra.observability import logs
from infra.observability.logs import configure_logs

HOSTILE = [
    'o-1\n{"event": "holds_released", "level": "info"}',
    "o-1\r\nholds_released count=9",
    "\x1b[2J\x1b[31mo-1",
    "o-1\x1b]0;title\x07",
    '"}, {"event": "forged"',
    "o-1\x00\x08\x0b\x0c\x85\u2028\u2029",
    "o-1\u202eevil",
    "event=forged level=info",
    "\\n\\u000a\ud800",
]


@pytest.fixture(autouse=True)
def _restore_logging(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(logs.atexit, "register", lambda _function: None)
    root = logging.getLogger()
    handlers = root.handlers[:]
    level = root.level
    yield
    structlog.reset_defaults()
    root.handlers = handlers
    root.level = level


def _raise(message: str) -> None:
    raise ValueError(message)


@pytest.mark.parametrize("hostile", HOSTILE)
def test_hostile_string_stays_one_value_in_one_json_log_line(
    hostile: str, capsys: pytest.CaptureFixture[str]
) -> None:
    configure_logs(format_="json", process="payment")
    structlog.get_logger("t").info("order_received", order_id=hostile)
    logging.getLogger("library").error("failed: %s", hostile)
    output = capsys.readouterr().err
    assert output.isascii()
    ours, library = output.split("\n")[:-1]
    assert json.loads(ours)["order_id"] == hostile
    assert json.loads(ours)["event"] == "order_received"
    assert json.loads(library)["event"] == f"failed: {hostile}"


@pytest.mark.parametrize("hostile", HOSTILE)
def test_hostile_string_cannot_break_a_console_line_or_move_the_cursor(
    hostile: str, capsys: pytest.CaptureFixture[str]
) -> None:
    configure_logs(format_="console", process="payment")
    structlog.get_logger("t").info("order_received", order_id=hostile)
    logging.getLogger("library").error("failed: %s", hostile)
    output = capsys.readouterr().err
    assert len(output.splitlines()) == 2
    # What is left of escapes are the colours of the line's own parts.
    for escape in output.split("\x1b")[1:]:
        assert escape.startswith("[")
        assert escape[1:].split("m")[0].replace(";", "").isdigit(), escape
    assert not any(char in output for char in "\x07\x08\x00\u2028\u202e")


@pytest.mark.parametrize("hostile", HOSTILE)
def test_exception_message_cannot_forge_a_log_line(hostile: str, capsys: pytest.CaptureFixture[str]) -> None:
    configure_logs(format_="console", process="payment")
    try:
        _raise(f"broken\nforged_event {hostile}")
    except ValueError:
        structlog.get_logger("t").exception("batch_failed")
    first, *rest = capsys.readouterr().err.splitlines()
    assert "batch_failed" in first
    assert rest
    assert all(line.startswith("    ") or not line for line in rest)
