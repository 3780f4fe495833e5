"""Several credits fund one order and are refunded separately, newest first."""

from collections.abc import Callable, Iterator

import pytest

from tests.integration.command_support.command_runs import Holdfast, books_are_right
from tests.integration.command_support.order_in_parts import BY_TWO, Order
from tests.integration.workers.escrow.disputes.dispute_support import refund_state, types
from tests.workflow_support.banks import NO_ANSWER, PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.events import (
    bank_debited,
    debit_data,
    fresh,
)
from tests.workflow_support.harness import Harness
from workers.payout.instructions import TransferAnswer

OrderWith = Callable[..., Order]


@pytest.fixture
def order_with(cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness]) -> Iterator[OrderWith]:
    """Return a function that opens an order with such a bank; afterwards every invariant holds."""
    opened: list[Order] = []

    def open_order(*submit: TransferAnswer, find: TransferAnswer = NO_ANSWER) -> Order:
        bank = ScriptedBank(submit=submit or (SETTLED,), find=[find])
        opened.append(Order(cli, bank, make_harness(bank)))
        return opened[-1]

    yield open_order
    assert find_violations(opened[-1].harness.engine) == {}
    books_are_right(cli)


def test_several_credits_confirm_one_order_once(order_with: OrderWith) -> None:
    order = order_with()
    order.gets(6_000, 3_000, 1_000)
    assert order.combine("--why", "x", "--operator", "ada").exit_code == 2
    combined = order.combine().json
    assert combined["amount"] == 10_000
    assert combined["short"] == 0
    assert combined["again"] is False
    assert order.combine().json["again"] is True
    funded = [event.data for event in order.harness.emitted if event.type == "order.funded"]
    of_order = [data for data in funded if data["order_id"] == order.data["order_id"]]
    # The event is emitted once; the relay may publish it again.
    assert {(data["amount"], data.get("credited")) for data in of_order} == {(10_000, None)}


def test_credits_with_an_inexact_total_are_combined_unless_one_is_unneeded(
    order_with: OrderWith,
) -> None:
    order = order_with()
    order.gets(6_000, 4_000, 100)
    refused = order.combine()
    assert refused.exit_code == 1
    assert "omit the credits that are not needed" in refused.err
    order = order_with()
    order.gets(6_000, 4_050)
    assert order.combine().json["surplus"] == 50
    order.refund({"s-1": 7_000, "s-2": 3_000})
    assert order.sent == [(1, 4_050), (0, 5_950)]
    order = order_with()
    order.gets(6_000, 3_950)
    assert order.combine().json["short"] == 50


def test_refund_returns_the_newest_credits_first_up_to_their_amounts(
    order_with: OrderWith,
) -> None:
    order = order_with()
    order.gets(6_000, 3_000, 1_000)
    assert order.combine().exit_code == 0
    first = order.refund({"s-1": 2_500})
    assert order.sent == [(2, 1_000), (1, 1_500)]
    second = order.refund({"s-1": 4_500, "s-2": 3_000})
    assert order.sent == [(1, 1_500), (0, 6_000)]
    assert [refund_state(order.harness, refund_id) for refund_id in (first, second)] == ["settled", "settled"]
    emitted = [event for event in order.harness.emitted if event.shop == order.shop]
    assert types(emitted).count("refund.settled") == 2


def test_refund_with_one_failed_transfer_fails_and_is_retried_as_one_transfer(
    order_with: OrderWith,
) -> None:
    order = order_with(SETTLED, REJECTED, PENDING, SETTLED, find=SETTLED)
    order.gets(6_000, 3_000, 1_000)
    assert order.combine().exit_code == 0
    refund = order.refund({"s-1": 7_000, "s-2": 3_000})
    # The third is under way, so it has not failed yet.
    assert refund_state(order.harness, refund) == "sending"
    assert "refund.failed" not in types(order.harness.emitted)
    order.harness.fire_timers("check_credit_return")
    assert refund_state(order.harness, refund) == "failed"
    submitted_ids = [instruction.end_to_end_id for instruction in order.bank.submitted]
    assert order.sent == [(2, 1_000), (1, 3_000), (0, 6_000)]
    rejected_minor = order.harness.value(
        "SELECT amount_minor FROM credit_returns WHERE end_to_end_id = ANY(:ids) AND state = 'failed'",
        ids=submitted_ids,
    )
    order.retry(refund)
    [(_, resent_minor)] = order.sent
    assert resent_minor == rejected_minor
    assert refund_state(order.harness, refund) == "settled"


