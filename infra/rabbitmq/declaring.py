"""
Declares the topology, and compares a broker with it, over plain AMQP.

Workers never declare anything; otherwise the first version to start would fix a queue's arguments. `apply`
runs once per deployment. `verify` reports how the broker differs from `infra.rabbitmq.topology`.
"""

import re
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

import pika
import pika.exceptions

from infra.rabbitmq.amqp import ACCESS_REFUSED, NOT_FOUND, connect
from infra.rabbitmq.connection import BrokerConnection, Channel
from infra.rabbitmq.topology import (
    KEPT_FOR_A_DAY,
    MAX_MESSAGE_BYTES,
    OLDEST_RABBITMQ,
    PROBE_PREFIX,
    REFUSED_RABBITMQ,
    Binding,
    Drift,
    Exchange,
    Finding,
    KeptInbound,
    Queue,
    Topology,
    earlier_bindings,
    shop_queue,
    topology,
)
from ledger.ids import ShopId
from schemas.envelope import MAX_BODY_BYTES

STREAM_FLAG = "stream_queue"
_ASK_AS_OPERATOR = "connect as holdfast-operator; if you already do, restore its permissions"
_SIZE_LIMIT = re.compile(r"larger than (?:configured )?max size (\d+)")
_BLOCKED_SECONDS = 2.0
_ELECTION_RETRIES = 3


def apply(
    connection_url: str, day_seconds: int, kept: KeptInbound | None = KEPT_FOR_A_DAY, *, streams: bool = True
) -> list[str]:
    """
    Declare the topology; existing objects stay unchanged, but bindings of earlier versions are removed.

    Return the exchanges that were missing.

    Raises:
        pika.exceptions.ChannelClosedByBroker: an object exists with other arguments; the text names it.
        pika.exceptions.ConnectionClosedByBroker: the broker has no streams; all else is declared.
    """
    wanted = topology(day_seconds, kept, streams=streams)
    with connect(connection_url, name="topology") as connection:
        new = [exchange.name for exchange in wanted.exchanges if _missing(connection, exchange)]
    declare(connection_url, wanted)
    with _channel(connection_url) as channel:
        # A queue that is bound twice gets a message once, so this migration loses and duplicates nothing.
        for binding in earlier_bindings():
            channel.queue_unbind(binding.destination, binding.source, routing_key=binding.routing_key)
    return new


def declare(connection_url: str, wanted: Topology) -> None:
    """Declare the given exchanges, queues and bindings on the broker.

    Raises:
        pika.exceptions.ChannelClosedByBroker, pika.exceptions.ConnectionClosedByBroker: see `apply`.
    """
    for _ in range(_ELECTION_RETRIES):
        try:
            return _declare_all(connection_url, wanted)
        except pika.exceptions.ConnectionClosedByBroker as error:
            # A busy broker deletes a new quorum queue that has elected no leader within five seconds.
            if "cluster_not_formed" not in error.reply_text:
                raise
    return _declare_all(connection_url, wanted)


def _declare_all(connection_url: str, wanted: Topology) -> None:
    streams = {queue.name for queue in wanted.queues if queue.arguments["x-queue-type"] == "stream"}
    with _channel(connection_url) as channel:
        # Declare streams last, so that everything else is declared even if their feature flag is off.
        for are_streams in (False, True):
            for queue in wanted.queues:
                if (queue.name in streams) is are_streams:
                    _declare(channel, queue)
            # Bind each exchange right after declaring it: messages published in between are misrouted. An
            # exchange's destinations come before it in the list.
            for exchange in wanted.exchanges:
                _declare(channel, exchange)
                for binding in wanted.bindings:
                    if binding.source == exchange.name and (binding.destination in streams) is are_streams:
                        _bind(channel, binding)
        declared = {exchange.name for exchange in wanted.exchanges}
        for binding in wanted.bindings:
            if binding.source not in declared:
                _bind(channel, binding)


def declare_shop_queue(connection_url: str, shop_id: ShopId) -> str:
    """Declare and bind a shop's event queue; returns its name."""
    queue, binding = shop_queue(shop_id)
    declare(connection_url, Topology(exchanges=(), queues=(queue,), bindings=(binding,)))
    return queue.name


def restore_shop_queues(connection_url: str, shop_ids: Iterable[ShopId]) -> list[str]:
    """Declare these shops' event queues where they are missing, and bind all; return the new queues."""
    restored = []
    with connect(connection_url, name="topology") as connection:
        for shop_id in shop_ids:
            queue, binding = shop_queue(shop_id)
            if _missing(connection, queue):
                restored.append(declare_shop_queue(connection_url, shop_id))
            else:
                _bind(connection.shared_channel(), binding)
    return restored


def message_size_findings(connection_url: str) -> list[Finding] | None:
    """
    Probe the broker's `max_message_size`, which no API shows; return None if publishing is blocked.

    The probe goes to an exchange that does not exist, so nothing is stored. The broker checks the size first.
    """
    refusal = ""
    with connect(connection_url, name="topology", blocked_seconds=_BLOCKED_SECONDS) as connection:
        try:
            connection.channel().basic_publish(f"{PROBE_PREFIX}size", "", bytes(MAX_MESSAGE_BYTES + 1))
        except (pika.exceptions.ChannelClosedByBroker, pika.exceptions.ConnectionClosedByBroker) as error:
            refusal = error.reply_text
        except pika.exceptions.ConnectionBlockedTimeout:
            return None
    limit = _SIZE_LIMIT.search(refusal)
    if limit is None:
        problem = f"the broker accepts messages above {MAX_MESSAGE_BYTES} bytes, which can exhaust its memory"
    elif int(limit[1]) < MAX_BODY_BYTES:
        problem = (
            f"the broker refuses messages above {limit[1]} bytes, and valid ones have up to {MAX_BODY_BYTES}"
        )
    else:
        return []
    remedy = f"set `max_message_size = {MAX_MESSAGE_BYTES}` in every node's rabbitmq.conf and restart it"
    return [Finding(Drift.MAX_MESSAGE_SIZE, "rabbitmq", f"{problem}: {remedy}")]


