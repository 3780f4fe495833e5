"""Invalid input to the real intake: processing continues and each message ends in the right place."""

import base64
import hashlib
import json
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from schemas.envelope import truncated_body
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import (
    BATCH,
    SINGLE,
    Amqp,
    Ed25519Key,
    Message,
    Shop,
    fresh,
    order_data,
    signed,
)
from tests.workflow_support.system import System, sql

Spoil = Callable[[Shop], Message]
TIMEOUT_SECONDS = 20.0


@pytest.fixture(scope="module")
def shop(system: System) -> Shop:
    return system.a_shop()


@pytest.fixture(autouse=True)
def _assert_workers_survive(system: System, shop: Shop) -> Iterator[None]:
    """After each test, assert that no process has restarted and that a valid order is still held."""
    before = {name: process.pid for name, process in system.processes.items()}
    yield
    order = order_data()
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    assert all(process.is_running for process in system.processes.values())
    assert {name: process.pid for name, process in system.processes.items()} == before


def recorded(system: System, body: bytes) -> tuple[str, str]:
    """Wait until a message with this very body is recorded; return (kind, reason)."""
    query = "SELECT kind, reason FROM recorded_messages WHERE body = %s"
    return wait_until(lambda: sql(system, query, body), "it is recorded", timeout_s=TIMEOUT_SECONDS)[0]


def an_order(shop: Shop, **attributes: Any) -> Message:
    return shop.message(shop.event("order.paid", order_data(), **attributes))


def raw(shop: Shop, body: bytes, *, content_type: str | None = SINGLE, key: str = "order.paid") -> Message:
    """Return a message with an arbitrary body and the shop's valid signature."""
    return Message(body, key, signed(shop.key, fresh("e"), body), content_type)


def unique(text: str) -> bytes:
    return text.replace("?", fresh("x")).encode()


def with_headers(message: Message, **headers: object) -> Message:
    changed = message.headers | {name.replace("_", "-"): value for name, value in headers.items()}
    return replace(message, headers={name: value for name, value in changed.items() if value is not None})


def re_signed(shop: Shop, *, at: int) -> Message:
    message = an_order(shop)
    return replace(message, headers=signed(shop.key, message.headers["webhook-id"], message.body, at=at))


def dramatiq_envelope(shop: Shop) -> Message:
    """Return a message that stock Dramatiq would run: any publisher could name one of our actors in it."""
    envelope = {
        "queue_name": "escrow.release",
        "actor_name": "release_hold",
        "args": [],
        "kwargs": {"hold_ids": [fresh("h")]},
        "options": {"retries": 0},
        "message_id": fresh("m"),
        "message_timestamp": 0,
    }
    return raw(shop, json.dumps(envelope).encode(), content_type="application/json")


