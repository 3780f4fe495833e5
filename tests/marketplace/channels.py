"""How a shop talks to Holdfast: HTTP with webhooks, HTTP with the feed, or AMQP."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import httpx

from tests.marketplace.books import Event
from tests.marketplace.clock import until
from tests.marketplace.promises import Promise, require
from tests.workflow_support import outsider
from tests.workflow_support.webhook_receiver import Receiver

_UNKNOWN_OUTCOME = {202, 500, 503}


class Http:
    """Requests with an API key, repeated as the shop guide says. Events come from the feed."""

    def __init__(self, client, url, key, receive):
        self._client = client
        self._url = url
        self._receive = receive
        self.arrived_by = {}
        """A time by which the broker had each request."""
        self._headers = {"Authorization": f"Bearer {key}"}

    async def request(self, type_, event_id, data):
        response = await self._call("POST", type_, {"Idempotency-Key": event_id}, json=data)
        self.arrived_by.setdefault(event_id, time.time())
        answer = response.json()
        if response.status_code == httpx.codes.UNPROCESSABLE_ENTITY:
            return Event.read(answer["event"])
        require(response.is_success, Promise.SHOP, f"{type_} got {response.status_code}: {response.text}")
        return Event.read(answer[0] if isinstance(answer, list) else answer)

    async def read_feed(self, cursor="", **options):
        """Return the events after a cursor, and the next cursor."""
        events = []
        while True:
            query = {"cursor": cursor, "limit": 1000, **options}
            response = await self._call("GET", "events", {}, params=query)
            page = response.raise_for_status().json()
            events = events + [Event.read(event) for event in page["events"]]
            cursor = page["next"]
            if not page["has_more"]:
                return events, cursor

    async def read_pages(self, path, **query):
        response = await self._call("GET", path, {}, params=query)
        require(response.is_success, Promise.SHOP, f"{path} got {response.status_code}: {response.text}")
        page = response.json()
        cursor = page.get("data", page).get("next")
        return [page, *(await self.read_pages(path, **query | {"cursor": cursor}) if cursor else ())]

    async def listen(self):
        cursor = ""
        while True:
            events, cursor = await self.read_feed(cursor)
            for event in events:
                self._receive(event)
            await asyncio.sleep(0.4)

    async def _call(self, method, path, headers, **content):
        async def answered():
            with suppress(httpx.TransportError):
                url = f"{self._url}/v1/{path}"
                response = await self._client.request(method, url, headers=self._headers | headers, **content)
                return None if response.status_code in _UNKNOWN_OUTCOME else response

        return await until(answered, f"an answer to {path}", Promise.SHOP)


class Webhooks:
    """Requests over HTTP; events arrive at an endpoint, which sometimes fails."""

    def __init__(self, http, receive):
        self.request = http.request
        self.arrived_by = http.arrived_by
        self._receive = receive
        self.receiver = Receiver()

    async def listen(self):
        loop = asyncio.get_running_loop()

        def accept(event):
            loop.call_soon_threadsafe(self._receive, Event.read(event))
            # The event is stored, but this answer makes Holdfast send it again.
            return 500 if len(self.receiver.requests) % 50 == 0 else 204

        self.receiver.answer = accept
        try:
            await asyncio.Event().wait()
        finally:
            self.receiver.close()


class Amqp:
    """Signed messages on the broker. py-amqp blocks, so one thread does all its work."""

    def __init__(self, client: outsider.Shop, books, receive):
        self._client = client
        self._books = books
        self._receive = receive
        self._thread = ThreadPoolExecutor(1)
        self.arrived_by = {}

    async def request(self, type_, event_id, data):
        await self._in_thread(lambda: self._client.send_event(type_, data, event_id=event_id))
        self.arrived_by.setdefault(event_id, time.time())
        return await until(lambda: self._books.answer_to(event_id), f"an answer to {type_}", Promise.SHOP)

    async def listen(self):
        def take_all():
            while self._client.listen():
                pass
            taken, self._client.received = self._client.received, []
            return taken

        try:
            while True:
                for received in await self._in_thread(take_all):
                    self._receive(Event(received.id, received.type, received.data))
                await asyncio.sleep(0.15)
        finally:
            self._thread.submit(self._client.close)
            self._thread.shutdown()

    def _in_thread(self, action):
        return asyncio.wrap_future(self._thread.submit(action))
