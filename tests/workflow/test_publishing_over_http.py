"""A `Publisher` without a broker's URL, and the API's `Prefer: respond-async`, with the example's outbox."""

import json
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pika
import pytest
from sqlalchemy import create_engine

from examples.webshop import database, outbox
from holdfast_client import InvalidData, Publisher, Refused
from holdfast_client.keys import generate_api_key
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import BACKGROUND_HEADER
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.http_api import HttpShop, add_api_key, running_api, stalled
from tests.workflow_support.outsider import fresh
from tests.workflow_support.system import sql


@pytest.fixture(scope="module")
def api(system, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture(scope="module")
def shop(system):
    return system.a_shop()


@pytest.fixture(scope="module")
def shop_file(system, api, shop, tmp_path_factory):
    """As in production: the file has no key, and the API key is beside it."""
    folder = tmp_path_factory.mktemp("shop")
    public_key = generate_api_key(shop.id, folder / f"{shop.id}.api-key")
    system.holdfast("shop", "api-key", "add", shop.id, "--scope", "orders", "--ed25519", public_key)
    content = {"shop": shop.id, "api_url": api.url} | system.holdfast_json("keys", "public")
    (folder / "shop.json").write_text(json.dumps(content))
    return folder / "shop.json"


@pytest.fixture
def publisher(shop_file):
    with Publisher.from_file(shop_file) as publisher:
        yield publisher


@pytest.fixture
def engine(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path / 'shop.sqlite3'}")
    database.metadata.create_all(engine)
    yield engine
    engine.dispose()


def an_order(shop):
    order_id = fresh("o")
    return {
        "order_id": order_id,
        "buyer_id": "b-1",
        "amount": 1_000,
        "currency": "EUR",
        "paid_at": datetime.now(UTC).isoformat(),
        "bank_reference": shop.prefix + fresh("R"),
        "splits": [{"seller_id": "s-1", "amount": 1_000}],
    }


def count_holds(system, orders, state):
    query = "SELECT count(*) FROM holds WHERE order_id = ANY(%s) AND state = %s"
    return sql(system, query, [order["order_id"] for order in orders], state)[0][0]


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("backlog", [60, 1_000])
def test_dispute_behind_an_order_backlog_freezes_its_hold_without_waiting(
    system, shop, publisher, engine, backlog
):
    disputed = an_order(shop)
    publisher.request("order.paid", disputed)
    orders = [an_order(shop) for _ in range(backlog)]
    with engine.begin() as db:
        for order in orders:
            outbox.send_once(db, order["order_id"], "order.paid", order["order_id"], order)
        dispute = {"dispute_id": fresh("x"), "order_id": disputed["order_id"], "reason": "It came broken."}
        outbox.send_once(db, disputed["order_id"], "dispute.opened", dispute["dispute_id"], dispute)

    with stalled(system.processes["payment"]):
        while outbox.publish_due(engine, publisher):
            pass
        wait_until(lambda: count_holds(system, [disputed], "frozen"), "the dispute freezes the hold")
        assert count_holds(system, orders, "held") == 0
    wait_until(lambda: count_holds(system, orders, "held") == backlog, "all orders are booked")


def test_publishing_a_rejected_dispute_emits_a_rejection_each_time_without_raising(shop, publisher):
    dispute = {"dispute_id": fresh("x"), "order_id": fresh("o"), "reason": "It came broken."}
    event_id = fresh("e")
    for copies in (1, 2):
        assert publisher.publish("dispute.opened", dispute, event_id=event_id) == event_id
        shop.wait_for_copies(copies, "dispute.rejected", event_id=event_id)


def test_publish_fails_for_invalid_data_or_an_unknown_api_key(shop, shop_file, publisher, engine, tmp_path):
    order = an_order(shop) | {"currency": "EURO"}
    with pytest.raises(InvalidData, match="currency"):
        publisher.publish("order.paid", order)
    with engine.begin() as db:
        outbox.send_once(db, order["order_id"], "order.paid", order["order_id"], order)
    outbox.publish_due(engine, publisher)
    with engine.connect() as db:
        [row] = db.execute(database.outbox.select())
    assert (row.answer, row.send_at) == ("invalid_data", None)

    generate_api_key(shop.id, tmp_path / "unknown")
    with (
        Publisher.from_file(shop_file, key=tmp_path / "unknown") as other,
        pytest.raises(Refused, match="401"),
    ):
        other.publish("order.paid", an_order(shop))


def test_respond_async_is_honoured_among_other_prefer_values(system, api, shop):
    client = HttpShop(api.url, add_api_key(system, shop.id)[1])
    order = an_order(shop)
    for preference, status in [
        ("wait=5, Respond-Async; x=1", 202),
        ("return=minimal", 200),
        ("respond-async", 202),
    ]:
        headers = {"Idempotency-Key": order["order_id"], "Prefer": preference}
        response = client.http.post("/v1/order.paid", json=order, headers=headers)
        applied = "respond-async" if status == 202 else None
        assert (response.status_code, response.headers.get("Preference-Applied")) == (status, applied)


@pytest.mark.parametrize(("preference", "is_marked"), [("respond-async", True), ("return=minimal", False)])
def test_only_an_order_that_nobody_waits_for_is_marked_as_background(
    system, api, shop, preference, is_marked
):
    client = HttpShop(api.url, add_api_key(system, shop.id)[1])
    order = an_order(shop)
    headers = {"Idempotency-Key": order["order_id"], "Prefer": preference}
    with BrokerConnection(pika.URLParameters(system.broker_url)) as connection:
        channel = connection.channel()
        copies = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(copies, INBOUND_EXCHANGE, "order.paid")
        client.http.post("/v1/order.paid", json=order, headers=headers).raise_for_status()
        _, properties, body = channel.basic_get(copies, auto_ack=True)
    assert json.loads(body)["id"] == order["order_id"]
    assert (BACKGROUND_HEADER in properties.headers) is is_marked
    wait_until(lambda: count_holds(system, [order], "held"), "the order is booked")


@pytest.mark.parametrize("fields", [{}, {"reason": "x" * 199 + "\ud83d and more"}], ids=["none", "long"])
def test_dispute_with_a_missing_or_overlong_reason_still_freezes_its_hold_once(
    system, api, shop, publisher, fields
):
    order = an_order(shop)
    publisher.request("order.paid", order)
    dispute = {"dispute_id": fresh("x"), "order_id": order["order_id"]} | fields
    event_id = fresh("e")

    answer = publisher.request("dispute.opened", dispute, event_id=event_id)
    assert answer.type == "dispute.accepted"
    assert count_holds(system, [order], "frozen") == 1

    client = HttpShop(api.url, add_api_key(system, shop.id)[1])
    headers = {"Idempotency-Key": event_id, "Content-Type": "application/json"}
    repeat = client.http.post("/v1/dispute.opened", content=json.dumps(dispute), headers=headers)
    assert repeat.json()["id"] == answer.id


@pytest.mark.parametrize(("offset_seconds", "direction"), [(600, "ahead"), (-600, "old")])
def test_clock_skew_error_blames_the_clock_and_not_the_key(
    shop, publisher, monkeypatch, offset_seconds, direction
):
    wrong_clock = SimpleNamespace(time=lambda: time.time() + offset_seconds)
    monkeypatch.setattr("holdfast_client.outgoing.time", wrong_clock)
    with pytest.raises(Refused, match=f"s {direction}; check the sender's clock") as raised:
        publisher.publish("order.paid", an_order(shop))
    assert "key" not in str(raised.value)
