"""
A process's HTTP endpoints `/livez`, `/readyz` and `/metrics`, on a port of their own.

Live means that nothing in the process has died, so a restart would not help. Liveness does not depend on the
broker or the database: a worker waits out their outages. Ready means that the process can take work.
"""

import threading
import time
from collections.abc import Callable, Sequence
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from prometheus_client import REGISTRY
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest

LIVE_PATH = "/livez"
READY_PATH = "/readyz"
METRICS_PATH = "/metrics"

Check = Callable[[], str | None]
"""Returns a description of the problem, or None if there is none."""

CHECK_EVERY_SECONDS = 5.0
# A check takes milliseconds; one that takes longer than this is considered hung.
PATIENCE_SECONDS = 5.0


def serve_health(address: str, port: int, *, live: Check, ready: Check) -> ThreadingHTTPServer:
    """
    Serve in a background thread until `shutdown` is called on the returned server.

    Raises:
        OSError: the port is taken.
    """

    class Handler(BaseHTTPRequestHandler):
        # A silent client times out and frees its thread.
        timeout = 10

        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            if path == METRICS_PATH:
                self._answer(HTTPStatus.OK, generate_latest(REGISTRY), CONTENT_TYPE_LATEST)
            elif path in {LIVE_PATH, READY_PATH}:
                problem = live() if path == LIVE_PATH else ready()
                status = HTTPStatus.OK if problem is None else HTTPStatus.SERVICE_UNAVAILABLE
                self._answer(status, f"{problem or 'ok'}\n".encode(), "text/plain; charset=utf-8")
            else:
                self._answer(HTTPStatus.NOT_FOUND, b"no such page\n", "text/plain; charset=utf-8")

        def _answer(self, status: HTTPStatus, body: bytes, content_type: str) -> None:
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Suppress the access log: requests arrive every few seconds."""

    server = ThreadingHTTPServer((address, port), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, name="health", daemon=True).start()
    return server


class Observer:
    """
    Repeats one check in its own thread, so that `/readyz` answers at once even if a dependency hangs.

    Args:
        subject: what is checked, such as "the database".
        check: may block; an exception is a problem, too.
    """

    def __init__(self, subject: str, check: Check, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._subject = subject
        self._check = check
        self._clock = clock
        self._problem: str | None = f"{subject} has not been checked yet"
        self._began: float | None = None

    @property
    def problem(self) -> str | None:
        """A description of the problem, or None if there is none. Never blocks."""
        began = self._began
        if began is not None and (hanging := self._clock() - began) > PATIENCE_SECONDS:
            return f"{self._subject} has not answered for {hanging:.0f} s"
        return self._problem

    def start(self, stopping: threading.Event) -> None:
        threading.Thread(
            target=self._repeat, args=(stopping,), name=f"checks {self._subject}", daemon=True
        ).start()

    def _repeat(self, stopping: threading.Event) -> None:
        while not stopping.is_set():
            self.check_once()
            stopping.wait(CHECK_EVERY_SECONDS)

    def check_once(self) -> None:
        """Run the check now; an exception is recorded as the problem."""
        self._began = self._clock()
        try:
            self._problem = self._check()
        except Exception as error:  # noqa: BLE001 - any failure must be followed by another check
            self._problem = f"{self._subject} cannot be checked ({type(error).__name__})"
        finally:
            self._began = None


def first_problem(checks: Sequence[Check]) -> str | None:
    """Return the first problem that a check reports; list checks for root causes first."""
    for check in checks:
        problem = check()
        if problem is not None:
            return problem
    return None
