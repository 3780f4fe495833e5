"""The routes of examples/webshop, on SQLite and without a broker."""

import asyncio
import json

import httpx
import pytest
from sqlalchemy import create_engine

from examples.webshop import database
from examples.webshop.web import create_app
from holdfast_client import Publisher, generate_key
from tests.integration.webshop.webhooks import post_adyen, post_stripe
from tests.workflow_support.system import CHECKOUT

CART = {"order_id": "o-1", "buyer_id": "b-1", "splits": {"A": 6_000, "B": 4_000}}
CARD = {"card": {"provider": "acme-cards", "provider_reference": "pay1"}}


class InProcess(httpx.Client):
    """Calls the app without a socket."""

    def __init__(self, app):
        super().__init__(base_url="http://shop", trust_env=False)
        self.app = app

    def send(self, request, **_):
        async def call():
            async with httpx.AsyncClient(transport=httpx.ASGITransport(self.app)) as client:
                return await client.send(request)

        return asyncio.run(call())


@pytest.fixture
def http(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path / 'shop.sqlite3'}")
    database.metadata.create_all(engine)
    generate_key(key := tmp_path / "acme.key")
    [signing] = json.loads((CHECKOUT / "docs/examples/keys.json").read_text())["keys"]
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [signing, signing | {"crv": "X25519", "use": "enc"}]}))
    # Without its lifespan the app publishes nothing, so the URL is never used.
    publisher = Publisher("amqp://unused", shop="acme", key=key, holdfast_keys=keys, reference_prefix="ACME")
    yield InProcess(create_app(engine, publisher))
    engine.dispose()


def rows(http, table):
    with http.app.state.engine.connect() as db:
        return db.execute(table.select()).all()


def test_a_repeated_checkout_orders_once_and_a_changed_one_is_refused(http):
    first, again = (http.post("/orders", json=CART).json() for _ in range(2))
    [event] = rows(http, database.outbox)
    reference = event.data["bank_reference"]
    assert first == again == {"order_id": "o-1", "payment_reference": reference, "pay_to": None}
    assert http.get("/orders/o-1").json() == {"order_id": "o-1", "holdfast": "pending", "ships": []}
    assert http.post("/orders", json=CART | {"splits": {"A": 1}}).status_code == 409
    bad = http.post("/orders", json=CART | {"splits": {"A": 60.0}})
    assert (bad.status_code, "splits.A" in bad.text) == (400, True)
    assert http.put("/orders/o-1/complaint", json=["C"]).status_code == 404


@pytest.mark.parametrize(
    ("post", "variable"), [(post_stripe, "STRIPE_WEBHOOK_SECRET"), (post_adyen, "ADYEN_HMAC_KEY")]
)
def test_only_a_signed_webhook_is_accepted(http, monkeypatch, post, variable):
    http.post("/orders", json=CART | CARD).raise_for_status()
    http.put("/orders/o-1/complaint", json=["A"]).raise_for_status()
    monkeypatch.setenv(variable, "")
    assert post(http, "pay1", "").status_code == 401
    monkeypatch.setenv(variable, "c0ffee")
    assert post(http, "pay1", "decaf0").status_code == 401
    assert post(http, "pay2", "c0ffee").status_code == 200
    assert rows(http, database.cases) == []
    assert post(http, "pay1", "c0ffee").status_code == 200
    assert [(one.outcome, one.limits) for one in rows(http, database.cases)] == [("lost", {"A": 6_000})]
    late = {"order_id": "o-2", "card": CARD["card"] | {"provider_reference": "pay2"}}
    http.post("/orders", json=CART | late).raise_for_status()
    assert [one.order_id for one in rows(http, database.cases)] == ["o-1", "o-2"]
