"""
Detect topology drift that only the management API shows, not plain AMQP.

The functions are pure: they take the broker's state and return findings.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from infra.rabbitmq.delay_lanes import PERIOD_LANE, lane_of_exchange
from infra.rabbitmq.leases import DEFAULT_REQUEUE_SECONDS, requeue_seconds_of
from infra.rabbitmq.management import Holdings
from infra.rabbitmq.policies import find_disconnected_timeouts, policy_findings
from infra.rabbitmq.topology import (
    KEPT_PREFIX,
    MARKS_STREAM,
    PROBE_PREFIX,
    REPLICAS,
    RETAINED_QUEUES,
    Binding,
    Drift,
    Exchange,
    Finding,
    Queue,
    Topology,
    earlier_bindings,
    shop_queue,
)
from ledger.ids import ShopId

_DELIVERY_LIMIT = "x-delivery-limit"
_SHOP_QUEUE = re.compile(r"events\.([a-z0-9-]{1,64})")
# The remedy for lanes that were declared for a different day length.
PRUNE = "`holdfast topology prune` deletes it"
_OLD_LANE = re.compile(r"delay\.(rung\.)?[0-9]+")
# Erlang's default `net_ticktime`, and the one that docs/operate/servers.md#rabbitmq recommends.
_DEFAULT_TICKTIME = 60
_SHORT_TICKTIME = 15
# On 4.x both are part of every broker; on 3.10 an upgraded cluster may lack them.
_NEEDED_FLAGS = {
    "quorum_queue": "there are no replicated queues without it",
    "stream_queue": "dead-lettering is at most once without it: delayed messages may be lost",
}


def findings_of(
    held: Holdings,
    wanted: Topology,
    shop_ids: Collection[str] = (),
    requeue_seconds: int = DEFAULT_REQUEUE_SECONDS,
) -> list[Finding]:
    """Compare a vhost's actual exchanges, queues and bindings with the expected topology.

    The expected state includes the event queues of `shop_ids` and of every shop whose queue exists.
    """
    shop_queues, shop_bindings = _shops(held.queues, shop_ids)
    queues = {queue.name: queue for queue in (*wanted.queues, *shop_queues)}
    return [
        *_exchanges(held.exchanges, wanted.exchanges),
        *_queues(held.queues, queues),
        *_replicas([queue for queue in held.queues if queue["name"] in queues], len(held.nodes or ())),
        *_bindings(held.bindings, {*wanted.bindings, *shop_bindings}),
        *policy_findings(
            held.policies or (),
            held.operator_policies or (),
            exchanges=wanted.exchanges,
            queues=queues,
            shop_queues=frozenset(queue.name for queue in shop_queues),
        ),
        *_slow_requeuing(held, requeue_seconds),
        *_feature_flags(held.feature_flags or ()),
    ]


def not_checked(held: Holdings, *, is_flag_probed: bool = True) -> list[str]:
    """List the checks that were skipped for lack of permission."""
    missing = []
    if held.policies is None or held.operator_policies is None:
        missing.append("policies: the user of HOLDFAST_BROKER_MANAGEMENT_URL needs the tag `monitoring`")
    if held.nodes is None:
        missing.append("replicas: the user of HOLDFAST_BROKER_MANAGEMENT_URL needs the tag `monitoring`")
    if held.feature_flags is None:
        flags = "feature flags, but for a probe of `stream_queue`" if is_flag_probed else "feature flags"
        missing.append(f"{flags}: the user of HOLDFAST_BROKER_MANAGEMENT_URL needs the tag `administrator`")
    return missing


def _shops(held: Sequence[dict[str, Any]], shop_ids: Collection[str]) -> tuple[list[Queue], list[Binding]]:
    matches = [_SHOP_QUEUE.fullmatch(str(queue["name"])) for queue in held]
    seen = {match[1] for match in matches if match}
    pairs = [shop_queue(ShopId(shop_id)) for shop_id in sorted(seen.union(shop_ids))]
    return [queue for queue, _ in pairs], [binding for _, binding in pairs]


def _exchanges(held: Sequence[dict[str, Any]], wanted: Sequence[Exchange]) -> Iterator[Finding]:
    there = {str(exchange["name"]): exchange for exchange in held}
    for exchange in wanted:
        found = there.get(exchange.name)
        if found is None:
            yield Finding(Drift.MISSING_EXCHANGE, exchange.name, "no such exchange")
        elif differences := _differences(found, exchange.arguments, type=exchange.type):
            yield Finding(Drift.DIFFERENT_EXCHANGE, exchange.name, differences)
    for name in sorted(there.keys() - {exchange.name for exchange in wanted}):
        # The broker's own.
        if name and not name.startswith("amq."):
            yield Finding(
                Drift.FOREIGN_EXCHANGE,
                name,
                f"declared for a different day length: {PRUNE}"
                if lane_of_exchange(name)
                else "not Holdfast's: delete it, or move it to another vhost",
            )


def _queues(held: Sequence[dict[str, Any]], wanted: Mapping[str, Queue]) -> Iterator[Finding]:
    there = {str(queue["name"]): queue for queue in held}
    for name, queue in wanted.items():
        found = there.get(name)
        if found is None:
            yield Finding(Drift.MISSING_QUEUE, name, "no such queue")
        elif differences := _differences(found, queue.arguments):
            yield Finding(Drift.DIFFERENT_QUEUE, name, differences)
    for name in sorted(there.keys() - wanted.keys()):
        if name.startswith(PROBE_PREFIX):
            continue
        yield Finding(Drift.FOREIGN_QUEUE, name, _foreign_queue(name))


def _replicas(held: Sequence[dict[str, Any]], nodes: int) -> Iterator[Finding]:
    """Find queues with fewer replicas than the cluster allows; a node that joins later gets none."""
    wanted = min(REPLICAS, nodes)
    for queue in held:
        # Older brokers do not list a stream's members.
        members = queue.get("members")
        if members and len(members) < wanted:
            grow = (
                "rabbitmq-streams add_replica --vhost VHOST STREAM NODE"
                if queue.get("type") == "stream"
                else "rabbitmq-queues grow NODE all"
            )
            yield Finding(
                Drift.TOO_FEW_REPLICAS,
                str(queue["name"]),
                f"{len(members)} of {wanted} replicas: run `{grow}` for each node that has none",
            )


def _slow_requeuing(held: Holdings, requeue_seconds: int) -> Iterator[Finding]:
    """Find timeouts with which a lost node's messages may return after their consumers' leases have ended."""
    setting = f"HOLDFAST_BROKER_REQUEUE_SECONDS is {requeue_seconds}"
    # Nodes report it only if they collect metrics.
    reported = max((node.get("net_ticktime", 0) for node in held.nodes or ()), default=0)
    needed = requeue_seconds_of(net_ticktime=reported, disconnected_timeout_ms=0)
    if len(held.nodes or ()) > 1 and needed > requeue_seconds:
        detail = f"it is {reported} and {setting}: lower it, or raise the setting to at least {needed}"
        yield Finding(Drift.REQUEUE_TOO_SLOW, "net_ticktime", detail)
    assumed = _DEFAULT_TICKTIME if requeue_seconds >= DEFAULT_REQUEUE_SECONDS else _SHORT_TICKTIME
    for name, policy, timeout_ms in find_disconnected_timeouts(
        held.policies or (), held.operator_policies or (), RETAINED_QUEUES
    ):
        needed = requeue_seconds_of(net_ticktime=reported or assumed, disconnected_timeout_ms=timeout_ms)
        if needed > requeue_seconds:
            yield Finding(
                Drift.POLICY,
                name,
                f"{policy} sets consumer-disconnected-timeout to {timeout_ms} and {setting} (a release can"
                f" overtake a lost node's messages): remove it, or raise the setting to {needed}",
            )


def _foreign_queue(name: str) -> str:
    if PERIOD_LANE.fullmatch(name):
        return f"a delay lane for a different day length: {PRUNE} once it is empty"
    if _OLD_LANE.fullmatch(name):
        return "a delay lane of another version: delete it once it is empty"
    if name == MARKS_STREAM:
        return "unused while HOLDFAST_BROKER_STREAMS is off: delete it"
    if name.startswith(KEPT_PREFIX):
        return (
            "an inbound stream with different retention settings: delete it once the current stream covers"
            " the period that you may need to replay"
        )
    return "not Holdfast's: delete it, or move it to another vhost"


def _differences(found: dict[str, Any], arguments: Mapping[str, object], **facts: object) -> str:
    """Describe how an object differs; every object must be durable and not auto-delete."""
    facts = {"durable": True, "auto_delete": False, **facts}
    problems = [
        f"{name} is {found[name]}, wanted {value}" for name, value in facts.items() if found[name] != value
    ]
    there: dict[str, object] = found["arguments"] or {}
    problems += [
        f"{name} is {there.get(name, 'missing')}, wanted {arguments.get(name, 'none')}"
        for name in sorted({*there, *arguments})
        if there.get(name) != arguments.get(name)
    ]
    if _DELIVERY_LIMIT in arguments and _DELIVERY_LIMIT not in there:
        problems.append("RabbitMQ 4 drops a message after 20 redeliveries if the queue sets no limit itself")
    return "; ".join(problems)


def _bindings(held: Sequence[dict[str, Any]], wanted: set[Binding]) -> Iterator[Finding]:
    # The default exchange's binding to every queue is the broker's own.
    there = {_binding(row) for row in held if row["source"]}
    for binding in sorted(wanted - there, key=_described):
        yield Finding(Drift.MISSING_BINDING, _described(binding), "messages published there are misrouted")
    earlier = set(earlier_bindings())
    for binding in sorted(there - wanted, key=_described):
        yield Finding(
            Drift.FOREIGN_BINDING,
            _described(binding),
            "from an earlier version: `holdfast topology apply` removes it"
            if binding in earlier
            else f"declared for a different day length: {PRUNE}"
            if lane_of_exchange(binding.source)
            else "not Holdfast's: the destination receives messages that are not meant for it",
        )


def _binding(row: dict[str, Any]) -> Binding:
    return Binding(
        row["source"],
        row["destination"],
        row["routing_key"],
        to_exchange=row["destination_type"] == "exchange",
    )


def _described(binding: Binding) -> str:
    return f"{binding.source} -{binding.routing_key}-> {binding.destination}"


def _feature_flags(flags: Sequence[dict[str, Any]]) -> Iterator[Finding]:
    for flag in flags:
        # One that the broker no longer lists, or requires, is always on.
        if flag["name"] in _NEEDED_FLAGS and flag["state"] != "enabled":
            yield Finding(
                Drift.FEATURE_FLAG_OFF,
                flag["name"],
                f"{_NEEDED_FLAGS[flag['name']]}; run `rabbitmqctl enable_feature_flag {flag['name']}`",
            )
