"""Neither captured messages nor another shop's key allow forging a shop's messages."""

import base64
import json
import time
from dataclasses import replace
from urllib.parse import urlsplit

import psycopg
import pytest

from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import BATCH, Amqp, Shop, order_data, signed
from tests.workflow_support.system import System, sql

TIMEOUT_SECONDS = 30.0
REVOKED_EVERYWHERE_SECONDS = 1.0


@pytest.fixture(scope="module")
def shop(system: System) -> Shop:
    return system.a_shop("--funding", "announced", days=7)


def reason_for(system: System, body: bytes) -> str:
    """Wait until a message is recorded in quarantine; return why."""
    query = "SELECT reason FROM recorded_messages WHERE body = %s AND kind = 'quarantine'"
    return wait_until(lambda: sql(system, query, body), "it is quarantined", timeout_s=TIMEOUT_SECONDS)[0][0]


def test_order_signed_with_another_shops_key_is_quarantined(system: System, shop: Shop) -> None:
    thief = system.a_shop()
    message = thief.message(shop.event("order.paid", order_data()))
    thief.publish(message)
    assert reason_for(system, message.body) == "bad_signature"


def test_signature_reused_with_another_id_is_refused(system: System, shop: Shop) -> None:
    message = shop.message(shop.event("order.paid", order_data()))
    moved = replace(message, headers=message.headers | {"webhook-id": "another"})
    shop.publish(moved)
    assert reason_for(system, message.body) == "bad_signature"
    relabelled = replace(
        message,
        body=message.body.replace(json.loads(message.body)["id"].encode(), b"another-id"),
    )
    shop.publish(relabelled)
    assert reason_for(system, relabelled.body) == "bad_signature"


def test_webhook_id_that_differs_from_the_event_id_is_refused(system: System, shop: Shop) -> None:
    message = shop.message(shop.event("order.paid", order_data()))
    other = replace(message, headers=signed(shop.key, "not-the-events-id", message.body))
    shop.publish(other)
    assert reason_for(system, other.body) == "webhook_id_mismatch"


def test_message_signed_more_than_30_days_ago_is_quarantined_as_stale(system: System, shop: Shop) -> None:
    message = shop.message(shop.event("order.paid", order_data()))
    month_ago = int(time.time()) - 30 * 86_400 - 60
    event_id = json.loads(message.body)["id"]
    stale = replace(message, headers=signed(shop.key, event_id, message.body, at=month_ago))
    shop.publish(stale)
    assert reason_for(system, stale.body) == "stale_timestamp"


def test_quarantine_records_only_a_sender_authenticated_by_signature_or_broker(
    system: System, shop: Shop
) -> None:
    """The broker validates `user_id`. A sender named in the body or in Holdfast's own headers is ignored."""
    month_ago = int(time.time()) - 30 * 86_400 - 60
    message = shop.message(shop.event("order.paid", order_data()))
    stale = replace(
        message,
        headers=signed(shop.key, json.loads(message.body)["id"], message.body, at=month_ago),
    )
    claimed = shop.message(shop.event("order.paid", order_data()))
    claimed.headers.update({"webhook-signature": "v1,x", "holdfast-signed-by": f"shops/{shop.id}"})
    user = urlsplit(system.environment["HOLDFAST_BROKER_URL"]).username or "guest"
    checked = replace(shop.message(shop.event("order.paid", order_data())), headers={})
    checked.properties["user_id"] = user
    shop.publish(stale, claimed, checked)
    proven = {stale.body: f"shops/{shop.id}", claimed.body: "", checked.body: f"users/{user}"}
    for body, sender in proven.items():
        reason_for(system, body)
        with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"]) as connection:
            [found] = connection.execute("SELECT sender FROM recorded_messages WHERE body = %s", [body])
        assert found == (sender,)


