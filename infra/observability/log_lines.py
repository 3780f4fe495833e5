"""
Log output: standard error, one write per line, never raising.

A full disk, a closed pipe or a hung reader must not crash or block the caller. A line that can't be written
is counted in `holdfast_log_lines_lost_total`. When writing works again, a `log_lines_lost` line first reports
how many lines were lost and why.
"""

import logging
import os
import select
import stat
import sys
import threading
from collections.abc import Callable
from typing import TextIO

lazy from infra.observability.metrics import LOG_LINES_LOST

# How long a line waits for a slow reader. While lines are being lost, further lines do not wait.
READER_SECONDS = 1.0
# A pipe that poll() calls writable takes this much without blocking (PIPE_BUF on Linux).
_PIECE_BYTES = 4096

Describe = Callable[[int, str], str]
"""Renders the log line that reports how many log lines were lost, and why."""


class LineWriter:
    """
    Writes whole lines to a stream's file descriptor, past Python's buffers.

    A buffer would keep a failed write and emit part of it before a later line. A stream without a descriptor
    is written to directly. If the stream is None, as when standard error is closed, every line is lost.
    """

    def __init__(self, stream: TextIO | None, describe: Describe) -> None:
        self._stream = stream
        self._describe = describe
        self._descriptor = _descriptor_of(stream)
        self._may_block = self._descriptor is not None and _may_block(self._descriptor)
        # Reentrant: a signal handler may log while its own thread is writing.
        self._lock = threading.RLock()
        self._unreported = 0
        self._cause = ""
        self._torn = False

    def write(self, line: str) -> None:
        """Write one line; never raises."""
        with self._lock:
            if self._unreported:
                self._report()
            if self._unreported or not self._put(line):
                self._lose()

    def report_pending(self) -> None:
        """Log how many log lines were lost, if that is still unreported and writing works again."""
        with self._lock:
            if self._unreported:
                self._report()

    def _report(self) -> None:
        unreported = self._unreported
        if self._put(self._describe(unreported, self._cause)):
            self._unreported -= unreported

    def _lose(self) -> None:
        self._unreported += 1
        LOG_LINES_LOST.inc()

    def _put(self, line: str) -> bool:
        try:
            if self._descriptor is not None:
                self._put_bytes(self._descriptor, line.encode("utf-8", "backslashreplace") + b"\n")
            elif self._stream is not None:
                self._stream.write(line + "\n")
                self._stream.flush()
            else:
                self._cause = "standard error is closed"
                return False
        except (OSError, ValueError) as error:
            # ValueError: the stream is closed.
            self._cause = getattr(error, "strerror", None) or str(error)
            return False
        return True

    def _put_bytes(self, descriptor: int, data: bytes) -> None:
        if self._torn:
            # End the partial line first, or this line would be read as its continuation.
            data = b"\n" + data
        rest = memoryview(data)
        while rest:
            piece = rest[:_PIECE_BYTES] if self._may_block else rest
            if self._may_block:
                self._await_reader(descriptor)
            written = os.write(descriptor, piece)
            rest = rest[written:]
            self._torn = bool(rest)

    def _await_reader(self, descriptor: int) -> None:
        poll = select.poll()
        poll.register(descriptor, select.POLLOUT)
        if not poll.poll(0 if self._unreported else READER_SECONDS * 1000):
            raise TimeoutError(f"the log reader has been blocked for {READER_SECONDS:.0f} s")


class LineLogger:
    """The final structlog logger: every level writes its line the same way."""

    def __init__(self, writer: LineWriter) -> None:
        self._writer = writer

    def msg(self, message: str) -> None:
        self._writer.write(message)

    log = debug = info = warn = warning = msg
    fatal = failure = err = error = critical = exception = msg


class LineHandler(logging.Handler):
    """A standard-library logging handler that writes through the same `LineWriter` as structlog."""

    def __init__(self, writer: LineWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._writer.write(self.format(record))
        except Exception:  # noqa: BLE001 - a record that can't be rendered is the library's to complain about
            self.handleError(record)


def write_exit_message(message: str) -> None:
    """Write a message to standard error, whether or not logging is set up; never raises."""
    LineWriter(sys.stderr, lambda _count, _cause: "").write(message)


def _descriptor_of(stream: TextIO | None) -> int | None:
    try:
        return stream.fileno() if stream is not None else None
    except OSError, ValueError:
        return None


def _may_block(descriptor: int) -> bool:
    """Tell whether a write can block on a reader; a write to a regular file succeeds or fails."""
    try:
        return not stat.S_ISREG(os.fstat(descriptor).st_mode)
    except OSError:
        return False
