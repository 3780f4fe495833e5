"""Fees per split, periods that start at delivery, refunds after release, and cancelled orders."""

from datetime import timedelta
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError

from accounting.actions.store import Action, record_actions
from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from accounting.safeguarding.store import read_requirement
from holdfast.office.refunds.decision_commands import LostRefund, adopt_refund
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.suspense.commands import AssignCredit
from infra.rabbitmq.delay_lanes import MAX_DELAY_MS
from ledger.waiting import OrderState
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    dispute_state,
    disputed,
    held_order,
    is_funded,
    only_event,
    owed_by,
    refund_state,
    resolved,
    state_of,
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
    dispute_resolved,
    fresh,
    order_cancelled,
    order_data,
    order_delivered,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import DAY_SECONDS as DAY
from tests.workflow_support.plain_shops import create_plain_shop
from tests.workflow_support.races import while_paused
from workers.escrow.intake import receive_escrow_events
from workers.payment.statement_entries.overdue_store import find_matchable_credits
from workers.query.listing.lists import ListFilter
from workers.query.records.orders import ORDERS, ByOrderId
from workers.query.records.status import find_order_statuses

__all__ = ["clock", "engine"]


def with_fee(harness, shop, amount, fee):
    order = order_data(splits={SELLER: amount})
    order["splits"][0]["fee"] = fee
    harness.send_orders(order_paid(shop, order))
    credited_again(harness, order)
    return order


def refund(harness, shop, order, amount, **event):
    return harness.send_buyer_requests(refund_requested(shop, order, {SELLER: amount}, **event))


def refusal(emitted):
    [answer] = emitted
    return answer.type, answer.data["reason"]


def platform(harness, shop):
    with harness.engine.connect() as connection:
        return find_platform_balance(connection, shop, "CNY")


def status(harness, shop, order):
    with harness.engine.connect() as connection:
        return find_order_statuses(connection, [(shop, order["order_id"])])[shop, order["order_id"]]


def client_money(harness, day):
    with harness.engine.connect() as connection:
        return read_requirement(connection, "CNY", day).minor


# Fees per split.


@pytest.mark.parametrize(
    ("amount", "fee", "refunded", "charged"),
    [
        (10_000, 0, 0, 0),
        (10_000, 10_000, 0, 10_000),
        (30_000, 1, 0, 1),
        (9_000, 700, 3_000, 467),
        (4, 1, 2, 0),
    ],
)
def test_splits_own_fee_overrides_the_shops_rate_and_shrinks_with_refunds(
    harness, clock, *, amount, fee, refunded, charged
):
    shop = a_shop(harness, fee_bps=250)
    order = order_data(splits={SELLER: amount, "other": 1_000})
    order["splits"][0]["fee"] = fee
    harness.send_orders(order_paid(shop, order))
    credited_again(harness, order)
    if refunded:
        refund(harness, shop, order, refunded)
    released = passes(harness, clock, 3 * DAY)
    assert {event.data["seller_id"]: event.data["fee"] for event in released} == {
        SELLER: charged,
        "other": 25,
    }


def test_a_partial_chargeback_returns_its_share_of_a_splits_fee(harness, clock):
    shop = a_shop(harness, fee_bps=9_000)
    order = with_fee(harness, shop, 9_000, 900)
    passes(harness, clock, 3 * DAY)
    line = harness.value(
        "SELECT statement_line FROM bank_credits WHERE bank_reference = :r", r=order["bank_reference"]
    )
    assert (
        only_event(charged_back(harness, order, amount=3_000, takes_back=line), "seller.debited").data[
            "amount"
        ]
        == 2_700
    )
    change = "UPDATE holds SET split_fee_minor = 901 WHERE shop_id = :shop"
    assert noticed_by(harness, change, shop=shop) == {"holds_are_splits", "fees_are_of_the_terms"}


# Periods that start at delivery.


