"""A pre-order's money stays held until it is delivered, and a postponement cannot lock it for ever."""

import json
from contextlib import contextmanager, nullcontext, suppress
from datetime import datetime, timedelta
from itertools import permutations

import pytest
from msgspec import structs
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError

from accounting.errors import BadUsage, CommandFailed
from holdfast.office.orders import postponement_commands as commands
from holdfast.office.orders.postponement_commands import EndPostponement
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    disputed,
    held_order,
    only_event,
    resolved,
    types,
)
from tests.integration.workers.escrow.lifecycle_support import (
    a_shop,
    available,
    change_terms,
    clock,
    engine,
    noticed_by,
    now,
    passes,
    release_at,
    timeline,
)
from tests.integration.workers.escrow.rows_before_0_13 import holds_before_0_13
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    order_cancelled,
    order_data,
    order_delivered,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.harness import DAY_SECONDS as DAY
from workers.escrow.disputes.handlers import receive_round
from workers.ordering.handlers import record_failure
from workers.ordering.store import delete_processed_events

__all__ = ["clock", "engine"]


@pytest.fixture(params=["from 0.13", "before 0.13"])
def shop(harness, request):
    """Its period of 3 days starts at delivery, or without one after 30 days; it can postpone that by 90."""
    terms = {"postpone_days": 90, "release_undelivered": True, "fee_bps": 1_000}
    with nullcontext() if request.param == "from 0.13" else holds_before_0_13():
        yield a_shop(harness, period_starts="delivery", **terms)


# A later hold gets a full period from any delivery, so the order of its events does not matter.
before_0_13 = pytest.mark.parametrize("shop", ["before 0.13"], indirect=True)


def in_days(harness, days):
    return now(harness) + timedelta(days=days)


def due(event):
    return {hold["seller_id"]: datetime.fromisoformat(hold["release_at"]) for hold in event.data["holds"]}


def postponed(harness, shop, order, days, *sellers):
    event = order_postponed(shop, order, in_days(harness, days), *sellers)
    return due(only_event(harness.send_buyer_requests(event), "postponement.accepted"))


def released(harness, clock, seconds):
    return [event.data["seller_id"] for event in passes(harness, clock, seconds)]


def end_postponements(harness, shop, **which):
    result = execute(harness, EndPostponement(shop=shop, why="stolen key", **which))
    # The column's default is PostgreSQL's own clock.
    harness.execute("UPDATE operator_actions SET acted_at = clock_timestamp() WHERE subject = :s", s=shop)
    return result


def mark_failed(harness, event):
    with harness.engine.begin() as connection:
        record_failure(connection, [event])


@contextmanager
def replaying(harness, lost_actions=()):
    """With None, it is unknown which of the operators' actions the restore has lost."""
    harness.execute("""
        INSERT INTO replays (since, reached_at, asked_by, why)
        VALUES (clock_timestamp(), clock_timestamp(), 'ada', 'restore')
    """)
    harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server, actions)"
        " VALUES (gen_random_uuid(), clock_timestamp(), '{}', CAST(:actions AS jsonb))",
        actions=None if lost_actions is None else json.dumps(lost_actions),
    )
    try:
        yield
    finally:
        harness.execute("DELETE FROM replays")
        harness.execute("""
            UPDATE forgotten SET state = 'ended', ended_at = clock_timestamp(), ended_by = 'ada'
            WHERE state <> 'ended'
        """)


def replayed(event):
    return structs.replace(event, is_replayed=True)


def test_the_buyer_of_a_pre_order_can_dispute_it_at_delivery(harness, clock, shop):
    order = held_order(harness, shop, splits={SELLER: 50_000, "in stock": 1_000})
    assert postponed(harness, shop, order, 70, SELLER) == {SELLER: in_days(harness, 73)}
    assert released(harness, clock, 33 * DAY) == ["in stock"]
    assert released(harness, clock, 27 * DAY) == []
    scheduled = only_event(
        harness.send_buyer_requests(order_delivered(shop, order, SELLER)), "hold.scheduled"
    )
    assert release_at(scheduled) == in_days(harness, 3)
    assert released(harness, clock, 3 * DAY - 1) == []
    assert "refund.settled" in types(
        resolved(harness, shop, disputed(harness, shop, order), {SELLER: 50_000})
    )
    assert released(harness, clock, 30 * DAY) == []
    assert available(harness, shop) == 0
    assert "emitted postponement.accepted" in timeline(harness, shop, order)


