"""Structured logs: one event name per line, identifiers as fields; JSON or console format."""

import atexit
import logging
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

import structlog
from structlog.typing import EventDict, Processor, WrappedLogger

from infra.observability.log_lines import LineHandler, LineLogger, LineWriter
from infra.observability.log_titles import TITLES

# Longer text in a log line is a body or a mistake.
_MAX_FIELD = 500
# The sampling window for repeated lines; errors are never dropped.
SAMPLE_SECONDS = 10.0
_LEFT_OUT = "log_lines_left_out"
_SAMPLED_LEVELS = frozenset({"debug", "info", "warning"})
# Event names are literals in the code; more distinct names than this would be data used as names.
_MAX_NAMES = 1_000


class Sampler:
    """
    Passes at most `at_most` lines per event name in ten seconds, and counts the dropped ones.

    The count is logged, as `log_lines_left_out`, with the first line of any name after the ten seconds, or
    when the process ends. A structlog processor; 0 lets everything pass.
    """

    def __init__(self, at_most: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._at_most = at_most
        self._clock = clock
        self._lock = threading.Lock()
        self._window_ends = 0.0
        self._seen: dict[str, int] = {}

    def __call__(self, _logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
        name = event.get("event")
        if (
            method not in _SAMPLED_LEVELS
            or not self._at_most
            or not isinstance(name, str)
            or name == _LEFT_OUT
        ):
            return event
        times, left_out = self._count(name)
        self._report(left_out)
        if times > self._at_most:
            raise structlog.DropEvent
        return event

    def report_pending(self) -> None:
        """Log how many lines sampling has dropped since the last report."""
        with self._lock:
            left_out = self._end_window()
        self._report(left_out)

    def _report(self, left_out: dict[str, int]) -> None:
        for name, count in left_out.items():
            structlog.get_logger(__name__).warning(_LEFT_OUT, of=name, count=count, seconds=SAMPLE_SECONDS)

    def _count(self, name: str) -> tuple[int, dict[str, int]]:
        """Count a line; return its name's count in this window, and the previous window's drop counts."""
        with self._lock:
            left_out: dict[str, int] = {}
            now = self._clock()
            if now >= self._window_ends:
                left_out = self._end_window()
                self._window_ends = now + SAMPLE_SECONDS
            times = self._seen.get(name, 0) + 1
            if name in self._seen or len(self._seen) < _MAX_NAMES:
                self._seen[name] = times
            return times, left_out

    def _end_window(self) -> dict[str, int]:
        left_out = {
            name: count - self._at_most for name, count in self._seen.items() if count > self._at_most
        }
        self._seen.clear()
        return left_out


def _bounded(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    for name, value in event.items():
        if isinstance(value, str) and len(value) > _MAX_FIELD:
            event[name] = value[:_MAX_FIELD] + "…"
    return event


def _with_title_field(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    title = TITLES.get(str(event.get("event")))
    return event if title is None else {"title": title, **event}


def _with_title_in_name(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """A console line begins with its event, so the title goes there."""
    if (title := TITLES.get(str(event.get("event")))) is not None:
        event["event"] = f"{title} ({event['event']})"
    return event


def _escaped(value: str) -> str:
    """Escape control characters and line breaks in Python's notation."""
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in value)


def _printable(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Escape values so that none can end a console line, change colours or move the cursor."""
    for name, value in list(event.items()):
        if name == "exception" and isinstance(value, str):
            # A traceback has many lines; indent them so that none can pass for a log line.
            event[name] = "\n".join(f"    {_escaped(line)}" for line in value.splitlines())
        elif isinstance(value, str):
            event[name] = _escaped(value)
    return event


def configure_logs(*, format_: str = "auto", process: str, sample_lines: int = 0) -> None:
    """
    Set up structlog, and the standard library's logging behind it, for this process.

    `format_` is `json`, `console`, or `auto`: console on a terminal, JSON elsewhere. Values are escaped
    in both, so no message can forge a line. `sample_lines` is how many lines of one event name may pass in
    ten seconds; 0 lets all pass.
    """

    def of_process(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
        # Not a context variable: threads start without those of the thread that started them.
        event.setdefault("process", process)
        return event

    # A process that was started without standard error has None.
    on_terminal = sys.stderr is not None and sys.stderr.isatty()
    as_console = format_ == "console" or (format_ == "auto" and on_terminal)
    sampler = Sampler(sample_lines)
    if sample_lines:
        atexit.register(sampler.report_pending)
    shared: list[Processor] = [
        structlog.contextvars.merge_contextvars,
        of_process,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        _bounded,
        _with_title_in_name if as_console else _with_title_field,
    ]
    if as_console:
        shared += [structlog.processors.format_exc_info, _printable]
    renderer: Processor = (
        structlog.dev.ConsoleRenderer(colors=True, exception_formatter=structlog.dev.plain_traceback)
        if as_console
        else structlog.processors.JSONRenderer(ensure_ascii=True)
    )
    # Omit the ids that this thread has bound.
    rendered: list[Processor] = [*shared[1:], renderer]

    def describe_lost(count: int, because: str) -> str:
        line: Any = {"event": "log_lines_lost", "count": count, "because": because}
        for processor in rendered:
            line = processor(None, "warning", line)
        return str(line)

    writer = LineWriter(sys.stderr, describe_lost)
    atexit.register(writer.report_pending)
    structlog.configure(
        processors=[sampler, *shared, structlog.processors.format_exc_info, renderer]
        if not as_console
        else [sampler, *shared, renderer],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=lambda *_: LineLogger(writer),
        cache_logger_on_first_use=True,
    )
    _configure_standard_library(writer, shared, renderer)


def _configure_standard_library(writer: LineWriter, shared: Sequence[Processor], renderer: Processor) -> None:
    formatter = structlog.stdlib.ProcessorFormatter(
        processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
        foreign_pre_chain=shared,
    )
    handler = LineHandler(writer)
    handler.setFormatter(formatter)
    root = logging.getLogger()
    root.handlers = [handler]
    root.setLevel(logging.WARNING)
    # Pika logs every connection attempt; Holdfast's own lines report the ones that matter.
    logging.getLogger("pika").setLevel(logging.CRITICAL)