QUARANTINED: dict[str, tuple[str, Spoil]] = {
    # No authenticated sender.
    "no headers": ("bad_signature", lambda s: replace(an_order(s), headers={})),
    "no signature": ("bad_signature", lambda s: with_headers(an_order(s), webhook_signature=None)),
    "signature of a stranger": (
        "bad_signature",
        lambda s: replace(m := an_order(s), headers=signed(Ed25519Key(), m.headers["webhook-id"], m.body)),
    ),
    "signature of other bytes": ("bad_signature", lambda s: replace(m := an_order(s), body=m.body + b" ")),
    "signature of another id": ("bad_signature", lambda s: with_headers(an_order(s), webhook_id="e-other")),
    "signature that is a table": (
        "bad_signature",
        lambda s: with_headers(an_order(s), webhook_signature={"v1": "x"}),
    ),
    "signature of 1 MiB": (
        "bad_signature",
        lambda s: with_headers(an_order(s), webhook_signature="v1," * 20_000),
    ),
    "time-stamp no number": ("bad_signature", lambda s: with_headers(an_order(s), webhook_timestamp="soon")),
    "time-stamp 31 days old": ("stale_timestamp", lambda s: re_signed(s, at=int(time.time()) - 31 * 86_400)),
    "time-stamp 10 minutes ahead": ("stale_timestamp", lambda s: re_signed(s, at=int(time.time()) + 600)),
    "unknown shop": ("unknown_sender", lambda s: an_order(s, source="/shops/nobody")),
    "a bank's event from a shop": (
        "unknown_sender",
        lambda s: s.message(s.event("bank.credited", {"statement_line": fresh("l")})),
    ),
    "an order from a bank": ("unknown_sender", lambda s: an_order(s, source="/banks/sim")),
    # No valid message.
    "nothing": ("not_json", lambda s: raw(s, b"")),
    "not JSON": ("not_json", lambda s: raw(s, unique("order ? please"))),
    "half a JSON": ("not_json", lambda s: raw(s, unique('{"specversion": "1.0", "id": "?"'))),
    "NaN": ("not_json", lambda s: raw(s, an_order(s).body.replace(b"10000", b"NaN"))),
    "not UTF-8": ("not_utf8", lambda s: raw(s, unique('{"id": "?') + b"\xff\xfe" + b'"}')),
    "a string": ("bad_envelope", lambda s: raw(s, unique('"?"'))),
    "an array as one event": ("bad_envelope", lambda s: raw(s, b"[" + an_order(s).body + b"]")),
    "deep nesting": ("not_json", lambda s: raw(s, b"[" * 30_000 + b"]" * 30_000)),
    "an event over 64 KiB": ("event_too_large", lambda s: an_order(s, extension="x" * 65_536)),
    "no content type": ("wrong_form", lambda s: replace(an_order(s), content_type=None)),
    "content type of plain JSON": (
        "wrong_form",
        lambda s: replace(an_order(s), content_type="application/json"),
    ),
    "a Dramatiq envelope": ("wrong_form", dramatiq_envelope),
    "a Dramatiq envelope as an event": (
        "bad_envelope",
        lambda s: replace(dramatiq_envelope(s), content_type=SINGLE),
    ),
    "specversion 0.3": ("bad_envelope", lambda s: an_order(s, specversion="0.3")),
    "no id": ("bad_envelope", lambda s: raw(s, an_order(s).body.replace(b'"id"', b'"ib"', 1))),
    "an id with a control character": (
        "bad_envelope",
        lambda s: raw(
            s, json.dumps(s.event("order.paid", order_data(), event_id="e\n1" + fresh("e"))).encode()
        ),
    ),
    "an id of 65 characters": ("bad_envelope", lambda s: an_order(s, id="e" * 65)),
    "a source with a path": ("bad_envelope", lambda s: an_order(s, source=f"/shops/{s.id}/../other")),
    "a key twice in the envelope": (
        "bad_envelope",
        lambda s: raw(s, an_order(s).body.replace(b"{", b'{"source": "/shops/other", ', 1)),
    ),
    "an unknown type": (
        "unknown_type",
        lambda s: replace(s.message(s.event("order.shipped", {"x": fresh("x")})), routing_key="order.paid"),
    ),
    "routing key of another type": (
        "routing_key_mismatch",
        lambda s: replace(an_order(s), routing_key="withdrawal.requested"),
    ),
    "webhook-id of another event": (
        "webhook_id_mismatch",
        lambda s: replace(m := an_order(s), headers=signed(s.key, fresh("e"), m.body)),
    ),
    "routing key that leads nowhere": (
        "unrouted",
        lambda s: replace(an_order(s), routing_key="no.such.type"),
    ),
    # No valid batch.
    "an empty batch": ("wrong_form", lambda s: raw(s, b"[]", content_type=BATCH)),
    "257 events": (
        "batch_too_large",
        lambda s: s.message(*[s.event("order.paid", order_data()) for _ in range(257)], batch=True),
    ),
    "two types": (
        "mixed_batch",
        lambda s: s.message(s.event("order.paid", {}), s.event("seller.enrolled", {}), batch=True),
    ),
    "two sources": (
        "mixed_batch",
        lambda s: s.message(
            s.event("order.paid", {}), s.event("order.paid", {}, source="/shops/x"), batch=True
        ),
    ),
    # Authentic, but there is no id to reply to.
    "data without its order id": (
        "unreadable_id",
        lambda s: s.message(s.event("order.paid", {"x": fresh("x")})),
    ),
    "data that is a number": ("unreadable_id", lambda s: s.message(s.event("order.paid", int(time.time())))),
    "an order id that is a number": (
        "unreadable_id",
        lambda s: s.message(s.event("order.paid", order_data(order_id=5))),
    ),
}


@pytest.mark.matrix(keep=8)
@pytest.mark.parametrize("name", QUARANTINED)
def test_unauthentic_message_is_quarantined_whole_with_the_reason(
    system: System, shop: Shop, name: str
) -> None:
    reason, spoil = QUARANTINED[name]
    message = spoil(shop)
    received_ids = {event.id for event in shop.received}
    shop.publish(message)
    assert recorded(system, message.body) == ("quarantine", reason)
    shop.listen()
    assert {event.id for event in shop.received} == received_ids, "there is nobody proven to reply to"


