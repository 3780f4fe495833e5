"""How card refund and dispute notices freeze holds. The cart is A 60.00 and B 40.00; commission is 10 %."""

import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest
from msgspec import structs

from holdfast.office.cards.loss_commands import AssignLoss, WithdrawLoss
from holdfast.office.refunds.card_commands import CancelRefund
from ledger.ids import new_id
from schemas.outgoing import NoticeAccepted
from tests.integration.workers.payment.settlements.card_support import (
    emitted,
    of,
    paid,
    request,
    scan,
    send,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line, notice_reported
from tests.workflow_support.events import (
    an_event,
    dispute_opened,
    dispute_resolved,
    order_paid,
    register_signers,
)
from workers.escrow.intake import receive_escrow_events
from workers.escrow.notices.store import insert_notice
from workers.runtime.intake import deduplicate_events

A = {"a": 6_000}
B = {"b": 4_000}


@pytest.fixture
def shop(new_shop):
    shop = new_shop(fee_bps=1_000)
    shop.deposit(10_000)
    return shop


@pytest.fixture
def order(shop):
    return paid(shop, **A, **B)


@pytest.fixture(scope="module", autouse=True)
def _audited(engine):
    yield
    assert audit_findings(engine) == {}
    assert find_violations(engine) == {}


def frozen(shop):
    query = "SELECT seller_id FROM holds WHERE shop_id = :shop AND state = 'frozen' ORDER BY 1"
    return "".join(row.seller_id for row in shop.harness.execute(query, shop=shop.id))


def has(shop):
    """Return what A and B hold or can withdraw, less their debts."""
    return [sum(of(shop, id_).get(name, 0) for name in ("held", "available", "receivable")) for id_ in "ab"]


def answer(shop):
    return emitted(shop, "notice.accepted")[-1]


def set_state(shop, state):
    shop.harness.execute("UPDATE shops SET state = :state WHERE shop_id = :id", state=state, id=shop.id)


def booking_assigned_cases_whole():
    """Book as release 0.10.0 does."""
    return patch("accounting.cards.orders.deduct_assignments", lambda cases, _: cases)


def test_hold_of_a_lost_dispute_stays_frozen_until_its_chargeback_is_booked(shop, order):
    shop.notify(order, "x", "dispute open", 2_000, shares={"a": 2_000})
    assert (answer(shop)["order_id"], answer(shop).get("warning")) == (order["order_id"], None)
    shop.release(order)
    shop.notify(order, "x", "dispute lost", 2_000, minute=1)
    shop.release(order)
    assert frozen(shop) == "a"
    assert of(shop, "a") == {"held": 6_000}
    assert of(shop, "b") == {"available": 3_600}

    shop.settle(line("chargeback", order, -2_000))
    assert frozen(shop) == ""
    assert of(shop, "a") == {"available": 3_600}
    assert of(shop, "b") == {"available": 3_600}
    assert [len(emitted(shop, type_)) for type_ in ("hold.frozen", "hold.unfrozen", "hold.refunded")] == [
        1,
        1,
        0,
    ]


def test_freezes_follow_later_notices_that_change_a_disputes_sellers_and_outcome(shop, order):
    seen = []
    for state, shares, minute in [
        ("inquiry open", None, 0),
        ("dispute open", {"a": 4_000}, 2),
        ("dispute open", B, 1),
        ("dispute open", {"a": 4_000}, 2),  # a repeat under a new event id
        ("dispute won", None, 3),
        ("dispute open", None, 5),
        ("dispute lost", None, 4),
    ]:
        shop.notify(order, "x", state, 4_000, shares=shares, minute=minute)
        seen.append(frozen(shop))
    assert seen == ["ab", "a", "b", "b", "", "", "b"]
    assert [bool(event.get("warning")) for event in emitted(shop, "notice.accepted")] == [
        index == 3 for index in range(7)
    ]
    # A shop's books take a hold as frozen while one of its disputes is open.
    changes = {event["dispute_id"]: event["change"] for event in emitted(shop, "dispute.accepted")}
    assert [
        event["seller_id"]
        for event in emitted(shop, "hold.frozen")
        if changes[event["dispute_id"]] == "opened"
    ] == ["b"]
    assert sorted(changes.values()) == ["opened", "resolved", "resolved", "resolved"]


def test_other_sellers_are_not_charged_while_a_chargeback_or_reversal_is_outstanding(shop, order):
    shop.release(order)
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    shop.notify(order, "r", "refund refunded", 1_000, shares={"b": 1_000})
    shop.settle(line("refund", order, -1_000))
    assert has(shop) == [5_400, 2_700]
    shop.notify(order, "x", "dispute won", 6_000, minute=1)
    shop.settle(line("chargeback", order, -6_000))
    assert has(shop) == [0, 2_700]
    shop.notify(order, "x", "dispute lost", 2_000, minute=2)
    assert has(shop) == [3_600, 2_700]
    shop.settle(line("chargeback_reversal", order, 4_000))
    assert has(shop) == [3_600, 2_700]


def test_refund_notice_freezes_only_until_the_shop_requests_that_refund(shop, order):
    shop.notify(order, "r", "refund refunded", 3_000)
    assert frozen(shop) == "ab"
    request(shop, order, {"a": 3_000})
    assert frozen(shop) == ""
    assert has(shop) == [3_000, 4_000]


def test_the_overdue_scan_ends_a_freeze_whose_command_was_lost(shop, order, monkeypatch):
    shop.notify(order, "r", "refund refunded", 3_000, shares={"a": 1_800, "b": 1_200})
    with monkeypatch.context() as lost:
        lost.setattr("tests.workflow_support.harness.update_cases", lambda *_: None)
        shop.settle(line("refund", order, -3_000))
    assert frozen(shop) == "ab"
    scan(shop)
    assert frozen(shop) == ""


@pytest.mark.parametrize(("days", "sellers"), [(29, "a"), (31, "")])
def test_early_notice_freezes_only_an_order_that_arrives_within_thirty_days(shop, days, sellers):
    order = shop.order_data(splits=A | B)
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    assert "order_id" not in answer(shop)
    shop.harness.execute(
        "UPDATE card_notices SET received_at = received_at - make_interval(days => :days),"
        " sent_at = sent_at - make_interval(days => :days) WHERE shop_id = :shop",
        days=days,
        shop=shop.id,
    )
    shop.harness.send_orders(order_paid(shop.id, order))
    assert frozen(shop) == sellers
    scan(shop)
    assert frozen(shop) == sellers
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    assert frozen(shop) == "a"


def test_suspended_shops_notice_freezes_at_once_and_unfreezes_only_after_resumption(shop, order):
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    set_state(shop, "suspended")
    shop.notify(order, "x", "dispute won", 6_000, minute=1)
    shop.notify(order, "y", "dispute open", 4_000, shares=B)
    scan(shop)
    assert frozen(shop) == "ab"
    assert "suspended" in answer(shop)["warning"]
    set_state(shop, "active")
    scan(shop)
    assert frozen(shop) == "b"


def test_freeze_begun_during_a_suspension_is_ended_by_a_later_notice(shop, order):
    set_state(shop, "suspended")
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    send(shop, "dispute.opened", dispute_id="x", order_id=order["order_id"], reason="card")
    set_state(shop, "active")
    send(shop, "dispute.resolved", dispute_id="x", refunds=[])
    shop.notify(order, "x", "dispute won", 6_000, minute=1)
    assert frozen(shop) == ""


@pytest.mark.parametrize("is_refund_first", [False, True])
def test_money_from_a_cancelled_refund_stays_frozen_if_the_hold_is_disputed(shop, order, is_refund_first):
    refund_id = request(shop, order, A) if is_refund_first else None
    # An open dispute would refuse the later refund.
    shop.notify(order, "x", "dispute open" if is_refund_first else "inquiry open", 6_000, shares=A)
    shop.command(CancelRefund(shop=shop.id, refund=refund_id or request(shop, order, A), why="never paid"))
    shop.release(order)
    assert frozen(shop) == "a"
    assert of(shop, "a") == {"held": 6_000}


def test_overdue_scan_applies_the_notices_that_were_stored_during_the_upgrade_to_0_10(shop, order):
    early = shop.order(splits={"c": 10_000})
    notices = (
        notice_reported(shop.id, early, "y", "dispute open", 6_000),
        notice_reported(shop.id, order, "x", "dispute open", 6_000, shares=A),
    )
    with shop.harness.transactions.begin("test") as work:
        answer_ids = [new_id() for _ in notices]
        deduplicate_events(work, notices, answer_ids=lambda _: answer_ids, rejection=lambda *_: None)
        for notice, answer_id in zip(notices, answer_ids, strict=True):
            insert_notice(work.connection, notice, notice.data, sent_at=work.now, now=work.now)
            accepted = NoticeAccepted(case_id=notice.data.case_id, order_id=None, event_id=notice.envelope.id)
            work.emit(answer_id, shop.id, accepted)
    # The other one had preceded its order.
    shop.harness.execute(
        "UPDATE card_notices SET order_id = :id WHERE (shop_id, case_id) = (:shop, 'x')",
        id=order["order_id"],
        shop=shop.id,
    )
    assert frozen(shop) == ""
    scan(shop)
    assert frozen(shop) == "ac"


def test_notice_does_not_change_a_dispute_that_the_shop_opened(shop, order):
    send(
        shop, "dispute.opened", dispute_id="x-1", order_id=order["order_id"], reason="card", seller_ids=["a"]
    )
    shop.notify(order, "x", "dispute lost", 4_000, shares=B)
    assert frozen(shop) == "a"
    assert "began with" in answer(shop)["warning"]
    send(shop, "dispute.resolved", dispute_id="x-1", refunds=[{"seller_id": "a", "amount": 4_000}])
    shop.settle(line("chargeback", order, -4_000))
    assert frozen(shop) == ""
    assert has(shop) == [2_000, 4_000]


def test_freeze_lifted_by_the_shop_is_reimposed_only_by_a_newer_notice(shop, order):
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    send(shop, "dispute.resolved", dispute_id=emitted(shop, "hold.frozen")[0]["dispute_id"], refunds=[])
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    shop.notify(order, "y", "inquiry open", 4_000, shares=B)
    assert frozen(shop) == "b"
    shop.notify(order, "x", "dispute lost", 6_000, minute=1)
    assert frozen(shop) == "ab"


def test_notice_cannot_override_an_operators_loss_assignment(shop, order):
    shop.notify(order, "x", "dispute lost", 4_000, shares={"a": 4_000})
    shop.settle(line("chargeback", order, -4_000))
    shop.command(AssignLoss(shop=shop.id, loss="x", order=order["order_id"], parts=["b=4000"], why="ticket"))
    shop.notify(order, "x", "dispute lost", 4_000, shares={"a": 4_000}, minute=1)
    assert has(shop) == [6_000, 0]
    assert "replaces" in answer(shop)["warning"]
    shop.notify(order, "x", "dispute won", 4_000, minute=2)
    assert "stands until you send `loss.withdrawn`" in answer(shop)["warning"]


def test_loss_assignment_freezes_only_the_assigned_seller_until_the_chargeback_is_booked(shop, order):
    shop.notify(order, "x", "dispute open", 4_000, shares={"a": 4_000})
    shop.command(AssignLoss(shop=shop.id, loss="x", order=order["order_id"], parts=["b=4000"], why="ticket"))
    shop.harness.run()
    assert frozen(shop) == "b"
    assert audit_findings(shop.harness.engine) == {}
    shop.notify(order, "x", "dispute lost", 4_000, minute=1)
    shop.release(order)
    assert of(shop, "a") == {"available": 5_400}
    assert of(shop, "b") == {"held": 4_000}
    shop.settle(line("chargeback", order, -4_000))
    assert frozen(shop) == ""
    assert has(shop) == [5_400, 0]


def test_refund_is_charged_to_its_own_seller_despite_assigned_and_resolved_disputes(shop, order):
    shop.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="own"))
    shop.harness.send_buyer_requests(dispute_resolved(shop.id, "own", {"a": 2_000}))
    shop.notify(order, "r", "refund refunded", 1_000, shares={"a": 1_000})
    shop.notify(order, "x", "dispute lost", 1_000)
    shop.assign(order, "x", {"b": 1_000})
    shop.settle(line("chargeback", order, -3_000), line("refund", order, -1_000))
    # The refund's notice may report the resolution, so its amount waits.
    assert has(shop) == [4_000, 3_000]
    shop.assign(order, "rest", {"a": 1_000})
    assert frozen(shop) == ""
    assert has(shop) == [3_000, 3_000]


