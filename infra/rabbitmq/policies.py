"""
The policies in effect on exchanges and queues, and which of them can lose, reorder or divert messages.

RabbitMQ applies the highest-priority policy to each object, plus one operator policy to each queue. If both
set a number, the lower one wins. An object's own argument overrides both, except for limits, where the lowest
wins again, and for `overflow`, where a quorum queue follows the policy. The functions are pure: they take the
broker's state and return findings.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from infra.rabbitmq.topology import Drift, Exchange, Finding, Queue

_HIDDEN = "returned messages are held back, and releases overtake them"
# What each setting does where it is in effect.
_OF_QUEUES: Mapping[str, str] = {
    "message-ttl": "messages expire",
    "max-age": "messages of the stream expire",
    "expires": "the queue is deleted when it is unused",
    "max-length": "messages are refused or dropped when it is full",
    "max-length-bytes": "messages are refused or dropped when it is full",
    "overflow": "unless it is reject-publish, a full queue drops messages and dead letters may be lost",
    "delivery-limit": "a message that is redelivered too often is dropped or diverted",
    "dead-letter-exchange": "messages are diverted",
    "dead-letter-routing-key": "messages are diverted",
    "dead-letter-strategy": "messages may be lost in transit",
    "federation-upstream": "messages are moved between brokers, and reordered",
    "federation-upstream-set": "messages are moved between brokers, and reordered",
    "delayed-retry-type": _HIDDEN,
    "delayed-retry-min": _HIDDEN,
    "delayed-retry-max": _HIDDEN,
}
_OF_EXCHANGES: Mapping[str, str] = {
    "alternate-exchange": "messages without a queue are diverted, and count as published",
    "federation-upstream": "messages from another broker are imported",
    "federation-upstream-set": "messages from another broker are imported",
}
_LOWEST_COUNTS = frozenset({"message-ttl", "expires", "max-length", "max-length-bytes", "delivery-limit"})
# A policy may lower the limit of a shop's queue that rejects publishes when full: only that shop waits.
_HARMLESS_WHERE_REFUSED = frozenset({"max-length", "max-length-bytes"})
_REFUSING = "reject-publish"

_QUEUES_TAKE = frozenset({"all", "queues"})
# From RabbitMQ 3.12 on a policy can be for one kind of queue.
_KINDS = {"classic": "classic_queues", "quorum": "quorum_queues", "stream": "streams"}
_EXCHANGES_TAKE = frozenset({"all", "exchanges"})


@dataclass(frozen=True, slots=True)
class _Set:
    """A policy setting's value, and the policies that set it."""

    value: object
    policies: str


def policy_findings(
    users: Sequence[Mapping[str, Any]],
    operators: Sequence[Mapping[str, Any]],
    *,
    exchanges: Sequence[Exchange],
    queues: Mapping[str, Queue],
    shop_queues: frozenset[str],
) -> Iterator[Finding]:
    """Report each exchange or queue on which a policy could lose, reorder or divert messages."""
    for exchange in exchanges:
        settings = _in_effect(exchange.name, _EXCHANGES_TAKE, users, operators)
        yield from _findings(exchange.name, exchange.arguments, settings, _OF_EXCHANGES)
    for name, queue in queues.items():
        kind = _KINDS[str(queue.arguments.get("x-queue-type", "classic"))]
        settings = _in_effect(name, _QUEUES_TAKE | {kind}, users, operators)
        overflow = settings["overflow"].value if "overflow" in settings else queue.arguments.get("x-overflow")
        if name in shop_queues and overflow == _REFUSING:
            settings = {
                key: setting for key, setting in settings.items() if key not in _HARMLESS_WHERE_REFUSED
            }
        retries = settings.get("delayed-retry-type")
        if name in shop_queues or kind != _KINDS["quorum"] or (retries and retries.value == "disabled"):
            settings = {
                key: setting for key, setting in settings.items() if not key.startswith("delayed-retry-")
            }
        yield from _findings(name, queue.arguments, settings, _OF_QUEUES)


def find_disconnected_timeouts(
    users: Sequence[Mapping[str, Any]], operators: Sequence[Mapping[str, Any]], names: Sequence[str]
) -> Iterator[tuple[str, str, int]]:
    """Yield each of these quorum queues that has a `consumer-disconnected-timeout`, the policy and the ms."""
    for name in names:
        found = _in_effect(name, _QUEUES_TAKE | {_KINDS["quorum"]}, users, operators)
        if (timeout := found.get("consumer-disconnected-timeout")) and isinstance(timeout.value, int):
            yield name, timeout.policies, timeout.value


def _findings(
    name: str, arguments: Mapping[str, object], found: Mapping[str, _Set], effects: Mapping[str, str]
) -> Iterator[Finding]:
    changes: dict[str, list[str]] = {}
    for key, effect in effects.items():
        if key in found and _changes(key, found[key].value, arguments.get(f"x-{key}", arguments.get(key))):
            changes.setdefault(found[key].policies, []).append(f"{key} to {found[key].value} ({effect})")
    for policies, keys in changes.items():
        yield Finding(Drift.POLICY, name, f"{policies} sets {', '.join(keys)}: remove it")


def _changes(key: str, value: object, argument: object) -> bool:
    """Whether a policy's value overrides the argument that the queue or exchange was declared with."""
    if argument is None:
        return True
    if key in {"max-age", "overflow"}:
        return value != argument
    if key not in _LOWEST_COUNTS or not isinstance(value, int) or not isinstance(argument, int):
        return False
    # From RabbitMQ 4 on, a negative limit means no limit.
    return 0 <= value < argument


def _in_effect(
    name: str,
    takes: frozenset[str],
    users: Sequence[Mapping[str, Any]],
    operators: Sequence[Mapping[str, Any]],
) -> dict[str, _Set]:
    """Merge the policies that apply to an object, including all that tie for the highest priority."""
    merged: dict[str, _Set] = {}
    for policy in _applied(name, takes, users):
        for key, value in policy["definition"].items():
            merged[key] = _lower(merged.get(key), _Set(value, f"policy {policy['name']}"))
    for policy in _applied(name, takes, operators):
        for key, value in policy["definition"].items():
            merged[key] = _lower(merged.get(key), _Set(value, f"operator policy {policy['name']}"))
    return merged


def _applied(
    name: str, takes: frozenset[str], policies: Sequence[Mapping[str, Any]]
) -> list[Mapping[str, Any]]:
    matching = [
        policy for policy in policies if policy["apply-to"] in takes and _matches(policy["pattern"], name)
    ]
    highest = max((policy["priority"] for policy in matching), default=0)
    return [policy for policy in matching if policy["priority"] == highest]


def _matches(pattern: str, name: str) -> bool:
    try:
        return re.search(pattern, name) is not None
    except re.error:
        # Erlang accepts patterns that Python rejects. Prefer a false positive to a missed policy.
        return True


def _lower(current: _Set | None, candidate: _Set) -> _Set:
    """Merge two policy values: the lower if both are numbers, otherwise `candidate`."""
    if current is not None and isinstance(current.value, int) and isinstance(candidate.value, int):
        return min(current, candidate, key=lambda limit: _as_limit(limit.value))
    return candidate


def _as_limit(value: object) -> float:
    return value if isinstance(value, int) and value >= 0 else float("inf")