def test_oversized_body_is_quarantined_truncated_with_its_hash(system: System, shop: Shop) -> None:
    body = b'"' + b"x" * 2 * 1024 * 1024 + b'"'
    shop.publish(raw(shop, body))
    kept = truncated_body(body, size=len(body), sha256=hashlib.sha256(body).hexdigest())
    assert recorded(system, kept) == ("quarantine", "body_too_large")


def test_oversized_event_is_rejected_without_affecting_its_batch(shop: Shop) -> None:
    large = order_data()
    good = order_data()
    events = (
        shop.event("order.paid", large) | {"extension": "x" * 65_536},
        shop.event("order.paid", good) | {"datacontenttype": "application/json; charset=utf-8"},
    )
    shop.publish(shop.message(*events, batch=True))
    shop.wait_for_event("order.held", order_id=good["order_id"])
    rejected = shop.wait_for_event("order.rejected", order_id=large["order_id"], reason="invalid_data")
    assert "at most 65536" in rejected.data["detail"]


def test_order_signed_by_a_key_without_the_scope_is_quarantined(system: System) -> None:
    shop = system.a_shop()
    narrow = Ed25519Key()
    system.holdfast("shop", "key", "add", shop.id, "--scope", "sellers", "--ed25519", narrow.public)
    shop.key = narrow
    message = an_order(shop)
    shop.publish(message)
    assert recorded(system, message.body) == ("quarantine", "wrong_scope")


def order_with(**changes: Any) -> Callable[[], dict[str, Any]]:
    def make() -> dict[str, Any]:
        changed = order_data() | changes
        return {name: value for name, value in changed.items() if value is not ...}

    return make


def splits(*parts: tuple[str, Any]) -> list[dict[str, Any]]:
    return [{"seller_id": seller, "amount": amount} for seller, amount in parts]


REJECTED: dict[str, tuple[str, Callable[[], dict[str, Any]]]] = {
    "a float amount": ("amount", order_with(amount=10_000.0)),
    "a boolean amount": ("amount", order_with(amount=True)),
    "a text amount": ("amount", order_with(amount="10000")),
    "an amount of nothing": ("amount", order_with(amount=0)),
    "a negative amount": ("amount", order_with(amount=-1)),
    "an amount beyond 10^15": ("amount", order_with(amount=10**15 + 1)),
    "an amount of 300 digits": ("amount", order_with(amount=10**300)),
    "no amount": ("amount", order_with(amount=...)),
    "an unknown currency": ("currency", order_with(currency="ABC")),
    "a currency in small letters": ("currency", order_with(currency="cny")),
    "splits that do not add up": ("splits", order_with(splits=splits(("s-1", 9_999)))),
    "a seller twice": ("splits", order_with(splits=splits(("s-1", 5_000), ("s-1", 5_000)))),
    "no splits": ("splits", order_with(splits=[])),
    "65 splits": ("splits", order_with(amount=65, splits=splits(*[(f"s-{n}", 1) for n in range(65)]))),
    "a split of a float": ("splits", order_with(splits=splits(("s-1", 10_000.0)))),
    "2 days": ("protection_days", order_with(protection_days=2)),
    "8 days": ("protection_days", order_with(protection_days=8)),
    "3.0 days": ("protection_days", order_with(protection_days=3.0)),
    "true days": ("protection_days", order_with(protection_days=True)),
    "null days": ("protection_days", order_with(protection_days=None)),
    "a naive time": ("paid_at", order_with(paid_at="2026-11-23T08:00:00")),
    "a time as a number": ("paid_at", order_with(paid_at=1_795_420_800)),
    "the 30th of February": ("paid_at", order_with(paid_at="2026-02-30T08:00:00Z")),
    "a control character": ("buyer_id", order_with(buyer_id="b\u0000")),
    "an empty id": ("buyer_id", order_with(buyer_id="")),
    "an id of 65 characters": ("buyer_id", order_with(buyer_id="b" * 65)),
    "an id beyond ASCII": ("buyer_id", order_with(buyer_id="müller")),
    "a lone surrogate": ("buyer_id", order_with(buyer_id="\ud800")),
    "SQL": ("bank_reference", order_with(bank_reference="x'; DROP TABLE postings; --")),
    "a reference of 36 characters": ("bank_reference", order_with(bank_reference="R" * 36)),
    "an extra field": ("discount", order_with(discount=1)),
    "nesting in a field": ("buyer_id", order_with(buyer_id=[[[[[]]]]])),
}


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("name", REJECTED)
def test_authentic_data_that_breaks_the_schema_is_rejected_with_the_field(shop: Shop, name: str) -> None:
    where, make = REJECTED[name]
    data = make()
    event = shop.event("order.paid", data)
    # ensure_ascii, so that a lone surrogate can be spelt at all.
    body = json.dumps(event).encode()
    shop.publish(Message(body, "order.paid", signed(shop.key, event["id"], body)))
    emitted = shop.wait_for_event("order.rejected", order_id=data["order_id"], event_id=event["id"])
    assert emitted.data["reason"] == "invalid_data"
    assert where in emitted.data["detail"]


