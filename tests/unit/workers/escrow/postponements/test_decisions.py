"""
Postponing a delivery.

The holds begin on 1 March. With 10 delivery days, their deadline is 11 March. The shop allows 15 days of
postponement, so the latest deadline is 26 March.
"""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import UUID

from schemas.reasons import Reason
from workers.escrow.postponements.decisions import Postpone, Shipment, decide_postponement


def march(day):
    return datetime(2027, 3, day, tzinfo=UTC)


ANN = Shipment(
    hold_id=UUID(int=1),
    seller_id="ann",
    held_at=march(1),
    day_seconds=86_400,
    delivery_days=10,
    postponed_until=None,
    is_awaited=True,
    postpone_days=15,
)
BOB = replace(ANN, hold_id=UUID(int=2), seller_id="bob")


def test_deadline_without_a_postponement_is_the_holds_start_plus_the_delivery_days():
    assert ANN.deadline == march(11)


def test_deadline_after_a_postponement_is_the_postponed_date():
    postponed = replace(ANN, postponed_until=march(20))

    assert postponed.deadline == march(20)


def test_earlier_postponement_does_not_extend_the_latest_allowed_deadline():
    postponed = replace(ANN, postponed_until=march(20))

    assert postponed.latest_deadline == march(26)


def test_postponement_that_names_no_seller_moves_every_hold():
    decision = decide_postponement([ANN, BOB], None, march(20))

    assert decision == Postpone(covered=(ANN.hold_id, BOB.hold_id), moved=(ANN.hold_id, BOB.hold_id))


def test_postponement_that_names_a_seller_moves_only_that_hold():
    decision = decide_postponement([ANN, BOB], ["bob"], march(20))

    assert decision == Postpone(covered=(BOB.hold_id,), moved=(BOB.hold_id,))


def test_postponement_of_a_partly_delivered_order_skips_the_delivered_hold():
    delivered = replace(ANN, is_awaited=False)

    decision = decide_postponement([delivered, BOB], None, march(20))

    assert decision == Postpone(covered=(BOB.hold_id,), moved=(BOB.hold_id,))


def test_postponement_to_the_current_deadline_moves_nothing():
    decision = decide_postponement([ANN], None, march(11))

    assert decision == Postpone(covered=(ANN.hold_id,), moved=())


def test_postponement_to_the_latest_deadline_is_accepted():
    decision = decide_postponement([ANN], None, march(26))

    assert decision == Postpone(covered=(ANN.hold_id,), moved=(ANN.hold_id,))


def test_postponement_past_the_latest_deadline_is_refused():
    refusal = decide_postponement([ANN], None, march(26) + timedelta(seconds=1))

    assert refusal.reason is Reason.OVER_LIMIT
    assert "--postpone-days of 15 allow at most 2027-03-26T00:00:00" in refusal.detail


def test_postponement_for_a_seller_outside_the_order_is_refused():
    refusal = decide_postponement([ANN], ["ann", "bob"], march(20))

    assert refusal.reason is Reason.UNKNOWN_SELLER


def test_postponement_is_refused_unless_the_period_starts_at_delivery():
    starts_at_payment = replace(ANN, delivery_days=None)

    refusal = decide_postponement([starts_at_payment], None, march(20))

    assert refusal.reason is Reason.INVALID_DATA


def test_postponement_of_a_delivered_order_is_refused():
    delivered = replace(ANN, is_awaited=False)

    refusal = decide_postponement([delivered], None, march(20))

    assert refusal.reason is Reason.ALREADY_RESOLVED
