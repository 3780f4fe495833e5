"""`holdfast status` reports each process's current health, not only that it was once ready."""

import json
import socket
from pathlib import Path

import pytest

from holdfast.cli.app import main
from holdfast.launcher.supervisor import Folders
from holdfast.sandbox.status import _unhealthy
from infra.observability.health import serve_health
from tests.unit.infra.observability.health_server import stop


def test_status_queries_the_readiness_endpoint_without_a_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    # An outbound proxy cannot reach a local process, so it must be ignored.
    for name in ("http_proxy", "HTTP_PROXY", "ALL_PROXY"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    monkeypatch.delenv("no_proxy", raising=False)
    problem = [None, "the database cannot be read"]
    server = serve_health("127.0.0.1", 0, live=lambda: None, ready=lambda: problem.pop(0))
    try:
        port = int(server.server_address[1])
        assert _unhealthy(port) is None
        assert _unhealthy(port) == "the database cannot be read"
    finally:
        stop(server)
    assert _unhealthy(port) == "does not answer"


def test_hanging_process_is_reported_as_not_answering(monkeypatch: pytest.MonkeyPatch) -> None:
    # No answer ever comes, however long it is waited for.
    monkeypatch.setattr("holdfast.sandbox.status._ANSWER_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert _unhealthy(silent.getsockname()[1]) == "does not answer"


def test_status_shows_why_a_running_or_starting_process_is_not_ready(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    problem = "the database is read-only"
    server = serve_health("127.0.0.1", 0, live=lambda: None, ready=lambda: problem)
    facts = {"crashes_in_a_row": 0, "metrics_port": server.server_address[1]}
    states = {"escrow.1": facts | {"state": "ready"}, "payment.1": facts | {"state": "starting"}}
    monkeypatch.setattr("holdfast.sandbox.installation.LOCAL", tmp_path)
    monkeypatch.delenv("HOLDFAST_DATABASE_URL", raising=False)
    folders = Folders(tmp_path / "run", tmp_path / "log")
    folders.run.mkdir()
    folders.state.write_text(json.dumps({"processes": states}))
    try:
        assert main(["status"]) == 0
    finally:
        stop(server)
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines] == ["escrow.1", "payment.1"]
    assert all(f"not ready: {problem}" in line for line in lines)
