"""The client's `Publisher` and `Consumer` against a running system and its HTTP API."""

import asyncio
import uuid
from contextlib import ExitStack

import pytest

from holdfast_client import InvalidData, Refused, Rejected, SigningKey, generate_key
from tests.workflow.python_shop import ACCOUNT, Shop, python_blocks
from tests.workflow_support.canaries import plant
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import database_engine
from tests.workflow_support.http_api import running_api
from tests.workflow_support.system import CHECKOUT, sql
from workers.payout.identity.links.store import find_live_link

README = CHECKOUT / "clients" / "python" / "README.md"
_FORKING_SERVER = """
import asyncio, os, traceback

def pay(name):
    holdfast.publish("order.paid", order | {"order_id": f"{name}-1"})
    asyncio.run(holdfast.publish_async("order.paid", order | {"order_id": f"{name}-2"}))
    assert holdfast.request("order.paid", order | {"order_id": name}).data["order_id"] == name

pay("before")
if (child := os.fork()) == 0:
    try:
        pay("child")
        holdfast.close()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)
pay("parent")
assert os.waitpid(child, 0)[1] == 0
pay("after")
"""


@pytest.fixture(scope="module")
def api(system, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture
def shop(system, tmp_path):
    with ExitStack() as leaving:
        yield Shop(system, tmp_path, leaving)


def test_consumer_also_receives_the_answers_that_request_already_returned(shop, api):
    publisher = shop.publisher(api_url=api.url)
    order_ids = [uuid.uuid4() for _ in range(3)]
    orders = [shop.order(order_id) | {"bank_reference": None} for order_id in order_ids]
    publisher.publish("order.paid", orders[0], event_id=uuid.uuid4())
    answers = [publisher.request("order.paid", order) for order in orders[1:]]
    answers.append(publisher.request("order.status_requested", {"order_id": order_ids[1]}))
    # Any other reference than the order's own would be a conflict.
    repeat = orders[1] | {"bank_reference": publisher.payment_reference(order_ids[1])}
    assert publisher.request("order.paid", repeat).data["holds"] == answers[0].data["holds"]

    def is_complete(events):
        released = {event.data["order_id"] for event in events if event.type == "hold.released"}
        return released == set(map(str, order_ids)) and all(answer in events for answer in answers)

    shop.consume_until(is_complete)


def test_request_returns_the_answer_or_raises_the_matching_error(shop, api):
    publisher = shop.publisher(api_url=api.url)
    order = shop.order()
    held = publisher.request("order.paid", order, event_id="e-1")
    assert publisher.request("order.paid", order, event_id="e-1") == held
    with pytest.raises(Rejected) as rejection:
        publisher.request("order.paid", shop.order(amount=2000), event_id="e-1")
    assert rejection.value.reason == "conflicting_duplicate"
    with pytest.raises(InvalidData, match="currency"):
        publisher.request("order.paid", shop.order("o-2") | {"currency": "EURO"})
    query = ("order.status_requested", {"order_id": "o-1"})
    assert publisher.request(*query, event_id="q-1") == publisher.request(*query, event_id="q-1")
    generate_key(shop.folder / "unregistered.key")
    with pytest.raises(Refused, match="401"):
        shop.publisher(api_url=api.url, key=shop.folder / "unregistered.key").request(*query)


@pytest.mark.parametrize(("scope", "reason"), [("orders", "bad_signature"), ("sellers", "wrong_scope")])
def test_revoked_or_wrongly_scoped_key_makes_requests_raise_and_quarantines_publishes(
    system, shop, api, scope, reason
):
    file = shop.folder / "old.key"
    order = shop.order()
    key = system.holdfast_json(
        "shop", "key", "add", shop.id, "--scope", scope, "--ed25519", generate_key(file)
    )
    if scope == "orders":
        system.holdfast("shop", "key", "revoke", shop.id, key["key_id"], "--why", "ended")
    old = shop.publisher(api_url=api.url, key=file)
    old.publish("order.paid", order, event_id="e-1")
    recorded = "SELECT reason FROM recorded_messages WHERE position(%s IN body) > 0"
    assert wait_until(lambda: sql(system, recorded, shop.id.encode())) == [(reason,)]
    with pytest.raises(Refused):
        old.request("order.paid", order, event_id="e-1")
    new = shop.publisher(api_url=api.url, key=SigningKey((shop.folder / f"{shop.id}.key").read_text()))
    assert new.request("order.paid", order, event_id="e-1").type == "order.held"


def test_async_methods_publish_encrypt_secrets_and_create_seller_links(system, shop, api):
    page_key = generate_key(shop.folder / "page.key")
    system.holdfast("shop", "page", "enable", shop.id, "--name", "Acme", "--ed25519", page_key)
    seller = {"seller_id": 7, "destination_id": 1}
    hidden = {"password": "x" * 8, "destination": ACCOUNT}

    async def main():
        async with shop.publisher(api_url=api.url, page_url="https://pay.example.com") as publisher:
            return await asyncio.gather(
                publisher.publish_async("order.paid", shop.order(), event_id="e-1"),
                publisher.request_async("seller.enrolled", seller, secrets=hidden),
                publisher.create_seller_link_async(7, return_url="https://a.example"),
            )

    event_id, enrolled, link = asyncio.run(main())
    assert enrolled.type == "seller.accepted"
    assert link.url.startswith("https://pay.example.com/#")
    shop.consume_until(lambda events: any(event.answer_to == event_id for event in events))


def test_seller_link_opens_the_page_and_its_token_is_never_stored(system, shop, api):
    publisher = shop.publisher(api_url=api.url, page_url="https://pay.example.com/")
    with pytest.raises(Rejected, match="page_disabled"):
        publisher.create_seller_link("s-1", return_url="https://a.example")
    public_key = generate_key(shop.folder / "page.key")
    system.holdfast("shop", "page", "enable", shop.id, "--name", "Acme", "--ed25519", public_key)
    link = publisher.create_seller_link("s-1", locale="zh", return_url="https://a.example")
    token = plant(link.url.removeprefix("https://pay.example.com/#"))
    with (
        database_engine(system.environment["HOLDFAST_DATABASE_URL"]) as engine,
        engine.connect() as connection,
    ):
        live = find_live_link(connection, token)
    assert (live.shop_name, live.seller_id, live.locale) == ("Acme", "s-1", "zh")
    assert live.expires_at == link.expires_at
    assert token not in repr(link)


def test_forked_worker_uses_a_publisher_that_its_parent_is_using(shop, api):
    shop.run_program(python_blocks(README)[0] + _FORKING_SERVER, api_url=api.url)


def test_python_examples_in_client_readme_and_scheduled_payouts_guide_run(system, shop, api):
    system.holdfast("shop", "update", shop.id, "--scheduled-payouts")
    page_key = generate_key(shop.folder / "page.key")
    system.holdfast("shop", "page", "enable", shop.id, "--name", "Acme", "--ed25519", page_key)
    schedule_example, _verification = python_blocks(CHECKOUT / "docs/shops/sellers.md")
    blocks = [*python_blocks(README), schedule_example]
    *_, withdrawal, balance, schedule = shop.run_program("".join(blocks), api_url=api.url).split()
    assert withdrawal in {"withdrawal.accepted", "withdrawal.pending"}
    assert (balance, schedule) == ("balance.reported", "seller.accepted")
