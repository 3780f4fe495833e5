"""Each seller of a card order bears only their own loss, in any order of events. Commission is 10 %."""

import itertools
import random
from collections import Counter

import pytest
from sqlalchemy import text

from accounting.errors import CommandFailed
from holdfast.office.cards.loss_commands import AssignLoss, WithdrawLoss
from holdfast.office.history.order_history import trace_order
from holdfast.office.refunds.card_commands import CancelRefund
from holdfast.office.refunds.todo import WON_DISPUTES
from holdfast.office.todo_list import Overdue, find_cases
from tests.integration.accounting.audit.corruptions import violations
from tests.integration.workers.payment.settlements.card_support import (
    SIGNS,
    emitted,
    let_all_share,
    of,
    paid,
    payable,
    refunds,
    request,
    scan,
    sellers_of,
    send,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line, loss_assigned, loss_withdrawn, missing_deposit
from tests.workflow_support.events import fresh, order_data, order_paid, refund_requested

PAID = ("payment", 10_000)
A_BACK = ("chargeback", 6_000)
A = ("assign", "x", {"a": 6_000})
B = ("assign", "y", {"b": 4_000})
# The facts of a cart of A 60.00 and B 40.00; then what A and B keep before commission, and the shop's cost.
STORIES = {
    "charged back": ([PAID, A_BACK, A], 0, 4_000, 0),
    "refunded in the dashboard": ([PAID, ("refund", 2_000), ("assign", "x", {"a": 2_000})], 4_000, 4_000, 0),
    "not deducted": ([PAID, A], 6_000, 4_000, 0),
    "partly deducted": ([PAID, ("refund", 5_000), A, B], 3_000, 2_000, 0),
    "more than was assigned": ([PAID, ("chargeback", 6_000), ("assign", "x", {"a": 2_000})], 2_000, 2_000, 0),
    "won, not reversed yet": ([PAID, A_BACK, A, ("withdraw", "x")], 0, 4_000, 0),
    "won": ([PAID, A_BACK, A, ("withdraw", "x"), ("chargeback_reversal", 6_000)], 6_000, 4_000, 0),
    "a mistake": ([PAID, ("chargeback", 4_000), A, ("withdraw", "x"), B], 6_000, 0, 0),
    "declared and charged back": (
        [PAID, ("request", {"a": 6_000}), ("refund", 6_000), A_BACK, A],
        0,
        4_000,
        6_000,
    ),
    "assigned twice": ([PAID, ("refund", 6_000), A_BACK, A, ("assign", "z", {"a": 6_000})], 0, 4_000, 6_000),
    "beside another's refund": ([PAID, A_BACK, A, ("request", {"b": 1_000}), ("refund", 1_000)], 0, 3_000, 0),
    "out of stock": ([("payment", 6_000), ("request", {"b": 4_000})], 6_000, 0, 0),
    "captured after all": (
        [("payment", 6_000), ("request", {"b": 4_000}), ("payment", 4_000), ("refund", 4_000)],
        6_000,
        0,
        0,
    ),
    "capture reversed": ([PAID, ("capture_reversal", 4_000), ("request", {"b": 4_000})], 6_000, 0, 0),
    "short and charged back": ([("payment", 7_000), ("request", {"b": 3_000}), A_BACK, A], 0, 1_000, 0),
}


def play(shop, runs):
    """Give every order its next fact at once; each has sellers of its own."""
    for step in range(max(len(facts) for _, _, facts in runs)):
        lines = []
        events = []
        due = []
        for _, order, facts in runs:
            kind, *values = facts[step] if step < len(facts) else ("nothing",)
            if kind in SIGNS:
                lines.append(line(kind, order, SIGNS[kind] * values[0]))
            elif kind == "request":
                events.append(refund_requested(shop.id, order, named(order, values[0])))
            elif kind == "assign":
                events.append(loss_assigned(shop.id, order, values[0], named(order, values[1])))
            elif kind == "withdraw":
                events.append(loss_withdrawn(shop.id, order, values[0]))
            elif kind == "release":
                due.append(order)
        if lines:
            shop.settle(*lines)
        if events:
            shop.harness.send_buyer_requests(*events)
        shop.release(*due)
        scan(shop)
        assert shop.surplus() == 0


def named(order, parts):
    return {f"{order['order_id']}-{name}": minor for name, minor in parts.items()}


def orders_of(facts, chance):
    """Return sequences of the facts and the release. A late request may be refused."""
    sequences = [
        sequence
        for sequence in itertools.permutations([*facts, ("release",)])
        if ("capture_reversal", 4_000) not in facts or sequence[-1] == ("release",)
    ]
    if (whole := ("request", {"a": 6_000})) in facts:
        sequences = [sequence for sequence in sequences if sequence.index(whole) < sequence.index(A_BACK)]
    return chance.sample(sequences, min(10, len(sequences)))


@pytest.mark.timeout(600)
def test_losses_and_assignments_give_sellers_same_final_balances_in_any_sequence(new_shop):
    shop = new_shop(fee_bps=1_000, refund_days=30)
    deposit = 10_000_000
    chance = random.Random(1)  # noqa: S311
    shop.deposit(deposit)
    runs = []
    for story, (facts, *_) in STORIES.items():
        for sequence in orders_of(facts, chance):
            id_ = {"order_id": fresh("o")}
            runs.append(
                (story, shop.order_data(splits=named(id_, {"a": 6_000, "b": 4_000}), **id_), sequence)
            )
    shop.harness.send_orders(*(order_paid(shop.id, order) for _, order, _ in runs))
    play(shop, runs)
    let_all_share(shop)

    assert [
        event.data for event in shop.harness.emitted if event.shop == shop.id and "rejected" in event.type
    ] == []
    found = sellers_of(shop)
    fees = deposit
    for story, order, sequence in runs:
        _, a, b, cost = STORIES[story]
        for seller_id, kept in named(order, {"a": a, "b": b}).items():
            has = [found[seller_id][account] for account in ("available", "held", "receivable", "refundable")]
            assert has == [kept * 9 // 10, 0, 0, 0], (story, sequence)
        fees += (a + b) // 10 - cost
    balances = Counter(shop.balances())
    assert balances["fees"] == fees
    assert payable(shop) == fees
    assert balances["clearing"] == 0
    assert balances["suspense"] == 0
    assert emitted(shop, "refund.failed") == []
    assert audit_findings(shop.harness.engine) == {}
    assert find_violations(shop.harness.engine) == {}


@pytest.fixture
def shop(new_shop):
    return new_shop(fee_bps=1_000)


def cart(shop, *, withdrawn=()):
    """Return a released cart, of which the sellers in `withdrawn` have asked for all their money."""
    order = paid(shop, s_1=6_000, s_2=4_000)
    platform = shop.harness.platform(shop.id)
    shop.release(order)
    for seller_id in withdrawn:
        shop.harness.send_seller_requests(platform.enrols(seller_id))
        amount = of(shop, seller_id)["available"]
        shop.harness.book_withdrawals(platform.withdraws(seller_id, amount, currency=shop.currency))
        shop.harness.run()
        assert of(shop, seller_id) == {}
    return order


def balances_of_both(shop):
    return of(shop), of(shop, "s-2")


def answers(emitted_):
    return [(event.type, event.data.get("reason")) for event in emitted_ if event.type.startswith("loss.")]


ACCEPTED = [("loss.accepted", None)]


def test_loss_assigned_before_its_chargeback_becomes_sellers_debt_without_shop_deposit(shop):
    order = cart(shop, withdrawn=["s-1"])
    assert answers(shop.assign(order, "dp_1", {"s-1": 6_000})) == ACCEPTED
    shop.settle(line("chargeback", order, -6_000))
    assert balances_of_both(shop) == ({"receivable": -5_400}, {"available": 3_600})
    shop.withdraw(order, "dp_1")
    shop.settle(line("chargeback_reversal", order, 6_000))
    assert balances_of_both(shop) == ({}, {"available": 3_600})
    assert payable(shop) == 1_000


def test_reassigning_a_booked_loss_waits_until_the_shop_covers_new_debt(shop):
    order = cart(shop, withdrawn=["s-1"])
    shop.settle(line("chargeback", order, -6_000))
    let_all_share(shop)
    booked = {"receivable": -3_240}, {"available": 1_440}
    assert answers(shop.assign(order, "dp_1", {"s-1": 6_000})) == ACCEPTED
    assert balances_of_both(shop) == booked
    assert missing_deposit(shop) == 5_000
    assert audit_findings(shop.harness.engine) == {}
    with shop.harness.engine.connect() as connection:
        seen = [
            event.what
            for event in trace_order(connection, shop.id, order["order_id"], outbox=False).timeline()
        ]
    assert {"loss dp_1 assigned to s-1", "loss dp_1 waits for the shop's platform balance"} <= set(seen)
    shop.deposit(4_999)
    scan(shop)
    assert balances_of_both(shop) == booked
    assert missing_deposit(shop) == 1
    shop.deposit(1)
    scan(shop)
    assert balances_of_both(shop) == ({"receivable": -5_400}, {"available": 3_600})
    assert payable(shop) == 0
    assert missing_deposit(shop) == 0
    assert shop.surplus() == 0


@pytest.mark.parametrize(
    ("withdrawn", "result"),
    [
        (["s-1", "s-2"], ({"receivable": -5_400}, {})),
        (["s-2"], ({}, {})),
        ([], ({}, {"available": 3_600})),
    ],
)
def test_reassignment_that_adds_no_debt_needs_no_cover(shop, withdrawn, result):
    order = cart(shop, withdrawn=withdrawn)
    shop.settle(line("chargeback", order, -6_000))
    let_all_share(shop)
    before = shop.surplus()
    shop.assign(order, "dp_1", {"s-1": 6_000})
    assert balances_of_both(shop) == result
    assert shop.surplus() >= before


def test_loss_exceeding_sellers_money_needs_a_deposit_until_chargeback_is_reversed(shop):
    order = paid(shop, s_1=6_000, s_2=4_000)
    request(shop, order, 6_000)
    shop.settle(line("refund", order, -6_000), line("chargeback", order, -3_000))
    shop.assign(order, "dp_1", {"s-1": 3_000})
    assert balances_of_both(shop) == ({}, {"held": 4_000})
    assert missing_deposit(shop) == 3_000
    assert shop.surplus() == 0
    shop.settle(line("chargeback_reversal", order, 3_000))
    scan(shop)
    assert balances_of_both(shop) == ({}, {"held": 4_000})
    assert missing_deposit(shop) == 0
    assert shop.surplus() == 0


def test_refund_never_charges_the_shop_beyond_its_platform_balance(shop):
    order = paid(shop, s_1=6_000, s_2=3_000, s_3=1_000)
    shop.assign(order, "re_1", {"s-1": 6_000, "s-2": 3_000})
    shop.settle(line("refund", order, -9_000))
    request(shop, order, 6_000)
    assert balances_of_both(shop) == ({}, {"held": 2_000})
    assert of(shop, "s-3") == {"held": 1_000}
    assert missing_deposit(shop) == 2_000
    assert shop.surplus() == 0
    assert audit_findings(shop.harness.engine) == {}
    shop.deposit(2_000)
    scan(shop)
    assert balances_of_both(shop) == ({}, {"held": 2_000})
    assert of(shop, "s-3") == {"held": 1_000}
    assert payable(shop) == 0


def test_request_beside_a_chargeback_of_the_same_money_is_rejected(shop):
    order = paid(shop, s_1=6_000, s_2=3_000, s_3=1_000)
    shop.assign(order, "dp_1", {"s-1": 6_000, "s-2": 3_000})
    shop.settle(line("chargeback", order, -9_000))
    request(shop, order, 6_000)
    assert [event["reason"] for event in emitted(shop, "refund.rejected")] == ["not_refundable"]
    assert balances_of_both(shop) == ({}, {})
    assert of(shop, "s-3") == {"held": 1_000}
    assert missing_deposit(shop) == 0
    assert shop.surplus() == 0


def test_repeated_assignment_changes_nothing_and_a_rejected_id_is_reusable(shop):
    order = cart(shop)
    transfer = order_data(splits={"s-9": 100}, currency=shop.currency)
    shop.harness.send_orders(order_paid(shop.id, transfer))
    shop.settle(line("chargeback", order, -2_000))
    let_all_share(shop)
    for of_order, shares, reason in (
        ({"order_id": "none"}, {"s-1": 1}, "unknown_order"),
        (transfer, {"s-1": 1}, "invalid_data"),
        (order, {"s-3": 1}, "unknown_seller"),
        (order, {"s-2": 4_001}, "invalid_data"),
        (order, {}, "invalid_data"),
    ):
        assert answers(shop.assign(of_order, "dp_1", shares)) == [("loss.rejected", reason)]
    event = loss_assigned(shop.id, order, "dp_1", {"s-2": 2_000})
    for again in (event, event, loss_assigned(shop.id, order, "dp_1", {"s-2": 2_000})):
        assert set(answers(shop.harness.send_buyer_requests(again))) == set(ACCEPTED)
    assert answers(shop.assign(order, "dp_1", {"s-1": 2_000})) == [("loss.rejected", "conflicting_duplicate")]
    assert [set(answers(shop.withdraw(order, "dp_1"))) for _ in range(2)] == [set(ACCEPTED)] * 2
    assert balances_of_both(shop) == ({"available": 5_400}, {"available": 1_800})


def test_operators_can_assign_and_withdraw_a_loss_for_the_shop(shop):
    order = cart(shop)
    shop.settle(line("chargeback", order, -4_000))
    of_order = {"shop": shop.id, "order": order["order_id"], "why": "see the dispute"}
    for _ in range(2):
        assert shop.command(AssignLoss(loss="dp_1", parts=["s-1=4000"], **of_order)).data["waiting"] is False
    for command, error in (
        (AssignLoss(loss="dp_1", parts=["s-2=4000"], **of_order), "has other shares"),
        (AssignLoss(loss="dp_2", parts=["s-2=4001"], **of_order), "exceeds the split"),
        (WithdrawLoss(loss="dp_2", **of_order), "has no loss dp_2"),
    ):
        with pytest.raises(CommandFailed, match=error):
            shop.command(command)
    shop.command(WithdrawLoss(loss="dp_1", **of_order))
    shop.command(AssignLoss(loss="dp_2", parts=["s-2=4000"], **of_order))
    assert balances_of_both(shop) == ({"available": 5_400}, {})
    assert len(emitted(shop, "loss.accepted")) == 3
    assert audit_findings(shop.harness.engine) == {}


def test_chargeback_reversed_after_refund_resolution_is_a_task_until_refund_cancellation(shop):
    order = paid(shop)
    dispute_id = fresh("d")

    def cases():
        with shop.harness.engine.connect() as connection:
            found = find_cases(connection, WON_DISPUTES, Overdue(60, 60), None).items
        return [(case.detail, case.amount, case.target) for case in found if case.shop == shop.id]

    send(shop, "dispute.opened", dispute_id=dispute_id, order_id=order["order_id"], reason="fraud")
    send(shop, "dispute.resolved", dispute_id=dispute_id, refunds=[{"seller_id": "s-1", "amount": 4_000}])
    shop.settle(line("chargeback", order, -4_000))
    assert cases() == []
    shop.settle(line("chargeback_reversal", order, 4_000, line_id="txn_won"))
    [(detail, amount, target)] = cases()
    assert "txn_won" in detail
    assert amount == 4_000
    assert target == {"shop": shop.id, "dispute": dispute_id}
    shop.command(CancelRefund(**target, why="won on appeal"))
    assert cases() == []
    assert of(shop) == {"held": 10_000}
    assert refunds(shop) == [("cancelled", 0)]


def test_audit_finds_a_loss_record_that_was_tampered_with(shop):
    order = cart(shop)
    shop.assign(order, "dp_1", {"s-1": 3_000})
    shop.settle(line("chargeback", order, -3_000))
    other = """'[{"seller_id": "s-2", "amount": 3000}]'"""
    for check, statement in (
        ("effects_come_from_events", f"UPDATE losses SET shares = {other}"),
        ("card_losses_count_once", f"UPDATE losses SET shares = {other}"),
        ("effects_come_from_events", "UPDATE losses SET assignment_event_id = NULL"),
        ("effects_come_from_events", "UPDATE losses SET booked_as = NULL"),
        ("every_fact_has_its_event", "UPDATE losses SET withdrawn_at = now()"),
        ("events_have_their_rows", "DELETE FROM losses"),
    ):
        with shop.harness.engine.connect() as connection:
            assert violations(connection, check) == []
            connection.execute(text(f"{statement} WHERE shop_id = :shop"), {"shop": shop.id})
            assert violations(connection, check), statement