def test_refund_without_a_notice_waits_but_an_assigned_chargeback_does_not(shop, order):
    shop.notify(order, "x", "dispute lost", 2_000)
    shop.assign(order, "x", {"a": 2_000})
    shop.notify(order, "y", "dispute lost", 2_000, shares={"b": 2_000})
    shop.settle(line("chargeback", order, -4_000), line("refund", order, -1_500))
    assert frozen(shop) == ""
    assert has(shop) == [4_000, 2_000]


@pytest.mark.parametrize("is_notice_first", [True, False])
def test_disputes_unassigned_part_waits(shop, order, is_notice_first):
    """A notice that arrives after the assignment is ignored, so it freezes nothing."""
    if is_notice_first:
        shop.notify(order, "x", "dispute open", 3_000)
    shop.assign(order, "x", {"a": 2_000})
    shop.notify(order, "x", "dispute lost", 3_000, minute=1)
    assert ("names no seller" if is_notice_first else "began with") in answer(shop)["warning"]
    shop.notify(order, "y", "dispute ended", 3_000, shares={"b": 3_000})
    shop.settle(line("chargeback", order, -6_000))
    assert frozen(shop) == ("ab" if is_notice_first else "")
    assert has(shop) == [4_000, 1_000]


def test_unnamed_refund_beside_a_charged_back_resolution_costs_no_other_seller(shop, order):
    shop.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="own"))
    shop.harness.send_buyer_requests(dispute_resolved(shop.id, "own", {"a": 2_000}))
    shop.notify(order, "x", "dispute lost", 1_000, shares={"b": 1_000})
    shop.notify(order, "r", "refund refunded", 2_000)
    shop.settle(line("chargeback", order, -3_000), line("refund", order, -2_000))
    assert has(shop) == [4_000, 3_000]
    shop.assign(order, "r", {"a": 2_000})
    assert frozen(shop) == ""
    assert has(shop) == [2_000, 3_000]


