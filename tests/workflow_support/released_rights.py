"""A shop's broker user as earlier releases defined it, copied from their output."""

import re
from dataclasses import replace

from infra.rabbitmq.access import shop_user
from schemas.inbound import INBOUND

_ORDERS = (
    "credit.requested dispute.opened dispute.resolved events.requested loss.assigned loss.withdrawn"
    " order.cancelled order.delivered order.paid order.status_requested refund.requested"
)
_SELLERS = (
    "balance.requested events.requested seller.destination_removed seller.enrolled seller.link_requested"
    " seller.password_changed seller.reset_requested seller.schedule_cancelled seller.schedule_set"
    " statement.requested withdrawal.requested withdrawal.status_requested"
)
_VERDICT = "seller.verification_changed"
TYPES = {
    "0.8.0": {"orders": _ORDERS, "sellers": _SELLERS, "compliance": _VERDICT},
    "0.9.0": {"orders": _ORDERS, "sellers": f"{_SELLERS} seller.passkey_set", "compliance": _VERDICT},
}


def released_types(release, scopes=("orders", "sellers")):
    return {name for scope in scopes for name in TYPES[release][scope].split()}


def current_types(scopes=("orders", "sellers")):
    return {name for name, model in INBOUND.items() if set(scopes) & set(model.shop_scopes())}


def user_with(shop, types):
    pattern = f"^({'|'.join(map(re.escape, sorted(types)))})$"
    return replace(shop_user(shop, {"orders"}), routing_keys={"holdfast.inbound": pattern})