def test_the_period_starts_at_each_sellers_first_delivery(harness, clock):
    shop = a_shop(harness, period_starts="delivery", release_undelivered=True)
    order = held_order(harness, shop, splits={SELLER: 100, "slow": 200})
    assert release_at(only_event(harness.emitted, "order.held")) == now(harness) + timedelta(days=33)
    assert timeline(harness, shop, order)["due for slow"].endswith("if no delivery is reported")
    assert passes(harness, clock, 10 * DAY) == []
    [scheduled] = harness.send_buyer_requests(order_delivered(shop, order, SELLER))
    assert release_at(scheduled) == now(harness) + timedelta(days=3)
    assert harness.delayed[-1].delay_ms == 3 * DAY * 1_000
    assert passes(harness, clock, 3 * DAY - 1) == []
    again = order_delivered(shop, order)
    emitted = harness.send_buyer_requests(again)
    assert {release_at(event) for event in emitted if event.data["seller_id"] == SELLER} == {
        release_at(scheduled)
    }
    assert [event.data["seller_id"] for event in emitted if "asked_again_by" in event.data] == [SELLER]
    assert [event.data["seller_id"] for event in passes(harness, clock, 1)] == [SELLER]
    assert {event.event_id for event in harness.send_buyer_requests(again)} == {
        event.event_id for event in emitted
    }
    assert [event.data["seller_id"] for event in passes(harness, clock, 3 * DAY - 1)] == ["slow"]
    assert {"delivered by slow", "order.delivered arrived", "emitted hold.scheduled"} <= set(
        timeline(harness, shop, order)
    )


def test_period_of_a_hold_from_before_0_13_starts_after_the_agreed_delivery_days(harness, clock):
    shop = a_shop(harness, period_starts="delivery", delivery_days=90)
    with holds_before_0_13():
        order = held_order(harness, shop)
    latest = release_at(only_event(harness.emitted, "order.held"))
    change_terms(harness, shop, period_starts="payment")
    for _ in range(3):
        assert [timer.delay_ms for timer in harness.delayed] == [MAX_DELAY_MS]
        assert passes(harness, clock, 30 * DAY) == []
    assert passes(harness, clock, DAY) == []
    assert (
        release_at(only_event(harness.send_buyer_requests(order_delivered(shop, order)), "hold.scheduled"))
        == latest
    )
    assert types(passes(harness, clock, 2 * DAY)) == ["hold.released"]


def test_delivery_does_not_move_a_period_that_started_at_payment(harness, clock):
    shop = a_shop(harness)
    order = held_order(harness, shop)
    clock.step(DAY)
    [scheduled] = harness.send_buyer_requests(order_delivered(shop, order))
    assert release_at(scheduled) == release_at(only_event(harness.emitted, "order.held"))


def test_disputes_and_refunds_work_before_delivery(harness, clock):
    shop = a_shop(harness, period_starts="delivery", delivery_days=60)
    order = held_order(harness, shop)
    assert "refund.settled" in types(refund(harness, shop, order, 1_000))
    resolved(harness, shop, disputed(harness, shop, order))
    assert max(timer.delay_ms for timer in harness.delayed) == MAX_DELAY_MS
    dispute_id = disputed(harness, shop, order)
    harness.send_buyer_requests(order_delivered(shop, order))
    assert passes(harness, clock, 3 * DAY) == []
    assert only_event(resolved(harness, shop, dispute_id), "hold.released").data["amount"] == 9_000


def test_delivery_is_recorded_for_a_fully_charged_back_hold(harness, clock):
    shop = a_shop(harness, period_starts="delivery")
    order = order_data()
    credit = credit_data(order)
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit))
    refund(harness, shop, order, 4_000)
    charged_back(harness, order, amount=6_000, takes_back=credit["statement_line"])
    assert state_of(harness, order) == "refunded"
    assert types(harness.send_buyer_requests(order_delivered(shop, order))) == ["hold.scheduled"]
    harness.send_bank_events(bank_credited(credit_data(order, amount=6_000)))
    assert only_event(passes(harness, clock, 3 * DAY), "hold.released").data["amount"] == 6_000


