"""
Whether the broker's users have the rights that this version gives them.

RabbitMQ deletes an exchange's topic permissions together with the exchange. Declared again, the exchange is
open to every routing key: a bank's user may then publish `order.paid`.

A shop's or bank's user lists its event types, so it must be renewed for each release that adds one.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, combinations
from typing import Any

from infra.rabbitmq.access import (
    BrokerUser,
    bank_user,
    installation_users,
    limited_to,
    monitor_user,
    shop_user,
)
from infra.rabbitmq.topology import Drift, Finding
from ledger.ids import ShopId

_OUTSIDER = re.compile(r"(shop|bank)\.([a-z0-9-]{1,64})(\.\w+)?")
_SCOPES: Sequence[Sequence[str]] = [
    scopes for count in (1, 2, 3) for scopes in combinations(("orders", "sellers", "compliance"), count)
]
# The inbound event types in the order of their addition, by which earlier users' rights are recognized.
TYPES_ADDED_IN: Mapping[str, str] = {
    "0.1.0": "order.paid dispute.opened dispute.resolved refund.requested seller.enrolled"
    " seller.password_changed withdrawal.requested bank.credited bank.debited",
    "0.2.0": "balance.requested events.requested order.status_requested statement.requested"
    " withdrawal.status_requested bank.statement_closed",
    "0.3.0": "order.cancelled order.delivered seller.destination_removed provider.settled",
    "0.3.3": "seller.link_requested seller.schedule_cancelled seller.schedule_set"
    " seller.verification_changed",
    "0.4.1": "credit.requested loss.assigned loss.withdrawn seller.reset_requested",
    "0.9.0": "seller.passkey_set",
    "schema 0147": "order.postponed",
    "schema 0148": "notice.reported",
}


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
    outdated = {user.name for user in renewed_senders(rights)}
    for row in rights.permissions:
        name = str(row["user"])
        # The name may end in the installation's schema.
        known = wanted.get(name.partition(".")[0]) or _outsider(name)
        if known and not _has_any(rights, row, known):
            yield Finding(Drift.DIFFERENT_RIGHTS, name, _describe(name, is_outdated=name in outdated))


def renewed_senders(rights: Rights) -> Iterator[BrokerUser]:
    """
    Yield this version's definition of each shop's or bank's user that has an earlier release's rights.

    It has the same scopes. Rights that no release gave are left out: an administrator may have withdrawn
    some, and a renewal must not return them.
    """
    releases = list(accumulate(types.split() for types in TYPES_ADDED_IN.values()))
    for row in rights.permissions:
        name = str(row["user"])
        current = _outsider(name)
        if not current or _has_any(rights, row, current):
            continue
        # Fewest scopes first, because a scope that a release lacked adds nothing to that release's rights.
        for user in current:
            in_releases = [limited_to(user, types) for types in releases]
            if _has_any(rights, row, [earlier for earlier in in_releases if earlier]):
                yield replace(user, name=name)
                break


def is_sender(name: str) -> bool:
    """Return whether a user's name is that of a shop or a bank."""
    return _OUTSIDER.fullmatch(name) is not None


def _describe(name: str, *, is_outdated: bool) -> str:
    match = _OUTSIDER.fullmatch(name)
    if match is None:
        return (
            "its permissions differ from this version's: run `holdfast init`, or import the output of"
            " `holdfast topology definitions --passwords-file FILE`"
        )
    if match[1] == "shop":
        by_hand = (
            f"import the output of `holdfast shop broker-user {match[2]} --scope orders` with all its scopes"
        )
    else:
        by_hand = f"import the output of `holdfast bank broker-user {match[2]}`"
    if is_outdated:
        return f"the broker refuses its new event types: run `holdfast init`, or {by_hand}"
    return f"its permissions are those of no release: {by_hand}, or delete the user if it is not to publish"


def _outsider(name: str) -> tuple[BrokerUser, ...]:
    """Return the valid definitions of a shop's or bank's user; a shop's has any of the scopes."""
    match = _OUTSIDER.fullmatch(name)
    if match is None:
        return ()
    if match[1] == "bank":
        return (bank_user(match[2]),)
    return tuple(shop_user(ShopId(match[2]), scopes) for scopes in _SCOPES)


def _has_any(rights: Rights, row: dict[str, Any], users: Sequence[BrokerUser]) -> bool:
    keys = {
        str(topic["exchange"]): str(topic["write"])
        for topic in rights.topic_permissions
        if topic["user"] == row["user"]
    }
    return (row["configure"], row["write"], row["read"], keys) in [
        (user.configure, user.write, user.read, dict(user.routing_keys)) for user in users
    ]