def test_failed_refund_beside_an_assigned_chargeback_is_its_own_sellers(shop, order):
    shop.assign(order, "x", {"a": 2_000})
    shop.notify(order, "r", "refund failed", 2_000, shares={"b": 2_000})
    shop.settle(line("chargeback", order, -2_000), line("refund", order, -2_000))
    assert has(shop) == [4_000, 2_000]
    shop.settle(line("refund_reversal", order, 2_000))
    assert has(shop) == [4_000, 4_000]


def test_dispute_in_a_foreign_currency_charges_its_seller_the_assigned_amount(shop, order):
    shop.notify(order, "x", "dispute lost", 2_200, currency="USD")
    shop.assign(order, "x", {"a": 2_000})
    shop.notify(order, "y", "dispute ended", 4_000, shares=B)
    shop.settle(line("chargeback", order, -6_000))
    assert frozen(shop) == ""
    assert has(shop) == [4_000, 0]


def test_lost_dispute_names_nobody_once_its_assignment_is_withdrawn(shop, order):
    shop.notify(order, "x", "dispute lost", 2_000)
    shop.assign(order, "x", {"a": 2_000})
    shop.notify(order, "y", "dispute ended", 4_000, shares=B)
    shop.withdraw(order, "x")
    shop.settle(line("chargeback", order, -2_000))
    assert frozen(shop) == "ab"
    assert has(shop) == [6_000, 4_000]


