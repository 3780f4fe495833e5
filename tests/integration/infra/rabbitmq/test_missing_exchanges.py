"""A missing or forbidden exchange affects only the messages published to it."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest
from prometheus_client import REGISTRY
from structlog.testing import capture_logs

from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.rabbitmq import exchange_channel
from infra.rabbitmq.messages import Outgoing, PublishOutcome, command_message
from infra.rabbitmq.publisher import Publisher
from tests.integration.infra.rabbitmq.rabbitmq_support import Cable, amqp, depth, wait_until

GOOD = command_message("escrow.hold", "hold_funds", b"{}")
EXCHANGE = "holdfast.test"
TO_TEST_EXCHANGE = Outgoing(EXCHANGE, "k", b"{}")
CONFIRMED = PublishOutcome.CONFIRMED
MISSING = PublishOutcome.MISSING
FORBIDDEN = PublishOutcome.FORBIDDEN
UNKNOWN = PublishOutcome.UNKNOWN


@pytest.fixture
def publisher(url: str) -> Iterator[Publisher]:
    publisher = Publisher(url)
    yield publisher
    publisher.close()


@pytest.fixture
def exchange(url: str) -> Iterator[str]:
    """A fanout exchange for this test, bound to a work queue."""
    declare(url)
    yield EXCHANGE
    with amqp(url) as channel:
        channel.exchange_delete(EXCHANGE)


def declare(url: str) -> None:
    with amqp(url) as channel:
        channel.exchange_declare(EXCHANGE, exchange_type="fanout", durable=True)
        channel.queue_bind("escrow.release", EXCHANGE)


def delete(url: str) -> None:
    with amqp(url) as channel:
        channel.exchange_delete(EXCHANGE)


def recovered_exchanges(logs):
    return [line["exchange"] for line in logs if line["event"] == "exchange_takes_again"]


def test_missing_exchange_is_reported_without_closing_the_connection(publisher: Publisher, url: str) -> None:
    with capture_logs() as logs:
        assert publisher.publish([GOOD, TO_TEST_EXCHANGE, GOOD, TO_TEST_EXCHANGE]) == [
            CONFIRMED,
            MISSING,
            CONFIRMED,
            MISSING,
        ]
        assert publisher.publish([TO_TEST_EXCHANGE, GOOD]) == [MISSING, CONFIRMED]
    events = [line["event"] for line in logs]
    assert events.count("publisher_connected") == 1
    assert "publisher_connection_lost" not in events
    (emitted,) = [line for line in logs if line["event"] == "exchange_refuses"]
    assert (emitted["exchange"], emitted["outcome"]) == (EXCHANGE, "missing")
    assert emitted["do"] == "run `holdfast topology apply`"
    assert depth(url, "escrow.hold") == 3


def test_publishes_to_a_known_missing_exchange_fail_without_contacting_the_broker(url: str) -> None:
    with Cable(url) as cable:
        publisher = Publisher(cable.url)
        assert publisher.publish([TO_TEST_EXCHANGE]) == [MISSING]
        cable.silent = True
        began = time.monotonic()
        assert publisher.publish([TO_TEST_EXCHANGE] * 100, timeout_s=5) == [MISSING] * 100
        assert time.monotonic() - began < 5
        cable.silent = False
        publisher.close()


def test_failed_publishes_are_counted_by_exchange_and_outcome(publisher: Publisher) -> None:
    def counted(outcome: str) -> float:
        labels = {"exchange": EXCHANGE, "outcome": outcome}
        return REGISTRY.get_sample_value("holdfast_publishes_not_taken_total", labels) or 0.0

    before = counted("missing")
    publisher.publish([TO_TEST_EXCHANGE, TO_TEST_EXCHANGE, GOOD])
    assert counted("missing") == before + 2


def test_missing_exchange_neither_delays_nor_duplicates_other_messages(
    publisher: Publisher, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    If a publish to the missing exchange closed the connection, other messages in flight would be
    published twice.
    """
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.0)
    stop = threading.Event()
    astray: set[PublishOutcome] = set()

    def publish_astray() -> None:
        while not stop.wait(0.01):
            astray.update(publisher.publish([TO_TEST_EXCHANGE]))

    publishing = threading.Thread(target=publish_astray)
    publishing.start()
    waits: list[float] = []
    outcomes: list[PublishOutcome] = []
    for _ in range(200):
        began = time.monotonic()
        outcomes += publisher.publish([GOOD] * 5)
        waits.append(time.monotonic() - began)
    stop.set()
    publishing.join()
    assert astray == {MISSING}
    assert set(outcomes) == {CONFIRMED}
    assert depth(url, "escrow.hold") == 1_000
    assert sorted(waits)[100] < 0.2


