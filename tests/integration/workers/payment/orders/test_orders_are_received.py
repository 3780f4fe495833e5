"""`order.paid`: booked once, answered always."""

import json
from collections.abc import Callable

import pytest

from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.events import dispute_opened, fresh, order_data, order_paid
from tests.workflow_support.harness import EmittedEvent, Harness
from tests.workflow_support.plain_shops import create_plain_shop
from tests.workflow_support.races import side_by_side
from workers.relay.reconciler import sweep


def refusal(emitted: EmittedEvent) -> tuple[str, str]:
    assert emitted.type == "order.rejected"
    return emitted.data["reason"], emitted.data["event_id"]


def payments_of(harness: Harness, shop: str) -> int:
    return harness.value("SELECT count(*) FROM payments WHERE shop_id = :shop", shop=shop)


def test_an_order_is_held_for_each_of_its_sellers(harness: Harness) -> None:
    shop = harness.a_shop(protection_days=5)
    order = order_data(splits={"s-1": 7_000, "s-2": 3_000})
    event = order_paid(shop, order)
    [held] = harness.send_orders(event)
    assert held.type == "order.held"
    assert held.data["order_id"] == order["order_id"]
    assert held.data["event_id"] == event.envelope.id
    assert held.data["protection_days"] == 5
    assert held.data["funded"] is False
    assert {part["seller_id"]: part["amount"] for part in held.data["holds"]} == {"s-1": 7_000, "s-2": 3_000}
    assert balance(harness.engine, shop, "s-1") == {"held": 7_000, "received": -7_000}
    assert balance(harness.engine, shop) == {"incoming": -10_000, "received": 10_000}


def test_order_always_gets_the_same_payment_hold_and_event_ids(harness: Harness) -> None:
    """A replay after a restore must produce the same ids as an earlier version of Holdfast did."""
    execute(harness, create_plain_shop("acme"))
    order = order_data(order_id="o-1", paid_at="2026-11-23T09:00:00.123999+01:00")
    [held] = harness.send_orders(order_paid("acme", order))
    assert str(held.event_id) == "8e724016-4431-8d91-a745-c4ec5d34414f"
    assert harness.execute("SELECT payment_id::text, hold_id::text FROM holds WHERE shop_id = 'acme'") == [
        ("01a2076b-447b-827b-96bf-a60ab2287c37", "01a2076b-447b-898b-91ee-ae3359b3e83d")
    ]


def test_orders_protection_period_overrides_the_shops(harness: Harness) -> None:
    shop = harness.a_shop(protection_days=3)
    [held] = harness.send_orders(order_paid(shop, order_data(protection_days=7)))
    assert held.data["protection_days"] == 7


def test_repeated_message_gets_the_first_answer_with_the_same_event_id(harness: Harness) -> None:
    shop = harness.a_shop()
    event = order_paid(shop)
    first = harness.send_orders(event)
    assert harness.send_orders(event) == first
    assert payments_of(harness, shop) == 1


def test_order_resent_under_new_event_id_gets_original_answer_plus_copy(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    [first] = harness.send_orders(order_paid(shop, order))
    another = order_paid(shop, order)
    emitted = harness.send_orders(another)
    assert emitted[0] == first
    assert emitted[1].data == first.data | {"asked_again_by": another.envelope.id, "reply_only": True}
    assert emitted[1].event_id != first.event_id
    assert sorted(harness.send_orders(another), key=str) == sorted(emitted, key=str)
    assert payments_of(harness, shop) == 1


def test_overdue_scan_answers_duplicate_order_received_before_the_original_was_answered(
    harness: Harness,
) -> None:
    shop = harness.a_shop()
    order = order_data()
    first = order_paid(shop, order)
    another = order_paid(shop, order)
    [held] = harness.send_orders(first, another)
    harness.emitted.clear()
    sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0)
    copies = [emitted.data for emitted in harness.emitted if "asked_again_by" in emitted.data]
    assert copies == [held.data | {"asked_again_by": another.envelope.id, "reply_only": True}]


def test_event_repeated_before_its_answer_exists_is_answered_once(harness: Harness) -> None:
    """
    Both copies arrive before the escrow worker has held the order. The worker emits a single answer
    when it holds the order.
    """
    shop = harness.a_shop()
    event = order_paid(shop)
    assert len(harness.send_orders(event, event)) == 1
    assert payments_of(harness, shop) == 1


def test_other_content_under_a_known_event_id_is_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    first = order_data()
    event = order_paid(shop, first)
    harness.send_orders(event)
    before = balance(harness.engine, shop)
    other = order_paid(shop, first | {"buyer_id": "b-2"}, event_id=event.envelope.id)
    [emitted] = harness.send_orders(other)
    assert refusal(emitted) == ("conflicting_duplicate", event.envelope.id)
    assert emitted.data["detail"] == f"id {event.envelope.id} was already received with different buyer_id"
    assert balance(harness.engine, shop) == before


