"""
Broker access control: one RabbitMQ user per process and per external party, with its permissions.

The output is a definitions file that RabbitMQ imports. A worker reads its own queues and writes what its
commands and answers need. A shop writes its event types to `holdfast.inbound` and reads its own queue. The
operators' user may do everything. The user of `approvals` declares shops' queues and replays messages. Only
these two declare objects, and only the operators' user writes to the default exchange, which reaches every
queue. These permissions are the first check: every message that moves money still needs a signature.
"""

import base64
import hashlib
import re
import secrets
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from infra.rabbitmq import delay_lanes
from infra.rabbitmq.exchange_names import (
    DEAD_LETTER_EXCHANGE,
    DELIVER_EXCHANGE,
    EVENTS_EXCHANGE,
    INBOUND_EXCHANGE,
    MARKS_EXCHANGE,
    ROUTING_EXCHANGE,
    UNROUTED_EXCHANGE,
)
from infra.rabbitmq.messages import dead_letter_queue
from infra.rabbitmq.topology import (
    ESCROW_DISPUTE,
    ESCROW_HOLD,
    ESCROW_RELEASE,
    FENCE_KEY,
    KEPT_FOR_A_DAY,
    KEPT_PREFIX,
    MARKS_STREAM,
    PAYMENT_BANK,
    PAYMENT_INTAKE,
    PAYMENT_MATCH,
    PAYOUT_BANK,
    PAYOUT_PASSWORD,
    PAYOUT_SELLER,
    PAYOUT_WITHDRAWAL,
    QUERY_QUESTION,
    RECORDED_QUEUES,
    WORK_QUEUES,
    KeptInbound,
    shop_queue,
    topology,
)
from infra.settings import PUBLIC_SCHEMA
from ledger.ids import ShopId
from schemas.event_data import SHOP_SCOPES
from schemas.inbound import INBOUND

NOTHING = "^$"
EVERYTHING = ".*"
OPERATOR = "holdfast-operator"
MONITOR = "holdfast-monitor"
APPROVALS = "holdfast-approvals"
API = "holdfast-api"
KEEPER = "relay"
_SHOP_QUEUES = r"events\.[a-z0-9-]+"

# Per worker: the queues that it consumes, and the other queues that it sends commands to.
WORKER_QUEUES: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "payment": ((PAYMENT_INTAKE,), (ESCROW_HOLD, ESCROW_RELEASE, PAYMENT_MATCH, PAYOUT_BANK)),
    "bank-events": ((PAYMENT_BANK, PAYMENT_MATCH), (ESCROW_RELEASE, PAYOUT_BANK)),
    "escrow": ((ESCROW_HOLD, ESCROW_RELEASE, ESCROW_DISPUTE), (PAYOUT_BANK,)),
    "payout": (
        (PAYOUT_WITHDRAWAL, PAYOUT_SELLER, PAYOUT_PASSWORD, PAYOUT_BANK),
        (ESCROW_RELEASE, PAYMENT_MATCH),
    ),
    "query": ((QUERY_QUESTION,), ()),
    # The relay publishes leftover messages to their targets and re-publishes stray ones.
    "relay": (RECORDED_QUEUES, tuple(WORK_QUEUES)),
}
# Which streams a worker reads, and the exchanges by which it writes to them.
WORKER_STREAMS: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "relay": ((MARKS_STREAM,), (MARKS_EXCHANGE,)),
}


@dataclass(frozen=True, slots=True)
class BrokerUser:
    """One user: its configure, write and read permissions, and its routing keys per exchange."""

    name: str
    write: str
    read: str
    configure: str = NOTHING
    routing_keys: Mapping[str, str] = field(default_factory=dict)
    # The user's management API tags, if any.
    tags: str = ""

    def of_installation(self, schema: str) -> BrokerUser:
        """Return this user as named for an installation: outside `public`, the schema's name is appended.

        Users belong to the whole broker, so installations that share one need different names.
        """
        return self if schema == PUBLIC_SCHEMA else replace(self, name=f"{self.name}.{schema}")


