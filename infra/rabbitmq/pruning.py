"""Delete the protection periods' delay queues (lanes) that were declared for a different day length.

A lane's exchange is deleted first, and the lane once it is empty. If a timer is lost anyway, the overdue scan
finds its hold: the row is the source of truth, and the message only triggers a check.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from infra.rabbitmq.amqp import connect
from infra.rabbitmq.delay_lanes import PERIOD_LANE, lane_of_exchange, period_exchange
from infra.rabbitmq.management import Holdings
from infra.rabbitmq.topology import Topology


@dataclass(frozen=True, slots=True)
class Pruned:
    """The delay queues that were deleted, and those that still hold messages."""

    deleted: Sequence[str]
    waiting: Sequence[str]


def prune(connection_url: str, held: Holdings, wanted: Topology) -> Pruned:
    """Delete the empty delay queues that exist in the vhost but not in the topology.

    Raises:
        pika.exceptions.AMQPError, OSError: the broker is unreachable or refuses this user.
    """
    wanted_queues = {queue.name for queue in wanted.queues}
    exchanges = {str(exchange["name"]) for exchange in held.exchanges}
    messages = {str(queue["name"]): int(queue.get("messages") or 0) for queue in held.queues}
    lanes = {lane for lane in messages if PERIOD_LANE.fullmatch(lane)}
    # An interrupted declaration may have left an exchange without its queue.
    lanes |= {lane for lane in map(lane_of_exchange, exchanges) if lane is not None}
    deleted = []
    waiting = []
    with connect(connection_url, name="topology") as connection:
        channel = connection.channel()
        for lane in sorted(lanes - wanted_queues):
            channel.exchange_delete(period_exchange(int(lane.partition(".")[2])))
            if lane in messages:
                ready = channel.queue_declare(lane, passive=True).method.message_count
                if ready or messages[lane]:
                    waiting.append(lane)
                    continue
                channel.queue_delete(lane)
            deleted.append(lane)
    return Pruned(deleted, waiting)