def test_a_delivery_is_rejected_with_its_reason(harness):
    shop = a_shop(harness, period_starts="delivery")
    order = held_order(harness, shop)
    refunded = held_order(harness, shop)
    refund(harness, shop, refunded, 10_000)
    for event, reason in (
        (order_delivered(shop, order_data()), "unknown_order"),
        (order_delivered(shop, order, SELLER, "nobody"), "unknown_seller"),
        (order_delivered(shop, order, SELLER, SELLER), "invalid_data"),
        (order_delivered(shop, order, active=False), "shop_suspended"),
        (order_delivered(shop, refunded), "already_resolved"),
    ):
        assert refusal(harness.send_buyer_requests(event)) == ("delivery.rejected", reason)
    assert types(harness.send_buyer_requests(order_delivered(shop, order))) == ["hold.scheduled"]


def test_database_sets_the_delivery_time_itself_and_only_once(harness, clock):
    shop = a_shop(harness, period_starts="delivery")
    order = held_order(harness, shop)
    clock.step(5 * DAY)
    with harness.engine.connect() as connection:
        backdated = "UPDATE holds SET delivered_at = held_at WHERE shop_id = :shop RETURNING release_at"
        assert connection.scalar(text(backdated), {"shop": shop}) == now(harness) + timedelta(days=3)
    harness.send_buyer_requests(order_delivered(shop, order))
    for change in (
        "delivered_at = held_at",
        "delivered_at = NULL",
        "release_at = clock_timestamp()",
        "state = 'released', released_at = clock_timestamp() + interval '71 hours'",
    ):
        with pytest.raises(IntegrityError):
            harness.execute(f"UPDATE holds SET {change} WHERE shop_id = :shop", shop=shop)
    early = """
        UPDATE holds SET delivered_at = held_at, release_at = held_at + interval '72 hours'
        WHERE shop_id = :shop
    """
    assert noticed_by(harness, early, shop=shop) == {"protection_period_is_exact", "events_have_their_rows"}


@pytest.mark.parametrize(
    ("build", "answer"), [(order_delivered, "hold.scheduled"), (order_cancelled, "order.closed")]
)
def test_delivery_or_cancellation_arriving_before_its_order_waits_for_it(harness, build, answer):
    shop = a_shop(harness, period_starts="delivery")
    order = order_data()
    event = build(shop, order)
    harness.processed_until = now(harness) - timedelta(seconds=1)
    assert len(receive_escrow_events(harness.transactions, [event])) == 1
    harness.send_orders(order_paid(shop, order))
    harness.processed_until = now(harness)
    assert types(harness.send_buyer_requests(event)) == [answer]


# Refunds after release.


def released(harness, clock, shop, **order):
    order = held_order(harness, shop, **order)
    passes(harness, clock, 3 * DAY)
    return order


def test_a_late_refund_takes_the_sellers_part_and_the_fee_once(harness, clock):
    shop = a_shop(harness, fee_bps=250, refund_days=14)
    order = released(harness, clock, shop)
    before = client_money(harness, now(harness).date())
    event = refund_requested(shop, order, {SELLER: 4_000})
    emitted = harness.send_buyer_requests(event)
    assert types(emitted) == ["hold.refunded", "refund.accepted", "refund.settled", "seller.debited"]
    assert only_event(emitted, "seller.debited").data == {
        "seller_id": SELLER,
        "amount": 3_900,
        "taken": 3_900,
        "owed": 0,
        "currency": "CNY",
        "cause": "refund",
        "fee_returned": 100,
        "order_id": order["order_id"],
    }
    assert types(harness.send_buyer_requests(event)) == ["refund.accepted"]
    own = platform(harness, shop)
    assert available(harness, shop) == 5_850
    assert own.fees_minor == 150
    assert own.recovered_minor == 0
    assert client_money(harness, now(harness).date()) == before - 4_000
    assert status(harness, shop, order).holds[0].refunded_minor == 4_000
    assert "booked refund_recovered" in timeline(harness, shop, order)
    released(harness, clock, shop)
    assert refusal(refund(harness, shop, order, 6_001)) == ("refund.rejected", "not_refundable")
    assert only_event(refund(harness, shop, order, 6_000), "seller.debited").data["amount"] == 5_850
    assert refusal(refund(harness, shop, order, 1)) == ("refund.rejected", "not_refundable")
    change = "UPDATE holds SET refund_days = 1 WHERE shop_id = :shop"
    assert noticed_by(harness, change, shop=shop) == {"claims_add_up", "fees_are_of_the_terms"}