def test_publishing_to_a_deleted_exchange_returns_unknown_then_missing_until_redeclared(
    publisher: Publisher, url: str, exchange: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.3)
    assert publisher.publish([TO_TEST_EXCHANGE, TO_TEST_EXCHANGE, GOOD]) == [CONFIRMED] * 3
    delete(url)
    # The channel has carried other messages, so it is unknown which one made the broker close it.
    assert publisher.publish([TO_TEST_EXCHANGE, GOOD, TO_TEST_EXCHANGE]) == [UNKNOWN, CONFIRMED, UNKNOWN]
    assert publisher.publish([TO_TEST_EXCHANGE, GOOD]) == [MISSING, CONFIRMED]
    with capture_logs() as logs:
        declare(url)
        wait_until(lambda: publisher.publish([TO_TEST_EXCHANGE]) == [CONFIRMED])
        # The publisher's thread can log after it has passed on the confirm.
        wait_until(lambda: recovered_exchanges(logs))
    assert recovered_exchanges(logs) == [exchange]
    assert depth(url, "escrow.release") == 3
    assert depth(url, "escrow.hold") == 3


def test_publishing_to_a_redeclared_exchange_waits_for_its_bindings(
    publisher: Publisher, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`topology apply` declares an exchange and then binds it. A message in between would be unroutable."""
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.0)
    assert publisher.publish([TO_TEST_EXCHANGE]) == [MISSING]
    outcomes: list[PublishOutcome] = []

    def publish_on() -> None:
        while CONFIRMED not in outcomes:
            outcomes.extend(publisher.publish([TO_TEST_EXCHANGE]))

    publishing = threading.Thread(target=publish_on)
    publishing.start()
    with amqp(url) as channel:
        channel.exchange_declare(EXCHANGE, exchange_type="fanout", durable=True)
        time.sleep(0.3)  # as long as it takes to bind, and more
        channel.queue_bind("escrow.release", EXCHANGE)
    publishing.join(20)
    delete(url)
    assert CONFIRMED in outcomes
    assert set(outcomes) <= {MISSING, CONFIRMED}
    assert depth(url, "escrow.release") == 1


def test_confirm_from_a_closed_channel_is_never_credited_to_another_message(
    url: str, exchange: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Delivery tags restart at 1 on every channel. Every confirmed message must be in the queue."""
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.0)
    monkeypatch.setattr(exchange_channel, "SETTLE_SECONDS", 0.0)
    publisher = Publisher(url, window=64)
    stop = threading.Event()

    def come_and_go() -> None:
        while not stop.is_set():
            delete(url)
            declare(url)

    confirmed: list[bytes] = []
    rounds = itertools.count(1)

    def publish_round():
        round_ = next(rounds)
        bodies = [f"{round_}/{number}".encode() for number in range(100)]
        outcomes = publisher.publish([Outgoing(exchange, "k", body) for body in bodies])
        confirmed.extend(body for body, out in zip(bodies, outcomes, strict=True) if out is CONFIRMED)

    coming = threading.Thread(target=come_and_go)
    coming.start()
    try:
        for _ in range(20):
            publish_round()
        # All of them may have found the exchange missing.
        wait_until(lambda: confirmed or publish_round())
    finally:
        stop.set()
        coming.join()
        publisher.close()
    wait_until(lambda: depth(url, "escrow.release") >= len(confirmed))
    with amqp(url) as channel:
        arrived = {
            channel.basic_get("escrow.release", auto_ack=True)[2] for _ in range(depth(url, "escrow.release"))
        }
    assert set(confirmed) <= arrived


@pytest.fixture
def silence(test_servers: Any, url: str) -> Iterator[Callable[[], None]]:
    """Return a function that stops a quorum queue from confirming, as if it had lost its majority."""
    name = "silent"
    with amqp(url) as channel:
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
    process = f"'{urlsplit(url).path[1:]}_{name}'"

    def silence() -> None:
        test_servers.rabbitmq._evaluate(f"sys:suspend({process}).")

    yield silence
    test_servers.rabbitmq._evaluate(f"sys:resume({process}).")
    with amqp(url) as channel:
        channel.queue_delete(name)