def test_corrected_order_needs_a_new_event_id(harness: Harness) -> None:
    shop = harness.a_shop(prefix="FIXED")
    order = order_data(bank_reference="FIXED1")
    [rejected] = harness.send_orders(order_paid(shop, order | {"bank_reference": "WRONG1"}, event_id="e-1"))
    assert refusal(rejected) == ("invalid_data", "e-1")
    [conflict] = harness.send_orders(order_paid(shop, order, event_id="e-1"))
    assert conflict.data["detail"].endswith("content; send a new or corrected request under a new id")
    assert harness.send_orders(order_paid(shop, order))[0].type == "order.held"


def test_other_content_under_a_known_order_id_is_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    first = order_data()
    held = harness.send_orders(order_paid(shop, first))
    other = order_paid(shop, first | order_data(splits={"s-1": 99}, order_id=first["order_id"]))
    [emitted] = harness.send_orders(other)
    assert refusal(emitted) == ("conflicting_duplicate", other.envelope.id)
    assert (
        emitted.data["detail"] == f"order_id {first['order_id']} was already received with different amount"
    )
    assert harness.send_orders(other) == [emitted], "the refusal, too, comes again under its first id"
    assert harness.send_orders(order_paid(shop, first))[:1] == held
    assert balance(harness.engine, shop, "s-1") == {"held": 10_000, "received": -10_000}


@pytest.mark.parametrize(
    "change",
    [
        {"buyer_id": "b-2"},
        {"currency": "JPY"},
        {"paid_at": "2026-01-01T00:00:00Z"},
        {"bank_reference": "OTHER-1"},
        {"splits": [{"seller_id": "s-1", "amount": 10_000, "fee": 0}]},
        {"protection_days": 7},
        {"provider": "acme-stripe", "provider_reference": "pi_1"},
    ],
    ids=lambda change: next(iter(change)),
)
def test_a_conflict_names_the_first_field_that_differs(harness, change):
    shop = harness.a_shop()
    first = order_data()
    harness.send_orders(order_paid(shop, first))
    [emitted] = harness.send_orders(order_paid(shop, first | change))
    assert emitted.data["detail"].endswith(f"already received with different {next(iter(change))}")


def test_event_id_used_with_sellers_key_remains_usable_for_an_order(harness: Harness) -> None:
    """
    Event ids are unique per key scope. Otherwise whoever holds the key for seller requests could
    block orders by using their event ids first.
    """
    shop = harness.a_shop()
    platform = harness.platform(shop)
    event_id = fresh("e")
    assert (
        harness.send_seller_requests(platform.enrols("s-1", event_id=event_id))[0].type == "seller.accepted"
    )
    order = order_data()
    assert harness.send_orders(order_paid(shop, order, event_id=event_id))[0].type == "order.held"
    [emitted] = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id="d", event_id=event_id))
    assert (emitted.type, emitted.data["detail"]) == (
        "dispute.rejected",
        f"id {event_id} was already received with different type",
    )


def test_seller_event_stored_by_older_version_is_still_recognized_as_duplicate(harness: Harness) -> None:
    """
    Older versions stored an event's source without the key scope. An enrolment stored in that form
    must not be processed again when someone resends it.
    """
    shop = harness.a_shop()
    event = harness.platform(shop).enrols("s-1")
    first = harness.send_seller_requests(event)
    harness.execute(
        "UPDATE inbox SET source = '/shops/' || :shop WHERE source = '/shops/' || :shop || '#sellers'",
        shop=shop,
    )
    attempts = "SELECT count(*) FROM password_attempts WHERE shop_id = :shop"
    before = harness.value(attempts, shop=shop)
    assert harness.send_seller_requests(event) == first
    assert harness.value(attempts, shop=shop) == before