def test_refund_window_is_fixed_when_order_is_held_and_starts_at_release(harness, clock):
    shop = a_shop(harness)
    without = held_order(harness, shop)
    change_terms(harness, shop, refund_days=2)
    order = held_order(harness, shop)
    change_terms(harness, shop, refund_days=30)
    passes(harness, clock, 9 * DAY)
    assert refusal(refund(harness, shop, without, 1)) == ("refund.rejected", "not_refundable")
    clock.step(2 * DAY - 1)
    assert "refund.accepted" in types(refund(harness, shop, order, 1))
    clock.step(1)
    assert refusal(refund(harness, shop, order, 1)) == ("refund.rejected", "not_refundable")


def test_audit_checks_a_late_refunds_deadline_against_its_arrival_time(harness, clock, monkeypatch):
    shop = a_shop(harness, refund_days=1)
    order = released(harness, clock, shop)
    event = refund_requested(shop, order, {SELLER: 100})
    with monkeypatch.context() as stalled:
        stalled.setattr(harness, "processed_until", now(harness))
        clock.step(2 * DAY)
        assert harness.send_buyer_requests(event) == []
    assert "refund.accepted" in types(harness.send_buyer_requests(event))
    assert noticed_by(harness, "SELECT") == set()
    too_late = f"UPDATE claims SET arrived_after = made_at WHERE shop_id = '{shop}'"
    assert noticed_by(harness, too_late) == {"claims_add_up"}


def test_late_refund_lost_in_a_restore_is_booked_despite_the_deadline(harness, clock):
    shop = a_shop(harness, refund_days=1)
    order = released(harness, clock, shop)
    asked_at = now(harness)
    clock.step(2 * DAY)
    lost = LostRefund(
        shop_id=shop,
        refund_id="r-lost",
        order_id=order["order_id"],
        parts={SELLER: 100},
        amount_minor=100,
        currency="CNY",
    )
    with harness.transactions.begin("import") as work:
        assert adopt_refund(work, lost)
        record_actions(
            work.connection,
            [
                Action(
                    operator="ada",
                    action="refund_adopted",
                    subject=shop,
                    why="",
                    details={"refund_key": str(lost.refund_key)},
                )
            ],
        )
    assert noticed_by(harness, "SELECT") == set()
    clock.step(DAY)
    harness.execute(
        "INSERT INTO replays (since, reached_at, asked_at, asked_by, why)"
        " VALUES (:reached, :reached, clock_timestamp(), 'ada', 'restore')",
        reached=asked_at,
    )
    assert refusal(refund(harness, shop, order, 200)) == ("refund.rejected", "not_refundable")
    event = replace(refund_requested(shop, order, {SELLER: 200}), is_replayed=True)
    emitted = harness.send_buyer_requests(event)
    harness.execute("UPDATE replays SET state = 'finished', finished_at = clock_timestamp()")
    assert "refund.accepted" in types(emitted)
    assert available(harness, shop) == 9_700
    assert noticed_by(harness, "SELECT") == set()


