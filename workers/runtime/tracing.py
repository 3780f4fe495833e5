"""
Distributed tracing: one trace from a shop's message to the payout, across queues and delays of days.

Imported only if `HOLDFAST_TRACING` is on. OpenTelemetry's own variables configure export and sampling
(`OTEL_EXPORTER_OTLP_ENDPOINT`, `OTEL_TRACES_SAMPLER` and others).

Workers process batches, and one command may refer to hundreds of orders. The stages of a batch are therefore
timed once, and each order gets its own spans in its own trace. That trace comes from the order's originating
event and is stored in PostgreSQL (`workers/runtime/trace_store.py`). A command's `traceparent` identifies
the sending process and becomes a link.

The stages are delimited by the code's failpoints; see infra/failpoints.py.
"""

import json
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

import structlog
from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import Link, Span, SpanContext, SpanKind, Status, StatusCode, TraceFlags
from opentelemetry.util.types import AttributeValue
from sqlalchemy import Connection, Engine, event
from sqlalchemy.exc import SQLAlchemyError

from infra import failpoints
from infra.messaging.commands import InternalCommand
from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import CommandRow, EventsRow, OutboxRow, StoredEvent
from infra.rabbitmq.messages import TRACEPARENT_HEADER, Delivery, PublishOutcome
from workers.runtime.trace_store import (
    Subject,
    TracedRow,
    find_traces_of_rows,
    find_traces_of_subjects,
    save_traces,
)

log = structlog.get_logger(__name__)

# SQL statements get spans only in small batches, because each order's trace repeats them all.
MAX_ITEMS_WITH_STATEMENTS = 8

_WRITES = re.compile(r"\b(INSERT INTO|UPDATE(?! OF)|DELETE FROM)\s+(\w+)")
_READS = re.compile(r"\b(FROM|JOIN)\s+(?!unnest\b)(\w+)")

# A batch may name a hundred thousand rows; use sampling to trace under heavy load.
MAX_TRACED_ITEMS = 1_000
MAX_LINKS = 32
FLUSH_SECONDS = 2.0

_TRACEPARENT = re.compile(r"[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})\Z")


@dataclass(slots=True)
class TimedStage:
    """A timed stage of a batch, in nanoseconds; `inside` is the index of the enclosing stage."""

    name: str
    kind: SpanKind
    began: int
    inside: int | None
    ended: int = 0


@dataclass(slots=True)
class TracedBatch:
    """The spans of the events or rows in one batch, and the timed stages that they share."""

    spans: list[Span]
    stages: list[TimedStage] = field(default_factory=list)
    open: list[int] = field(default_factory=list)
    by_trace: dict[int, SpanContext] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for span in self.spans:
            self.by_trace[span.get_span_context().trace_id] = span.get_span_context()

    @property
    def shows_statements(self) -> bool:
        return 0 < len(self.spans) <= MAX_ITEMS_WITH_STATEMENTS

    def enter(self, name: str, kind: SpanKind = SpanKind.INTERNAL) -> None:
        inside = self.open[-1] if self.open else None
        self.open.append(len(self.stages))
        self.stages.append(TimedStage(name, kind, time.time_ns(), inside))

    def leave(self) -> None:
        if self.open:
            self.stages[self.open.pop()].ended = time.time_ns()


current_batch: ContextVar[TracedBatch | None] = ContextVar("holdfast_traced_batch", default=None)


def note_stage(point: str) -> None:
    """Start or end a timed stage of the current batch when the code passes the failpoint named `point`."""
    batch = current_batch.get()
    if batch is None:
        return
    what, _, place = point.partition(": ")
    match place:
        case "before begin":
            batch.enter(f"decide {what}")
        case "before commit":
            batch.leave()
            batch.enter("database COMMIT", SpanKind.CLIENT)
        case "before bank" | "before check":
            batch.enter(f"{place.removeprefix('before ')} {what}")
        case "committed" | "bank answered" | "checked":
            batch.leave()


def statement_begins(_connection: object, _cursor: object, statement: str, *_: object) -> None:
    """Start a timed stage for an SQL statement."""
    batch = current_batch.get()
    if batch is not None and batch.shows_statements:
        batch.enter(f"database {_summary(statement)}", SpanKind.CLIENT)


def _summary(statement: str) -> str:
    """Summarize a statement as its verb and table."""
    writes = _WRITES.search(statement)
    if writes is not None and "FOR UPDATE" not in statement:
        return f"{writes[1].split()[0]} {writes[2]}"
    verb = statement.split(maxsplit=1)[0].upper()
    reads = _READS.search(statement)
    return f"{verb} {reads[2]}" if reads else verb


