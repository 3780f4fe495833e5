"""
Message delays, implemented in the broker instead of a worker's memory.

A lane is a quorum queue with a TTL, no consumer and a dead-letter exchange. Messages leave it after exactly
the TTL, in order, and survive restarts. There are two kinds.

**The ladder** builds any delay of whole seconds from lanes of 3^k and 2 x 3^k seconds, k = 0..13. The delay
is written in base 3, one digit per rung. The routing key has the digits, highest first, and then the target
queue. Each rung's exchange routes on its own digit: 1 and 2 go to a lane that dead-letters to the next lower
rung, and 0 goes there directly. A delay thus takes at most 14 hops, uses each rung at most once, and depends
only on the broker's clock.

**Protection periods** (3 to 7 days) have a lane each, because nearly every long delay is one of them: one hop
instead of a dozen.

A delayed delivery names the exchange that it was last published or dead-lettered to. That is
`holdfast.deliver` only if the lowest digit is not 0; otherwise it is a rung's exchange, whose bindings
forward it. So `is_way_back` accepts all of these exchanges, and `target_of` extracts the queue name.

A lane's name contains its TTL in milliseconds. A queue's TTL cannot be changed, so a different length needs a
new queue, and the old one drains by itself.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from infra.rabbitmq.exchange_names import DELAY_PREFIX, DELIVER_EXCHANGE

RUNGS = 14
BASE = 3
MAX_DELAY_MS = 30 * 86_400 * 1000
PROTECTION_PERIOD_DAYS = range(3, 8)
_MS = 1000
# Matches a protection period's lane for any day length, but none of the ladder's lanes.
PERIOD_LANE = re.compile(r"delay\.([0-9]+)")
_DIGITS = frozenset(map(str, range(BASE)))


class DelayTooLong(ValueError):
    """The requested delay exceeds 30 days; nothing in the workflow waits that long in the broker."""

    def __init__(self, delay_ms: int) -> None:
        super().__init__(f"a delay of {delay_ms} ms is above the maximum of {MAX_DELAY_MS} ms")
        self.delay_ms = delay_ms


@dataclass(frozen=True, slots=True)
class Lane:
    """A delay lane: a queue without consumers, in which every message waits for the same TTL."""

    queue_name: str
    delay_ms: int
    dead_letter_exchange: str

    def arguments(self) -> Mapping[str, object]:
        return {
            "x-queue-type": "quorum",
            "x-message-ttl": self.delay_ms,
            "x-dead-letter-exchange": self.dead_letter_exchange,
            # Without these two arguments a message can be lost between a lane and its target.
            "x-dead-letter-strategy": "at-least-once",
            "x-overflow": "reject-publish",
        }


def rung_exchange(rung: int) -> str:
    """Name the exchange that routes on a delay's base-3 digit `rung`; if negative, the delivery exchange."""
    return DELIVER_EXCHANGE if rung < 0 else f"{DELAY_PREFIX}rung.{rung}"


def rung_binding_key(rung: int, digit: int) -> str:
    """Return the topic pattern that matches delays with this base-3 digit at position `rung`."""
    return ".".join(["*"] * (RUNGS - 1 - rung) + [str(digit), "#"])


def ladder_lane(rung: int, digit: int) -> Lane:
    """Return the delay queue that holds messages for `digit` x 3^`rung` seconds."""
    delay_ms = BASE**rung * digit * _MS
    return Lane(f"delay.rung.{delay_ms}", delay_ms, rung_exchange(rung - 1))


def period_exchange(delay_ms: int) -> str:
    """Name the exchange that feeds the delay queue for a protection period of this length."""
    return f"{DELAY_PREFIX}{delay_ms}"


def lane_of_exchange(exchange: str) -> str | None:
    """Name the delay queue that a protection period's exchange feeds; None for any other exchange."""
    lane = f"delay.{exchange.removeprefix(DELAY_PREFIX)}"
    return lane if exchange.startswith(DELAY_PREFIX) and PERIOD_LANE.fullmatch(lane) else None


def is_way_back(exchange: str) -> bool:
    """Whether this exchange delivers delayed messages to internal queues; only workers may write to it."""
    return exchange == DELIVER_EXCHANGE or exchange.startswith(DELAY_PREFIX)


def target_of(routing_key: str) -> str:
    """Extract the target queue's name from a delayed message's routing key, dropping the delay digits."""
    if routing_key[1:2] != ".":
        return routing_key
    words = routing_key.split(".")
    if len(words) > RUNGS and _DIGITS.issuperset(words[:RUNGS]):
        return ".".join(words[RUNGS:])
    return routing_key


def period_lanes(day_seconds: int) -> list[Lane]:
    """Return one delay queue for each protection period (3 to 7 days), for this length of a day."""
    periods_ms = [days * day_seconds * _MS for days in PROTECTION_PERIOD_DAYS]
    return [Lane(f"delay.{delay_ms}", delay_ms, DELIVER_EXCHANGE) for delay_ms in periods_ms]


def delivery_binding_keys(queue_name: str) -> tuple[str, str]:
    """Return a consumed queue's binding keys: its name, alone and after the digits of a delay."""
    return queue_name, ".".join(["*"] * RUNGS + [queue_name])


def route(queue_name: str, delay_ms: int, *, day_seconds: int | None = None) -> tuple[str, str]:
    """Return the exchange and routing key that deliver a message to a queue after a delay.

    The delay is rounded up to whole seconds. A delay less than a second short of a protection period uses
    that period's lane, which is no later than rounding up.

    Raises:
        DelayTooLong: above 30 days.
        ValueError: a negative delay.
    """
    if delay_ms == 0:
        return DELIVER_EXCHANGE, queue_name
    if delay_ms < 0:
        raise ValueError(f"a delay of {delay_ms} ms is negative")
    if delay_ms > MAX_DELAY_MS:
        raise DelayTooLong(delay_ms)
    if day_seconds is not None:
        for days in PROTECTION_PERIOD_DAYS:
            period_ms = days * day_seconds * _MS
            if period_ms - _MS < delay_ms <= period_ms <= MAX_DELAY_MS:
                return period_exchange(period_ms), queue_name
    seconds = -(-delay_ms // _MS)
    digits = ladder_digits(seconds)
    # Enter at the highest rung in use: the zeros above it need no exchange to pass them on.
    first = RUNGS - 1 - next(position for position, digit in enumerate(digits) if digit)
    return rung_exchange(first), ".".join([*map(str, digits), queue_name])


def ladder_digits(seconds: int) -> list[int]:
    """Return a delay in seconds as base-3 digits, highest first; each nonzero one selects a queue."""
    digits: list[int] = []
    for _ in range(RUNGS):
        seconds, digit = divmod(seconds, BASE)
        digits.append(digit)
    if seconds:
        raise ValueError("the delay is too long for the ladder")
    return digits[::-1]