def test_only_lowering_the_refund_days_needs_no_second_operator(harness):
    shop = fresh("shop")
    assert execute(harness, create_plain_shop(shop, refund_days=14)).data["refund_days"] == 14
    assert "refund_days" not in execute(harness, create_plain_shop(fresh("shop"))).data
    with harness.engine.connect() as connection:
        context = SimpleNamespace(connection=connection)
        assert UpdateShop(shop=shop, refund_days=0).only_restricts(context)
        assert not UpdateShop(shop=shop, refund_days=15).only_restricts(context)
        assert not UpdateShop(shop=shop, refund_days=0, delivery_days=1).only_restricts(context)


def test_late_refunds_in_one_batch_do_not_spend_a_balance_twice(harness, clock):
    shop = a_shop(harness, refund_days=14)
    first = held_order(harness, shop)
    second = released(harness, clock, shop)
    execute(harness, AddClawback(shop=shop, seller=SELLER, amount=10_000, currency="CNY", why="fraud"))
    # The first two share a round; the others follow in rounds of their own.
    asked = [(first, 6_000), (second, 6_000), (first, 4_000), (second, 1)]
    events = [refund_requested(shop, order, {SELLER: amount}) for order, amount in asked]
    answers = {
        event.data["event_id"]: event.data.get("reason")
        for event in harness.send_buyer_requests(*events)
        if event.type in {"refund.accepted", "refund.rejected"}
    }
    assert [answers[event.envelope.id] for event in events] == [None, "insufficient_funds"] * 2
    assert available(harness, shop) == 0
    assert owed_by(harness, shop) == 0


def test_refund_after_release_needs_funded_order_and_enough_fees_to_return(harness, clock):
    shop = a_shop(harness, fee_bps=250, refund_days=14, funding="announced")
    unfunded = held_order(harness, shop, funded=False)
    order = released(harness, clock, shop)
    assert refusal(refund(harness, shop, unfunded, 4_000)) == ("refund.rejected", "not_refundable")
    # The shop's fees are covering the release without a credit.
    assert refusal(refund(harness, shop, order, 4_000)) == ("refund.rejected", "insufficient_funds")
    credited_again(harness, unfunded)
    assert "refund.settled" in types(refund(harness, shop, order, 4_000))


def test_refund_of_held_and_released_money_is_all_or_nothing(harness, clock):
    shop = a_shop(harness, refund_days=14)
    order = held_order(harness, shop, splits={SELLER: 100, "frozen": 200})
    disputed(harness, shop, order, seller_ids=["frozen"])
    passes(harness, clock, 3 * DAY)
    for too_much in ({SELLER: 101, "frozen": 50}, {SELLER: 100, "frozen": 201}):
        emitted = harness.send_buyer_requests(refund_requested(shop, order, too_much))
        assert refusal(emitted) == ("refund.rejected", "not_refundable")
    emitted = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 100, "frozen": 50}))
    assert "refund.settled" in types(emitted)
    assert available(harness, shop) == 0
    assert harness.bank.submitted[-1].amount_minor == 150


def test_refunds_clawbacks_and_chargebacks_together_cannot_exceed_the_sale(harness, clock):
    shop = a_shop(harness, fee_bps=1_000, refund_days=14)
    _ = held_order(harness, shop)
    order = released(harness, clock, shop)
    clawback = {"shop": shop, "seller": SELLER, "currency": "CNY", "order": order["order_id"], "why": "fraud"}
    refund(harness, shop, order, 2_000)
    with pytest.raises(CommandFailed, match="cannot claw back"):
        execute(harness, AddClawback(amount=7_201, **clawback))
    execute(harness, AddClawback(amount=3_000, **clawback))
    assert refusal(refund(harness, shop, order, 5_001)) == ("refund.rejected", "not_refundable")
    assert only_event(refund(harness, shop, order, 1_000), "seller.debited").data["amount"] == 900
    # The buyer still pays 70.00, of which the shop has 7.00 and the operators have taken 30.00.
    assert only_event(charged_back(harness, order), "seller.debited").data["amount"] == 3_300
    assert available(harness, shop) == 9_000
    assert refusal(refund(harness, shop, order, 1)) == ("refund.rejected", "not_refundable")
    credited_again(harness, order)
    assert available(harness, shop) == 12_300


