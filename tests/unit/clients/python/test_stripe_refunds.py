"""`refund_at_stripe` repays a buyer once. The order has 100.00, and Stripe's real library calls a mock."""

from contextlib import suppress
from itertools import permutations
from unittest.mock import patch

import pytest
from stripe import APIConnectionError, StripeError

from holdfast_client import RefundBlocked, refund_at_stripe
from tests.workflow_support.mock_stripe import running_stripe

ORDER = {"provider_reference": "pi_1", "amount": 10_000, "currency": "EUR"}
FORTY = {"e-1": {"amount": 4_000, "refund_id": "r-1"}}


@pytest.fixture
def stripe():
    with running_stripe() as stripe:
        stripe.pay("pi_1", 10_000)
        yield stripe


def refund(stripe, refunds=FORTY, order=ORDER, **options):
    return refund_at_stripe(stripe.client, order, refunds, **options)


def made_as(id_):
    return {"e-1": FORTY["e-1"] | {"made_as": id_}}


def test_refund_whose_answer_was_lost_is_found_on_a_later_page_without_its_key(stripe):
    stripe.loses_answer = True
    with pytest.raises(APIConnectionError):
        refund(stripe)
    stripe.forget_keys()
    for _ in range(4):
        stripe.refund("pi_1", 100)
    assert refund(stripe) == {"e-1": "re_1"}
    assert stripe.refunded("pi_1") == 4_400


@pytest.mark.parametrize("captured", [5_000, 6_000, 9_500, 10_350])
def test_uncaptured_money_counts_once_in_every_order_of_events(stripe, captured):
    amounts = {"e-1": 4_000, "e-2": 1_000, "e-3": 500}
    for number, event_ids in enumerate(permutations(amounts)):
        payment = f"pi_{number}"
        stripe.pay(payment, captured)
        refunds = {}
        for event_id in event_ids:
            stripe.forget_keys()
            refunds[event_id] = {"amount": amounts[event_id]}
            for id_, made in refund(stripe, refunds, ORDER | {"provider_reference": payment}).items():
                refunds[id_]["made_as"] = made
        surplus = max(0, captured - 10_000)
        assert captured - surplus - stripe.refunded(payment) == 4_500, event_ids


@pytest.mark.parametrize("other_id", ["e-0", "e-2"])
@pytest.mark.parametrize("is_behind", [False, True])
def test_two_calls_at_once_repay_the_sum_once(stripe, other_id, is_behind):
    stripe.pay("pi_1", 9_500)
    both = FORTY | {other_id: {"amount": 1_000}}
    create = stripe.client.v1.refunds.create

    def overtake(*arguments):
        with patch.object(stripe.client.v1.refunds, "create", create):
            refund(stripe, both if is_behind else FORTY)
        return create(*arguments)

    with patch.object(stripe.client.v1.refunds, "create", overtake), suppress(StripeError, RefundBlocked):
        refund(stripe, FORTY if is_behind else both)
    refund(stripe, both)
    assert stripe.refunded("pi_1") == 4_500


@pytest.mark.parametrize(("status", "captured"), [("succeeded", 6_000), ("canceled", 0)])
def test_refund_waits_for_the_capture(stripe, status, captured):
    stripe.pay("pi_1", 0, status="requires_capture")
    with pytest.raises(RefundBlocked, match="once it is captured"):
        refund(stripe)
    stripe.pay("pi_1", captured, status=status)
    assert refund(stripe) == {"e-1": "pi_1"}
    assert stripe.refunds == []


@pytest.mark.parametrize("case_id", ["re_1", "dp_1"])
@pytest.mark.parametrize("is_same_money", [False, True])
def test_refund_beside_an_unknown_repayment_needs_a_decision(stripe, case_id, is_same_money):
    if case_id == "re_1":
        stripe.refund("pi_1", 4_000)
    else:
        stripe.dispute("pi_1", 4_000, "lost")
    before = stripe.refunded("pi_1")
    with pytest.raises(RefundBlocked, match=f"has {case_id} at Stripe"):
        refund(stripe)
    if is_same_money:
        assert refund(stripe, made_as(case_id)) == {"e-1": case_id}
    else:
        refund(stripe, separate=[case_id])
    assert stripe.refunded("pi_1") - before == (0 if is_same_money else 4_000)