def test_latest_postponement_applies_in_any_order_and_repeats_change_nothing(harness, clock, shop):
    for days in permutations((10, 50, 60)):
        order = held_order(harness, shop)
        events = [order_postponed(shop, order, in_days(harness, delay)) for delay in days]
        answers = [
            only_event(harness.send_buyer_requests(event), "postponement.accepted") for event in events
        ]
        assert due(answers[-1]) == {SELLER: in_days(harness, 63)}
        assert harness.send_buyer_requests(events[0]) == answers[:1]
    assert released(harness, clock, 63 * DAY - 1) == []
    assert len(released(harness, clock, 1)) == 6


@pytest.mark.parametrize("delivered_on", [35, 41])
def test_postponement_restarts_a_period_that_began_without_a_delivery(harness, clock, shop, delivered_on):
    order = held_order(harness, shop)
    assert released(harness, clock, 32 * DAY) == []
    assert postponed(harness, shop, order, 8) == {SELLER: in_days(harness, 11)}
    assert released(harness, clock, (delivered_on - 32) * DAY) == []
    harness.send_buyer_requests(order_delivered(shop, order))
    assert released(harness, clock, 3 * DAY - 1) == []
    assert released(harness, clock, 1) == [SELLER]


def test_delivery_after_the_release_reports_the_unchanged_release_time(harness, clock, shop):
    order = held_order(harness, shop)
    latest = postponed(harness, shop, order, 40)[SELLER]
    assert released(harness, clock, 43 * DAY) == [SELLER]
    assert (
        release_at(only_event(harness.send_buyer_requests(order_delivered(shop, order)), "hold.scheduled"))
        == latest
    )


