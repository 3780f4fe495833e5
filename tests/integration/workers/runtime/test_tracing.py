"""One trace from a shop's message to the payout, read from an in-memory exporter; all services are real."""

import secrets
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psycopg
import pytest
from dramatiq import Worker
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from accounting.journal.unit_of_work import Transactions
from infra.postgres.engine import create_database_engine
from infra.rabbitmq.publisher import Publisher
from infra.settings import Settings
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import Shop, fresh, order_data
from tests.workflow_support.system import DAY_SECONDS, Process, System
from workers.escrow import worker as escrow
from workers.payment import bank_events
from workers.payment import worker as payment
from workers.payment.orders.handlers import receive_orders
from workers.payout import worker as payout
from workers.relay.loops import build_loops
from workers.runtime.process import WorkerProcess, assemble
from workers.runtime.tracing import Tracing


class TracedSystem:
    """All workers in this process, so that a test can read their spans; shops and the bank stay outside."""

    def __init__(self, system: System) -> None:
        self.system = system
        self.processes: list[WorkerProcess] = []
        self.spans = InMemorySpanExporter()
        self._leaving = ExitStack()
        names = {name.removeprefix("HOLDFAST_").lower(): value for name, value in system.environment.items()}
        names["outbox_grace_seconds"] = "0.3"
        settings = Settings.model_validate(
            {name: value for name, value in names.items() if name in Settings.model_fields}
        )
        engine = create_database_engine(
            settings.model_copy(update={"database_pool_size": 12}), application_name="traced"
        )
        self._leaving.callback(engine.dispose)
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self.spans))
        self.tracing = Tracing(engine, provider)
        self._leaving.callback(self.tracing.close)

        for module in (payment, bank_events, escrow, payout):
            process = self._assemble(settings, engine)
            self.processes.append(process)
            module.declare_actors(process)
            worker = Worker(process.broker, worker_threads=1, worker_timeout=100)
            self._leaving.callback(worker.stop)
            self._leaving.callback(process.broker.stop)
            worker.start()
        relay = self._assemble(settings, engine)
        stopping = threading.Event()
        threads = build_loops(relay, stopping)
        for thread in threads:
            self._leaving.callback(thread.join, 10)
            thread.start()
        self._leaving.callback(stopping.set)

    def _assemble(self, settings: Settings, engine: Any) -> WorkerProcess:
        publisher = Publisher(str(settings.broker_url))
        self._leaving.callback(publisher.close)
        return assemble(settings, engine, publisher, tracing=self.tracing)

    def close(self) -> None:
        self._leaving.close()

    def trace(self, trace_id: str, *, until: Sequence[str]) -> list[ReadableSpan]:
        """Return the spans of one trace by start time, once these are among them and their parents ended."""

        def is_complete():
            spans = self.spans.get_finished_spans()
            found[:] = [span for span in spans if f"{span.context.trace_id:032x}" == trace_id]
            parents = {span.parent.span_id for span in found if span.parent}
            # The one parent that may be missing is the shop's own span.
            missing = parents - {span.context.span_id for span in found}
            return {span.name for span in found} >= set(until) and len(missing) <= 1

        found = []
        wait_until(is_complete, what=f"the spans {until}", log=lambda: str([span.name for span in found]))
        return sorted(found, key=lambda span: span.start_time or 0)


