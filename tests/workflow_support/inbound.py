"""Consume what banks publish to Holdfast, in Holdfast's place."""

from typing import Any

import pika

from infra.rabbitmq import declaring, topology
from infra.rabbitmq.connection import BrokerConnection


class Inbound:
    def __init__(self, broker_url: str) -> None:
        self.connection = BrokerConnection(pika.URLParameters(broker_url))
        self.channel = self.connection.channel()
        self.queue = self.channel.queue_declare("", exclusive=True).method.queue
        # Our queue is bound before any other: a bank that waits for the exchange publishes at once, and
        # until somebody is bound its message comes back to it.
        (inbound,) = (e for e in topology.topology(1).exchanges if e.name == topology.INBOUND_EXCHANGE)
        declaring._declare(self.channel, inbound)
        self.channel.queue_bind(self.queue, topology.INBOUND_EXCHANGE, "#")
        declaring.apply(broker_url, 1)

    def take(self) -> tuple[Any, Any, bytes] | None:
        method, properties, body = self.channel.basic_get(self.queue, auto_ack=True)
        return None if method is None else (method, properties, body)

    def close(self) -> None:
        self.connection.close()
