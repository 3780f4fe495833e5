"""A shop's broker user gets a release's new event types without its password."""

import json
from dataclasses import replace
from urllib.parse import quote

import httpx
import pika.exceptions
import pytest

from holdfast.cli import app as cli
from holdfast.deploy.broker_admin import BrokerAdmin
from infra.rabbitmq.declaring import apply
from tests.workflow_support.broker_gate import Gate, tries, writes
from tests.workflow_support.released_rights import current_types, released_types, user_with

OLD_TYPES = released_types("0.9.0")


@pytest.fixture
def gate(test_servers, broker_url):
    apply(broker_url, 1)
    made = Gate(test_servers.rabbitmq, broker_url)
    yield made
    made.forget()


@pytest.fixture
def admin(test_servers, gate):
    return BrokerAdmin(test_servers.rabbitmq.management_url, gate.vhost)


def refused(gate, user):
    """Return which of the new types, an old one and another scope's the broker refuses from a user."""
    tried = current_types() - OLD_TYPES | {"order.paid", "seller.verification_changed"}
    return {name for name in tried if not tries(gate.url(user), writes("holdfast.inbound", name))}


def test_user_with_renewed_permissions_publishes_new_event_types_with_old_password(gate, admin):
    gate.admit(user := user_with("acme", OLD_TYPES))
    assert refused(gate, user) > {"seller.verification_changed"}
    assert admin.read().outdated_senders == (gate.name(user),)
    admin.renew_senders()
    assert refused(gate, user) == {"seller.verification_changed"}
    assert admin.read().outdated_senders == ()
    assert admin.find_sender_warnings() == []


def test_importing_printed_permissions_keeps_the_users_password(gate, capsys):
    gate.admit(user := user_with("acme", OLD_TYPES))
    command = f"shop broker-user acme --scope orders --scope sellers --vhost {gate.vhost}"
    assert cli.main(command.split()) == 0
    definitions = json.loads(capsys.readouterr().out)
    for row in definitions["permissions"] + definitions["topic_permissions"]:
        # Without the suffix of the test's schema, if it has one.
        row["user"] = user.name
    gate.load(definitions)
    assert refused(gate, user) == {"seller.verification_changed"}


def test_renewal_does_not_restore_revoked_permissions(gate, admin, test_servers):
    def request(method, path, user, body=None):
        url = f"{test_servers.rabbitmq.management_url}/api/{path}/{quote(gate.name(user))}"
        httpx.request(method, url, json=body, timeout=30, trust_env=False).raise_for_status()

    cleared, locked, other = (user_with(shop, OLD_TYPES) for shop in ("cleared", "locked", "other"))
    muted = replace(user_with("muted", OLD_TYPES), write="^$")
    narrowed = user_with("narrowed", OLD_TYPES - {"order.paid"})
    gate.admit(cleared, locked, other, muted, narrowed)
    request("DELETE", f"permissions/{gate.vhost}", cleared)
    request("PUT", "users", locked, {"password_hash": "", "tags": ""})
    admin.renew_senders()
    for user in (cleared, locked):
        with pytest.raises(pika.exceptions.AMQPConnectionError):
            refused(gate, user)
    assert ["order.paid" in refused(gate, user) for user in (muted, narrowed, other)] == [True, True, False]
    warned = sorted(warning.split()[0] for warning in admin.find_sender_warnings())
    assert warned == [gate.name(muted), gate.name(narrowed)]