@pytest.mark.parametrize("queue", ["payment.bank", "payout.withdrawal", "escrow.dispute", "payout.seller"])
def test_order_copied_to_another_queue_is_quarantined_and_not_held_again(
    system: System, shop: Shop, queue: str
) -> None:
    """The copy bypasses the exchange and is published directly to the queue."""
    order = order_data()
    message = shop.message(shop.event("order.paid", order))
    shop.publish(message)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    outsider = Amqp(system.broker_url)
    try:
        outsider.publish(replace(message, routing_key=queue), exchange="")
    finally:
        outsider.close()
    assert reason_for(system, message.body) == "routing_key_mismatch"
    assert shop.count_distinct_received("order.held", order_id=order["order_id"]) == 1


def test_event_extracted_from_a_signed_batch_fails_verification(system: System, shop: Shop) -> None:
    batch = shop.message(*(shop.event("order.paid", order_data()) for _ in range(2)), batch=True)
    assert batch.content_type == BATCH
    first = json.loads(batch.body)[0]
    body = json.dumps([first]).encode()
    shop.publish(replace(batch, body=body))
    assert reason_for(system, body) == "bad_signature"


def test_busy_worker_refuses_a_revoked_key_within_a_second(system: System) -> None:
    shop = system.a_shop()
    [key] = system.holdfast_json("shop", "key", "list", shop.id)
    accepted = []
    for _ in range(20):  # the key is in the workers' memory, and read again and again
        order = order_data()
        shop.send_event("order.paid", order)
        accepted.append(order["order_id"])
        shop.wait_for_event("order.held", order_id=order["order_id"])
    system.holdfast("shop", "key", "revoke", shop.id, key["key_id"])
    revoked = time.monotonic()
    while time.monotonic() < revoked + REVOKED_EVERYWHERE_SECONDS:
        shop.send_event("order.paid", order_data())  # these may be accepted or refused
        time.sleep(0.02)
    late = [shop.message(shop.event("order.paid", order_data())) for _ in range(20)]
    shop.publish(*late)
    assert {reason_for(system, message.body) for message in late} == {"bad_signature"}


def test_suspending_and_resuming_a_shop_take_effect_within_a_second(system: System) -> None:
    shop = system.a_shop()
    before = order_data()
    shop.send_event("order.paid", before)
    shop.wait_for_event("order.held", order_id=before["order_id"])
    system.holdfast("shop", "suspend", shop.id, "--why", "a test")
    time.sleep(REVOKED_EVERYWHERE_SECONDS)
    refused = order_data()
    taken = order_data()
    shop.send_event("order.paid", refused)
    shop.wait_for_event("order.rejected", order_id=refused["order_id"], reason="shop_suspended")
    system.holdfast("shop", "resume", shop.id, "--why", "a test")
    time.sleep(REVOKED_EVERYWHERE_SECONDS)
    shop.send_event("order.paid", taken)
    shop.wait_for_event("order.held", order_id=taken["order_id"])


def test_messages_with_malformed_signature_headers_are_quarantined(system: System, shop: Shop) -> None:
    good = shop.message(shop.event("order.paid", order_data()))
    value = good.headers["webhook-signature"]
    raw = base64.b64decode(value.split(",")[1])
    spoilt = [
        "",
        "v1a",
        "v1a,",
        f"v2,{value.split(',')[1]}",
        value.replace("v1a", "v1"),
        value.replace("v1a", "V1A"),
        value.replace(",", ", "),
        value.rstrip("=") + "!",
        "v1a," + base64.urlsafe_b64encode(raw).decode().rstrip("="),
        "v1a," + base64.b64encode(bytes(64)).decode(),
        "v1a," + base64.b64encode(raw[:63]).decode(),
        "v1," + base64.b64encode(bytes(32)).decode(),
    ]
    sent = []
    for header in spoilt:
        message = shop.message(shop.event("order.paid", order_data()))
        sent.append(replace(message, headers=message.headers | {"webhook-signature": header}))
    shop.publish(*sent)
    assert {reason_for(system, message.body) for message in sent} == {"bad_signature"}
    # One valid signature among invalid ones is enough.
    last = shop.message(shop.event("order.paid", order := order_data()))
    among = f"v9,AAAA v1,{base64.b64encode(bytes(32)).decode()}  {last.headers['webhook-signature']}"
    shop.publish(replace(last, headers=last.headers | {"webhook-signature": among}))
    shop.wait_for_event("order.held", order_id=order["order_id"])
