"""The memory of `webhooks` behind a dead endpoint, and how fast it delivers the backlog afterwards."""

import json
import re
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from uuid import uuid4

from installed import add_shop, running_holdfast
from measuring import MeasurementFailed
from sqlalchemy import Engine, text

from infra.files import read_json_object
from infra.messaging.outbox import StoredEvent, group_events, write_events, write_outbox
from infra.postgres.engine import read_now
from ledger.ids import ShopId

_SHOP = ShopId("hooked")
_PAGE = 1_000
# About the size of an `order.held`.
_DATA = json.dumps({"order_id": "o-1", "padding": "x" * 300})
_DELIVERY_SECONDS, _WAIT_SECONDS, _POLL_SECONDS = 20, 300, 0.5


@dataclass(frozen=True, slots=True)
class WebhookBacklog:
    """Peak resident memory with 1,000 undelivered events, and with all of them."""

    events: int
    first_mib: float
    peak_mib: float
    requests_while_dead: int
    per_second: float


class _Endpoint(ThreadingHTTPServer):
    request_queue_size = 64
    status = HTTPStatus.SERVICE_UNAVAILABLE
    requests = 0


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: _Endpoint

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.server.requests += 1
        self.send_response(self.server.status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def measure_webhook_backlog(*, events: int) -> WebhookBacklog:
    """Send synthetic events through the outbox to an endpoint that answers 503, and then let it recover."""
    with _Endpoint(("127.0.0.1", 0), _Handler) as endpoint, running_holdfast() as holdfast:
        threading.Thread(target=endpoint.serve_forever, daemon=True).start()
        owner, command = holdfast.owner, holdfast.installation.run_command
        add_shop(holdfast.installation, _SHOP, "HOOKED")
        command("shop", "webhook", "set", _SHOP, "--url", f"http://127.0.0.1:{endpoint.server_port}/")
        pid = read_json_object(holdfast.installation.folders.state)["processes"]["webhooks.1"]["pid"]
        _emit(owner)
        _wait_for(lambda: _undelivered(owner) == _PAGE and endpoint.requests > 0)
        first_mib, pages = _peak_mib(pid), max(1, events // _PAGE)
        for _ in range(pages - 1):
            _emit(owner)
        _wait_for(lambda: _undelivered(owner) == pages * _PAGE)
        while_dead, endpoint.status = endpoint.requests, HTTPStatus.OK
        command("shop", "webhook", "retry", _SHOP)
        before, began = _undelivered(owner), time.monotonic()
        _wait_for(lambda: time.monotonic() - began > _DELIVERY_SECONDS or not _undelivered(owner))
        per_second = (before - _undelivered(owner)) / (time.monotonic() - began)
        return WebhookBacklog(pages * _PAGE, first_mib, _peak_mib(pid), while_dead, per_second)


def _emit(owner: Engine) -> None:
    with owner.begin() as connection:
        now = read_now(connection)
        page = [StoredEvent(uuid4(), _SHOP, "order.rejected", now, _DATA) for _ in range(_PAGE)]
        write_events(connection, page)
        write_outbox(connection, list(group_events(page)), now=now, grace_seconds=0)


def _undelivered(owner: Engine) -> int:
    with owner.connect() as connection:
        return connection.scalar(text("SELECT count(*) FROM webhook_deliveries WHERE ended_at IS NULL"))


def _peak_mib(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def _wait_for(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise MeasurementFailed(f"`webhooks` did not take the events within {_WAIT_SECONDS} s")
        time.sleep(_POLL_SECONDS)