def test_duplicates_and_conflicts_within_one_batch_are_distinguished(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    first = order_paid(shop, order)
    emitted = harness.send_orders(
        first, first, order_paid(shop, order), order_paid(shop, order | {"buyer_id": "b-2"})
    )
    assert sorted(event.type for event in emitted) == ["order.held", "order.rejected"]
    assert payments_of(harness, shop) == 1


def test_same_order_id_in_two_shops_means_two_orders(harness: Harness) -> None:
    shops = [harness.a_shop(), harness.a_shop()]
    order = order_data()
    emitted = harness.send_orders(*[order_paid(shop, order) for shop in shops])
    assert [event.type for event in emitted] == ["order.held"] * 2
    assert len({event.event_id for event in emitted}) == 2


def test_suspended_shops_order_is_rejected(harness: Harness) -> None:
    shop = harness.a_shop(state="suspended")
    event = order_paid(shop)
    [emitted] = harness.send_orders(event)
    assert refusal(emitted) == ("shop_suspended", event.envelope.id)
    assert balance(harness.engine, shop) == {}


def test_order_refused_during_a_suspension_can_be_resent_in_a_new_event(harness: Harness) -> None:
    shop = harness.a_shop(state="suspended")
    order = order_data()
    refused = harness.send_orders(event := order_paid(shop, order))
    assert refused[0].data["reply_only"]
    harness.execute("UPDATE shops SET state = 'active' WHERE shop_id = :shop", shop=shop)
    assert harness.send_orders(event) == refused
    assert balance(harness.engine, shop) == {}
    [held] = harness.send_orders(again := order_paid(shop, order))
    assert (held.type, held.data["event_id"]) == ("order.held", again.envelope.id)
    harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :shop", shop=shop)
    assert [event.type for event in harness.send_orders(order_paid(shop, order))] == ["order.held"] * 2


def test_a_bank_reference_that_another_order_has_is_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    first = order_data()
    harness.send_orders(order_paid(shop, first))
    second = order_data(bank_reference=first["bank_reference"])
    refused = harness.send_orders(order_paid(shop, second))
    assert refusal(refused[0])[0] == "invalid_data"
    assert "bank_reference" in refused[0].data["detail"]
    assert harness.send_orders(order_paid(shop, second))[:1] == refused


@pytest.mark.parametrize("spell", [str, str.lower], ids=["as it was", "in small letters"])
def test_reference_of_a_legacy_order_cannot_be_reused(harness: Harness, spell: Callable[[str], str]) -> None:
    """
    An order stored by an older version has no `reference_key`, so the unique index cannot detect
    that its bank reference is reused.
    """
    shop = harness.a_shop()
    other_shop = harness.a_shop()
    old = order_data()
    [held] = harness.send_orders(order_paid(shop, old))
    harness.value("UPDATE payments SET reference_key = NULL WHERE shop_id = :shop RETURNING 1", shop=shop)
    repeat = order_data(bank_reference=spell(old["bank_reference"]))
    emitted = harness.send_orders(order_paid(shop, repeat), order_paid(shop))
    assert [(event.type, event.data.get("reason")) for event in emitted] == [
        ("order.rejected", "invalid_data"),
        ("order.held", None),
    ]
    assert harness.send_orders(order_paid(shop, old))[0] == held
    assert [event.type for event in harness.send_orders(order_paid(other_shop, repeat))] == ["order.held"]


def test_only_one_of_two_batched_orders_with_one_reference_is_held(harness: Harness) -> None:
    shop = harness.a_shop()
    reference = fresh("REF")
    emitted = harness.send_orders(*[order_paid(shop, order_data(bank_reference=reference)) for _ in range(2)])
    assert sorted(event.type for event in emitted) == ["order.held", "order.rejected"]


def test_schema_violation_names_the_field_and_the_order_can_be_resent(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    broken = order_paid(shop, order | {"amount": 1.5})
    refused = harness.send_orders(broken)
    assert refusal(refused[0]) == ("invalid_data", broken.envelope.id)
    assert "amount" in refused[0].data["detail"]
    assert refused[0].data["order_id"] == order["order_id"]
    assert harness.send_orders(broken) == refused
    assert [emitted.type for emitted in harness.send_orders(order_paid(shop, order))] == ["order.held"]


def test_invalid_event_does_not_affect_the_others_in_its_batch(harness: Harness) -> None:
    shop = harness.a_shop()
    emitted = harness.send_orders(
        order_paid(shop), order_paid(shop, order_data() | {"currency": "XXX"}), order_paid(shop)
    )
    assert sorted(event.type for event in emitted) == ["order.held", "order.held", "order.rejected"]


@pytest.mark.parametrize("amount", [1, 10**15])
def test_the_smallest_and_the_largest_amount_are_held(harness: Harness, amount: int) -> None:
    shop = harness.a_shop()
    harness.send_orders(order_paid(shop, order_data(splits={"s-1": amount})))
    assert balance(harness.engine, shop, "s-1") == {"held": amount, "received": -amount}


def test_order_received_by_eight_workers_at_once_is_booked_once(harness: Harness) -> None:
    shop = harness.a_shop()
    event = order_paid(shop)
    side_by_side(*[lambda: harness.send_orders(event) for _ in range(8)])
    assert payments_of(harness, shop) == 1
    assert {emitted.event_id for emitted in harness.emitted} == {harness.emitted[0].event_id}
    assert balance(harness.engine, shop, "s-1") == {"held": 10_000, "received": -10_000}


def test_only_one_of_eight_concurrent_versions_of_an_order_is_held(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    versions = [order_paid(shop, order | {"buyer_id": f"b-{n}"}) for n in range(8)]
    side_by_side(*[lambda event=event: harness.send_orders(event) for event in versions])
    answers = {emitted.event_id: emitted.type for emitted in harness.emitted}
    assert sorted(answers.values()) == ["order.held"] + ["order.rejected"] * 7
    assert payments_of(harness, shop) == 1


def test_follow_up_messages_are_written_to_the_outbox_with_the_order(harness: Harness) -> None:
    """
    If the worker dies right after its commit, the relay can still publish the messages from the
    outbox.
    """
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    [payment_id] = harness.execute("SELECT payment_id FROM payments WHERE shop_id = :shop", shop=shop)[0]
    rows = harness.execute("SELECT command, arguments, type, shop_id FROM outbox")
    commands = [row.arguments for row in rows if row.command == "hold_funds"]
    assert any(str(payment_id) in json.dumps(arguments) for arguments in commands)
    assert any((row.type, row.shop_id) == ("order.held", shop) for row in rows)
