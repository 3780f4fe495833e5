"""The runbook's commands bring a shop's events back after a rotation without overlap."""

import json
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from holdfast.sandbox.ports import remembered_ports
from holdfast.sandbox.programs import find_broker
from holdfast_client import Consumer
from infra.rabbitmq.queue_depth import QueueDepth
from tests.workflow.python_shop import Shop
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.running_system import run_system
from tests.workflow_support.system import CHECKOUT, sql

# Its own system, because other tests keep Holdfast's keys.
system = pytest.fixture(run_system, name="system")


@contextmanager
def _consuming(file, events):
    consumer = Consumer.from_file(file)
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(consumer.run, events.append)
        try:
            yield
        finally:
            consumer.stop()
            running.result()


def _commands(shop_id, vhost):
    runbook = (CHECKOUT / "docs/runbook.md").read_text()
    section = runbook.split("### Events fail verification after a key rotation")[1].split("\n#")[0]
    section = section.replace("acme", shop_id).replace("--vhost holdfast", f"--vhost {vhost}")
    return re.findall(r"^ {4}\$ (.*(?:\n {8}.*)*)", section.replace("2026-11-01", "2020-01-01"), re.MULTILINE)


@pytest.mark.release
@pytest.mark.timeout(600)
def test_all_events_are_redelivered_signed_only_with_the_new_key(system, test_servers, tmp_path, caplog):
    def run(command):
        line, _, output = command.partition(" > ")
        program, *arguments = shlex.split(line)
        if program == "holdfast":
            printed = system.holdfast(*arguments)
            return (tmp_path / output).write_text(printed) if output else printed
        node = test_servers.rabbitmq
        options = {"cwd": tmp_path}
        if program == "rabbitmqctl":
            program = find_broker().folder / program
            options = {"cwd": node.folder, "env": node._environment(remembered_ports(node._ports))}
        return subprocess.check_output([program, *arguments], text=True, **options)

    with ExitStack() as leaving:
        shop = Shop(system, tmp_path, leaving)
        events = []
        queue = f"events.{shop.id}"
        file = tmp_path / f"{shop.id}.holdfast.json"
        publisher = shop.publisher()
        old_keys = json.loads(shop.holdfast_keys.read_text())["keys"]
        file.write_text(json.dumps({"shop": shop.id, "broker_url": system.broker_url, "keys": old_keys}))
        depth = QueueDepth(system.broker_url)
        for number in range(110):
            publisher.publish("order.paid", shop.order(f"o-{number}"))
            wait_until(lambda: depth(queue) > number, what="a message for each order")  # noqa: B023
        assert "runbook" in system.holdfast("keys", "rotate", "--overlap-hours", "0", "--why", "stolen")
        publisher.publish("order.paid", shop.order("o-110"))

    list_queues, *new_keys, check, purge, replay = _commands(shop.id, system.broker_url.rpartition("/")[2])
    for command in new_keys:
        run(command)
    with _consuming(file, events):
        wait_until(lambda: "fill the prefetch" in caplog.text, what="the consumer is stuck")
    assert events == []

    wait_until(lambda: f"{queue}\t0\t0" in run(list_queues), what="no consumer holds a message")
    assert "archived" not in run(check)
    run(purge)
    run(replay)
    caplog.clear()
    with _consuming(file, events):
        wait_until(lambda: len({event.id for event in events if event.type == "hold.released"}) == 111)
        stored = sql(system, "SELECT CAST(event_id AS text) FROM events WHERE shop_id = %s", shop.id)
        wait_until(lambda: {(event.id,) for event in events} == set(stored) and depth(queue) == 0)
    assert len({event.data["order_id"] for event in events if event.type == "order.held"}) == 111
    assert "not signed" not in caplog.text
    assert [key for key in old_keys if key["x"] in file.read_text()] == []
