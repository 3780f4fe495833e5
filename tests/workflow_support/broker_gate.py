"""RabbitMQ users with the permissions that Holdfast defines, imported as an operator would."""

import secrets
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, urlsplit

import httpx
import pika
import pika.exceptions

from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.rabbitmq import access
from infra.rabbitmq.access import BrokerUser
from infra.rabbitmq.connection import BrokerConnection

PERSISTENT = pika.BasicProperties(delivery_mode=2)


class Gate:
    """The users of one vhost. User names are broker-wide, so each run uses unique ones."""

    def __init__(self, broker: PrivateRabbitMQ, owner_url: str) -> None:
        self._broker = broker
        self._owner = urlsplit(owner_url)
        self.owner_url = owner_url
        self.vhost = self._owner.path.removeprefix("/")
        self._suffix = secrets.token_hex(4)
        self.passwords: dict[str, str] = {}

    def name(self, user: BrokerUser) -> str:
        return f"{user.name}.{self._suffix}"

    def admit(self, *users: BrokerUser) -> None:
        for user in users:
            self.passwords[user.name] = secrets.token_urlsafe(24)
        self.load(access.user_definitions(users, self.vhost, self.passwords))

    def load(self, definitions: dict[str, list[dict[str, Any]]]) -> None:
        for user in definitions.get("users", []):
            user["name"] += f".{self._suffix}"
        for right in definitions.get("permissions", []) + definitions.get("topic_permissions", []):
            right["user"] += f".{self._suffix}"
        self._broker.load(definitions)

    def forget(self) -> None:
        for name in self.passwords:
            user = quote(f"{name}.{self._suffix}")
            httpx.delete(
                f"{self._broker.management_url}/api/users/{user}", timeout=30, trust_env=False
            ).raise_for_status()

    def url(self, user: BrokerUser) -> str:
        login = f"{quote(self.name(user))}:{self.passwords[user.name]}"
        return f"amqp://{login}@{self._owner.hostname}:{self._owner.port}/{self.vhost}"


def tries(url: str, act: Callable[[Any], object]) -> bool:
    """Run an action on a channel of this URL's user; return whether RabbitMQ allowed it."""
    connection = BrokerConnection(pika.URLParameters(url))
    try:
        channel = connection.channel()
        act(channel)
    except pika.exceptions.ChannelClosedByBroker as error:
        assert error.reply_code == 403, error  # noqa: PT017 - any other refusal is not the gate's
        return False
    finally:
        connection.close()
    return True


def writes(exchange: str, key: str) -> Callable[[Any], object]:
    return lambda channel: channel.basic_publish(exchange, key, b"x", PERSISTENT, mandatory=True)