@pytest.fixture(scope="module")
def outside(broker_url: str, database_url: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[System]:
    """Broker, database and bank; no worker yet."""
    folder: Path = tmp_path_factory.mktemp("traced")
    system = System(broker_url=broker_url, database_url=database_url, folder=folder)
    try:
        system.set_up()
        system.processes["bank"].start()
        system.processes["bank"].wait_until_ready()
        yield system
    finally:
        system.close()


@pytest.fixture(scope="module")
def traced(outside: System) -> Iterator[TracedSystem]:
    running = TracedSystem(outside)
    yield running
    running.close()


def a_traceparent(flags: str = "01") -> tuple[str, str]:
    trace_id = secrets.token_hex(16)
    return trace_id, f"00-{trace_id}-{secrets.token_hex(8)}-{flags}"


def trace_id_of(traceparent: str | None) -> str:
    assert traceparent is not None, "an event of a traced order carries its trace"
    return traceparent.split("-")[1]


def withdraws(shop: Shop, seller: str, amount: int, **attributes: Any) -> str:
    outside = {
        "withdrawal_id": fresh("w"),
        "seller_id": seller,
        "amount": amount,
        "currency": "CNY",
        "destination_id": "d-1",
    }
    event_id, data = shop.seals(outside, password="correct horse battery")
    shop.send_event("withdrawal.requested", data, event_id=event_id, **attributes)
    return str(outside["withdrawal_id"])


def is_one_tree(spans: Sequence[ReadableSpan], root: str) -> bool:
    """Return whether every span descends from the shop's root span."""
    known = {f"{span.context.span_id:016x}" for span in spans} | {root}
    return all(span.parent is not None and f"{span.parent.span_id:016x}" in known for span in spans)


def test_one_trace_leads_from_the_shops_message_to_the_payout(traced: TracedSystem) -> None:
    shop = traced.system.a_shop()
    trace_id, traceparent = a_traceparent()
    order = order_data(splits={"s-1": 10_000})
    shop.send_event("order.paid", order, traceparent=traceparent)
    traced.system.buyers_pay(order)
    shop.enrols("s-1")
    assert trace_id_of(shop.wait_for_event("order.held").traceparent) == trace_id
    released = shop.wait_for_event("hold.released")
    assert trace_id_of(released.traceparent) == trace_id, "days later, and through a delay lane"
    # The sellers' platform continues the trace that it received.
    withdrawal_id = withdraws(shop, "s-1", 4_000, traceparent=released.traceparent)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=withdrawal_id)
    assert trace_id_of(settled.traceparent) == trace_id

    spans = traced.trace(trace_id, until=["publish payout.settled", "receive submit_transfer"])
    names = [span.name for span in spans]
    for name in (
        "receive order.paid",
        "verify",
        "decide receive_orders",
        "database COMMIT",
        "publish hold_funds",
        "receive hold_funds",
        "decide hold_funds",
        "publish order.held",
        "publish release_hold",
        "receive release_hold",
        "decide release_hold",
        "publish hold.released",
        "receive withdrawal.requested",
        "receive check_password",
        "check password",
        "publish withdrawal.accepted",
        "receive submit_transfer",
        "bank transfer",
        "publish payout.settled",
    ):
        assert name in names, name
    assert any(name.startswith("database INSERT payments") for name in names)
    assert is_one_tree(spans, traceparent.split("-")[2])
    by_name = {span.name: span for span in spans}
    began = by_name["receive order.paid"]
    timer = by_name["receive release_hold"]
    assert (timer.start_time or 0) - (began.start_time or 0) >= 3 * DAY_SECONDS * 1e9
    [link] = timer.links
    # The sweep may have armed it once more.
    armed = {span.context.span_id for span in spans if span.name == "publish release_hold"}
    assert link.context.span_id in armed, "who armed the alarm"
    assert all(span.status.is_ok or span.status.is_unset for span in spans)
    # Ids, never contents: a trace goes to another system.
    emitted = repr([dict(span.attributes or {}) for span in spans])
    assert order["bank_reference"] not in emitted
    assert "DE89" not in emitted


def test_orders_of_one_batch_keep_their_own_traces(traced: TracedSystem) -> None:
    """The orders share one internal `hold_funds` message, whose span links to each order's trace."""
    shop = traced.system.a_shop("--funding", "announced")
    traces = [a_traceparent() for _ in range(3)]
    orders = [order_data() for _ in traces]
    events = [
        shop.event("order.paid", order, traceparent=parent)
        for order, (_, parent) in zip(orders, traces, strict=True)
    ]
    shop.publish(shop.message(*events, batch=True))
    shop.wait_for_events(lambda event: event.type == "hold.released", 3)
    for order, (trace_id, parent) in zip(orders, traces, strict=True):
        spans = traced.trace(trace_id, until=["publish hold.released", "receive release_hold"])
        paid, *commands = (span for span in spans if span.name.startswith("receive"))
        assert (paid.name, paid.attributes["holdfast.order_id"]) == ("receive order.paid", order["order_id"])
        # A command may come again: a release is deferred until earlier disputes are processed.
        assert [*dict.fromkeys(span.name for span in commands)] == [
            "receive hold_funds",
            "receive release_hold",
        ]
        assert {span.attributes["holdfast.known_as"] for span in commands} == {order["order_id"]}
        assert is_one_tree(spans, parent.split("-")[2])
    together = [
        span for span in traced.spans.get_finished_spans() if span.name == "publish hold_funds" and span.links
    ]
    assert {f"{link.context.trace_id:032x}" for span in together for link in span.links} >= {
        trace_id for trace_id, _ in traces
    }, "the one message for all of them links to each"


def test_reply_carries_the_trace_of_its_request(traced: TracedSystem) -> None:
    shop = traced.system.a_shop()
    order = order_data()
    (first_trace, first) = a_traceparent()
    (second_trace, second) = a_traceparent()
    shop.send_event("order.paid", order, traceparent=first)
    assert trace_id_of(shop.wait_for_event("order.held").traceparent) == first_trace
    # Other content for the same order, in another trace of the shop.
    shop.send_event("order.paid", order | {"buyer_id": "b-2"}, traceparent=second)
    assert trace_id_of(shop.wait_for_event("order.rejected").traceparent) == second_trace


