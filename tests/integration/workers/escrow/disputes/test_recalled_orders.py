"""An order whose whole payment was reversed can be cancelled, whatever has happened to it before."""

from itertools import permutations

import pytest

from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from holdfast.office.orders.commands import CancelOrder
from holdfast.office.refunds.commands import RetryRefund
from holdfast.office.refunds.todo import FAILED_REFUNDS
from holdfast.office.shops.remaining_store import find_remaining
from holdfast.office.suspense.commands import ReturnCredit, UndoMatch
from holdfast.office.todo_list import Overdue, find_cases
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    disputed,
    held_order,
    refund_state,
    released_now,
    state_of,
    types,
)
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    fresh,
    order_cancelled,
    order_delivered,
    refund_requested,
)
from workers.query.records.status import find_order_statuses

pytestmark = pytest.mark.usefixtures("audit_at_the_end")


@pytest.fixture
def bank():
    return ScriptedBank(submit=[SETTLED], find=[SETTLED])


@pytest.fixture
def harness(make_harness, bank):
    return make_harness(bank)


@pytest.fixture
def shop(harness):
    return harness.a_shop(fee_bps=1_000)


def cancels(harness, shop, order):
    [answer] = {
        (event.type, event.data.get("reason"))
        for event in harness.send_buyer_requests(order_cancelled(shop, order))
    }
    return answer[1] or answer[0]


def operators_cancel(harness, shop, order):
    execute(harness, CancelOrder(shop=shop, order=order["order_id"], why="recalled"))
    harness.run()


def entry_of(harness, order):
    query = "SELECT statement_line FROM bank_credits WHERE bank_reference = :r"
    return harness.value(query, r=order["bank_reference"])


def refunds(harness, shop, order, amount=2_000):
    harness.send_buyer_requests(
        refund_requested(shop, order, {SELLER: amount}, refund_id=(id_ := fresh("r")))
    )
    return id_


def outcome(harness, shop, order):
    """Return the order's state and `why`, what is held or owed to the buyer, and the shop's loss."""
    key = (shop, order["order_id"])
    own = balance(harness.engine, shop, SELLER)
    with harness.engine.connect() as connection:
        status = find_order_statuses(connection, [key])[key]
        loss = -find_platform_balance(connection, shop, "CNY").left_minor
    return status.state, status.why, own.get("held", 0) + own.get("refundable", 0), loss


@pytest.mark.parametrize("parts", [[10_000], [3_000, 7_000]], ids=["at once", "in parts"])
def test_credit_after_cancelling_a_recalled_order_does_not_fund_it(harness, shop, parts):
    order = held_order(harness, shop)
    disputed(harness, shop, order)
    for part in parts:
        assert cancels(harness, shop, order) == "already_resolved"
        charged_back(harness, order, amount=part, takes_back=entry_of(harness, order))
    refund = refunds(harness, shop, order)
    assert cancels(harness, shop, order) == "order.closed"
    assert outcome(harness, shop, order) == ("cancelled", None, 0, 0)
    assert refund_state(harness, refund) == "cancelled"
    assert types(harness.send_buyer_requests(order_delivered(shop, order))) == ["delivery.rejected"]
    assert (
        credited_again(harness, order) == released_now(harness, shop, order) == harness.bank.submitted == []
    )


@pytest.mark.parametrize(
    ("bank", "retried", "loss"),
    [
        (ScriptedBank(submit=[SETTLED]), False, 2_000),
        (ScriptedBank(submit=[REJECTED]), False, 0),
        (ScriptedBank(submit=[REJECTED]), True, 0),
    ],
    ids=["paid", "failed", "retried"],
)
def test_refund_is_the_shops_loss_only_if_it_was_paid_out(harness, shop, retried, loss):
    refund = refunds(harness, shop, order := held_order(harness, shop))
    charged_back(harness, order)
    if retried:
        execute(harness, RetryRefund(shop=shop, refund=refund, why="again"))
    assert cancels(harness, shop, order) == "order.closed"
    assert outcome(harness, shop, order) == ("cancelled", None, 0, loss)
    assert len(harness.bank.submitted) == 1


