"""What the product is for: a signed order becomes held money, is released in time, and is paid out."""

from datetime import datetime

import pytest

from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import BATCH, SINGLE, Message, Received, Shop, order_data, signed
from tests.workflow_support.system import DAY_SECONDS, System, sql


def held_and_released(shop: Shop, order: dict[str, object]) -> tuple[Received, Received]:
    held = shop.wait_for_event("order.held", order_id=order["order_id"])
    released = shop.wait_for_event("hold.released", order_id=order["order_id"])
    return held, released


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("scheme", ["v1a", "v1"])
def test_an_order_is_held_released_in_time_and_paid_out(system: System, scheme: str) -> None:
    shop = system.a_shop("--fee-bps", "250", scheme=scheme, days=7)
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted", seller_id="s-1")
    order = order_data(splits={"s-1": 10_000})
    paid = shop.event("order.paid", order)
    # First, so that all of the period is left for the withdrawal that comes too early.
    system.buyers_pay(order)
    credit = "SELECT 1 FROM bank_credits WHERE bank_reference = %s"
    wait_until(lambda: sql(system, credit, order["bank_reference"]), "the credit is booked", backs_off=True)
    shop.publish(shop.message(paid))
    held = shop.wait_for_event("order.held", order_id=order["order_id"])
    assert held.data["event_id"] == paid["id"]
    assert held.data["protection_days"] == 7
    [part] = held.data["holds"]
    assert (part["seller_id"], part["amount"], part["currency"]) == ("s-1", 10_000, "CNY")
    shop.wait_for_event("order.funded", order_id=order["order_id"], amount=10_000, currency="CNY")

    too_early = shop.withdraws("s-1", 9_750)
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=too_early, reason="insufficient_funds")
    released = shop.wait_for_event("hold.released", hold_id=part["hold_id"])
    assert (released.data["amount"], released.data["fee"]) == (9_750, 250)
    release_at = datetime.fromisoformat(held.data["release_at"])
    assert datetime.fromisoformat(released.data["released_at"]) >= release_at

    wrong = shop.withdraws("s-1", 9_750, password="incorrect horse")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=wrong, reason="wrong_password")
    assert system.balances(shop, "s-1") == {"held": 0, "available": 9_750, "in_payout": 0, "paid_out": 0}
    right = shop.withdraws("s-1", 9_750)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=right, amount=9_750)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=right, amount=9_750)
    assert system.balances(shop, "s-1") == {"held": 0, "available": 0, "in_payout": 0, "paid_out": 9_750}
    assert system.accepted_by_bank(settled.data["end_to_end_id"]) == 1


@pytest.mark.release
def test_a_batch_of_orders_under_one_signature_is_held_and_released(system: System) -> None:
    shop = system.a_shop("--funding", "announced")
    orders = [order_data(splits={"s-1": 700, "s-2": 300}) for _ in range(256)]
    shop.publish(shop.message(*[shop.event("order.paid", order) for order in orders], batch=True))
    held = shop.wait_for_events(lambda event: event.type == "order.held", 256)
    assert {event.data["order_id"] for event in held} == {order["order_id"] for order in orders}
    released = shop.wait_for_events(lambda event: event.type == "hold.released", 512)
    times = {event.data["order_id"]: datetime.fromisoformat(event.data["release_at"]) for event in held}
    assert all(
        datetime.fromisoformat(event.data["released_at"]) >= times[event.data["order_id"]]
        for event in released
    )
    assert system.balances(shop, "s-1")["available"] == 256 * 700
    assert system.balances(shop, "s-2")["available"] == 256 * 300


def test_invalid_event_is_rejected_and_the_rest_of_its_batch_held(system: System) -> None:
    shop = system.a_shop()
    good = [order_data() for _ in range(3)]
    bad = order_data() | {"amount": 1}
    events = [shop.event("order.paid", order) for order in [good[0], bad, *good[1:]]]
    shop.publish(shop.message(*events, batch=True))
    for order in good:
        shop.wait_for_event("order.held", order_id=order["order_id"])
    shop.wait_for_event(
        "order.rejected", order_id=bad["order_id"], reason="invalid_data", event_id=events[1]["id"]
    )


@pytest.mark.release
def test_each_order_keeps_its_own_protection_period(system: System) -> None:
    shop = system.a_shop("--funding", "announced", days=3)
    longer = order_data(protection_days=5)
    shorter = order_data()
    shop.publish(shop.message(*(shop.event("order.paid", order) for order in (longer, shorter)), batch=True))
    held_longer, released_longer = held_and_released(shop, longer)
    held_shorter, released_shorter = held_and_released(shop, shorter)
    assert (held_longer.data["protection_days"], held_shorter.data["protection_days"]) == (5, 3)
    first, second = (datetime.fromisoformat(held.data["release_at"]) for held in (held_shorter, held_longer))
    assert (second - first).total_seconds() == 2 * DAY_SECONDS
    assert datetime.fromisoformat(released_shorter.data["released_at"]) >= first
    assert datetime.fromisoformat(released_longer.data["released_at"]) >= second


@pytest.mark.release
def test_unconfirmed_order_is_not_released_until_the_bank_confirms(system: System) -> None:
    shop = system.a_shop()
    unpaid = order_data()
    paid = order_data()
    shop.send_event("order.paid", unpaid)
    shop.wait_for_event("order.held", order_id=unpaid["order_id"])
    shop.send_event("order.paid", paid)
    system.buyers_pay(paid)
    shop.wait_for_event("hold.released", order_id=paid["order_id"])
    # The other one was held before, so its time is over too.
    assert shop.count_received("hold.released", order_id=unpaid["order_id"]) == 0
    system.buyers_pay(unpaid)
    shop.wait_for_event("hold.released", order_id=unpaid["order_id"])


