"""Routing through the delay queues, simulated from the topology's bindings without a broker."""

import math
import re
from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from infra.rabbitmq import delay_lanes, topology
from infra.rabbitmq.delay_lanes import MAX_DELAY_MS, DelayTooLong, ladder_digits, route
from infra.rabbitmq.exchange_names import DEAD_LETTER_EXCHANGE
from infra.rabbitmq.messages import (
    Delivery,
    command_message,
    dead_letter_queue,
    delivery_from_wire,
    retry_message,
)

DAY_SECONDS = 86_400
WANTED = topology.topology(DAY_SECONDS)
EXCHANGES = {exchange.name: exchange for exchange in WANTED.exchanges}
QUEUES = {queue.name: queue for queue in WANTED.queues}
MAX_HOPS = 20


def _matches(pattern: str, routing_key: str) -> bool:
    expression = "^" + re.escape(pattern).replace(r"\*", r"[^.]+").replace(r"\.\#", r"(\..+)?") + "$"
    return re.match(expression.replace(r"\#", ".*"), routing_key) is not None


def _queues_reached(exchange: str, routing_key: str) -> set[str]:
    reached: set[str] = set()
    for binding in WANTED.bindings:
        if binding.source != exchange:
            continue
        if EXCHANGES[exchange].type == "fanout" or _matches(binding.routing_key, routing_key):
            if binding.to_exchange:
                reached |= _queues_reached(binding.destination, routing_key)
            else:
                reached.add(binding.destination)
    return reached


def _follow_route(exchange: str, routing_key: str) -> tuple[str, int, list[str]]:
    """Return the queue that a message reaches, its delay in milliseconds, and the delay queues on its way."""
    return _follow_route_with_exchange(exchange, routing_key)[1:]


def _follow_route_with_exchange(exchange: str, routing_key: str) -> tuple[str, str, int, list[str]]:
    """Like `_follow_route`, preceded by the last exchange on the way, which `basic.deliver` names."""
    waited_ms = 0
    lanes = []
    while True:
        (queue_name,) = _queues_reached(exchange, routing_key)
        arguments = QUEUES[queue_name].arguments
        if "x-message-ttl" not in arguments:
            return exchange, queue_name, waited_ms, lanes
        waited_ms += int(str(arguments["x-message-ttl"]))
        lanes.append(queue_name)
        exchange = str(arguments["x-dead-letter-exchange"])


@given(st.integers(1, MAX_DELAY_MS), st.sampled_from(sorted(topology.WORK_QUEUES)))
def test_delay_up_to_30_days_is_rounded_up_to_whole_seconds(delay_ms: int, queue_name: str) -> None:
    reached, waited_ms, lanes = _follow_route(*route(queue_name, delay_ms))
    assert reached == queue_name
    assert waited_ms == math.ceil(delay_ms / 1000) * 1000
    assert len(lanes) <= MAX_HOPS
    assert len(set(lanes)) == len(lanes), "RabbitMQ drops a message that expires twice in one queue"


# How messages first come to the queues that are consumed: events, commands, and what could not be processed.
FIRST_ARRIVALS = [
    *(
        (queue, topology.INBOUND_EXCHANGE, type_)
        for queue, types in topology.WORK_QUEUES.items()
        for type_ in types
    ),
    *((queue, topology.DELIVER_EXCHANGE, queue) for queue in topology.WORK_QUEUES),
    *(
        (dead_letter_queue(queue), DEAD_LETTER_EXCHANGE, dead_letter_queue(queue))
        for queue in topology.WORK_QUEUES
    ),
    ("quarantine", topology.UNROUTED_EXCHANGE, "quarantine"),
    ("quarantine", topology.INBOUND_EXCHANGE, "no.such.type"),
    ("orphans", topology.DELIVER_EXCHANGE, ".".join(["0"] * 12 + ["1", "0", "payment.intake"])),
]
RETRY_HEADERS = {
    "holdfast-queue": "payment.intake",
    "holdfast-attempt": 8,
    "holdfast-exchange": topology.INBOUND_EXCHANGE,
    "holdfast-routing-key": "order.paid",
    "holdfast-reason": "why",
}


def _delivered(queue: str, exchange: str, routing_key: str, headers: Mapping[str, object]) -> Delivery:
    return delivery_from_wire(
        queue,
        exchange,
        routing_key,
        b"{}",
        content_type=None,
        type_="order.paid",
        headers=headers,
        message_id=None,
        redelivered=False,
    )


