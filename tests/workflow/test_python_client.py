"""The `Client` of `holdfast-client` 0.2.0 against a running system: its programs must run unchanged."""

import base64
import json
import random
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from urllib.parse import urlsplit

import pytest

from holdfast_client import (
    BadSignature,
    NoAnswer,
    Refused,
    Rejected,
    SigningKey,
    SqliteStore,
    Unavailable,
    generate_key,
)
from infra.rabbitmq.access import shop_user
from tests.chaos.cables import Cable
from tests.workflow.python_shop import ACCOUNT, Shop, until
from tests.workflow_support.broker_gate import Gate
from tests.workflow_support.canaries import plant
from tests.workflow_support.harness import database_engine
from workers.payout.links.store import find_live_link

# The README of 0.2.0. Never update these.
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


def test_seller_is_paid_using_only_a_shops_broker_permissions(system, shop, test_servers):
    gate = Gate(test_servers.rabbitmq, system.broker_url)
    user = shop_user(shop.id, {"orders", "sellers"})
    gate.admit(user)
    client = shop.client(gate.url(user))
    seller = {"seller_id": "s-1", "destination_id": "d-1"}
    password = {"password": "correct horse"}
    enrolled = client.request("seller.enrolled", seller, secrets=password | {"destination": ACCOUNT})
    assert enrolled.type == "seller.accepted"
    assert client.request("order.paid", shop.order()).type == "order.held"
    until(client, "hold.released")
    wanted = seller | {"amount": 1000, "currency": "EUR"}
    with pytest.raises(Rejected) as rejection:
        client.request(
            "withdrawal.requested", wanted | {"withdrawal_id": "w-1"}, secrets={"password": "x" * 8}
        )
    assert rejection.value.reason == "wrong_password"
    client.request("withdrawal.requested", wanted | {"withdrawal_id": "w-2"}, secrets=password)
    assert until(client, "payout.settled")[-1].data["amount"] == 1000
    with pytest.raises(Refused, match="ACCESS_REFUSED"):
        client.publish("bank.credited", {})
    gate.forget()


def test_repeated_event_is_answered_again_but_handled_once(shop):
    client = shop.client()
    order = shop.order()
    first = client.request("order.paid", order, event_id="e-1")
    assert client.request("order.paid", order, event_id="e-1") == first
    assert [event.id for event in until(client, "hold.released")].count(first.id) == 1
    assert first not in list(shop.client().events(idle_seconds=0))
    assert client.request("order.paid", order).data["holds"] == first.data["holds"]


def test_reused_id_with_other_content_does_not_get_the_stored_answer(shop):
    client = shop.client()
    client.request("order.paid", shop.order(), event_id="e-1")
    with pytest.raises(Rejected, match="conflicting_duplicate"):
        client.request("order.paid", shop.order(amount=2000), event_id="e-1")


def test_reused_id_is_rejected_while_the_original_answer_is_in_flight(shop):
    client = shop.client()
    first = shop.order()
    client.request("order.paid", first, event_id="e-1")
    same = first | {"paid_at": first["paid_at"].isoformat().replace("+00:00", "Z")}
    assert client.request("order.paid", same, event_id="e-1").type == "order.held"
    client.publish("order.paid", first, event_id="e-1")
    other = shop.client()
    with pytest.raises(Rejected, match="conflicting_duplicate"):
        other.wait(other.publish("order.paid", shop.order("o-2"), event_id="e-1"))


def test_client_works_with_a_custom_store_that_has_no_add_request_method(shop):
    class Minimal(SqliteStore):
        add_request = None

    with closing(Minimal(":memory:")) as store:
        assert shop.client(store=store).request("order.paid", shop.order()).type == "order.held"


def test_wait_returns_an_answer_that_another_client_received_and_left_unhandled(shop):
    sender = shop.client()
    other = shop.client()
    event_id = sender.publish("order.paid", shop.order())
    held = until(other, "order.held")[-1]
    assert sender.wait(event_id) == held
    assert next(shop.client().events()) == held


def test_message_stays_in_the_queue_if_the_store_fails(shop):
    class FullStore(SqliteStore):
        def add(self, _events):
            raise RuntimeError("full")

    with closing(FullStore(":memory:")) as store:
        failing = shop.client(store=store)
        event_id = failing.publish("order.paid", shop.order())
        with pytest.raises(RuntimeError, match="full"):
            failing.wait(event_id)
    assert shop.client().wait(event_id).type == "order.held"


def test_event_failing_signature_verification_is_delivered_once_the_keys_file_is_fixed(shop):
    right = shop.holdfast_keys.read_text()
    stale = json.loads(right)
    for jwk in (jwk for jwk in stale["keys"] if jwk["use"] == "sig"):
        public = base64.b64decode(generate_key(shop.folder / "another.key"))
        jwk["x"] = base64.urlsafe_b64encode(public).decode().rstrip("=")
    shop.holdfast_keys.write_text(json.dumps(stale))
    client = shop.client()
    event_id = client.publish("order.paid", shop.order())
    with pytest.raises(BadSignature, match=r"holdfast-keys\.json"):
        client.wait(event_id)
    shop.holdfast_keys.write_text(right)
    assert client.wait(event_id).type == "order.held"


def test_order_signed_with_an_hmac_secret_is_held(shop):
    secret = "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()
    (shop.folder / "hmac").write_text(secret)
    shop.add_key("--hmac-file", str(shop.folder / "hmac"))
    assert shop.client(key=SigningKey(secret)).request("order.paid", shop.order()).type == "order.held"