def test_resent_order_gets_the_original_answer_with_the_same_id(system: System) -> None:
    shop = system.a_shop("--funding", "announced")
    order = order_data()
    message = shop.message(shop.event("order.paid", order))
    shop.publish(message)
    first = shop.wait_for_event("order.held", order_id=order["order_id"])
    for copies in (2, 3):
        # One at a time: repeats that are handled in one batch get one answer.
        shop.publish(message)
        shop.wait_for_copies(copies, "order.held", order_id=order["order_id"])
    assert {event.id for event in shop.received if event.type == "order.held"} == {first.id}
    shop.wait_for_event("hold.released", order_id=order["order_id"])
    assert system.balances(shop, "s-1")["available"] == 10_000


def test_same_order_with_different_content_is_refused(system: System) -> None:
    shop = system.a_shop()
    order = order_data()
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    event_id = shop.send_event("order.paid", order | {"buyer_id": "b-2"})
    shop.wait_for_event(
        "order.rejected", order_id=order["order_id"], reason="conflicting_duplicate", event_id=event_id
    )


def test_order_signed_with_another_shops_key_is_not_held(system: System) -> None:
    shop = system.a_shop()
    other = system.a_shop()
    order = order_data()
    event = other.event("order.paid", order, source=f"/shops/{shop.id}")
    other.publish(other.message(event))
    known = order_data()
    shop.send_event("order.paid", known)
    shop.wait_for_event("order.held", order_id=known["order_id"])
    assert shop.count_received("order.held", order_id=order["order_id"]) == 0
    assert other.count_received("order.held") == 0


def test_message_with_several_signatures_is_accepted_if_one_is_valid(system: System) -> None:
    """This lets a shop rotate its key without downtime."""
    shop = system.a_shop()
    stranger = system.a_shop()
    order = order_data()
    message = shop.message(shop.event("order.paid", order))
    foreign = signed(stranger.key, message.headers["webhook-id"], message.body)["webhook-signature"]
    message.headers["webhook-signature"] = f"{foreign} {message.headers['webhook-signature']}"
    shop.publish(message)
    shop.wait_for_event("order.held", order_id=order["order_id"])


def test_order_resent_in_another_json_layout_is_held_once(
    system: System,
) -> None:
    shop = system.a_shop()
    order = order_data()
    event = shop.event("order.paid", order, myextension="x")
    message = shop.message(event)
    body = b"\n " + message.body.replace(b'", "', b'" ,\t"') + b"\n"
    spaced = Message(body, "order.paid", signed(shop.key, event["id"], body), SINGLE + "; charset=utf-8")
    shop.publish(spaced)
    first = shop.wait_for_event("order.held", order_id=order["order_id"])
    again = dict(reversed(list(event.items()))) | {"data": dict(reversed(list(order.items())))}
    shop.publish(shop.message(again))
    shop.wait_for_copies(2, "order.held", order_id=order["order_id"])
    assert {e.id for e in shop.received if e.type == "order.held"} == {first.id}


def test_seller_balance_is_correct_after_each_bank_outcome_of_a_payout(system: System) -> None:
    outcomes = {
        "settle": ("payout.settled", {"available": 6_000, "paid_out": 4_000}),
        "reject": ("payout.failed", {"available": 10_000, "paid_out": 0}),
        "late": ("payout.settled", {"available": 6_000, "paid_out": 4_000}),
        "time_out_after_accepting": ("payout.settled", {"available": 6_000, "paid_out": 4_000}),
        "return_after_settling": ("payout.returned", {"available": 10_000, "paid_out": 0}),
    }
    shop = system.a_shop("--funding", "announced")
    order = order_data(splits=dict.fromkeys(outcomes, 10_000))
    shop.send_event("order.paid", order)
    for behaviour in outcomes:
        system.bank_behaves(behaviour, destination=f"d-{behaviour}", delay_seconds=0.5)
        shop.enrols(behaviour, destination_id=f"d-{behaviour}")
    shop.wait_for_events(lambda event: event.type == "seller.accepted", len(outcomes))
    shop.wait_for_events(lambda event: event.type == "hold.released", len(outcomes))
    asked = {
        behaviour: shop.withdraws(behaviour, 4_000, destination_id=f"d-{behaviour}") for behaviour in outcomes
    }
    for behaviour, (final_event_type, money) in outcomes.items():
        last = shop.wait_for_event(final_event_type, withdrawal_id=asked[behaviour])
        assert system.balances(shop, behaviour) == {"held": 0, "in_payout": 0, **money}
        made = 0 if behaviour == "reject" else 1
        assert system.accepted_by_bank(last.data["end_to_end_id"]) == made


def test_batch_of_mixed_event_types_does_not_block_the_next_message(system: System) -> None:
    shop = system.a_shop()
    order = order_data()
    mixed = shop.message(
        shop.event("order.paid", order_data()), shop.event("seller.enrolled", {}), batch=True
    )
    assert mixed.content_type == BATCH
    shop.publish(mixed, shop.message(shop.event("order.paid", order)))
    shop.wait_for_event("order.held", order_id=order["order_id"])
