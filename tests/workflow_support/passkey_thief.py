"""The requests of a client that has a shop's key and a seller's password, but not the seller's passkey."""

import json
from types import SimpleNamespace

from tests.workflow_support.http_api import an_http_shop
from tests.workflow_support.outsider import PASSWORD, Ed25519Key, fresh
from tests.workflow_support.passkeys import Device

REFUSED = "passkey_required"
_ACCOUNT = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Ada Seller"}


def a_shop_with_schedules(system, api, *terms):
    """Register a shop that offers every guarded change; return its HTTP client and its AMQP client."""
    http, shop = an_http_shop(system, api, "--scheduled-payouts", *terms, days=3)
    system.holdfast("shop", "page", "enable", shop.id, "--name=Market", f"--ed25519={Ed25519Key().public}")
    return http, shop


def guarded_changes(shop, seller, signed_by):
    """Yield the type, id and data of each change that needs the passkey. The seller's account is `d-1`."""
    password = {"password": PASSWORD}
    schedule = {"schedule_id": fresh("sch"), "destination_id": "d-1", "currency": "CNY", "interval": "daily"}
    for type_, fields, secret in (
        ("seller.enrolled", {"destination_id": fresh("thief")}, password | {"destination": _ACCOUNT}),
        ("seller.schedule_set", schedule, password),
        ("seller.destination_removed", {"destination_id": "d-1"}, password),
        ("seller.password_changed", {}, {"old_password": PASSWORD, "new_password": PASSWORD + "!"}),
        ("seller.passkey_set", {}, password | {"registers": Device()}),
    ):
        yield type_, *shop.seals({"seller_id": seller, **fields}, signed_by=signed_by, **secret)


def copier_of_last_signature(shop):
    """Return a device that answers every challenge with the signature of the shop's last message."""
    signature = json.loads(shop.published[-1].body)["data"]["passkey_signature"]
    return SimpleNamespace(sign=lambda _sealed: signature)