def test_queue_that_never_confirms_does_not_block_publishing_to_others(
    url: str, silence: Callable[[], None]
) -> None:
    stuck = Outgoing("", "silent", b"1")
    healthy = Outgoing("", "escrow.hold", b"2")
    publisher = Publisher(url, window=4)
    assert publisher.publish([stuck, healthy]) == [CONFIRMED, CONFIRMED]
    silence()
    assert publisher.publish([stuck, healthy], timeout_s=2) == [UNKNOWN, CONFIRMED]
    assert publisher.publish([stuck] * 10, timeout_s=0.2) == [UNKNOWN] * 10
    wait_until(lambda: publisher.publish([healthy], timeout_s=1.0) == [CONFIRMED])
    publisher.close()


class Rights:
    """A user of the test's own, and what it may write."""

    def __init__(self, node: PrivateRabbitMQ, url: str) -> None:
        self._node = node
        parts = urlsplit(url)
        self._vhost = parts.path[1:]
        self.url = url.replace(parts.netloc.rpartition("@")[0], "limited:secret")
        node._evaluate(
            'rabbit_auth_backend_internal:add_user(<<"limited">>, <<"secret">>, <<"t">>), ok.',
        )

    def may_write(self, exchanges: str, *, keys: str = ".*") -> None:
        self._node._evaluate(
            'rabbit_auth_backend_internal:set_permissions(<<"limited">>,'
            f' <<"{self._vhost}">>, <<"^$">>, <<"{exchanges}">>, <<"^$">>, <<"t">>),'
            ' rabbit_auth_backend_internal:set_topic_permissions(<<"limited">>,'
            f' <<"{self._vhost}">>, <<"holdfast.deliver">>, <<"{keys}">>, <<"^$">>, <<"t">>), ok.'
        )

    def delete_user(self) -> None:
        self._node._evaluate('rabbit_auth_backend_internal:delete_user(<<"limited">>, <<"t">>), ok.')


@pytest.fixture
def rights(test_servers: Any, url: str) -> Iterator[Rights]:
    assert isinstance(test_servers.rabbitmq, PrivateRabbitMQ), "needs a broker that this run may add users to"
    rights = Rights(test_servers.rabbitmq, url)
    yield rights
    rights.delete_user()


def test_forbidden_exchange_is_reported_and_recovers_when_permitted(
    rights: Rights, url: str, exchange: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.3)
    rights.may_write("^holdfast[.]deliver$")
    publisher = Publisher(rights.url)
    with capture_logs() as logs:
        assert publisher.publish([GOOD, TO_TEST_EXCHANGE, GOOD, TO_TEST_EXCHANGE]) == [
            CONFIRMED,
            FORBIDDEN,
            CONFIRMED,
            FORBIDDEN,
        ]
        assert publisher.publish([TO_TEST_EXCHANGE]) == [FORBIDDEN]
        rights.may_write("^holdfast[.]")
        wait_until(lambda: publisher.publish([TO_TEST_EXCHANGE]) == [CONFIRMED])
        wait_until(lambda: recovered_exchanges(logs))
    publisher.close()
    (emitted,) = [line for line in logs if line["event"] == "exchange_refuses"]
    assert (emitted["exchange"], emitted["outcome"], emitted["routing_key"]) == (exchange, "forbidden", None)
    assert recovered_exchanges(logs) == [exchange]
    assert depth(url, "escrow.hold") == 2


def test_forbidden_routing_key_does_not_block_other_keys(
    rights: Rights, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.1)
    rights.may_write("^holdfast[.]", keys="^escrow[.]hold$")
    publisher = Publisher(rights.url)
    other = command_message("escrow.release", "release_holds", b"{}")
    assert publisher.publish([GOOD]) == [CONFIRMED]
    with capture_logs() as logs:
        # The channel that both shared is closed once, and never again for this key.
        assert publisher.publish([other]) == [UNKNOWN]
        outcomes: list[PublishOutcome] = []
        for _ in range(20):
            outcomes += publisher.publish([GOOD, other, GOOD])
            time.sleep(0.02)
        assert outcomes == [CONFIRMED, FORBIDDEN, CONFIRMED] * 20
        rights.may_write("^holdfast[.]")
        wait_until(lambda: publisher.publish([other]) == [CONFIRMED])
    publisher.close()
    (emitted,) = [line for line in logs if line["event"] == "exchange_refuses"]
    assert (emitted["exchange"], emitted["routing_key"]) == ("holdfast.deliver", "escrow.release")
    assert depth(url, "escrow.hold") == 41