def test_unsampled_trace_is_propagated_but_not_recorded(traced: TracedSystem) -> None:
    shop = traced.system.a_shop()
    trace_id, traceparent = a_traceparent(flags="00")
    shop.send_event("order.paid", order_data(), traceparent=traceparent)
    held = shop.wait_for_event("order.held")
    assert trace_id_of(held.traceparent) == trace_id
    assert (held.traceparent or "")[-2:] == "00"
    assert [s for s in traced.spans.get_finished_spans() if f"{s.context.trace_id:032x}" == trace_id] == []


def test_order_without_a_traceparent_starts_a_new_trace(traced: TracedSystem) -> None:
    shop = traced.system.a_shop()
    order_id = order_data()["order_id"]
    shop.send_event("order.paid", order_data(order_id=order_id))
    trace_id = trace_id_of(shop.wait_for_event("order.held", order_id=order_id).traceparent)
    spans = traced.trace(trace_id, until=["receive order.paid", "publish order.held", "receive hold_funds"])
    [root] = [span for span in spans if span.parent is None]
    assert root.name == "receive order.paid"
    assert (root.attributes or {})["holdfast.order_id"] == order_id


def test_failed_span_shows_the_error_type_but_no_values(
    traced: TracedSystem, monkeypatch: pytest.MonkeyPatch
) -> None:
    failing = iter([ValueError("the buyer's secret")])
    receive = receive_orders.fn

    def breaks_once(transactions: Transactions, events: Any) -> None:
        for error in failing:
            raise error
        receive(transactions, events)

    monkeypatch.setattr(receive_orders, "fn", breaks_once)
    shop = traced.system.a_shop()
    trace_id, traceparent = a_traceparent()
    shop.send_event("order.paid", order_data(), traceparent=traceparent)
    assert trace_id_of(shop.wait_for_event("order.held").traceparent) == trace_id
    spans = traced.trace(trace_id, until=["publish order.held", "receive hold_funds"])
    failed = [span for span in spans if not (span.status.is_ok or span.status.is_unset)]
    assert [(span.name, span.status.description) for span in failed] == [("receive order.paid", "ValueError")]
    assert "secret" not in repr([span.to_json() for span in spans])


def test_trace_continues_when_the_relay_publishes_for_a_worker(
    traced: TracedSystem, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The relay publishes a worker's messages if the worker is killed between committing and
    publishing.
    """
    for process in traced.processes:
        monkeypatch.setattr(process.transactions, "_after_commit", lambda _rows: None)
    shop = traced.system.a_shop("--funding", "announced")
    trace_id, traceparent = a_traceparent()
    shop.send_event("order.paid", order_data(), traceparent=traceparent)
    assert trace_id_of(shop.wait_for_event("hold.released").traceparent) == trace_id
    spans = traced.trace(trace_id, until=["publish hold.released", "receive release_hold"])
    assert "receive release_hold" in [span.name for span in spans]
    assert is_one_tree(spans, traceparent.split("-")[2])


def test_a_worker_sends_its_spans_to_the_collector(
    traced: TracedSystem, outside: System, tmp_path: Path
) -> None:
    """
    The test starts a real worker process, to cover its settings, its span exporter and the final
    flush when it stops.
    """
    received: list[ResourceSpans] = []

    class Collector(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            received.extend(ExportTraceServiceRequest.FromString(body).resource_spans)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Suppress the request log."""

    collector = ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    variables = {
        "HOLDFAST_TRACING": "true",
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.server_port}",
        "OTEL_EXPORTER_OTLP_COMPRESSION": "none",
    }
    traced.close()
    command = [sys.executable, "-m", "workers.payment.worker"]
    process = Process("payment", command, outside.environment | variables, tmp_path)
    process.start()
    process.wait_until_ready()
    trace_id, traceparent = a_traceparent()
    shop = outside.a_shop()
    shop.send_event("order.paid", order_data(), traceparent=traceparent)
    with psycopg.connect(outside.environment["HOLDFAST_DATABASE_URL"], autocommit=True) as database:
        booked = "SELECT 1 FROM payments WHERE shop_id = %s"
        wait_until(lambda: database.execute(booked, (shop.id,)).fetchall(), timeout_s=90)
    assert process.stop() == 0
    collector.shutdown()
    names = {attribute.value.string_value for spans in received for attribute in spans.resource.attributes}
    assert "holdfast-payment" in names
    spans = [span for sent in received for scope in sent.scope_spans for span in scope.spans]
    assert "receive order.paid" in {span.name for span in spans if span.trace_id.hex() == trace_id}