def test_chargeback_racing_a_late_refund_keeps_it_unsent_without_creating_debt(harness, clock):
    shop = a_shop(harness, refund_days=14)
    order = released(harness, clock, shop)
    refund_id = fresh("r")
    event = refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id)
    # Keep the refund's command back until the chargeback is booked.
    held_back = type(harness)(harness.engine)
    while_paused(
        harness.engine,
        "workers.escrow.disputes.refunds.insert_refund",
        lambda: held_back.receive_escrow_events(event),
        lambda: charged_back(harness, order),
    )
    held_back.run()
    held_back.close()
    assert available(harness, shop) == 0
    assert owed_by(harness, shop) == 0
    assert refund_state(harness, refund_id) == "waiting"
    assert "refund.settled" in types(credited_again(harness, order))
    assert available(harness, shop) == 6_000


def test_withdrawal_racing_a_late_refund_is_rejected_for_insufficient_funds(harness, clock):
    shop = a_shop(harness, refund_days=14)
    sellers = harness.platform(shop)
    seller = harness.a_seller(sellers)
    order = released(harness, clock, shop, splits={seller: 10_000})
    while_paused(
        harness.engine,
        "workers.escrow.disputes.refunds.insert_refund",
        lambda: harness.receive_escrow_events(refund_requested(shop, order, {seller: 4_000})),
        lambda: harness.seller_withdraws(sellers.withdraws(seller, 10_000)),
    )
    harness.run()
    assert only_event(harness.emitted, "withdrawal.rejected").data["reason"] == "insufficient_funds"
    assert available(harness, shop, seller) == 6_000


# Cancelled orders.


def test_cancelling_an_order_cancels_its_holds_refunds_and_disputes(harness, clock):
    shop = a_shop(harness, funding="announced")
    day = now(harness).date()
    before = client_money(harness, now(harness).date())
    order = held_order(harness, shop, funded=False, splits={SELLER: 100, "b": 200})
    refund_id = fresh("r")
    dispute_id = disputed(harness, shop, order, seller_ids=["b"])
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 30, "b": 200}, refund_id=refund_id))
    clock.step(DAY)
    event = order_cancelled(shop, order)
    emitted = harness.send_buyer_requests(event, dispute_resolved(shop, dispute_id))
    assert types(emitted) == ["dispute.rejected", "order.closed"]
    closed = only_event(emitted, "order.closed")
    assert harness.send_buyer_requests(event) == [closed]
    assert closed in harness.send_buyer_requests(order_cancelled(shop, order))
    assert passes(harness, clock, 3 * DAY) == []
    assert {
        refund_state(harness, refund_id),
        dispute_state(harness, dispute_id),
        state_of(harness, order),
    } == {"cancelled"}
    found = status(harness, shop, order)
    assert (found.state, found.why) == ("cancelled", None)
    open_ = "SELECT account FROM balance_lines WHERE shop_id = :s GROUP BY 1 HAVING sum(net_minor) <> 0"
    assert harness.execute(open_, s=shop) == []
    assert platform(harness, shop).lost_minor == 0
    assert [client_money(harness, date) for date in (day, now(harness).date())] == [before, before]
    lines = timeline(harness, shop, order)
    assert {"order cancelled", "order.cancelled arrived", f"refund {refund_id} cancelled"} <= set(lines)
    assert f"due for {SELLER}" not in lines
    with harness.engine.connect() as connection:
        listed = [*ORDERS.read(connection, ListFilter(shop, state=OrderState.CANCELLED), ByOrderId())]
    assert [row.order_id for row in listed] == [order["order_id"]]
    assert refusal(refund(harness, shop, order, 1)) == ("refund.rejected", "not_refundable")
    assert refusal(harness.send_buyer_requests(order_delivered(shop, order)))[1] == "already_resolved"
    change = "UPDATE payments SET cancelled_at = NULL WHERE shop_id = :shop"
    assert noticed_by(harness, change, shop=shop) == {
        "orders_add_up",
        "refunds_add_up",
        "events_have_their_rows",
    }