def test_event_that_the_caller_has_left_out_blocks_the_others(stripe):
    refund(stripe)
    with pytest.raises(RefundBlocked, match="has re_1 at Stripe"):
        refund(stripe, {"e-2": {"amount": 1_000}})


def test_events_under_stripes_own_ids_are_already_made(stripe):
    stripe.refund("pi_1", 3_000)
    stripe.dispute("pi_1", 4_000, "lost")
    refunds = {
        "e-1": {"amount": 3_000, "refund_id": "re_1"},
        "e-2": {"amount": 4_000, "dispute_id": "dp_1-2"},
    }
    assert refund(stripe, refunds) == {"e-1": "re_1", "e-2": "dp_1"}
    assert stripe.refunded("pi_1") == 3_000


def test_resolution_of_a_dispute_that_is_won_after_all_needs_a_decision(stripe):
    stripe.dispute("pi_1", 4_000, "won")
    with pytest.raises(RefundBlocked, match="has dp_1 at Stripe"):
        refund(stripe, {"e-1": {"amount": 4_000, "dispute_id": "dp_1"}})


def test_resolution_of_an_inquiry_is_refunded(stripe):
    stripe.dispute("pi_1", 4_000, "warning_needs_response")
    assert refund(stripe, {"e-1": {"amount": 4_000, "dispute_id": "dp_1"}}) == {"e-1": "re_1"}


def test_refund_waits_until_an_open_dispute_is_won(stripe):
    dispute = stripe.dispute("pi_1", 10_000, "under_review")
    with pytest.raises(RefundBlocked, match="open dispute dp_1"):
        refund(stripe)
    dispute["status"] = "won"
    refund(stripe)
    assert stripe.refunded("pi_1") == 4_000


def test_failed_refund_is_repeated_twice_although_stripe_remembers_its_key(stripe):
    refunds = FORTY
    for number in (1, 2, 3):
        assert refund(stripe, refunds) == {"e-1": f"re_{number}"}
        assert stripe.refunded("pi_1") == 4_000
        refunds = made_as(f"re_{number}")
        stripe.refunds[-1]["status"] = "failed"
    with pytest.raises(RefundBlocked, match="3 refunds of payment pi_1 have failed"):
        refund(stripe, refunds)
    assert refund(stripe, made_as("bank transfer")) == {"e-1": "bank transfer"}
    assert len(stripe.refunds) == 3


def test_refund_that_fails_at_once_is_not_reported_as_made(stripe):
    stripe.next_status = "failed"
    with pytest.raises(RefundBlocked, match="re_1 of payment pi_1 has failed"):
        refund(stripe)


@pytest.mark.parametrize(
    ("currency", "captured", "refunded"),
    [("ISK", 900_000, 300_000), ("UGX", 1_000_000, 400_000), ("MGA", 90, 30), ("JPY", 10_000, 4_000)],
)
def test_amounts_are_converted_to_stripes_units(stripe, currency, captured, refunded):
    stripe.pay("pi_1", captured, currency=currency.lower())
    refund(stripe, order=ORDER | {"currency": currency})
    assert stripe.refunded("pi_1") == refunded


@pytest.mark.parametrize(("currency", "cause"), [("MGA", "only in whole units"), ("EUR", "is in MGA")])
def test_amount_that_stripe_cannot_refund_is_not_guessed(stripe, currency, cause):
    stripe.pay("pi_1", 100, currency="mga")
    with pytest.raises(RefundBlocked, match=cause):
        refund(stripe, {"e-1": {"amount": 4_050}}, ORDER | {"currency": currency})
    assert stripe.refunds == []