@given(st.lists(st.integers(1, MAX_DELAY_MS), min_size=1, max_size=4), st.sampled_from(FIRST_ARRIVALS))
def test_retry_keeps_its_original_exchange_and_routing_key_for_any_delay(
    delays_ms: list[int], arrival: tuple[str, str, str]
) -> None:
    """
    A retry arrives with the name of a delay exchange if the lowest digit of its delay is 0. If it were
    mistaken for a first delivery, it would lose its attempt count and be quarantined for having the
    wrong routing key.
    """
    first = again = _delivered(*arrival, {"webhook-id": "e-1", **RETRY_HEADERS})
    for tries, delay_ms in enumerate(delays_ms, start=1):
        retry = retry_message(again, delay_ms=delay_ms)
        exchange, queue, _, _ = _follow_route_with_exchange(retry.exchange, retry.routing_key)
        again = _delivered(queue, exchange, retry.routing_key, retry.headers)
        assert again == structs.replace(first, attempt=first.attempt + tries)


@given(st.integers(1, MAX_DELAY_MS), st.sampled_from(sorted(topology.WORK_QUEUES)))
def test_delayed_command_arrives_identical_to_an_undelayed_one(delay_ms: int, queue: str) -> None:
    command = command_message(queue, "order.paid", b"{}", delay_ms=delay_ms, day_seconds=DAY_SECONDS)
    exchange, reached, _, _ = _follow_route_with_exchange(command.exchange, command.routing_key)
    assert _delivered(reached, exchange, command.routing_key, command.headers) == _delivered(
        queue, topology.DELIVER_EXCHANGE, queue, {}
    )


@pytest.mark.parametrize("delay_ms", [1, 999, 1000, 1001, MAX_DELAY_MS - 1, MAX_DELAY_MS])
def test_minimum_and_maximum_delays_are_never_early_and_under_a_second_late(delay_ms: int) -> None:
    _, waited_ms, _ = _follow_route(*route("escrow.release", delay_ms))
    assert delay_ms <= waited_ms < delay_ms + 1000


def test_a_delay_above_30_days_is_refused() -> None:
    with pytest.raises(DelayTooLong):
        command_message("escrow.release", "release_hold", b"{}", delay_ms=MAX_DELAY_MS + 1)


def test_a_negative_delay_is_refused() -> None:
    with pytest.raises(ValueError, match="negative"):
        route("escrow.release", -1)


def test_delay_beyond_the_ladders_range_raises_an_error() -> None:
    with pytest.raises(ValueError, match="ladder"):
        ladder_digits(3**14)


@pytest.mark.parametrize("days", range(3, 8))
@pytest.mark.parametrize("early_ms", [0, 1, 999])
def test_protection_period_waits_in_one_dedicated_delay_queue(days: int, early_ms: int) -> None:
    period_ms = days * DAY_SECONDS * 1000
    exchange, routing_key = route("escrow.release", period_ms - early_ms, day_seconds=DAY_SECONDS)
    assert _follow_route(exchange, routing_key) == ("escrow.release", period_ms, [f"delay.{period_ms}"])


def test_delay_a_second_below_a_protection_period_uses_the_ladder() -> None:
    """The protection period's dedicated delay queue would deliver the message at least a second late."""
    exchange, _ = route("escrow.release", 3 * DAY_SECONDS * 1000 - 1000, day_seconds=DAY_SECONDS)
    assert exchange.startswith("holdfast.delay.rung.")


@given(st.integers(1, 86_400), st.integers(1, 86_400))
def test_delay_queues_of_different_ttls_never_share_a_name(one_day: int, other_day: int) -> None:
    """A queue's TTL cannot be changed, so declaring the same name with another TTL would fail."""
    ladder = [delay_lanes.ladder_lane(rung, digit) for rung in range(delay_lanes.RUNGS) for digit in (1, 2)]
    by_name: dict[str, delay_lanes.Lane] = {}
    for lane in [*ladder, *delay_lanes.period_lanes(one_day), *delay_lanes.period_lanes(other_day)]:
        assert by_name.setdefault(lane.queue_name, lane) == lane


def test_an_undelayed_command_goes_straight_to_its_queue() -> None:
    assert _follow_route(*route("escrow.hold", 0)) == ("escrow.hold", 0, [])
