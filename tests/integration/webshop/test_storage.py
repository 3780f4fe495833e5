"""What examples/webshop stores in its own database, and what it must not."""

from dataclasses import replace
from functools import partial

import pytest

from examples.webshop import cards, database, outbox
from examples.webshop.checkout import Cart, place_order
from holdfast_client import Refused, Unavailable
from tests.integration.webshop.webhooks import Stripe
from tests.workflow_support.races import while_paused

CART = Cart(
    order_id="o-1", buyer_id="b", splits={"A": 6_000}, card={"provider": "p", "provider_reference": "pi"}
)
REFUND = Stripe("refund.created", "succeeded").notice("pi", 1)


@pytest.fixture
def engine(blank_database_url, monkeypatch):
    monkeypatch.setenv("SHOP_DATABASE_URL", blank_database_url)
    database.metadata.create_all(engine := database.connect())
    yield engine
    database.metadata.drop_all(engine)
    engine.dispose()


def commit(engine, change, *arguments):
    with engine.begin() as db:
        return change(db, *arguments)


def test_a_malformed_id_or_a_password_is_never_stored(engine):
    bad = {"order_id": "Köln-1", "dispute_id": None, "refund_id": "u" * 72, "password": "correct horse"}
    with engine.begin() as db:
        for name, value in bad.items():
            with pytest.raises(ValueError, match=f"^{name} must") as raised:
                outbox.send_once(db, "o-1", "any", name, {name: value})
            assert "horse" not in str(raised.value)
        assert db.execute(database.outbox.select()).all() == []


class Broker:
    def __init__(self, errors):
        self.errors, self.published = errors, []

    def publish(self, _type, data, **_):
        if error := self.errors.get(data["order_id"]):
            raise error
        self.published.append(data["order_id"])


def test_an_event_that_cannot_be_published_is_logged_and_retried_and_stops_no_other(
    engine, caplog, monkeypatch
):
    monkeypatch.setattr(outbox, "LEASE_SECONDS", 0)
    for id_ in "abcde":
        commit(engine, outbox.send_once, id_, "order.cancelled", id_, {"order_id": id_})
    broker = Broker({"a": Refused(), "c": ValueError(), "e": Unavailable()})
    outbox.publish_due(engine, broker)
    assert sorted(broker.published) == ["b", "d"]
    assert "Cannot publish order.cancelled a" in caplog.text
    outbox.publish_due(engine, broker := Broker({}))
    assert sorted(broker.published) == ["a", "c", "e"]


def test_a_webhook_during_its_checkout_is_not_lost(engine):
    check_out = partial(commit, engine, place_order, CART, "REF")
    receive = partial(commit, engine, cards.receive, REFUND)
    while_paused(engine, "examples.webshop.checkout.send_once", check_out, receive)
    assert [case.amount for case in commit(engine, database.find_cases, "o-1")] == [6_000]


def test_a_webhook_in_another_currency_is_accepted_and_logged(engine, caplog):
    commit(engine, place_order, CART, "REF")
    commit(engine, cards.receive, replace(REFUND, currency="USD"))
    assert commit(engine, database.find_cases, "o-1") == []
    assert "order o-1 is not in EUR" in caplog.text
