"""The console shows RabbitMQ's queue depths and requests replays, without a broker user of its own."""

import re

import pytest

from holdfast.cli.app import main
from holdfast.office.overview import readings
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from tests.integration.holdfast.console.books import a_message
from tests.integration.holdfast.console.office import open_office, text_of
from tests.workflow_support.child_processes import wait_until


@pytest.fixture(scope="module")
def office(database_url, broker_url):
    with open_office(database_url, broker_url) as office:
        yield office


def test_a_replayed_message_shows_in_its_queues_depth(office, broker_url, test_servers, monkeypatch):
    monkeypatch.setenv("HOLDFAST_BROKER_URL", broker_url)
    assert main(["topology", "apply"]) == 0
    monkeypatch.setattr(readings, "_FRESH_SECONDS", 0.0)
    record = a_message(office.harness, body=b"to replay", exchange=INBOUND_EXCHANGE)
    monitored = office.another_console(broker_management_url=test_servers.rabbitmq.management_url)
    with monitored as url, office.logged_in(office.sam, url) as sam:
        assert "Message replayed sam key added" in text_of(
            sam.run(f"/actions/replay?id={record}", why="key added")
        )
        # Depths are added up over the vhosts, and other tests may have messages in theirs.
        wait_until(lambda: re.search(r"payment\.intake [1-9]", sam.read("/")), timeout_s=60, poll_seconds=0.3)