def worker_user(worker: str) -> BrokerUser:
    """Return the user of one of the Procfile's processes."""
    consumed_queues, other_queues = WORKER_QUEUES[worker]
    streams, stream_exchanges = WORKER_STREAMS.get(worker, ((), ()))
    # Delayed messages carry the digits of their delay before the queue's name.
    key = rf"^([0-2]\.)*{_one_of([*consumed_queues, *other_queues])}$"
    rungs = [delay_lanes.rung_exchange(rung) for rung in range(delay_lanes.RUNGS)]
    writable = [
        DELIVER_EXCHANGE,
        DEAD_LETTER_EXCHANGE,
        EVENTS_EXCHANGE,
        UNROUTED_EXCHANGE,
        *stream_exchanges,
    ]
    read = _one_of([*consumed_queues, *streams])
    inbound_again: dict[str, str] = {}
    if worker == KEEPER:
        # Only the relay reads the inbound stream; it re-publishes by an exchange that bypasses the stream.
        # RabbitMQ 4.3 reports a queue's depth only to users with a permission on it; write is enough.
        writable += [ROUTING_EXCHANGE, *WORK_QUEUES]
        read = rf"({read}|{re.escape(KEPT_PREFIX)}.+)"
        inbound_again = {ROUTING_EXCHANGE: f"^{_one_of([*INBOUND, FENCE_KEY])}$"}
    return BrokerUser(
        name=f"holdfast-{worker}",
        write=rf"^(holdfast\.delay\..+|{_one_of(writable)})$",
        read=f"^{read}$",
        routing_keys={
            **dict.fromkeys((DELIVER_EXCHANGE, *rungs), key),
            DEAD_LETTER_EXCHANGE: f"^{_one_of([dead_letter_queue(queue) for queue in consumed_queues])}$",
            **inbound_again,
        },
    )


def operator_user() -> BrokerUser:
    """Return the user of the `holdfast` command, which declares objects and replays messages."""
    return BrokerUser(OPERATOR, write=EVERYTHING, read=EVERYTHING, configure=EVERYTHING)


def monitor_user() -> BrokerUser:
    """
    Return the user with which operators run `doctor` and `topology verify`; it can only inspect the broker.

    RabbitMQ 4.3 reports a queue's depth only to users with a permission on it. Write is harmless: publishing
    needs it on an exchange, and binding also needs the right to read one.
    """
    queues = _one_of([*WORK_QUEUES, *map(dead_letter_queue, WORK_QUEUES)])
    return BrokerUser(MONITOR, write=f"^({queues}|{_SHOP_QUEUES})$", read=NOTHING, tags="monitoring")


def approvals_user() -> BrokerUser:
    """
    Return the user of the `approvals` process, which declares shops' queues and replays messages.

    It writes where `quarantine replay` and `events replay` publish, and consumes from no queue. Binding a
    queue takes the rights to write to it and to read the exchange.
    """
    replayed_to = _one_of([INBOUND_EXCHANGE, DELIVER_EXCHANGE, EVENTS_EXCHANGE])
    return BrokerUser(
        APPROVALS,
        write=f"^({replayed_to}|{_SHOP_QUEUES})$",
        read=f"^{_one_of([EVENTS_EXCHANGE])}$",
        configure=f"^{_SHOP_QUEUES}$",
    )


def api_user() -> BrokerUser:
    """Return the user of the `api` process: writes the event types of shops, reads nothing."""
    return BrokerUser(
        API,
        write=f"^{_one_of([INBOUND_EXCHANGE])}$",
        read=NOTHING,
        routing_keys={INBOUND_EXCHANGE: _types_of([*SHOP_SCOPES, "compliance"])},
    )


def sellers_user() -> BrokerUser:
    """Return the user of the `sellers` process: writes the event types that its key signs, reads nothing."""
    types = [name for name, model in INBOUND.items() if model.AGENT]
    return BrokerUser(
        "holdfast-sellers",
        write=f"^{_one_of([INBOUND_EXCHANGE])}$",
        read=NOTHING,
        routing_keys={INBOUND_EXCHANGE: f"^{_one_of(types)}$"},
    )


def webhooks_user() -> BrokerUser:
    """Return the user of the `webhooks` process, which consumes shops' queues and publishes nothing."""
    return BrokerUser("holdfast-webhooks", write=NOTHING, read=f"^{_SHOP_QUEUES}$")


def shop_user(shop_id: ShopId, scopes: Collection[str]) -> BrokerUser:
    """
    Return a shop's user: writes the events of its scopes, reads its own queue.

    Raises:
        ValueError: not a shop id, or no scope.
    """
    queue, _ = shop_queue(shop_id)
    return BrokerUser(
        name=f"shop.{shop_id}",
        write=f"^{_one_of([INBOUND_EXCHANGE])}$",
        read=f"^{_one_of([queue.name])}$",
        routing_keys={INBOUND_EXCHANGE: _types_of(scopes)},
    )


def bank_user(bank_id: str) -> BrokerUser:
    """Return the user of a bank's connector: writes statements, reads nothing."""
    return BrokerUser(
        name=f"bank.{bank_id}",
        write=f"^{_one_of([INBOUND_EXCHANGE])}$",
        read=NOTHING,
        routing_keys={INBOUND_EXCHANGE: _types_of([None])},
    )