@pytest.mark.parametrize("bank", [ScriptedBank(submit=[REJECTED])], ids=["rejecting"])
@pytest.mark.parametrize("steps", list(permutations(["release", "recall", "retry"])), ids="-".join)
def test_cancellation_leaves_nothing_held_or_owed_even_after_a_refund_retry(harness, shop, steps):
    refund = refunds(harness, shop, order := held_order(harness, shop))
    for step in steps:
        if step == "release":
            released_now(harness, shop, order)
        elif step == "recall":
            charged_back(harness, order)
        else:
            execute(harness, RetryRefund(shop=shop, refund=refund, why="again"))
            harness.run()
    assert outcome(harness, shop, order)[1] is not None
    operators_cancel(harness, shop, order)
    assert outcome(harness, shop, order)[1:] == (None, 0, 0)


@pytest.mark.parametrize("bank", [ScriptedBank(submit=[PENDING], find=[SETTLED])])
def test_cancellation_is_refused_during_pending_refund_and_repeatable_if_refund_bounces(harness, shop):
    refunds(harness, shop, order := held_order(harness, shop))
    charged_back(harness, order)
    assert cancels(harness, shop, order) == "already_resolved"
    harness.fire_timers("check_refund")
    assert cancels(harness, shop, order) == "order.closed"
    harness.bank.sends_back(harness.bank.submitted[0].end_to_end_id)
    harness.collect_returns()
    assert outcome(harness, shop, order)[2:] == (2_000, 0)
    operators_cancel(harness, shop, order)
    assert outcome(harness, shop, order) == ("cancelled", None, 0, 0)


def test_todo_list_says_not_to_pay_the_failed_refund_of_a_recalled_order(harness, shop):
    def listed():
        overdue = Overdue(unknown_seconds=3_600, dispute_seconds=3_600)
        with harness.engine.connect() as connection:
            cases = find_cases(connection, FAILED_REFUNDS, overdue, None).items
        return [(case.variant, "do not pay" in case.detail) for case in cases if case.shop == shop]

    refunds(harness, shop, order := held_order(harness, shop))
    harness.fire_timers("check_refund")
    harness.bank.sends_back(harness.bank.submitted[0].end_to_end_id)
    harness.collect_returns()
    assert listed() == [(None, False)]
    charged_back(harness, order)
    assert listed() == [("charged_back", True)]
    operators_cancel(harness, shop, order)
    assert listed() == []


def test_only_operators_can_cancel_a_partly_released_order(harness, shop):
    order = held_order(harness, shop, splits={SELLER: 6_000, "fast": 4_000})
    disputed(harness, shop, order, seller_ids=[SELLER])
    released_now(harness, shop, order)
    with pytest.raises(CommandFailed, match="has a credit"):
        operators_cancel(harness, shop, order)
    charged_back(harness, order)
    assert cancels(harness, shop, order) == "already_resolved"
    operators_cancel(harness, shop, order)
    assert types(harness.emitted).count("order.closed") == 1
    assert outcome(harness, shop, order) == ("cancelled", None, 0, 0)
    assert state_of(harness, order, "fast") == "released"
    assert not balance(harness.engine, shop, "fast").get("available")
    with harness.engine.connect() as connection:
        assert find_remaining(connection, shop) == []


def test_fully_released_order_cannot_be_cancelled(harness, shop):
    released_now(harness, shop, order := held_order(harness, shop))
    charged_back(harness, order)
    with pytest.raises(CommandFailed, match="is released"):
        operators_cancel(harness, shop, order)


def test_order_with_undone_credit_match_is_cancellable_once_credit_is_returned(harness, shop):
    entry = {
        "bank": "sim",
        "line": entry_of(harness, order := held_order(harness, shop)),
        "why": "wrong payer",
    }
    execute(harness, UndoMatch(**entry))
    assert cancels(harness, shop, order) == "already_resolved"
    execute(harness, ReturnCredit(**entry))
    harness.run()
    assert cancels(harness, shop, order) == "order.closed"
    assert outcome(harness, shop, order) == ("cancelled", None, 0, 0)


@pytest.mark.parametrize("how", ["capture_reversal", "settlement", "chargeback"])
def test_reversed_card_order_can_be_cancelled_unless_it_was_charged_back(harness, how):
    cards = CardShop(harness)
    entry = cards.settle(line("payment", order := cards.order()))
    if how == "settlement":
        cards.entry(-10_000, takes_back=entry)
    else:
        cards.settle(line(how, order, -10_000))
    answer = cancels(harness, cards.id, order)
    expected = ("already_resolved", "refunded") if how == "chargeback" else ("order.closed", "cancelled")
    assert (answer, *outcome(harness, cards.id, order)) == (*expected, None, 0, 0)
