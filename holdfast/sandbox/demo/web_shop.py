"""A shop without an AMQP client or a signing key: it calls the HTTP API and receives webhooks."""

import base64
import hmac
import json
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx

from holdfast.sandbox.demo import clients
from holdfast.sandbox.demo.checks import Expectation
from holdfast.sandbox.demo.clients import BankClient
from holdfast.sandbox.demo.display import Display, money
from holdfast.sandbox.demo.errors import DemoFailed, wait_until
from holdfast.sandbox.demo.scenario import DemoOrder, DemoSplit, reference_prefix
from holdfast.sandbox.demo.stage import Stage
from holdfast.sandbox.ports import LOOPBACK

_SHOP = "webshop"
_SELLER = "s-01"
_AMOUNTS_MINOR = (4_500, 12_000, 990)
_EVENTS_OF_AN_ORDER = ("order.held", "order.funded", "hold.scheduled", "hold.released")
_REQUEST_SECONDS = 30


class _Endpoint(ThreadingHTTPServer):
    """The shop's webhook receiver. It fails its first request, so that the demo shows a retry."""

    def __init__(self) -> None:
        super().__init__((LOOPBACK, 0), _Handler)
        self.secret = b""
        self.events: dict[str, Mapping[str, Any]] = {}
        self.unsigned = 0
        self._first_request = threading.Lock()

    def receive(self, headers: Mapping[str, str], body: bytes) -> HTTPStatus:
        signed = f"{headers.get('webhook-id')}.{headers.get('webhook-timestamp')}.".encode() + body
        expected = b"v1," + base64.b64encode(hmac.digest(self.secret, signed, "sha256"))
        signatures = headers.get("webhook-signature", "").encode().split()
        if not any(hmac.compare_digest(expected, signature) for signature in signatures):
            self.unsigned += 1
            return HTTPStatus.UNAUTHORIZED
        if self._first_request.acquire(blocking=False):
            return HTTPStatus.INTERNAL_SERVER_ERROR
        event = json.loads(body)
        self.events[event["id"]] = event
        return HTTPStatus.NO_CONTENT


class _Handler(BaseHTTPRequestHandler):
    server: _Endpoint

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        self.send_response(self.server.receive(dict(self.headers), body))
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Keep the access log out of the demo's display."""


class WebShopAct:
    """Takes a few orders from payment to release over HTTP, beside the other shops' load."""

    def __init__(self, stage: Stage, display: Display, currency: str) -> None:
        self._stage = stage
        self._display = display
        self._currency = currency
        self._endpoint = _Endpoint()
        self._api = httpx.Client(timeout=_REQUEST_SECONDS, trust_env=False)
        self._orders = [
            DemoOrder(
                shop_id=_SHOP,
                order_id=f"o-{number}",
                buyer_id="b-1",
                currency=currency,
                splits=(DemoSplit(_SELLER, amount_minor),),
                bank_reference=f"{reference_prefix(_SHOP)}{number}",
                protection_days=None,
            )
            for number, amount_minor in enumerate(_AMOUNTS_MINOR, 1)
        ]

    @contextmanager
    def connected(self) -> Iterator[None]:
        """Register the shop, and run its receiver during the block."""
        with self._endpoint, self._api:
            url = f"http://{LOOPBACK}:{self._endpoint.server_port}/webhooks"
            api_key, secret = self._stage.register_for_http(_SHOP, url)
            self._endpoint.secret = base64.b64decode(secret.removeprefix("whsec_"))
            self._api.base_url = httpx.URL(f"{self._stage.api_url}/v1")
            self._api.headers["Authorization"] = f"Bearer {api_key}"
            threading.Thread(target=self._endpoint.serve_forever, args=(0.05,), daemon=True).start()
            try:
                yield
                self._stage.run("shop", "webhook", "remove", _SHOP)
            finally:
                self._endpoint.shutdown()

    def sell(self, bank: BankClient) -> None:
        """Report each order twice, as a shop does that missed the first response."""
        for order in self._orders:
            first = self._post(order)
            again = self._post(order)
            if first["type"] != "order.held" or again != first:
                raise DemoFailed(f"{_SHOP}: order {order.order_id} was answered with {first}, then {again}")
        bank.credit(self._orders)
        self._display.report(
            f"{_SHOP}: uses only HTTP; `POST /v1/order.paid` holds {len(self._orders)} orders, sent twice"
        )

    def await_webhooks(self) -> None:
        wait_until(
            lambda: len(self._endpoint.events) >= len(self._orders) * len(_EVENTS_OF_AN_ORDER),
            f"the webhooks of {_SHOP}",
        )
        total = money(sum(_AMOUNTS_MINOR), self._currency)
        self._display.report(
            f"{_SHOP}: webhooks report the release of {total} {self._currency}; one failed and was retried"
        )

    def check(self) -> list[Expectation]:
        """Compare the webhooks and the seller's balance with the orders."""
        got = sorted((event["data"]["order_id"], event["type"]) for event in self._endpoint.events.values())
        wanted = sorted((order.order_id, type_) for order in self._orders for type_ in _EVENTS_OF_AN_ORDER)
        problems = [] if got == wanted else [f"the webhooks are {got}"]
        if self._endpoint.unsigned:
            problems.append(f"{self._endpoint.unsigned} webhooks have no valid signature")
        answer = self._api.get("/balance", params={"seller_id": _SELLER}).raise_for_status().json()["data"]
        if [balance["available"] for balance in answer["balances"]] != [sum(_AMOUNTS_MINOR)]:
            problems.append(f"`GET /v1/balance` answers {answer}")
        return [
            Expectation(
                f"{_SHOP}: every event came as a signed webhook, and the API reports the balance", problems
            )
        ]

    def invite_seller(self) -> str:
        """Enable the shop's seller page; return a link for its seller, who has money but no password yet."""
        self._stage.run("shop", "page", "enable", _SHOP, "--name", "Web Shop")
        request = {"seller_id": _SELLER, "return_url": "https://webshop.example.com/account"}
        return str(self._send("/seller-links", request, "link-1")["url"])

    def _post(self, order: DemoOrder) -> dict[str, Any]:
        return self._send("/order.paid", clients.order_paid(order)["data"], order.order_id)

    def _send(self, path: str, body: object, idempotency_key: str) -> dict[str, Any]:
        answer: dict[str, Any] = {}

        def is_answered() -> bool:
            response = self._api.post(path, json=body, headers={"Idempotency-Key": idempotency_key})
            if response.raise_for_status().status_code == HTTPStatus.OK:
                answer.update(response.json())
            return bool(answer)

        wait_until(is_answered, f"the answer to {idempotency_key} of {_SHOP}")
        return answer