def installation_users(schema: str = PUBLIC_SCHEMA) -> tuple[BrokerUser, ...]:
    """Return the users that every installation has."""
    others = (operator_user(), approvals_user(), api_user(), sellers_user(), webhooks_user())
    return tuple(user.of_installation(schema) for user in (*others, *map(worker_user, WORKER_QUEUES)))


def user_definitions(
    users: Collection[BrokerUser], vhost: str, passwords: Mapping[str, str]
) -> dict[str, list[dict[str, Any]]]:
    """
    Describe users as RabbitMQ imports them; one without a password can't log in until it is given one.

    Args:
        users: whom to describe.
        vhost: the virtual host that the permissions apply to.
        passwords: by user name; only salted hashes of them get into the result.
    """
    return {
        "users": [
            {
                "name": user.name,
                "password_hash": _password_hash(passwords[user.name]) if user.name in passwords else "",
                "hashing_algorithm": "rabbit_password_hashing_sha256",
                "tags": user.tags,
            }
            for user in users
        ],
        "permissions": [
            {
                "user": user.name,
                "vhost": vhost,
                "configure": user.configure,
                "write": user.write,
                "read": user.read,
            }
            for user in users
        ],
        "topic_permissions": [
            {"user": user.name, "vhost": vhost, "exchange": exchange, "write": key, "read": NOTHING}
            for user in users
            for exchange, key in user.routing_keys.items()
        ],
    }


def permission_definitions(
    users: Collection[BrokerUser], vhost: str, passwords: Mapping[str, str]
) -> dict[str, list[dict[str, Any]]]:
    """Like `user_definitions`, but a user without a password must exist, and keeps the one that it has."""
    definitions = user_definitions(users, vhost, passwords)
    return definitions | {"users": [user for user in definitions["users"] if user["name"] in passwords]}


def installation_definitions(
    day_seconds: int,
    vhost: str,
    passwords: Mapping[str, str],
    kept: KeptInbound | None = KEPT_FOR_A_DAY,
    schema: str = PUBLIC_SCHEMA,
    *,
    streams: bool = True,
) -> dict[str, list[dict[str, Any]]]:
    """Describe a whole installation before its first shop: vhost, users, exchanges, queues and bindings."""
    wanted = topology(day_seconds, kept, streams=streams)
    return {
        "vhosts": [{"name": vhost}],
        **user_definitions(installation_users(schema), vhost, passwords),
        "exchanges": [
            {
                "name": exchange.name,
                "vhost": vhost,
                "type": exchange.type,
                "durable": True,
                "auto_delete": False,
                "internal": False,
                "arguments": dict(exchange.arguments),
            }
            for exchange in wanted.exchanges
        ],
        "queues": [
            {
                "name": queue.name,
                "vhost": vhost,
                "durable": True,
                "auto_delete": False,
                "arguments": dict(queue.arguments),
            }
            for queue in wanted.queues
        ],
        "bindings": [
            {
                "source": binding.source,
                "vhost": vhost,
                "destination": binding.destination,
                "destination_type": "exchange" if binding.to_exchange else "queue",
                "routing_key": binding.routing_key,
                "arguments": {},
            }
            for binding in wanted.bindings
        ],
    }


def limited_to(sender: BrokerUser, types: Collection[str]) -> BrokerUser | None:
    """Return a shop's or bank's user with only those of its event types that are in `types`, if any is."""
    allowed_types = [name for name in types if re.match(sender.routing_keys[INBOUND_EXCHANGE], name)]
    return (
        replace(sender, routing_keys={INBOUND_EXCHANGE: f"^{_one_of(allowed_types)}$"})
        if allowed_types
        else None
    )


def _types_of(scopes: Collection[str | None]) -> str:
    types = [
        name
        for name, model in INBOUND.items()
        if model.SCOPE in scopes or not set(model.shop_scopes()).isdisjoint(scopes)
    ]
    if not types:
        raise ValueError(f"no event has one of the scopes {sorted(map(str, scopes))}")
    return f"^{_one_of(types)}$"


def _one_of(names: Collection[str]) -> str:
    return f"({'|'.join(map(re.escape, sorted(set(names))))})"


def _password_hash(password: str) -> str:
    """Hash a password in RabbitMQ's format: four bytes of salt, then the SHA-256 of salt and password."""
    salt = secrets.token_bytes(4)
    return base64.b64encode(salt + hashlib.sha256(salt + password.encode()).digest()).decode()