def verify(
    connection_url: str, day_seconds: int, kept: KeptInbound | None = KEPT_FOR_A_DAY, *, streams: bool = True
) -> list[Finding]:
    """
    Compare the broker with the topology over plain AMQP, without changing the topology.

    To test the feature flag, it declares a stream `holdfast.probe.<uuid>` and deletes it at once. The stream
    stays behind if the connection breaks in between. With `streams` false, the flag is not tested.

    Bindings, and what does not belong here, cannot be seen over AMQP: `infra.rabbitmq.verification` adds
    what the management API shows.
    """
    wanted = topology(day_seconds, kept, streams=streams)
    findings = list(_feature_flag_findings(connection_url)) if streams else []
    with connect(connection_url, name="topology") as connection:
        findings += _version_findings(connection)
        objects: list[Exchange | Queue] = [*wanted.exchanges, *wanted.queues]
        for exchange_or_queue in objects:
            findings += _object_findings(connection, exchange_or_queue)
    return findings


def check_version(connection_url: str) -> list[Finding]:
    """Return a finding if Holdfast cannot work with the broker's version."""
    with connect(connection_url, name="topology") as connection:
        return list(_version_findings(connection))


def _version_findings(connection: BrokerConnection) -> Iterator[Finding]:
    text = str(connection.server_properties.get("version", "unknown"))
    if re.split(r"[^\d.]", text)[0] in REFUSED_RABBITMQ:
        yield Finding(
            Drift.BROKER_REFUSED,
            "rabbitmq",
            f"version {text} hides queue depths from the relay, so nothing would be released: install a"
            " later patch release",
        )
    numbers = re.match(r"(\d+)\.(\d+)", text)
    if numbers and (int(numbers[1]), int(numbers[2])) < OLDEST_RABBITMQ:
        oldest = ".".join(map(str, OLDEST_RABBITMQ))
        yield Finding(
            Drift.BROKER_TOO_OLD, "rabbitmq", f"version {text}; the oldest supported version is {oldest}"
        )


def _feature_flag_findings(connection_url: str) -> Iterator[Finding]:
    """Declare a stream to probe `stream_queue`; without it, dead-lettering is silently at-most-once."""
    name = f"{PROBE_PREFIX}{uuid.uuid4()}"
    try:
        # Use a separate connection: if the flag is off, the broker closes the connection.
        with _channel(connection_url) as channel:
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
            channel.queue_delete(name)
    except (pika.exceptions.ChannelClosedByBroker, pika.exceptions.ConnectionClosedByBroker) as error:
        if error.reply_code == ACCESS_REFUSED:
            yield Finding(Drift.NOT_ALLOWED, STREAM_FLAG, _ASK_AS_OPERATOR)
            return
        yield Finding(
            Drift.FEATURE_FLAG_OFF,
            STREAM_FLAG,
            "dead-lettering is at most once without it: delayed messages may be lost; run"
            f" `rabbitmqctl enable_feature_flag stream_queue` ({error.reply_code} {error.reply_text})",
        )


def _object_findings(connection: BrokerConnection, wanted: Exchange | Queue) -> Iterator[Finding]:
    is_queue = isinstance(wanted, Queue)
    if reply := _missing(connection, wanted):
        yield Finding(Drift.MISSING_QUEUE if is_queue else Drift.MISSING_EXCHANGE, wanted.name, reply)
    # It exists, so declaring it creates nothing and only compares the arguments.
    elif problem := _problem(connection, lambda channel: _declare(channel, wanted)):
        code, reply = problem
        if code == ACCESS_REFUSED:
            yield Finding(Drift.NOT_ALLOWED, wanted.name, _ASK_AS_OPERATOR)
        else:
            yield Finding(Drift.DIFFERENT_QUEUE if is_queue else Drift.DIFFERENT_EXCHANGE, wanted.name, reply)


def _missing(connection: BrokerConnection, wanted: Exchange | Queue) -> str | None:
    """Return the broker's NOT_FOUND text if an exchange or queue does not exist, else None."""
    if isinstance(wanted, Queue):
        problem = _problem(connection, lambda channel: channel.queue_declare(wanted.name, passive=True))
    else:
        problem = _problem(connection, lambda channel: channel.exchange_declare(wanted.name, passive=True))
    return problem[1] if problem and problem[0] == NOT_FOUND else None


def _problem(connection: BrokerConnection, act: Callable[[Channel], object]) -> tuple[int, str] | None:
    """Run `act`; return the broker's error, if any."""
    try:
        act(connection.shared_channel())
    except pika.exceptions.ChannelClosedByBroker as error:
        return error.reply_code, error.reply_text
    return None


@contextmanager
def _channel(connection_url: str) -> Iterator[Channel]:
    with connect(connection_url, name="topology") as connection:
        yield connection.channel()


def _declare(channel: Channel, wanted: Exchange | Queue) -> None:
    arguments = dict(wanted.arguments)
    if isinstance(wanted, Queue):
        channel.queue_declare(wanted.name, durable=True, arguments=arguments)
    else:
        channel.exchange_declare(wanted.name, exchange_type=wanted.type, durable=True, arguments=arguments)


def _bind(channel: Channel, binding: Binding) -> None:
    if binding.to_exchange:
        channel.exchange_bind(binding.destination, binding.source, routing_key=binding.routing_key)
    else:
        channel.queue_bind(binding.destination, binding.source, routing_key=binding.routing_key)