def test_assigned_case_that_is_stored_with_its_whole_amount_counts_once(shop, order):
    with booking_assigned_cases_whole():
        shop.notify(order, "x", "dispute lost", 2_000)
        shop.assign(order, "x", {"a": 2_000})
        shop.notify(order, "y", "dispute ended", 4_000, shares=B)
        shop.settle(line("chargeback", order, -6_000))
    assert has(shop) == [4_000, 0]
    assert audit_findings(shop.harness.engine) == {}
    request(shop, order, {"a": 1_000})
    shop.settle(line("refund", order, -1_000))
    assert has(shop) == [3_000, 0]


def test_report_entry_of_an_assigned_loss_does_not_end_another_refunds_freeze(shop, order):
    shop.assign(order, "old", B)
    shop.settle(line("refund", order, -4_000))
    shop.notify(order, "r", "refund refunded", 4_000, shares={"a": 4_000})
    shop.release(order)
    assert of(shop, "a") == {"held": 6_000}
    shop.settle(line("refund", order, -4_000))
    assert of(shop, "a") == {"available": 1_800}
    assert has(shop) == [1_800, 0]


def test_report_entry_of_a_failed_refund_does_not_end_a_disputes_freeze(shop, order):
    shop.notify(order, "r", "refund failed", 2_000, shares={"b": 2_000})
    shop.notify(order, "x", "dispute lost", 2_000, shares={"a": 2_000})
    shop.settle(line("refund", order, -2_000))
    assert frozen(shop) == "a"
    assert has(shop) == [6_000, 2_000]
    shop.settle(line("chargeback", order, -2_000))
    assert frozen(shop) == ""
    assert has(shop) == [4_000, 2_000]


