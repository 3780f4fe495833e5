"""Log lines carry context and repeats are rate-limited; tracing costs nothing while off."""

import json
import logging
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
import structlog
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from sqlalchemy import create_engine

from infra import failpoints
from infra.messaging.ingress import InboundEvent
from infra.observability import logs
from infra.observability.log_titles import TITLES
from infra.observability.logs import Sampler, configure_logs
from schemas.envelope import Envelope
from schemas.inbound import validate_data
from workers.messages import HoldFunds
from workers.runtime.log_context import command_ids, event_ids
from workers.runtime.tracing import Tracing

ORDER = {
    "order_id": "o-1",
    "buyer_id": "b-1",
    "amount": 100,
    "currency": "CNY",
    "paid_at": "2026-11-23T08:00:00Z",
    "bank_reference": "REF",
    "splits": [{"seller_id": "s-1", "amount": 100}],
}


def an_order(number: int) -> InboundEvent:
    data = validate_data("order.paid", ORDER | {"order_id": f"o-{number}"})
    envelope = Envelope(f"e-{number}", "/shops/acme", "order.paid", ORDER)
    return InboundEvent(sender_id="acme", sender_active=True, envelope=envelope, data=data, content_hash=b"")


Lines = Callable[[], list[dict[str, Any]]]


@pytest.fixture
def read_log(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Lines]:
    """Return a function that reads the lines logged since its last call. Restores logging afterwards."""
    monkeypatch.setattr(logs.atexit, "register", lambda _function: None)
    root = logging.getLogger()
    handlers = root.handlers[:]
    level = root.level
    yield lambda: [json.loads(line) for line in capsys.readouterr().err.splitlines()]
    structlog.reset_defaults()
    root.handlers = handlers
    root.level = level


def test_log_line_from_a_thread_has_process_name_and_batch_ids(read_log: Lines) -> None:
    configure_logs(format_="json", process="payment")

    def work() -> None:
        with structlog.contextvars.bound_contextvars(**event_ids([an_order(1)])):
            structlog.get_logger().info("order_booked")

    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
    [line] = read_log()
    assert (
        line.items()
        >= {
            "event": "order_booked",
            "level": "info",
            "process": "payment",
            "event_id": "e-1",
            "order_id": "o-1",
            "shop": "acme",
        }.items()
    )


def test_log_event_with_a_configured_title_shows_both_title_and_event_name(
    read_log: Lines, capsys: pytest.CaptureFixture[str]
) -> None:
    name = "bank_says_otherwise_than_people"
    title = "The bank contradicted a manual resolution"
    configure_logs(format_="json", process="payout")
    structlog.get_logger().error(name, end_to_end_id="e-1")
    structlog.get_logger().info("worker_ready")
    titled, plain = read_log()
    assert next(iter(titled.items())) == ("title", title)
    assert titled["event"] == name
    assert "title" not in plain
    configure_logs(format_="console", process="payout")
    structlog.get_logger().error(name)
    assert f"{title} ({name})" in capsys.readouterr().err


def test_every_log_title_belongs_to_a_log_event_in_the_source() -> None:
    root = Path(logs.__file__).parents[2]
    source = "".join(
        file.read_text()
        for package in ("accounting", "banks", "holdfast", "infra", "workers")
        for file in (root / package).rglob("*.py")
        if file.name != "log_titles.py"
    )
    assert [name for name in TITLES if f'"{name}"' not in source] == []


def test_batch_log_context_has_the_first_eight_ids_and_a_count() -> None:
    ids = event_ids([an_order(number) for number in range(300)])
    assert ids["messages"] == 300
    assert ids["event_ids"] == [f"e-{number}" for number in range(8)]
    assert ids["order_ids"] == [f"o-{number}" for number in range(8)]


def test_command_log_context_has_the_ids_of_its_rows() -> None:
    rows = [UUID(int=number) for number in range(1, 21)]
    assert command_ids([HoldFunds(payment_ids=(rows[0],))]) == {
        "command": "hold_funds",
        "payment_id": str(rows[0]),
    }
    ids = command_ids([HoldFunds(payment_ids=tuple(rows[:10])), HoldFunds(payment_ids=tuple(rows[10:]))])
    assert ids["rows"] == 20
    assert ids["payment_ids"] == [str(row) for row in rows[:8]]


def test_repeated_lines_are_suppressed_counted_and_reported(
    read_log: Lines, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = [0.0]
    monkeypatch.setitem(Sampler.__init__.__kwdefaults__, "clock", lambda: now[0])
    configure_logs(format_="json", process="payment", sample_lines=3)
    log = structlog.get_logger()
    for _ in range(10):
        log.info("holds_released")
    log.info("funds_held")
    assert [line["event"] for line in read_log()] == ["holds_released"] * 3 + ["funds_held"]
    now[0] = logs.SAMPLE_SECONDS
    log.info("funds_held")
    emitted, line = read_log()
    assert emitted.items() >= {"event": "log_lines_left_out", "of": "holds_released", "count": 7}.items()
    assert line["event"] == "funds_held"
    log.info("holds_released")
    assert [line["event"] for line in read_log()] == ["holds_released"], "a new window, and a new chance"


def test_error_lines_are_never_suppressed(read_log: Lines) -> None:
    configure_logs(format_="json", process="payment", sample_lines=1)
    for _ in range(5):
        structlog.get_logger().error("bank_forgot_transfer")
    assert len(read_log()) == 5


def test_suppressed_lines_are_reported_at_exit(read_log: Lines) -> None:
    sampler = Sampler(2)
    configure_logs(format_="json", process="payment")
    for _ in range(3):
        if sampler._count("swept")[0] <= 2:
            structlog.get_logger().warning("swept")
    sampler.report_pending()
    assert read_log()[-1]["count"] == 1


@pytest.mark.system
def test_workers_do_not_import_opentelemetry_while_tracing_is_off() -> None:
    program = (
        "import sys, workers.payment.worker, workers.escrow.worker, workers.payout.worker,"
        " workers.relay.worker; sys.exit(any(name.startswith('opentelemetry') for name in sys.modules))"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


def test_failpoints_are_reported_only_after_a_watcher_is_registered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failpoints, "_at_each", None)
    failpoints.failpoint("step: committed")
    passed: list[str] = []
    failpoints.watch(passed.append)
    failpoints.failpoint("step: committed")
    assert passed == ["step: committed"]


@pytest.mark.system
def test_hanging_trace_collector_does_not_block_worker_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    class Hanging(SpanProcessor):
        def shutdown(self) -> None:
            threading.Event().wait(30)

    monkeypatch.setattr(failpoints, "_at_each", None)
    flush_seconds = 0.1
    monkeypatch.setattr("workers.runtime.tracing.FLUSH_SECONDS", flush_seconds)
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(Hanging())
    tracing = Tracing(create_engine("postgresql+psycopg://nobody@127.0.0.1:1/none"), provider)
    began = time.monotonic()
    tracing.close()
    assert time.monotonic() - began < flush_seconds + 2
