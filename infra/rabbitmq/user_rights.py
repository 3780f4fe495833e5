"""
Whether the broker's users have the rights that this version gives them.

RabbitMQ deletes an exchange's topic permissions together with the exchange. Declared again, the exchange is
open to every routing key: a bank's user may then publish `order.paid`.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any

from infra.rabbitmq.access import BrokerUser, bank_user, installation_users, monitor_user, shop_user
from infra.rabbitmq.topology import Drift, Finding
from ledger.ids import ShopId

_OUTSIDER = re.compile(r"(shop|bank)\.([a-z0-9-]{1,64})(\.\w+)?")
_SCOPES: Sequence[Sequence[str]] = [
    scopes for count in (1, 2, 3) for scopes in combinations(("orders", "sellers", "compliance"), count)
]


@dataclass(frozen=True, slots=True)
class Rights:
    """One vhost's users as the management API shows them; only an administrator may read them."""

    permissions: Sequence[dict[str, Any]]
    topic_permissions: Sequence[dict[str, Any]]


def findings_of_rights(rights: Rights) -> Iterator[Finding]:
    """
    Compare the rights of Holdfast's users, shops and banks with what they should be.

    A user that is not there is no finding: an installation may use one user for everybody.
    """
    wanted = {user.name: (user,) for user in (*installation_users(), monitor_user())}
    for row in rights.permissions:
        name = str(row["user"])
        # The name may end in the installation's schema.
        known = wanted.get(name.partition(".")[0]) or _outsider(name)
        if known and not any(_has(rights, row, user) for user in known):
            yield Finding(
                Drift.DIFFERENT_RIGHTS,
                name,
                "its permissions differ from this version's: import it again (`holdfast topology"
                " definitions`, `shop broker-user`, `bank broker-user`), or run `holdfast init`",
            )


def _outsider(name: str) -> tuple[BrokerUser, ...]:
    """Return the valid definitions of a shop's or bank's user; a shop's has any of the scopes."""
    match = _OUTSIDER.fullmatch(name)
    if match is None:
        return ()
    if match[1] == "bank":
        return (bank_user(match[2]),)
    return tuple(shop_user(ShopId(match[2]), scopes) for scopes in _SCOPES)


def _has(rights: Rights, row: dict[str, Any], user: BrokerUser) -> bool:
    keys = {
        str(topic["exchange"]): str(topic["write"])
        for topic in rights.topic_permissions
        if topic["user"] == row["user"]
    }
    return (row["configure"], row["write"], row["read"], keys) == (
        user.configure,
        user.write,
        user.read,
        dict(user.routing_keys),
    )