def test_refund_entry_does_not_unfreeze_a_seller_it_does_not_charge(shop, order):
    shop.notify(order, "r1", "refund refunded", 4_000)
    shop.notify(order, "r2", "refund refunded", 4_000, shares=B, minute=1)
    shop.settle(line("refund", order, -4_000))
    shop.release(order)
    assert of(shop, "a") == {"held": 6_000}
    shop.settle(line("refund", order, -4_000))
    assert of(shop, "a") == {"held": 6_000}
    shop.notify(order, "r1", "refund refunded", 4_000, shares={"a": 4_000})
    assert of(shop, "a") == {"available": 1_800}
    assert has(shop) == [1_800, 0]


def test_refund_notice_freezes_the_holds_when_the_matching_refund_request_is_cancelled(shop, order):
    refund_id = request(shop, order, {"a": 3_000})
    shop.notify(order, "r", "refund refunded", 3_000)
    shop.command(CancelRefund(shop=shop.id, refund=refund_id, why="declared in error"))
    shop.harness.run()
    shop.release(order)
    assert frozen(shop) == "ab"
    assert has(shop) == [6_000, 4_000]


def test_outdated_notice_gets_a_warning_that_its_shares_were_replaced(shop, order):
    shop.notify(order, "x", "dispute lost", 5_000, shares={"a": 4_000, "b": 1_000}, minute=1)
    shop.notify(order, "x", "dispute open", 2_500, shares={"a": 2_000, "b": 500})
    assert "warning" not in answer(shop)
    shop.notify(order, "x", "dispute lost", 5_000, shares={"a": 1_000, "b": 4_000})
    assert "a later notice has replaced them" in answer(shop)["warning"]


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_replayed_resolution_does_not_end_the_freeze_of_a_later_notice(shop, order, is_overtaken):
    with patch("time.time", return_value=time.time() - 3_600):
        first = notice_reported(shop.id, order, "x", "inquiry open", 6_000, shares=A)
    first = structs.replace(first, is_replayed=True)
    later = notice_reported(shop.id, order, "x", "dispute open", 6_000, shares=A, minute=5)
    shop.harness.send_buyer_requests(later if is_overtaken else first)
    resolution = {"dispute_id": emitted(shop, "hold.frozen")[0]["dispute_id"], "refunds": []}
    with patch("time.time", return_value=time.time() - 1_800):
        resolved = an_event(f"/shops/{shop.id}", "dispute.resolved", resolution)
    shop.harness.send_buyer_requests(structs.replace(resolved, is_replayed=True))
    assert frozen(shop) == ("a" if is_overtaken else "")
    shop.harness.send_buyer_requests(first if is_overtaken else later)
    shop.release(order)
    assert of(shop, "a") == {"held": 6_000}
    assert of(shop, "b") == {"available": 3_600}


