"""The routes of examples/webshop, on SQLite and without a broker."""

import json
import time
from datetime import UTC, datetime

import pytest
from sqlalchemy import create_engine
from sqlalchemy.exc import OperationalError
from standardwebhooks import Webhook

from examples.webshop import database, outbox
from examples.webshop.web import create_app
from holdfast_client import Publisher, generate_key
from tests.integration.webshop.running_shop import InProcess
from tests.integration.webshop.webhooks import SECRET, Adyen, Stripe, ThinStripe
from tests.workflow_support.system import CHECKOUT
from tests.workflow_support.webhook_receiver import a_secret

CART = {"order_id": "o-1", "buyer_id": "b-1", "splits": {"A": 6_000, "B": 4_000}}
CARD = {"card": {"provider": "acme-cards", "provider_reference": "pay1"}}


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


def test_repeated_checkout_is_idempotent_and_a_changed_one_is_refused(http):
    first, again = (http.post("/orders", json=CART).json() for _ in range(2))
    [event] = rows(http, database.outbox)
    reference = event.data["bank_reference"]
    assert first == again == {"order_id": "o-1", "payment_reference": reference, "pay_to": None}
    assert http.get("/orders/o-1").json() == {"order_id": "o-1", "holdfast": "pending", "ships": None}
    assert http.post("/orders", json=CART | {"splits": {"A": 1}}).status_code == 409
    bad = http.post("/orders", json=CART | {"splits": {"A": 60.0}})
    assert bad.status_code == 400
    assert "splits.A" in bad.text


def test_invalid_order_request_is_refused_and_sends_nothing(http):
    http.post("/orders", json=CART).raise_for_status()
    with http.app.state.engine.begin() as db:
        outbox.record_answer(db, rows(http, database.outbox)[0].event_id, None, answered_at=0)
    assert http.get("/orders/o-1").json() == {"order_id": "o-1", "holdfast": "accepted", "ships": None}
    for _ in range(2):
        assert http.put("/orders/o-1/refunds/r", json={"A": 1}).json() == {"holdfast": "pending"}
    for path, body, status, text in [
        ("o-1/refunds/r", {"A": 2}, 409, "other content"),
        ("o-1/refunds/s", {}, 400, "at least 1"),
        ("o-1/refunds/s", {"A": 0}, 400, "greater than 0"),
        ("o-1/refunds/" + "s" * 21, {"A": 1}, 400, "at most 20"),
        ("o-2/refunds/s", {"A": 1}, 404, "no such order"),
        ("o-1/complaints/c", {"sellers": ["C"], "reason": "broken"}, 404, "no such seller"),
        ("o-1/complaints/c", {"sellers": ["A"], "reason": 7}, 400, "reason"),
        ("o-1/complaints/c/resolution", {}, 409, "not accepted this complaint"),
        ("o-1/deliveries/C", {"confirmed_by": "buyer", "is_last_parcel": True}, 404, "no such seller"),
        ("o-1/deliveries/A", {}, 400, "confirmed_by"),
        ("o-1/cases/dp_1", {"A": 1}, 409, "no webhook"),
    ]:
        response = http.put(f"/orders/{path}", json=body)
        assert response.status_code == status, response.text
        assert text in response.text, response.text
    assert [row.type for row in rows(http, database.outbox)] == ["order.paid", "refund.requested"]


def test_refund_of_a_rejected_order_is_refused(http):
    http.post("/orders", json=CART).raise_for_status()
    [paid] = rows(http, database.outbox)
    with http.app.state.engine.begin() as db:
        outbox.record_answer(db, paid.event_id, "invalid_data", answered_at=0)
    assert http.put("/orders/o-1/refunds/r", json={"A": 1}).status_code == 409


@pytest.mark.parametrize(
    ("webhook", "secret", "provider"),
    [
        (Stripe("charge.dispute.closed", "lost"), "STRIPE_WEBHOOK_SECRET", "STRIPE_PROVIDER"),
        (Adyen("CHARGEBACK", "Lost"), "ADYEN_HMAC_KEY", "ADYEN_PROVIDER"),
    ],
)
def test_only_a_signed_webhook_is_accepted(http, monkeypatch, webhook, secret, provider):
    monkeypatch.setenv(provider, "acme-cards")
    monkeypatch.setenv(secret, "")
    assert webhook.post(http, "pay1", secret="").status_code == 401
    monkeypatch.setenv(secret, SECRET)
    assert webhook.post(http, "pay1", secret="decaf0").status_code == 401
    assert rows(http, database.outbox) == []
    assert webhook.post(http, "pay1").status_code == 200
    [event] = rows(http, database.outbox)
    assert event.data.items() >= (CARD["card"] | {"outcome": "lost", "amount": 6_000}).items()


def post_event(http, secret, envelope):
    body = json.dumps(envelope)
    now = datetime.now(UTC)
    headers = {
        "webhook-id": envelope["id"],
        "webhook-timestamp": str(int(now.timestamp())),
        "webhook-signature": Webhook(secret).sign(envelope["id"], now, body),
    }
    return http.post("/webhooks/holdfast", content=body, headers=headers)


def test_holdfasts_webhook_is_verified_and_answered_only_after_its_commit(http):
    http.post("/orders", json=CART).raise_for_status()
    funded = {"id": "e-1", "type": "order.funded", "data": {"order_id": "o-1", "sequence": 1}}
    secret = a_secret()
    assert post_event(http, secret, funded).status_code == 401
    http.app.state.webhook_secret = secret
    assert post_event(http, a_secret(), funded).status_code == 401
    malformed = {"webhook-id": "e-1", "webhook-timestamp": str(int(time.time())), "webhook-signature": "x"}
    assert http.post("/webhooks/holdfast", content=b"\xff", headers=malformed).status_code == 401

    database.shipments.drop(http.app.state.engine)
    with pytest.raises(OperationalError):
        post_event(http, secret, funded)
    assert rows(http, database.handled_events) == []
    database.shipments.create(http.app.state.engine)
    assert [post_event(http, secret, funded).status_code for _ in range(2)] == [200, 200]
    assert [row.seller_id for row in rows(http, database.shipments)] == ["A", "B"]


def test_stripe_webhook_signed_ten_minutes_ago_is_refused(http, monkeypatch):
    monkeypatch.setenv("STRIPE_WEBHOOK_SECRET", SECRET)
    assert Stripe("charge.dispute.closed", "lost").post(http, "pay1", age_seconds=600).status_code == 401


@pytest.mark.parametrize("event_type", ["v1.charge.dispute.created", "v1.payment_intent.canceled"])
def test_thin_stripe_event_is_refused_with_an_explanation(http, monkeypatch, event_type):
    monkeypatch.setenv("STRIPE_WEBHOOK_SECRET", SECRET)
    assert ThinStripe(event_type).post(http, "pay1", secret="decaf0").status_code == 401
    response = ThinStripe(event_type).post(http, "pay1")
    assert response.status_code == 400
    assert "choose snapshot events" in response.text
