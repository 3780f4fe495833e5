"""Operators with their own logins, and `webhooks` processes with only their own database role."""

import json
import os
from contextlib import ExitStack, closing
from datetime import timedelta
from uuid import uuid4

import pika
import pytest

from holdfast.cli import app as cli
from holdfast.launcher.catalogue import PROCESSES
from infra.messaging.outbox import StoredEvent, write_events
from infra.postgres.roles import role_name
from infra.rabbitmq import declaring
from infra.rabbitmq.connection import BrokerConnection
from tests.integration.holdfast.approvals import staff as staff_module
from tests.integration.holdfast.approvals.conftest import staff
from tests.workflow_support.child_processes import start_process, wait_until
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import DAY_SECONDS
from tests.workflow_support.webhook_receiver import Receiver

__all__ = ["staff"]


@pytest.fixture(scope="module")
def environment(broker_url):
    declaring.apply(broker_url, DAY_SECONDS)
    return {"HOLDFAST_BROKER_URL": broker_url}


@pytest.fixture(autouse=True)
def _audit_the_staffs_commands(monkeypatch):
    monkeypatch.setattr(staff_module, "main", lambda arguments: cli.main(arguments))  # noqa: PLW0108 - replaced later


@pytest.fixture(autouse=True)
def _run_doctor_as_an_operator(staff, monkeypatch):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", staff.sam.url)


@pytest.fixture(scope="module")
def start_webhooks(staff, tmp_path_factory):
    """Return a function that starts a process and waits until it is ready."""
    login = staff.office.a_login("webhooks", options=f"IN ROLE {role_name('webhooks')}")
    folder = tmp_path_factory.mktemp("webhooks")
    with ExitStack() as leaving:

        def start():
            name = fresh("webhooks")
            ready = folder / f"{name}.ready"
            log = folder / f"{name}.log"
            variables = {key: value for key, value in os.environ.items() if key.startswith("HOLDFAST_")}
            variables |= {"HOLDFAST_DATABASE_URL": login.url, "HOLDFAST_READY_FILE": str(ready)}
            child = start_process([PROCESSES["webhooks"].module], variables, log)
            leaving.callback(child.kill)
            wait_until(
                lambda: ready.exists() or child.poll() is not None, what="it starts", log=log.read_text
            )
            assert child.poll() is None, log.read_text()
            return child

        yield start


@pytest.fixture(scope="module")
def process(start_webhooks):
    child = start_webhooks()
    yield child
    assert child.terminate() == 0
    assert "Traceback" not in child.log.read_text()


class WebhookShop:
    """A shop with a queue, and a receiver for its endpoint."""

    def __init__(self, staff, broker_url):
        self.staff = staff
        self.harness = staff.harness
        self.broker_url = broker_url
        self.id = self.harness.a_shop()
        self.queue = f"events.{self.id}"
        self.receiver = Receiver()
        declaring.declare_shop_queue(broker_url, self.id)

    def run(self, word, *options, stdin="", who=None):
        return self.staff.run(who or self.staff.ada, "shop", "webhook", word, self.id, *options, stdin=stdin)

    def must(self, word, *options, stdin=""):
        ran = self.run(word, *options, "--json", stdin=stdin)
        assert ran.exit_code == 0, ran.err
        return ran.json

    def connect(self, *options):
        self.must(
            "set", "--url", self.receiver.url, "--secret-file", "-", *options, stdin=self.receiver.secret
        )
        return self

    def store(self, count=1, *, type_="order.rejected", age=timedelta(0), **data):
        """Store events without publishing them; return their ids."""
        at = self.harness.value("SELECT clock_timestamp()") - age
        events = [
            StoredEvent(
                event_id=uuid4(),
                shop_id=self.id,
                type=type_,
                occurred_at=at,
                data=json.dumps({"n": n, **data}),
            )
            for n in range(count)
        ]
        with self.harness.engine.begin() as connection:
            write_events(connection, events)
        return [str(event.event_id) for event in events]

    def publish(self, body):
        with self.broker() as connection:
            channel = connection.channel()
            channel.basic_publish("", self.queue, json.dumps(body).encode(), mandatory=True)

    def emit(self, count=1, **options):
        ids = self.store(count, **options)
        self.publish([{"id": id_} for id_ in ids])
        return ids

    def broker(self):
        return BrokerConnection(pika.URLParameters(self.broker_url))

    def queue_state(self):
        """Return the numbers of ready messages and of consumers."""
        with self.broker() as connection:
            found = connection.channel().queue_declare(self.queue, passive=True).method
        return found.message_count, found.consumer_count

    def count(self, condition="ended_at IS NULL"):
        counted = f"SELECT count(*) FROM webhook_deliveries WHERE shop_id = :shop AND {condition}"
        return self.harness.value(counted, shop=self.id)

    def wait_for(self, ids, *, left=0):
        wait_until(
            lambda: set(ids) <= self.receiver.accepted_ids and self.count() == left,
            what="the events are delivered",
            log=lambda: self.run("show").out,
        )

    def close(self):
        self.receiver.close()
        self.run("remove")


@pytest.fixture
def a_shop(staff, broker_url, _audit_the_staffs_commands):
    with ExitStack() as leaving:
        yield lambda: leaving.enter_context(closing(WebhookShop(staff, broker_url)))