def test_refund_is_charged_to_its_seller_when_anothers_refund_was_charged_back(shop, order):
    request(shop, order, {"a": 2_000})
    shop.notify(order, "x", "dispute lost", 2_000)
    shop.notify(order, "r", "refund refunded", 4_000, shares=B)
    shop.settle(line("chargeback", order, -2_000), line("refund", order, -4_000))
    # The shop may still pay its refund, and the chargeback then falls on A.
    assert has(shop) == [4_000, 0]
    assert frozen(shop) == "a"


def test_withdrawing_a_false_dispute_notice_moves_the_chargeback_to_the_right_seller(shop, order):
    shop.notify(order, "false", "dispute lost", 4_000, shares=B)
    shop.notify(order, "x", "dispute lost", 4_000, shares={"a": 4_000}, minute=1)
    shop.settle(line("chargeback", order, -4_000))
    assert has(shop) == [6_000, 0]
    shop.command(WithdrawLoss(shop=shop.id, loss="false", order=order["order_id"], why="stolen key"))
    assert has(shop) == [2_000, 4_000]


def test_waiting_notice_moves_no_loss_once_its_key_is_revoked(shop, order):
    shop.notify(order, "x", "dispute lost", 4_000, shares={"a": 4_000})
    shop.settle(line("chargeback", order, -4_000))
    set_state(shop, "suspended")
    shop.notify(order, "x", "dispute lost", 4_000, shares=B, minute=1)
    with shop.harness.engine.begin() as connection:
        register_signers(connection)
    shop.harness.execute("UPDATE sender_keys SET revoked_at = now() WHERE sender_id = :id", id=shop.id)
    set_state(shop, "active")
    scan(shop)
    shop.notify(order, "y", "inquiry ended", 100)
    assert has(shop) == [2_000, 4_000]


def test_resolving_an_ended_freeze_is_rejected_as_already_resolved(shop, order):
    shop.notify(order, "x", "dispute open", 6_000, shares=A)
    shop.notify(order, "x", "dispute won", 6_000, minute=1)
    send(shop, "dispute.resolved", dispute_id=emitted(shop, "hold.frozen")[0]["dispute_id"], refunds=[])
    assert [event["reason"] for event in emitted(shop, "dispute.rejected")] == ["already_resolved"]


def test_notice_with_wrong_shares_and_currency_warns_and_still_freezes(shop, order):
    shop.notify(order, "x", "dispute open", 6_000, shares={"z": 6_000}, currency="CNY")
    assert frozen(shop) == "ab"
    assert [warning.split(":")[0] for warning in answer(shop)["warning"].split("; ")] == [
        "shares",
        "currency",
    ]


def test_notice_for_another_shops_payment_or_a_future_time_is_rejected(shop, order, new_shop):
    other = new_shop()
    other.notify(order, "x", "dispute open", 6_000)
    shop.notify(order, "x", "dispute won", 6_000, occurred_at="2999-01-01T00:00:00Z")
    details = [
        emitted(each_shop, "notice.rejected")[0]["detail"].split(":")[0] for each_shop in (other, shop)
    ]
    assert details == ["provider", "occurred_at"]
    assert frozen(shop) == ""


def test_concurrent_notices_leave_one_freeze(shop, order):
    events = [
        notice_reported(shop.id, order, "x", state, 6_000, shares=A, minute=minute)
        for minute, state in enumerate(("inquiry open", "dispute open", "dispute won", "dispute lost"))
    ]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda event: receive_escrow_events(shop.harness.transactions, [event]), events))
    shop.harness.run()
    query = "SELECT count(*) FROM disputes WHERE shop_id = :shop AND state = 'open'"
    assert frozen(shop) == "a"
    assert shop.harness.value(query, shop=shop.id) == 1