def test_event_with_a_duplicate_json_key_is_rejected(shop: Shop) -> None:
    order = order_data()
    event = shop.event("order.paid", order)
    body = json.dumps(event).replace('"buyer_id": "b-1"', '"buyer_id": "b-1", "buyer_id": "b-2"').encode()
    shop.publish(Message(body, "order.paid", signed(shop.key, event["id"], body)))
    emitted = shop.wait_for_event("order.rejected", order_id=order["order_id"], reason="invalid_data")
    assert "buyer_id" in emitted.data["detail"]


SELLER_EVENTS = {
    "seller.enrolled": ("seller.rejected", {"seller_id": "s-9", "destination_id": "d-1"}),
    "seller.password_changed": ("seller.rejected", {"seller_id": "s-9"}),
    "seller.passkey_set": ("seller.rejected", {"seller_id": "s-9"}),
    "withdrawal.requested": (
        "withdrawal.rejected",
        {"withdrawal_id": "w-9", "seller_id": "s-9", "amount": 1, "currency": "CNY", "destination_id": "d-1"},
    ),
}


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("type_", SELLER_EVENTS)
@pytest.mark.parametrize("sealed", [..., 5, "", "not a token", "a.b.c.d.e", "x" * 20_000])
def test_seller_request_with_an_undecryptable_secret_is_rejected(
    shop: Shop, type_: str, sealed: object
) -> None:
    rejection, data = SELLER_EVENTS[type_]
    event_id = shop.send_event(type_, data if sealed is ... else {**data, "sealed": sealed})
    emitted = shop.wait_for_event(rejection, event_id=event_id)
    # If only the sealed secret is invalid, the seller is looked up first.
    assert emitted.data["reason"] in {"invalid_data", "unknown_seller"}


def test_bank_event_with_invalid_data_is_quarantined(system: System) -> None:
    bank = system.bank_key
    event = {
        "specversion": "1.0",
        "id": fresh("e"),
        "source": "/banks/sim",
        "type": "bank.credited",
        "data": {"statement_line": fresh("l"), "amount": "1"},
    }
    body = json.dumps(event).encode()
    outside = Amqp(system.broker_url)
    outside.publish(Message(body, "bank.credited", signed(bank, str(event["id"]), body)))
    outside.close()
    assert recorded(system, body) == ("quarantine", "unreadable_id")


@pytest.mark.parametrize("queue", ["escrow.release", "escrow.hold", "payout.bank", "payout.password"])
def test_malformed_command_published_directly_to_an_internal_queue_is_dead_lettered(
    system: System, queue: str
) -> None:
    body = json.dumps({"nonsense": fresh("x"), "hold_ids": [base64.b64encode(b"x").decode()]}).encode()
    outside = Amqp(system.broker_url)
    outside.publish(
        Message(
            body=body,
            routing_key=queue,
            headers={},
            content_type="application/json",
            properties={"type": "release_hold"},
        ),
        exchange="",
    )
    outside.close()
    assert recorded(system, body)[0] == "dead_letter"


@pytest.mark.parametrize("queue", ["payment.intake", "payout.withdrawal"])
def test_message_that_bypasses_the_exchange_is_validated_like_any_other(system: System, queue: str) -> None:
    body = unique('{"?": 1}')
    outside = Amqp(system.broker_url)
    outside.publish(Message(body, queue, {}, SINGLE), exchange="")
    outside.close()
    assert recorded(system, body)[0] == "quarantine"