def statement_ends(*_: object) -> None:
    """End the timed stage of an SQL statement."""
    batch = current_batch.get()
    if batch is not None and batch.shows_statements:
        batch.leave()


def origin_or_current(traceparent: str) -> SpanContext | None:
    """Return the current batch's span in the trace of `traceparent`, else the span that header names."""
    origin = span_context_of(traceparent)
    batch = current_batch.get()
    if batch is None or origin is None:
        return origin
    return batch.by_trace.get(origin.trace_id, origin)


Attributes = dict[str, AttributeValue]


def start_tracing(engine: Engine, *, process: str) -> Tracing:
    """Start tracing this process, exporting as OpenTelemetry's variables specify."""
    resource = Resource.create({"service.namespace": "holdfast", "service.name": f"holdfast-{process}"})
    provider = TracerProvider(resource=resource)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return Tracing(engine, provider)


class Tracing:
    """Tracing hooks that workers and publishers call around their work. They never make the work fail."""

    def __init__(self, engine: Engine, provider: TracerProvider) -> None:
        self._engine = engine
        self._provider = provider
        self._tracer = provider.get_tracer("holdfast")
        failpoints.watch(note_stage)
        event.listen(engine, "before_cursor_execute", statement_begins)
        event.listen(engine, "after_cursor_execute", statement_ends)

    def close(self) -> None:
        """Flush spans for at most two seconds, so that an unreachable collector cannot block a worker."""
        closing = threading.Thread(target=self._provider.shutdown, name="tracing-close", daemon=True)
        closing.start()
        closing.join(FLUSH_SECONDS)

    # --- work ---------------------------------------------------------------------------------------------

    def around_events[Result](
        self,
        queue: str,
        admit: Callable[[Sequence[Delivery]], Sequence[InboundEvent]],
        handle: Callable[[Sequence[InboundEvent]], Result],
    ) -> Callable[[Sequence[Delivery]], Result | None]:
        """Wrap an event handler so that each event gets a span, in the sender's trace or in a new one."""

        def traced(deliveries: Sequence[Delivery]) -> Result | None:
            began = time.time_ns()
            events = admit(deliveries)
            if not events:
                return None
            verified = time.time_ns()
            spans = [self._span_of_event(queue, event, began) for event in events[:MAX_TRACED_ITEMS]]
            self._save_traces(events, spans)
            with self._batch(len(events), spans) as batch:
                verification = TimedStage(
                    name="verify", kind=SpanKind.INTERNAL, began=began, inside=None, ended=verified
                )
                batch.stages.append(verification)
                return handle(events)

        return traced

    def around_commands[CommandT: InternalCommand](
        self, queue: str, handle: Callable[[Sequence[CommandT]], None]
    ) -> Callable[[Sequence[Delivery], Sequence[CommandT]], None]:
        """Wrap a command handler so that each row gets a span in the trace of the event that created it."""

        def traced(deliveries: Sequence[Delivery], commands: Sequence[CommandT]) -> None:
            spans = self._spans_of_commands(queue, deliveries, commands)
            with self._batch(len(commands), spans):
                handle(commands)

        return traced

    @contextmanager
    def _batch(self, size: int, spans: list[Span]) -> Iterator[TracedBatch]:
        for span in spans:
            span.set_attribute("messaging.batch.message_count", size)
        batch = TracedBatch([span for span in spans if span.is_recording()])
        token = current_batch.set(batch)
        traces = {trace.format_trace_id(span.get_span_context().trace_id) for span in spans}
        bound = {"trace_id": traces.pop()} if len(traces) == 1 else {}
        try:
            with structlog.contextvars.bound_contextvars(**bound):
                yield batch
        except BaseException as error:
            # Omit the error's text: a database error quotes the offending values.
            for span in batch.spans:
                span.set_status(Status(StatusCode.ERROR, type(error).__name__))
            raise
        finally:
            current_batch.reset(token)
            self._export(batch)

    def _export(self, batch: TracedBatch) -> None:
        ended = time.time_ns()
        for span in batch.spans:
            exported: list[Span] = []
            for stage in batch.stages:
                around = span if stage.inside is None else exported[stage.inside]
                started = self._tracer.start_span(
                    stage.name,
                    context=trace.set_span_in_context(around, Context()),
                    kind=stage.kind,
                    start_time=stage.began,
                )
                started.end(stage.ended or ended)
                exported.append(started)
            span.end(ended)

    def _span_of_event(self, queue: str, event: InboundEvent, began: int) -> Span:
        envelope = event.envelope
        attributes: Attributes = {
            "messaging.system": "rabbitmq",
            "messaging.operation.type": "process",
            "messaging.destination.name": queue,
            "cloudevents.event_id": envelope.id,
            "cloudevents.event_source": envelope.source,
            "cloudevents.event_type": envelope.type,
        }
        for name in ("order_id", "withdrawal_id", "dispute_id", "refund_id"):
            if isinstance(known_as := getattr(event.data, name, None), str):
                attributes[f"holdfast.{name}"] = known_as
        return self._tracer.start_span(
            f"receive {envelope.type}",
            context=context_of(envelope.traceparent),
            kind=SpanKind.CONSUMER,
            attributes=attributes,
            start_time=began,
        )

    def _save_traces(self, events: Sequence[InboundEvent], spans: Sequence[Span]) -> None:
        traces = [
            (event.envelope.source, event.envelope.id, traceparent_of(span.get_span_context()))
            for event, span in zip(events, spans, strict=False)
            # Propagate a shop's trace context even if we do not record the span.
            if span.is_recording() or event.envelope.traceparent is not None
        ]
        if not traces:
            return
        try:
            with self._engine.begin() as connection:
                save_traces(connection, traces, now=datetime.now(UTC))
        except SQLAlchemyError as error:
            # The work itself uses the same database next and handles the error.
            log.info("traces_not_kept", count=len(traces), error=type(error).__name__)

    def _spans_of_commands(
        self, queue: str, deliveries: Sequence[Delivery], commands: Sequence[InternalCommand]
    ) -> list[Span]:
        began = time.time_ns()
        senders: dict[UUID, str] = {}
        for delivery, command in zip(deliveries, commands, strict=True):
            sent_by = delivery.headers.get(TRACEPARENT_HEADER)
            for id_ in ids_of(command)[1]:
                senders[id_] = sent_by if isinstance(sent_by, str) else ""
        if not senders:
            return []
        named_by, _ = ids_of(commands[0])
        spans = []
        found: dict[UUID, TracedRow] = {}
        with self._reading() as connection:
            if connection is not None:
                found = find_traces_of_rows(connection, named_by, list(senders)[:MAX_TRACED_ITEMS])
        for id_, row in found.items():
            sent_by = span_context_of(senders[id_])
            spans.append(
                self._tracer.start_span(
                    f"receive {commands[0].NAME}",
                    context=context_of(row.traceparent),
                    kind=SpanKind.CONSUMER,
                    links=[Link(sent_by)] if sent_by is not None else [],
                    start_time=began,
                    attributes={
                        "messaging.system": "rabbitmq",
                        "messaging.operation.type": "process",
                        "messaging.destination.name": queue,
                        "holdfast.shop_id": row.shop_id,
                        "holdfast.known_as": row.known_as,
                        "holdfast.row_id": str(id_),
                    },
                )
            )
        return spans

    @contextmanager
    def _reading(self) -> Iterator[Connection | None]:
        """Yield a connection, or None if the database is unreadable; the trace then has a gap."""
        try:
            connection = self._engine.connect()
        except SQLAlchemyError as error:
            log.info("traces_not_read", error=type(error).__name__)
            yield None
            return
        with connection:
            # These queries belong to tracing, so keep them out of the batch's trace.
            token = current_batch.set(None)
            try:
                yield connection
            finally:
                current_batch.reset(token)

    # --- publishing -----------------------------------------------------------------------------------------

    def publishing(self, rows: Sequence[OutboxRow]) -> Publishing:
        """Start spans for outbox rows that are being published, and find each message's trace context."""
        try:
            with self._reading() as connection:
                if connection is None:
                    return Publishing([], {}, {})
                return self._begin_publishing(connection, rows)
        except SQLAlchemyError as error:
            log.info("traces_not_read", error=type(error).__name__)
            return Publishing([], {}, {})

    def _begin_publishing(self, connection: Connection, rows: Sequence[OutboxRow]) -> Publishing:
        subjects = {
            event.event_id: subject_of(event)
            for row in rows
            if isinstance(row, EventsRow)
            for event in row.events
        }
        traces = find_traces_of_subjects(connection, subjects.values())
        traceparents = {
            event_id: traces[subject] for event_id, subject in subjects.items() if subject in traces
        }
        spans: list[list[Span]] = []
        headers: dict[int, str] = {}
        for position, row in enumerate(rows):
            if isinstance(row, CommandRow):
                named_by, ids = ids_in(row.arguments)
                found = find_traces_of_rows(connection, named_by, ids[:MAX_TRACED_ITEMS])
                parents = {trace.traceparent for trace in found.values()}
                started, header = self._spans_of_command(row, sorted(parents))
                headers |= {position: header} if header else {}
            else:
                started = [
                    self._publish_span(
                        row.type,
                        origin_or_current(traceparents[event.event_id]),
                        {"cloudevents.event_id": str(event.event_id)},
                    )
                    for event in row.events
                    if event.event_id in traceparents
                ]
            spans.append(started)
        return Publishing(spans, headers, traceparents)

    def _spans_of_command(self, row: CommandRow, parents: Sequence[str]) -> tuple[list[Span], str | None]:
        attributes: Attributes = {
            "messaging.destination.name": row.queue,
            "holdfast.delay_ms": row.delay_ms,
            "holdfast.publish_attempts": row.attempts,
        }
        spans = [self._publish_span(row.command, origin_or_current(parent), attributes) for parent in parents]
        if not spans:
            return [], None
        if len(spans) == 1:
            return spans, traceparent_of(spans[0].get_span_context())
        # One message for many orders has one header: it names a span that links to them all.
        links = [Link(span.get_span_context()) for span in spans[:MAX_LINKS]]
        together = self._tracer.start_span(
            f"publish {row.command}", context=Context(), kind=SpanKind.PRODUCER, links=links
        )
        together.set_attribute("messaging.batch.message_count", len(parents))
        return [*spans, together], traceparent_of(together.get_span_context())

    def _publish_span(self, name: str, parent: SpanContext | None, attributes: Attributes) -> Span:
        return self._tracer.start_span(
            f"publish {name}",
            context=context_under(parent),
            kind=SpanKind.PRODUCER,
            attributes={"messaging.system": "rabbitmq", "messaging.operation.type": "send"} | attributes,
        )