def test_postponement_applies_to_a_due_hold_that_awaits_its_credit(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    assert released(harness, clock, 34 * DAY) == []
    postponed(harness, shop, order, 10)
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert released(harness, clock, 13 * DAY - 1) == []
    assert released(harness, clock, 1) == [SELLER]


def test_a_suspended_shop_can_postpone_a_frozen_hold(harness, clock, shop):
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    event = order_postponed(shop, order, in_days(harness, 40), active=False)
    assert types(harness.send_buyer_requests(event)) == ["postponement.accepted"]
    assert released(harness, clock, 35 * DAY) == []
    assert "hold.released" not in types(resolved(harness, shop, dispute_id))
    assert released(harness, clock, 8 * DAY) == [SELLER]


def test_a_postponement_is_rejected_with_its_reason(harness, clock, shop):
    paid_out = held_order(harness, shop)
    assert released(harness, clock, 33 * DAY) == [SELLER]
    order, delivered, refunded = (held_order(harness, shop) for _ in range(3))
    cancelled = held_order(harness, shop, funded=False)
    harness.send_buyer_requests(
        order_delivered(shop, delivered),
        refund_requested(shop, refunded, {SELLER: 10_000}),
        order_cancelled(shop, cancelled),
    )
    from_payment = a_shop(harness, postpone_days=90)
    without_term = a_shop(harness, period_starts="delivery")
    soon = in_days(harness, 40)
    for event, reason in (
        (order_postponed(shop, order_data(), soon), "unknown_order"),
        (order_postponed(shop, order, soon, SELLER, "nobody"), "unknown_seller"),
        (order_postponed(shop, order, in_days(harness, 120) + timedelta(seconds=1)), "over_limit"),
        *(
            (order_postponed(shop, each_order, soon), "already_resolved")
            for each_order in (paid_out, delivered, refunded, cancelled)
        ),
        (order_postponed(from_payment, held_order(harness, from_payment), soon), "invalid_data"),
        (order_postponed(without_term, held_order(harness, without_term), soon), "over_limit"),
    ):
        assert (
            only_event(harness.send_buyer_requests(event), "postponement.rejected").data["reason"] == reason
        )
    assert postponed(harness, shop, order, 120) == {SELLER: in_days(harness, 123)}


def test_postponement_option_applies_to_existing_holds(harness):
    shop = a_shop(harness, period_starts="delivery")
    order = held_order(harness, shop)
    change_terms(harness, shop, postpone_days=10)
    assert postponed(harness, shop, order, 40) == {SELLER: in_days(harness, 43)}


@before_0_13
def test_late_delivery_waits_for_an_earlier_postponement(harness, clock, shop):
    order = held_order(harness, shop)
    clock.step(32 * DAY)
    postponement = order_postponed(shop, order, in_days(harness, 5))
    delivery = order_delivered(shop, order)
    harness.processed_until = in_days(harness, -1)
    assert harness.send_buyer_requests(delivery) == []
    harness.processed_until = None
    harness.send_buyer_requests(postponement)
    assert release_at(only_event(harness.send_buyer_requests(delivery), "hold.scheduled")) == in_days(
        harness, 3
    )


@before_0_13
def test_late_delivery_waits_for_a_failed_postponement_and_no_other_event(harness, clock, shop):
    order = held_order(harness, shop)
    other = held_order(harness, shop)
    clock.step(32 * DAY)
    postponement = order_postponed(shop, order, in_days(harness, 5))
    delivery = order_delivered(shop, order)
    refund = refund_requested(shop, other, {SELLER: 100})
    mark_failed(harness, refund)
    mark_failed(harness, postponement)
    assert types(harness.send_buyer_requests(order_delivered(shop, other))) == ["hold.scheduled"]
    assert harness.send_buyer_requests(delivery) == []
    harness.send_buyer_requests(postponement)
    assert release_at(only_event(harness.send_buyer_requests(delivery), "hold.scheduled")) == in_days(
        harness, 3
    )
    harness.send_buyer_requests(refund)


def test_replayed_late_delivery_does_not_wait_for_a_deferred_cancellation(harness, clock, shop):
    order = held_order(harness, shop)
    clock.step(32 * DAY)
    cancellation = order_cancelled(shop, order)
    with replaying(harness):
        assert harness.send_buyer_requests(cancellation) == []
        delivery = replayed(order_delivered(shop, order))
        assert types(harness.send_buyer_requests(delivery)) == ["hold.scheduled"]
    assert types(harness.send_buyer_requests(cancellation)) == ["cancellation.rejected"]


def test_replayed_postponement_is_accepted_if_restore_may_have_lost_shops_permission(harness, clock):
    shop = a_shop(harness, period_starts="delivery")
    for lost_actions, answer in (
        ([{"action": "shop_terms_changed", "subject": shop}], "postponement.accepted"),
        (None, "postponement.accepted"),
        ([{"action": "shop_terms_changed", "subject": "another"}], "postponement.rejected"),
    ):
        clock.step(1)
        order = held_order(harness, shop)
        lost, new = (order_postponed(shop, order, in_days(harness, days)) for days in (100, 110))
        with replaying(harness, lost_actions):
            assert types(harness.send_buyer_requests(new)) == ["postponement.rejected"]
            assert types(harness.send_buyer_requests(replayed(lost))) == [answer]


def test_postponement_rejected_after_restore_does_not_reuse_lost_acceptances_event_id(harness, shop):
    event = order_postponed(shop, held_order(harness, shop), in_days(harness, 100))
    with suppress(InterruptedError), harness.transactions.begin("lost") as work:
        receive_round(work, [event])
        [accepted] = work.events
        raise InterruptedError
    change_terms(harness, shop, postpone_days=0)
    rejected = only_event(harness.send_buyer_requests(event), "postponement.rejected")
    assert accepted.type == "postponement.accepted"
    assert rejected.event_id != accepted.event_id


@before_0_13
def test_postponed_hold_is_not_released_while_its_delivery_event_has_failed(harness, clock, shop):
    order = held_order(harness, shop)
    ordinary = held_order(harness, shop, splits={"ordinary": 100})
    postponed(harness, shop, order, 40)
    delivery = order_delivered(shop, order)
    without_effect = order_delivered(shop, ordinary)
    clock.step(29 * DAY)
    change_terms(harness, shop, postpone_days=0)
    mark_failed(harness, without_effect)
    assert released(harness, clock, 13 * DAY) == ["ordinary"]
    mark_failed(harness, delivery)
    assert released(harness, clock, DAY) == []
    with harness.backlog(ESCROW_DISPUTE):
        harness.send_buyer_requests(delivery, without_effect)
        with harness.engine.begin() as connection:
            delete_processed_events(connection)
    assert released(harness, clock, 3 * DAY - 1) == []
    assert released(harness, clock, 1) == [SELLER]


@before_0_13
def test_hold_is_not_released_while_delivery_event_waits_behind_a_postponement(harness, clock, shop):
    order = held_order(harness, shop)
    postponement = order_postponed(shop, order, in_days(harness, 31))
    delivery = order_delivered(shop, order)
    clock.step(35 * DAY)
    harness.processed_until = in_days(harness, -5)
    assert harness.send_buyer_requests(delivery) == []
    harness.processed_until = in_days(harness, 1)
    assert types(harness.send_buyer_requests(postponement)) == ["postponement.accepted"]
    assert released(harness, clock, 0) == []
    assert release_at(only_event(harness.send_buyer_requests(delivery), "hold.scheduled")) == in_days(
        harness, 3
    )


@pytest.mark.parametrize("shop", ["from 0.13"], indirect=True)
def test_period_without_a_delivery_does_not_end_while_a_late_delivery_has_failed(harness, clock, shop):
    order = held_order(harness, shop)
    change_terms(harness, shop, postpone_days=0)
    clock.step(32 * DAY)
    delivery = order_delivered(shop, order)
    mark_failed(harness, delivery)
    assert released(harness, clock, DAY) == []
    harness.send_buyer_requests(delivery)
    with harness.engine.begin() as connection:
        delete_processed_events(connection)
    assert released(harness, clock, 3 * DAY - 1) == []
    assert released(harness, clock, 1) == [SELLER]


@pytest.mark.parametrize(("ended_on", "released_on"), [(5, 33), (50, 53)])
def test_buyer_keeps_a_full_period_when_operators_end_a_postponement(
    harness, clock, shop, ended_on, released_on
):
    order = held_order(harness, shop)
    other = held_order(harness, shop)
    event = order_postponed(shop, order, in_days(harness, 120))
    harness.send_buyer_requests(event)
    postponed(harness, shop, other, 120)
    assert released(harness, clock, ended_on * DAY) == []
    end_postponements(harness, shop, order=order["order_id"])
    assert due(only_event(harness.emitted, "postponement.ended")) == {
        SELLER: in_days(harness, released_on - ended_on)
    }
    harness.send_buyer_requests(event)
    with pytest.raises(CommandFailed, match="no running postponement"):
        end_postponements(harness, shop, order=order["order_id"])
    assert released(harness, clock, (released_on - ended_on) * DAY - 1) == []
    assert released(harness, clock, 1) == [SELLER]


def test_ending_postponements_made_since_a_given_time_keeps_the_earlier_ones(
    harness, clock, shop, monkeypatch
):
    monkeypatch.setattr(commands, "MAX_ORDERS", 2)
    honest, *locked = (held_order(harness, shop, splits={f"s-{n}": 100, f"t-{n}": 100}) for n in range(4))
    postponed(harness, shop, honest, 100)
    clock.step(DAY)
    theft = now(harness)
    for order in locked:
        postponed(harness, shop, order, 100)
    assert "run it again" in end_postponements(harness, shop, since=theft).warning
    assert end_postponements(harness, shop, since=theft).warning is None
    assert postponed(harness, shop, locked[0], 50, "s-1") == {"s-1": in_days(harness, 53)}
    assert sorted(released(harness, clock, 32 * DAY)) == ["s-2", "s-3", "t-1", "t-2", "t-3"]
    with pytest.raises(BadUsage, match="either --order or --since"):
        end_postponements(harness, shop)


def test_sql_update_cannot_backdate_the_end_of_a_postponement(harness, clock, shop):
    order = held_order(harness, shop)
    postponed(harness, shop, order, 100)
    clock.step(50 * DAY)
    backdated = text("UPDATE holds SET postponed_until = held_at WHERE shop_id = :shop RETURNING release_at")
    with harness.engine.connect() as connection:
        assert connection.scalar(backdated, {"shop": shop}) == in_days(harness, 3)
    harness.send_buyer_requests(order_delivered(shop, order))
    with harness.engine.connect() as connection, pytest.raises(IntegrityError, match="awaits its delivery"):
        connection.execute(backdated, {"shop": shop})


def test_audit_reports_a_delivery_deadline_that_differs_from_the_latest_postponement_event(harness, shop):
    order = held_order(harness, shop)
    postponed(harness, shop, order, 50)
    first = harness.value("SELECT postponed_by[1] FROM holds WHERE shop_id = :shop", shop=shop)
    postponed(harness, shop, order, 60)

    def noticed(days, change):
        moved = f"release_at = held_at + interval '{(days + 3) * 24} hours'"
        return noticed_by(harness, f"UPDATE holds SET {moved}, {change} WHERE shop_id = :shop", shop=shop)

    assert noticed(70, "postponed_until = held_at + interval '1680 hours'") == {"protection_period_is_exact"}
    assert noticed(30, "postponed_until = NULL, postponed_by = NULL") == {"events_have_their_rows"}
    earlier = f"postponed_until = held_at + interval '1200 hours', postponed_by = '{{{first}}}'"
    assert noticed(50, earlier) == {"events_have_their_rows"}


def test_audit_reports_a_postponement_ended_without_its_own_event(harness, clock, shop):
    order = held_order(harness, shop)
    other = held_order(harness, shop)
    for each_order in (order, other):
        postponed(harness, shop, each_order, 100)
    clock.step(50 * DAY)
    end_postponements(harness, shop, order=other["order_id"])
    erased = """
        UPDATE holds SET release_at = held_at + interval '792 hours', postponed_until = NULL,
                         postponed_by = ARRAY[hold_id]
        WHERE (shop_id, order_id) = (:shop, :order)
    """
    assert noticed_by(harness, "SELECT 1") == set()
    found = [
        noticed_by(harness, erased, shop=shop, order=each_order["order_id"]) for each_order in (order, other)
    ]
    assert found == [{"events_have_their_rows"}] * 2