def test_returned_part_of_a_refund_is_resent_on_retry(order_with: OrderWith) -> None:
    order = order_with()
    order.gets(6_000, 4_000)
    assert order.combine().exit_code == 0
    refund = order.refund({"s-1": 5_000})
    newest = next(transfer for transfer in order.bank.submitted if transfer.amount_minor == 4_000)
    assert order.sent == [(1, 4_000), (0, 1_000)]
    order.bank.sends_back(newest.end_to_end_id)
    order.harness.collect_returns()
    assert refund_state(order.harness, refund) == "failed"
    order.retry(refund)
    assert order.sent == [(1, 4_000)]


def test_full_refund_reimburses_the_shop_for_the_shortage_it_covered(order_with: OrderWith) -> None:
    order = order_with()
    order.gets(6_000, 3_950)
    assert order.combine().exit_code == 0
    refund = order.refund({"s-1": 7_000, "s-2": 3_000})
    assert order.sent == [(1, 3_950), (0, 6_000)]
    assert refund_state(order.harness, refund) == "settled"
    fees = "SELECT sum(net_minor) FROM balance_lines WHERE shop_id = :shop AND account = 'fees'"
    assert order.harness.value(fees, shop=order.shop) == 100


def test_reversed_credit_is_left_out_of_a_later_refund(order_with: OrderWith) -> None:
    order = order_with()
    order.gets(6_000, 4_000)
    assert order.combine().exit_code == 0
    debit = debit_data(order.data, amount=4_000, statement_line=fresh("debit"), takes_back=order.lines[1])
    emitted = order.harness.send_bank_events(bank_debited(debit))
    assert next(event.data["remaining"] for event in emitted if event.type == "order.unfunded") == 6_000
    order.harness.relay()
    order.refund({"s-1": 4_200, "s-2": 1_800})
    assert order.sent == [(0, 6_000)]


def test_partial_reversal_of_one_credit_reduces_a_failed_refund(order_with: OrderWith) -> None:
    """The bank reverses part of the credit whose return failed. The buyer must get that part only once."""
    order = order_with(REJECTED, SETTLED)
    order.gets(6_000, 4_000)
    assert order.combine().exit_code == 0
    refund = order.refund({"s-1": 7_000, "s-2": 3_000})
    assert refund_state(order.harness, refund) == "failed"
    [failed] = order.harness.execute(
        "SELECT c.statement_line, r.amount_minor FROM credit_returns AS r"
        " JOIN bank_credits AS c USING (credit_id) JOIN refunds AS f USING (refund_key)"
        " WHERE f.refund_id = :it AND r.state = 'failed'",
        it=refund,
    )
    order.sent  # noqa: B018 - forgets what was sent
    debit = debit_data(
        order.data, amount=1_000, statement_line=fresh("debit"), takes_back=failed.statement_line
    )
    order.harness.send_bank_events(bank_debited(debit))
    order.retry(refund)
    assert order.sent == [(order.lines.index(failed.statement_line), failed.amount_minor - 1_000)]
    assert refund_state(order.harness, refund) == "settled"


def test_part_returned_after_a_manual_settlement_is_resent_on_retry(
    order_with: OrderWith,
) -> None:
    order = order_with(SETTLED, REJECTED, SETTLED)
    order.gets(6_000, 4_000)
    assert order.combine().exit_code == 0
    refund = order.refund({"s-1": 7_000, "s-2": 3_000})
    named = ("--shop", order.shop, "--refund", refund)
    assert order.holdfast("refund", "settle", *named, *BY_TWO).exit_code == 0
    [left] = order.harness.execute(
        "SELECT r.end_to_end_id, r.amount_minor FROM credit_returns AS r JOIN refunds AS f USING (refund_key)"
        " WHERE f.refund_id = :it AND r.state = 'settled'",
        it=refund,
    )
    order.bank.sends_back(left.end_to_end_id)
    order.harness.collect_returns()
    assert refund_state(order.harness, refund) == "failed"
    order.sent  # noqa: B018 - forgets what was sent
    order.retry(refund)
    assert sum(minor for _, minor in order.sent) == left.amount_minor
    assert refund_state(order.harness, refund) == "settled"