@dataclass(slots=True)
class Publishing:
    """The open spans of outbox rows that are being published, by position; a `PublishTrace`."""

    spans: Sequence[Sequence[Span]]
    headers: Mapping[int, str]
    traceparents: Mapping[UUID, str]

    def done(self, outcomes: Sequence[PublishOutcome]) -> None:
        """Record each row's publish outcome."""
        for spans, outcome in zip(self.spans, outcomes, strict=False):
            for span in spans:
                if outcome is not PublishOutcome.CONFIRMED:
                    span.set_status(Status(StatusCode.ERROR, outcome.value))
                span.end()


def subject_of(event: StoredEvent) -> Subject:
    """Return the id of the request, withdrawal or order whose trace an outbound event joins."""
    data = json.loads(event.data)
    # An answer joins the trace of its request; any other event joins that of its withdrawal or order.
    for name in ("event_id", "withdrawal_id", "order_id"):
        if isinstance(id_ := data.get(name), str):
            id_field: dict[str, Any] = {name: id_}
            return Subject(event.shop_id, **id_field)
    return Subject(event.shop_id)


def ids_of(command: InternalCommand) -> tuple[str, tuple[UUID, ...]]:
    """Return the name of the command field that holds row ids, and those ids."""
    for name in type(command).model_fields:
        if isinstance(ids := getattr(command, name), tuple):
            return name, ids
    return "", ()


def ids_in(arguments: str) -> tuple[str, list[UUID]]:
    """Return the id field and its row ids from a command's stored arguments."""
    for name, ids in json.loads(arguments).items():
        if isinstance(ids, list):
            return name, [UUID(id_) for id_ in ids]
    return "", []


def traceparent_of(context: SpanContext) -> str:
    """Format a span context as a W3C `traceparent` header."""
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


def span_context_of(traceparent: str | None) -> SpanContext | None:
    """Parse a W3C `traceparent` header; None if it is missing or malformed."""
    found = _TRACEPARENT.match(traceparent or "")
    if found is None:
        return None
    context = SpanContext(
        int(found[1], 16), int(found[2], 16), is_remote=True, trace_flags=TraceFlags(int(found[3], 16) & 1)
    )
    return context if context.is_valid else None


def context_under(parent: SpanContext | None) -> Context:
    """Return the context for starting a span with this parent, or with no parent."""
    # An empty context, because None would inherit this thread's current span.
    if parent is None:
        return Context()
    return trace.set_span_in_context(trace.NonRecordingSpan(parent), Context())


def context_of(traceparent: str | None) -> Context:
    """Return the context for a span whose parent is given as a W3C `traceparent` header."""
    return context_under(span_context_of(traceparent))
