"""A shop's refund while a card dispute is open. The cart is A 60.00 and B 40.00; commission is 10 %."""

import time
from unittest.mock import patch

import pytest
from msgspec import structs

from tests.integration.workers.payment.settlements.card_support import emitted, of, paid
from tests.workflow_support.cards import line, notice_reported
from tests.workflow_support.events import dispute_opened, dispute_resolved, refund_requested

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

A = {"a": 6_000}
B = {"b": 4_000}
REFUSED = "card_dispute_open"


@pytest.fixture
def shop(new_shop):
    return new_shop(fee_bps=1_000, refund_days=14)


@pytest.fixture
def order(shop):
    return paid(shop, **A, **B)


def send(shop, event):
    """Return the reason of the event's rejection, if any."""
    events = shop.harness.send_buyer_requests(event)
    [answer] = [answer for answer in events if answer.data.get("event_id") == event.envelope.id][:1]
    return answer.data.get("reason")


def refund(shop, order, parts):
    return send(shop, refund_requested(shop.id, order, parts))


def minutes_ago(minutes):
    return patch("time.time", return_value=time.time() - 60 * minutes)


@pytest.mark.parametrize("is_released", [False, True])
def test_seller_keeps_the_sale_after_a_refused_refund_and_a_won_dispute(shop, order, is_released):
    if is_released:
        shop.release(order)
    shop.notify(order, "dp", "dispute open", 6_000, shares=A)
    reason = refund(shop, order, A)
    shop.settle(line("chargeback", order, -6_000))
    shop.notify(order, "dp", "dispute won", 6_000, minute=1)
    shop.settle(line("chargeback_reversal", order, 6_000))
    shop.release(order)
    assert of(shop, "a") == {"available": 5_400}
    assert reason == REFUSED
    assert refund(shop, order, {"a": 1_000}) is None


@pytest.mark.parametrize(
    ("state", "shares", "parts", "reason"),
    [
        ("dispute open", None, B, REFUSED),
        ("dispute open", {"a": 2_000}, B, REFUSED),
        ("dispute open", A, A | B, REFUSED),
        ("dispute open", A, B, None),
        ("inquiry open", A, A, None),
        ("dispute ended", A, A, None),
    ],
)
def test_only_sellers_of_an_open_dispute_are_refused(shop, state, shares, parts, reason):
    order = paid(shop, **A, **B)
    shop.notify(order, "dp", state, 6_000, shares=shares)
    assert refund(shop, order, parts) == reason


def test_assignment_replaces_the_sellers_who_are_refused(shop, order):
    shop.notify(order, "dp", "dispute open", 4_000, shares={"a": 4_000})
    shop.assign(order, "dp", B)
    assert refund(shop, order, B) == REFUSED
    assert refund(shop, order, A) is None


def test_refund_is_accepted_once_the_freeze_is_resolved(shop, order):
    shop.notify(order, "dp", "dispute open", 6_000, shares=A)
    [freeze] = emitted(shop, "hold.frozen")
    assert send(shop, dispute_resolved(shop.id, freeze["dispute_id"])) is None
    assert refund(shop, order, A) is None


def test_resolution_of_a_complaint_may_refund(shop, order):
    assert send(shop, dispute_opened(shop.id, order, dispute_id="c-1", seller_ids=["a"])) is None
    shop.notify(order, "dp", "dispute open", 6_000, shares=A)
    assert send(shop, dispute_resolved(shop.id, "c-1", A)) is None
    assert of(shop, "a") == {"refundable": 6_000}


@pytest.mark.parametrize(("age_minutes", "reason"), [(30, None), (15, REFUSED), (5, None)])
def test_replayed_request_gets_its_first_answer_although_later_notices_overtake_it(
    shop, order, age_minutes, reason
):
    with minutes_ago(age_minutes):
        request = refund_requested(shop.id, order, A)
    for case_id, state, minutes in [("dp", "open", 20), ("dp", "won", 10), ("dp-2", "open", 0)]:
        with minutes_ago(minutes):
            notice = notice_reported(shop.id, order, case_id, f"dispute {state}", 6_000, shares=A)
        send(shop, notice)
    assert send(shop, structs.replace(request, is_replayed=True)) == reason
