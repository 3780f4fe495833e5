"""A shop's webhook endpoint on loopback, which verifies requests with the `standardwebhooks` library."""

import base64
import secrets
import threading
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks import Webhook, WebhookVerificationError

from tests.workflow_support.canaries import plant


def a_secret():
    return "whsec_" + plant(base64.b64encode(secrets.token_bytes(32)).decode())


@dataclass
class Request:
    """`event` is None if the signature is wrong, and `status` until the request is answered."""

    path: str
    headers: dict
    body: bytes
    event: dict | None = None
    status: int | None = None


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


class Receiver:
    """Answers each authentic event with the status that `answer` returns for it, and others with 401."""

    def __init__(self, secret=None, *, tls=None):
        self.secret = secret or a_secret()
        self.answer = lambda _event: 204
        self.retry_after = ""
        self.repeats_length = False
        self.requests = []
        self.released = threading.Event()
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle(self):
                with suppress(OSError):
                    super().handle()

            def do_POST(self):
                length = int(self.headers["content-length"])
                body = self.rfile.read(length)
                if len(body) < length:
                    raise ConnectionResetError
                headers = {name.lower(): value for name, value in self.headers.items()}
                self.send_response(receiver._take(Request(self.path, headers, body)))
                self.send_header("location", "/elsewhere")
                self.send_header("retry-after", receiver.retry_after)
                self.send_header("content-length", "0")
                if receiver.repeats_length:
                    self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        self._server = _Server(("127.0.0.1", 0), Handler)
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.port = self._server.server_port
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/hooks"
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()

    def _take(self, request):
        with suppress(WebhookVerificationError):
            request.event = Webhook(self.secret).verify(request.body, request.headers)
        self.requests.append(request)
        request.status = 401 if request.event is None else self.answer(request.event)
        return request.status

    def hang(self, _event):
        """An `answer` that accepts the event only once `released` is set."""
        self.released.wait()
        return 204

    @property
    def accepted(self):
        """The accepted events, with repeats."""
        return [request.event for request in list(self.requests) if request.status in {200, 204}]

    @property
    def accepted_ids(self):
        return {event["id"] for event in self.accepted}

    def close(self):
        self.released.set()
        self._server.shutdown()
        self._server.server_close()