def test_client_reconnects_after_cuts_and_an_outage(system, shop, cable):
    client = shop.client(cable.url(system.broker_url))
    client.request("order.paid", shop.order("o-1"))
    cable.cut()
    assert client.request("order.paid", shop.order("o-2")).data["order_id"] == "o-2"
    cable.unplug()
    threading.Timer(0.5, cable.plug).start()
    assert client.wait(client.publish("order.paid", shop.order("o-3"))).data["order_id"] == "o-3"


@pytest.mark.release
def test_timeout_and_outage_raise_distinct_errors_with_the_event_id(system, shop, cable):
    client = shop.client(cable.url(system.broker_url), timeout_seconds=0.2)
    with pytest.raises(NoAnswer) as silence:
        client.wait("never-sent")
    assert silence.value.event_id == "never-sent"
    cable.unplug()
    with pytest.raises(Unavailable) as outage:
        client.publish("order.paid", shop.order(), event_id="e-1")
    assert outage.value.event_id == "e-1"


def test_wrong_login_or_shop_is_refused_without_showing_the_password(system, shop):
    broker = urlsplit(system.broker_url)
    wrong_login = broker._replace(netloc=f"nobody:not-shown@{broker.hostname}:{broker.port}").geturl()
    for client in shop.client(wrong_login), shop.client(shop="unregistered"):
        with pytest.raises(Refused, match=r"nobody|events\.unregistered") as refusal:
            client.request("order.paid", shop.order())
        assert "not-shown" not in str(refusal.value)


def test_threads_share_a_client_that_another_thread_created(shop):
    client = shop.client()
    ids = [f"o-{number}" for number in range(16)]
    with ThreadPoolExecutor(8) as threads:
        answers = threads.map(lambda order_id: client.request("order.paid", shop.order(order_id)), ids)
        assert [answer.data["order_id"] for answer in answers] == ids


_FORKING_SERVER = """
import os, threading, traceback

def pay(name):
    answer = holdfast.request("order.paid", order | {"order_id": name, "bank_reference": f"ACME {name}"})
    assert answer.data["order_id"] == name

def read_events():
    for event in holdfast.events():
        pass

threading.Thread(target=read_events, daemon=True).start()
children = []
for number in range(4):
    if (child := os.fork()) == 0:
        try:
            pay(f"child-{number}")
            holdfast.close()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    children.append(child)
    pay(f"parent-{number}")
assert [os.waitpid(child, 0)[1] for child in children] == [0] * 4
pay("last")
"""


@pytest.mark.release
def test_forked_workers_use_a_client_that_their_parent_is_using(shop):
    shop.run_program(_FIRST_ORDER + _FORKING_SERVER)


def test_program_for_version_0_2_runs_unchanged(shop):
    printed = shop.run_program(_FIRST_ORDER + _WITHDRAWAL)
    assert printed.split()[-1] in {"withdrawal.accepted", "withdrawal.pending"}


def test_client_normalizes_numeric_ids_lower_case_currencies_and_null_fields_before_sending(shop):
    client = shop.client()
    order = shop.order(1001)
    held = client.request("order.paid", order | {"currency": "eur", "provider": None}, event_id="e-1")
    assert client.request("order.paid", order | {"order_id": "1001"}, event_id="e-1") == held
    hidden = {"password": "correct horse", "destination": ACCOUNT}
    enrolled = client.request("seller.enrolled", {"seller_id": 7, "destination_id": 1}, secrets=hidden)
    assert enrolled.data["seller_id"] == "7"


@pytest.mark.release
def test_old_reference_prefix_is_refused_for_new_orders_but_kept_for_resends(system, shop):
    prefix = f"N{shop.id[1:]}"
    old = shop.client(reference_prefix=shop.id)
    new = shop.client(reference_prefix=prefix)
    first, second = (shop.order(name) | {"bank_reference": None} for name in ("o-1", "o-2"))
    held = old.request("order.paid", first, event_id="e-1")
    system.holdfast("shop", "update", shop.id, "--reference-prefix", prefix)
    system.holdfast("shop", "collection", "end", shop.id, "--reference-prefix", shop.id)
    assert new.request("order.paid", first, event_id="e-1") == held
    with pytest.raises(Rejected, match="lacks the shop's prefix"):
        old.request("order.paid", second)
    assert new.request("order.paid", second).type == "order.held"


def test_seller_link_opens_the_page_and_its_token_is_never_stored(system, shop):
    client = shop.client()
    places = {"page_url": "https://pay.example.com/", "return_url": "https://a.example"}
    with pytest.raises(Rejected, match="page_disabled"):
        client.create_seller_link("s-1", **places)
    public_key = generate_key(shop.folder / "page.key")
    system.holdfast("shop", "page", "enable", shop.id, "--name", "Acme", "--ed25519", public_key)
    link = client.create_seller_link("s-1", locale="zh", **places)
    token = plant(link.url.removeprefix("https://pay.example.com/#"))
    with (
        database_engine(system.environment["HOLDFAST_DATABASE_URL"]) as engine,
        engine.connect() as connection,
    ):
        live = find_live_link(connection, token)
    assert (live.shop_name, live.seller_id, live.locale, live.expires_at) == (
        "Acme",
        "s-1",
        "zh",
        link.expires_at,
    )
    assert token not in repr(link)
    assert not any(token.encode() in path.read_bytes() for path in shop.folder.glob("events.sqlite3*"))
