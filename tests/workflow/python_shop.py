"""A shop that uses `holdfast-client`."""

import json
import re
import secrets
import subprocess
import sys
import threading
from datetime import UTC, datetime

from holdfast_client import Consumer, Publisher, generate_key
from tests.workflow_support.outsider import TIMEOUT_SECONDS
from tests.workflow_support.plain_shops import PLAIN

ACCOUNT = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}


class Shop:
    """A registered shop with its files in a folder."""

    def __init__(self, system, folder, leaving):
        self.id = f"py{secrets.token_hex(3)}"
        self.folder = folder
        self._system = system
        self._leaving = leaving
        self.holdfast_keys = folder / "holdfast-keys.json"
        self.holdfast_keys.write_text(system.holdfast("keys", "public", "--json"))
        terms = ("--protection-days", "3", "--funding", "announced", "--reference-prefix", self.id)
        system.holdfast("shop", "create", *PLAIN, self.id, *terms)
        self.add_key("--ed25519", generate_key(folder / f"{self.id}.key"))

    def add_key(self, *how):
        self._system.holdfast("shop", "key", "add", self.id, "--scope", "orders", "--scope", "sellers", *how)

    def publisher(self, url=None, **changes):
        options = {
            "shop": self.id,
            "key": self.folder / f"{self.id}.key",
            "holdfast_keys": self.holdfast_keys,
            "reference_prefix": self.id,
            "timeout_seconds": TIMEOUT_SECONDS,
        }
        return self._leaving.enter_context(Publisher(url or self._system.broker_url, **options | changes))

    def consume_until(self, is_complete, url=None):
        """Run a consumer until the list of its events meets a condition; return that list."""
        consumer = Consumer(url or self._system.broker_url, shop=self.id, holdfast_keys=self.holdfast_keys)
        events = []

        def handle(event):
            events.append(event)
            if is_complete(events):
                consumer.stop()

        timer = threading.Timer(TIMEOUT_SECONDS, consumer.stop)
        timer.start()
        try:
            consumer.run(handle)
        finally:
            timer.cancel()
        assert is_complete(events), events
        return events

    def await_event(self, type_, url=None, **fields):
        """Consume events up to the first of a type with these fields, and return it."""

        def find(events):
            return [event for event in events if event.type == type_ and fields.items() <= event.data.items()]

        return find(self.consume_until(find, url))[0]

    def run_program(self, program, environment=None, **fields):
        """Run a program that is written for the shop `acme`, with these in its file; return its output."""
        given = {"shop": self.id, "reference_prefix": self.id, "broker_url": self._system.broker_url}
        given |= fields | json.loads(self.holdfast_keys.read_text())
        (self.folder / f"{self.id}.holdfast.json").write_text(json.dumps(given))
        ran = subprocess.run(
            [sys.executable, "-c", re.sub("acme|ACME", self.id, program)],
            cwd=self.folder,
            env=environment or {},
            capture_output=True,
            text=True,
            check=False,
            timeout=2 * TIMEOUT_SECONDS,
        )
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def order(self, order_id="o-1", amount=1000):
        return {
            "order_id": order_id,
            "buyer_id": "b-1",
            "amount": amount,
            "currency": "EUR",
            "paid_at": datetime.now(UTC),
            "bank_reference": f"{self.id} {order_id}",
            "splits": [{"seller_id": "s-1", "amount": amount}],
        }


def python_blocks(page):
    return re.findall(r"^```python\n(.*?)^```", page.read_text(), flags=re.DOTALL | re.MULTILINE)