def test_a_credit_for_a_cancelled_order_stays_in_suspense(harness, clock):
    shop = a_shop(harness)
    order = held_order(harness, shop, funded=False)
    credit = credit_data(order)
    while_paused(
        harness.engine,
        "workers.escrow.disputes.order_updates.mark_cancelled",
        lambda: harness.receive_escrow_events(order_cancelled(shop, order)),
        lambda: harness.send_bank_events(bank_credited(credit)),
    )
    assert harness.send_bank_events(bank_credited(credit_data(order, amount=1))) == []
    clock.step(60)
    with harness.engine.connect() as connection:
        assert find_matchable_credits(connection, grace_seconds=0, limit=1) == []
    assign = AssignCredit(
        bank="sim", line=credit["statement_line"], shop=shop, order=order["order_id"], why="late"
    )
    with pytest.raises(CommandFailed, match="is cancelled"):
        execute(harness, assign)
    with pytest.raises(IntegrityError):
        harness.execute("UPDATE payments SET funded_at = clock_timestamp() WHERE shop_id = :shop", shop=shop)
    assert is_funded(harness, order) is False
    assert state_of(harness, order) == "cancelled"


def test_an_order_whose_money_has_moved_cannot_be_cancelled(harness, clock):
    shop = a_shop(harness, funding="announced")
    unfunded = released(harness, clock, shop, funded=False)
    funded = held_order(harness, shop)
    underpaid = held_order(harness, shop, funded=False)
    harness.send_bank_events(bank_credited(credit_data(underpaid, amount=9_950)))
    for order in (unfunded, funded, underpaid):
        emitted = harness.send_buyer_requests(order_cancelled(shop, order))
        assert refusal(emitted) == ("cancellation.rejected", "already_resolved")


def test_cancellation_waits_for_earlier_credits_and_blocks_the_release_meanwhile(harness, clock):
    shop = a_shop(harness, funding="announced")
    order = held_order(harness, shop, funded=False)
    event = order_cancelled(shop, order)
    harness.processed_until = now(harness) - timedelta(seconds=1)
    assert len(receive_escrow_events(harness.transactions, [event])) == 1
    credited_again(harness, order)
    harness.processed_until = now(harness) + timedelta(days=3)
    assert passes(harness, clock, 3 * DAY) == []
    assert refusal(harness.send_buyer_requests(event)) == ("cancellation.rejected", "already_resolved")


def test_hold_release_racing_a_cancellation_leaves_the_outcome_of_whichever_began_first(harness, clock):
    shop = a_shop(harness, funding="announced")
    first, second = (held_order(harness, shop, funded=False) for _ in range(2))
    clock.step(3 * DAY)
    hold = "SELECT hold_id FROM holds WHERE order_id = :o"
    while_paused(
        harness.engine,
        "workers.escrow.disputes.order_updates.mark_cancelled",
        lambda: harness.receive_escrow_events(order_cancelled(shop, first)),
        lambda: harness.release(harness.value(hold, o=first["order_id"])),
    )
    while_paused(
        harness.engine,
        "workers.escrow.holds.handlers.pay_debts",
        lambda: harness.release(harness.value(hold, o=second["order_id"])),
        lambda: harness.receive_escrow_events(order_cancelled(shop, second)),
    )
    assert state_of(harness, first) == "cancelled"
    assert state_of(harness, second) == "released"
