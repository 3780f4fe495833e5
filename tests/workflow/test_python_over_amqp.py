"""`holdfast-client` against a running system, without the HTTP API."""

import base64
import random
import secrets
import subprocess
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from io import BytesIO
from urllib.parse import urlsplit

import pytest

from holdfast_client import Refused, SigningKey, Unavailable
from infra.rabbitmq.access import shop_user
from tests.chaos.cables import Cable
from tests.workflow.python_shop import ACCOUNT, Shop
from tests.workflow_support.broker_gate import Gate
from tests.workflow_support.system import CHECKOUT

# Release 0.12.0, which has version 0.6.0 of the client.
_PREVIOUS_COMMIT = "e79a9680"
_FIRST_ORDER = """
from holdfast_client import Client

holdfast = Client.from_file("acme.holdfast.json")
order = {"order_id": "o-1", "buyer_id": "b-7", "amount": 1250, "currency": "EUR"}
order |= {"paid_at": "2026-11-23T08:00:00Z", "splits": [{"seller_id": "s-1", "amount": 1250}]}
print(holdfast.request("order.paid", order).data["release_at"])
"""
_WITHDRAWAL = """
account = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Seller One"}
seller = {"seller_id": "s-1", "destination_id": "d-1"}
holdfast.request("seller.enrolled", seller, secrets={"password": "correct horse", "destination": account})

for event in holdfast.events():  # days later; run one such loop for each shop
    if event.type == "hold.released":
        break

withdrawal = seller | {"withdrawal_id": "w-1", "amount": 1000, "currency": "EUR"}
print(holdfast.request("withdrawal.requested", withdrawal, secrets={"password": "correct horse"}).type)
"""


@pytest.fixture
def shop(system, tmp_path):
    with ExitStack() as leaving:
        yield Shop(system, tmp_path, leaving)


@pytest.fixture
def cable(system):
    broker = urlsplit(system.broker_url)
    with closing(Cable(lambda: [(broker.hostname, broker.port)], random.Random(1))) as cable:  # noqa: S311
        yield cable


def held_orders(events):
    return {event.data["order_id"] for event in events if event.type == "order.held"}


def test_seller_is_paid_using_only_a_shops_broker_permissions(system, shop, test_servers):
    gate = Gate(test_servers.rabbitmq, system.broker_url)
    user = shop_user(shop.id, {"orders", "sellers"})
    gate.admit(user)
    url = gate.url(user)
    publisher = shop.publisher(url)
    seller = {"seller_id": "s-1", "destination_id": "d-1"}
    password = {"password": "correct horse"}
    publisher.publish("seller.enrolled", seller, secrets=password | {"destination": ACCOUNT})
    shop.await_event("seller.accepted", url)
    publisher.publish("order.paid", shop.order())
    shop.await_event("hold.released", url)
    wanted = seller | {"amount": 1000, "currency": "EUR"}
    wrong_password = {"password": "x" * 8}
    publisher.publish("withdrawal.requested", wanted | {"withdrawal_id": "w-1"}, secrets=wrong_password)
    assert shop.await_event("withdrawal.rejected", url).data["reason"] == "wrong_password"
    publisher.publish("withdrawal.requested", wanted | {"withdrawal_id": "w-2"}, secrets=password)
    assert shop.await_event("payout.settled", url).data["amount"] == 1000
    with pytest.raises(Refused, match="ACCESS_REFUSED"):
        publisher.publish("bank.credited", {})
    gate.forget()


def test_order_signed_with_an_hmac_secret_is_held(shop):
    secret = "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()
    (shop.folder / "hmac").write_text(secret)
    shop.add_key("--hmac-file", str(shop.folder / "hmac"))
    event_id = shop.publisher(key=SigningKey(secret)).publish("order.paid", shop.order())
    assert shop.await_event("order.held").answer_to == event_id


def test_publisher_reconnects_after_a_cut_and_an_outage(system, shop, cable):
    publisher = shop.publisher(cable.url(system.broker_url))
    publisher.publish("order.paid", shop.order("o-1"))
    cable.cut()
    publisher.publish("order.paid", shop.order("o-2"))
    cable.unplug()
    threading.Timer(0.5, cable.plug).start()
    publisher.publish("order.paid", shop.order("o-3"))
    shop.consume_until(lambda events: held_orders(events) == {"o-1", "o-2", "o-3"})


@pytest.mark.release
def test_outage_raises_an_error_with_the_event_id(system, shop, cable):
    publisher = shop.publisher(cable.url(system.broker_url), timeout_seconds=0.2)
    cable.unplug()
    with pytest.raises(Unavailable) as outage:
        publisher.publish("order.paid", shop.order(), event_id="e-1")
    assert outage.value.event_id == "e-1"


def test_wrong_login_is_refused_without_showing_the_password(system, shop):
    broker = urlsplit(system.broker_url)
    wrong_login = broker._replace(netloc=f"nobody:not-shown@{broker.hostname}:{broker.port}").geturl()
    with pytest.raises(Refused, match="nobody") as refusal:
        shop.publisher(wrong_login).publish("order.paid", shop.order())
    assert "not-shown" not in str(refusal.value)


def test_threads_share_a_publisher_that_another_thread_created(shop):
    publisher = shop.publisher()
    order_ids = {f"o-{number}" for number in range(16)}
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda order_id: publisher.publish("order.paid", shop.order(order_id)), order_ids))
    shop.consume_until(lambda events: held_orders(events) == order_ids)


def test_numeric_ids_lower_case_currencies_and_null_fields_are_normalized(shop):
    publisher = shop.publisher()
    order = shop.order(1001)
    publisher.publish("order.paid", order | {"currency": "eur", "provider": None}, event_id="e-1")
    held = shop.await_event("order.held")
    publisher.publish("order.paid", order | {"order_id": "1001"}, event_id="e-2")
    assert shop.await_event("order.held").data["holds"] == held.data["holds"]
    hidden = {"password": "correct horse", "destination": ACCOUNT}
    publisher.publish("seller.enrolled", {"seller_id": 7, "destination_id": 1}, secrets=hidden)
    assert shop.await_event("seller.accepted").data["seller_id"] == "7"


@pytest.mark.release
def test_ended_reference_prefix_is_refused_for_a_new_order(system, shop):
    prefix = f"N{shop.id[1:]}"
    order = shop.order() | {"bank_reference": None}
    system.holdfast("shop", "update", shop.id, "--reference-prefix", prefix)
    system.holdfast("shop", "collection", "end", shop.id, "--reference-prefix", shop.id)
    shop.publisher().publish("order.paid", order)
    assert "lacks the shop's prefix" in shop.await_event("order.rejected").data["detail"]
    event_id = shop.publisher(reference_prefix=prefix).publish("order.paid", order)
    assert shop.await_event("order.held").answer_to == event_id


@pytest.mark.release
def test_client_of_version_0_6_is_paid_by_this_release(shop, tmp_path):
    archive = subprocess.check_output(
        ["git", "archive", _PREVIOUS_COMMIT, "clients/python/src"], cwd=CHECKOUT
    )
    with tarfile.open(fileobj=BytesIO(archive)) as files:
        files.extractall(tmp_path)  # noqa: S202 - our own commit
    printed = shop.run_program(_FIRST_ORDER + _WITHDRAWAL, {"PYTHONPATH": f"{tmp_path}/clients/python/src"})
    assert printed.split()[-1] in {"withdrawal.accepted", "withdrawal.pending"}
