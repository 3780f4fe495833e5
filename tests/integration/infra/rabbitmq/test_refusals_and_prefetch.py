"""A consumer reports a missing permission, and leaves a slow queue's backlog to other processes."""

import secrets
import threading
from dataclasses import replace

from structlog.testing import capture_logs

from infra.rabbitmq.access import NOTHING, user_definitions, worker_user
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Recorder,
    WorkerHarness,
    depth,
    send_commands,
    wait_until,
)


def test_refused_queue_access_is_logged_once_and_recovers_when_permitted(url, test_servers):
    user = replace(worker_user("escrow"), name=f"escrow-{secrets.token_hex(4)}")
    vhost = url.rpartition("/")[2]
    passwords = {user.name: secrets.token_hex(12)}
    test_servers.rabbitmq.load(user_definitions([replace(user, read=NOTHING)], vhost, passwords))
    own_url = test_servers.rabbitmq.url_of(user.name, passwords[user.name], vhost)
    with capture_logs() as lines, WorkerHarness(own_url).on("escrow.hold", Recorder()) as harness:
        wait_until(lambda: harness.broker._consumers["escrow.hold"]._failures >= 3)
        problems = [line for line in lines if line["log_level"] in {"warning", "error"}]
        assert [(line["event"], line["log_level"], line["user"], line["queue"]) for line in problems] == [
            ("queue_access_refused", "error", user.name, "escrow.hold")
        ]
        test_servers.rabbitmq.load(user_definitions([user], vhost, passwords))
        wait_until(lambda: harness.broker.ready)


def test_prefetch_limit_leaves_the_backlog_to_a_second_process(url):
    is_busy = threading.Event()
    may_finish = threading.Event()
    second = Recorder()

    def slow(_deliveries):
        is_busy.set()
        may_finish.wait(60)

    first = WorkerHarness(url).on("escrow.hold", slow, actor_name="hold_funds")
    first.broker.limit_prefetch("escrow.hold", 4)
    send_commands(url, *(str(number).encode() for number in range(40)))
    with first:
        try:
            wait_until(lambda: is_busy.is_set() and depth(url, "escrow.hold") <= 36)
            with WorkerHarness(url).on("escrow.hold", second, actor_name="hold_funds"):
                # A subscription starts with one message before it widens.
                wait_until(lambda: len(second.bodies) >= 35)
        finally:
            may_finish.set()
