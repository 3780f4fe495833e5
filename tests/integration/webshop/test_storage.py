"""What examples/webshop stores in its own database, and what it must not."""

from datetime import UTC, datetime
from functools import partial

import pytest

from examples.webshop import cards, consumer, database, outbox, resend
from examples.webshop.checkout import Cart, place_order
from holdfast_client import Event, Refused, Rejected, Unavailable, stripe_notice
from tests.integration.webshop.webhooks import Stripe
from tests.workflow_support.races import while_paused

CART = Cart(
    order_id="o-1", buyer_id="b", splits={"A": 6_000}, card={"provider": "p", "provider_reference": "pi"}
)
TIME = "2026-11-23T08:00:00Z"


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
        self.errors = errors
        self.published = []

    def publish(self, _type, data, **_):
        if error := self.errors.get(data["order_id"]):
            raise error
        self.published.append(data["order_id"])


def test_unpublishable_event_is_logged_and_retried_without_blocking_others(engine, caplog, monkeypatch):
    monkeypatch.setattr(outbox, "LEASE_SECONDS", 0)
    for id_ in "abcde":
        commit(engine, outbox.send_once, id_, "order.cancelled", id_, {"order_id": id_})
    broker = Broker({"a": Refused(), "c": ValueError(), "e": Unavailable()})
    outbox.publish_due(engine, broker)
    assert sorted(broker.published) == ["b", "d"]
    assert "Cannot publish order.cancelled a" in caplog.text
    outbox.publish_due(engine, broker := Broker({}))
    assert sorted(broker.published) == ["a", "c", "e"]


class RestoredHoldfast:
    """Books each event anew at `TIME`, but rejects that of one order."""

    def __init__(self, rejected_order):
        self.rejected_order = rejected_order
        self.event_ids = []

    def request(self, _type, data, *, event_id):
        self.event_ids.append(event_id)
        if data["order_id"] == self.rejected_order:
            raise Rejected(Event({"type": "cancellation.rejected", "data": {"reason": "unknown_order"}}))
        return Event({"time": TIME})


def test_resend_keeps_answer_sequence_and_skips_rejected_or_pre_cutoff_events(engine):
    answers = {
        "open": None,
        "late": (None, 30),
        "rejected": ("funded", 25),
        "early": (None, 20),
        "old": (None, 9),
    }
    event_ids = {}
    for name, answer in answers.items():
        commit(engine, outbox.send_once, name, "order.cancelled", name, {"order_id": name})
        event_ids[name] = commit(engine, outbox.find_event, "order.cancelled", name).event_id
        if answer:
            commit(engine, outbox.record_answer, event_ids[name], *answer)

    holdfast = RestoredHoldfast(rejected_order="early")
    [problem] = resend.resend(engine, holdfast, resend.list_events(engine, datetime.fromtimestamp(10, UTC)))
    assert holdfast.event_ids == [event_ids["early"], event_ids["late"], event_ids["open"]]
    assert problem.startswith("order.cancelled early was accepted")

    # A second restore could lose what was just booked again.
    again = resend.list_events(engine, datetime.fromisoformat(TIME))
    assert [event.order_id for event in again] == ["late", "open"]


def test_resend_sends_an_unanswered_order_before_its_refund(engine):
    commit(engine, place_order, CART, "REF")
    commit(engine, outbox.send_once, "o-1", "refund.requested", "r-1", {"order_id": "o-1"})
    broker = Broker({})
    outbox.publish_due(engine, broker)
    assert broker.published == ["o-1"]
    events = resend.list_events(engine, datetime.now(UTC))
    assert [event.type for event in events] == ["order.paid", "refund.requested"]


def test_cancellation_concurrent_with_the_orders_answer_is_not_lost(engine):
    commit(engine, place_order, CART, "REF")
    held = {"order_id": "o-1", "event_id": commit(engine, outbox.find_event, "order.paid", "o-1").event_id}
    answer = Event({"id": "e-1", "type": "order.held", "time": TIME, "data": held | {"holds": []}})
    handle = partial(consumer.handle, engine, answer)
    cancel = partial(commit, engine, cards.cancel, "pi")
    while_paused(engine, "examples.webshop.shipping.list_parcels", handle, cancel)
    assert commit(engine, outbox.find_event, "order.cancelled", "o-1")


def test_concurrent_first_webhooks_of_a_case_are_both_stored(engine):
    notices = [
        stripe_notice(Stripe("charge.dispute.updated", status).body("pi", 1), provider="p")
        for status in ("needs_response", "won")
    ]
    reports = (partial(commit, engine, cards.report, notice) for notice in notices)
    while_paused(engine, "examples.webshop.cards.send_once", *reports)
    with engine.connect() as db:
        assert sorted(row.data["outcome"] for row in db.execute(database.outbox.select())) == ["open", "won"]
