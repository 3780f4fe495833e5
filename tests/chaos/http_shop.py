"""A shop that sends its events to the HTTP API and receives its answers as webhooks."""

import contextlib
import json
import random
import threading
import time
from datetime import UTC, datetime
from http import HTTPStatus

import httpx

from tests.chaos.load import ShopDriver
from tests.chaos.world import World
from tests.workflow_support.outsider import Message
from tests.workflow_support.webhook_receiver import Receiver

_REQUEST_SECONDS = 30
_PAUSE_SECONDS = 0.2
_FAILS_ONCE = 0.05
# The broker has confirmed the event, or a worker has received it before.
_CONFIRMED = {HTTPStatus.OK, HTTPStatus.ACCEPTED, HTTPStatus.UNPROCESSABLE_ENTITY}
_TRY_AGAIN = {HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE}


class HttpShopDriver(ShopDriver):
    """Registers a new shop with an API key and a webhook endpoint; it never connects to the broker."""

    # The API takes one event a request, and publishes nothing that is forged or malformed.
    WEIGHTS = (("order", 60), ("repeat", 15), ("conflict", 10), ("withdrawal", 15))

    def __init__(self, world: World, draw: random.Random) -> None:
        system = world.system
        shop = world.system.a_shop()
        super().__init__(
            shop,
            "",
            draw,
            default_days=3,
            is_consistent=world.data_loss_possible.is_set,
            withheld=world.withheld,
        )
        self._api_urls = world.api_urls
        self._receiver = Receiver()
        self._receiver.answer = self._answer
        self._failing = random.Random(draw.random())
        self._seen: set[str] = set()
        self.unexpected: list[str] = []
        scopes = ("--scope", "orders", "--scope", "sellers")
        api_key = _printed(system.holdfast("shop", "api-key", "add", shop.id, *scopes, "--json"))["api_key"]
        self._api = httpx.Client(
            headers={"Authorization": f"Bearer {api_key}"}, timeout=_REQUEST_SECONDS, trust_env=False
        )
        endpoint = system.holdfast("shop", "webhook", "set", shop.id, "--url", self._receiver.url, "--json")
        self._receiver.secret = _printed(endpoint)["secret"]

    def listen(self, stopping: threading.Event) -> None:
        """Let the receiver run until `stopping` is set."""
        with contextlib.closing(self._receiver):
            while not stopping.wait(_PAUSE_SECONDS):
                self.load_record.unsigned = sum(
                    request.event is None for request in list(self._receiver.requests)
                )

    def _answer(self, event: dict) -> int:
        """Fail some events once. A second retry, or one that a restore loses, would take five minutes."""
        is_new = event["id"] not in self._seen
        self._seen.add(event["id"])
        if is_new and not self._is_consistent() and self._failing.random() < _FAILS_ONCE:
            return HTTPStatus.INTERNAL_SERVER_ERROR
        self._note_event(event)
        return HTTPStatus.NO_CONTENT

    def _transmit(self, message: Message, event_ids: list[str], *, gives_up: bool = False) -> None:
        """Post the event's data to any copy of the API until one confirms it."""
        event = json.loads(message.body)
        sent = self.load_record.sent_events[event["id"]]
        while True:
            sent_at = datetime.now(UTC)
            status = HTTPStatus.SERVICE_UNAVAILABLE
            sent.attempts += 1
            url = f"{self._api_urls[sent.attempts % len(self._api_urls)]}/v1/{event['type']}"
            with contextlib.suppress(httpx.TransportError):
                status = self._api.post(
                    url, json=event["data"], headers={"Idempotency-Key": event["id"]}
                ).status_code
            if status in _CONFIRMED:
                sent.confirmed += 1
                self._confirmed.append((sent_at, datetime.now(UTC), message, event_ids))
                return
            if status not in _TRY_AGAIN:
                self.unexpected.append(f"the API answered {status} to {event['type']} {event['id']}")
                return
            if gives_up:
                return
            time.sleep(_PAUSE_SECONDS)


def _printed(output: str) -> dict:
    """Return the JSON in a command's output, which also has its lines for standard error."""
    return json.JSONDecoder().raw_decode(output, output.index("{"))[0]
