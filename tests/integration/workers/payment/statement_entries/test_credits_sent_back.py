"""Two operators return a credit to its payer; it is sent once or goes back to suspense."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from accounting.errors import CommandFailed
from tests.integration.command_support.command_runs import Holdfast, Ran, books_are_right
from tests.workflow_support.banks import NO_ANSWER, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import met_at_a_lock
from workers.payout.refunds.sending_back import send_credit_back

BY_TWO = ("--why", "paid twice", "--operator", "ada", "--second-operator", "grace", "--json")

HarnessFactory = Callable[[ScriptedBank], Harness]


@pytest.fixture
def send_back(cli: Holdfast, harness: Harness) -> Iterator[Callable[..., Ran]]:
    """Return the command; afterwards every invariant holds."""
    yield partial(cli, "suspense", "return", "sim")
    assert find_violations(harness.engine) == {}
    books_are_right(cli)


def a_credit(harness: Harness, **changes: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """A credit for an order that the shop has not reported yet."""
    order = order_data()
    line = credit_data(order, **changes)
    harness.send_bank_events(bank_credited(line))
    return order, line


def in_suspense(harness: Harness, line: dict[str, Any]) -> bool:
    query = "SELECT booked_as IS NULL AND payment_id IS NULL FROM bank_credits WHERE statement_line = :line"
    return bool(harness.value(query, line=line["statement_line"]))


def test_credit_is_returned_once_with_its_original_entry_in_the_instruction(
    send_back: Callable[..., Ran], make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    order, line = a_credit(harness)
    assert send_back(line["statement_line"], "--why", "x", "--operator", "ada").exit_code == 2
    assert send_back("no-such-line", *BY_TWO).exit_code == 1
    assert send_back(line["statement_line"], *BY_TWO).json["again"] is False
    harness.relay()
    emitted = send_back(line["statement_line"], *BY_TWO).json
    assert emitted["again"] is True
    assert emitted["state"] == "settled"
    harness.relay()
    [instruction] = bank.submitted
    assert (instruction.amount_minor, instruction.end_to_end_id) == (10_000, emitted["end_to_end_id"])
    assert instruction.destination == {
        "type": "return_of_credit",
        "bank_id": "sim",
        "statement_line": line["statement_line"],
        "bank_reference": order["bank_reference"],
        "credit_amount": 10_000,
    }
    assert [event.type for event in harness.send_orders(order_paid(harness.a_shop(), order))] == [
        "order.held"
    ]


def test_return_refused_by_the_bank_goes_back_to_suspense(
    send_back: Callable[..., Ran], make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[REJECTED, SETTLED])
    harness = make_harness(bank)
    _, line = a_credit(harness)
    for _ in range(2):
        assert send_back(line["statement_line"], *BY_TWO).json["again"] is False
        harness.relay()
    first, second = bank.submitted
    assert first.end_to_end_id != second.end_to_end_id
    assert not in_suspense(harness, line)


def test_credit_returned_with_deductions_is_restored_in_full(
    send_back: Callable[..., Ran], make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    order, line = a_credit(harness)
    sent = send_back(line["statement_line"], *BY_TWO).json
    harness.relay()
    bank.sends_back(sent["end_to_end_id"], returned_minor=9_700)
    harness.collect_returns()
    assert in_suspense(harness, line)
    emitted = harness.send_orders(order_paid(harness.a_shop(), order))
    assert "order.funded" in [event.type for event in emitted]


def test_timed_out_credit_return_is_polled_and_never_resent(
    send_back: Callable[..., Ran], make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[NO_ANSWER], find=[NO_ANSWER, SETTLED])
    harness = make_harness(bank)
    _, line = a_credit(harness)
    assert send_back(line["statement_line"], *BY_TWO).exit_code == 0
    harness.relay()
    for state in ("unknown", "settled"):
        harness.fire_timers("check_credit_return")
        assert send_back(line["statement_line"], *BY_TWO).json["state"] == state
    assert len(bank.submitted) == 1


@pytest.mark.parametrize("names", [True, False])
def test_credit_reversed_before_the_submission_is_not_returned(
    send_back: Callable[..., Ran], make_harness: HarnessFactory, *, names: bool
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    order, line = a_credit(harness)
    assert send_back(line["statement_line"], *BY_TWO).exit_code == 0
    named = {"takes_back": line["statement_line"]} if names else {}
    harness.send_bank_events(bank_debited(debit_data(order, **named)))
    harness.relay()
    assert bank.submitted == []
    query = "SELECT taken_back_at IS NOT NULL FROM bank_credits WHERE statement_line = :line"
    assert harness.value(query, line=line["statement_line"])
    refused = send_back(line["statement_line"], *BY_TWO)
    assert refused.exit_code == 1
    assert "already reversed" in refused.err


def test_credit_racing_its_order_is_either_matched_or_returned(
    send_back: Callable[..., Ran], make_harness: HarnessFactory
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    order, line = a_credit(harness)
    shop = harness.a_shop()

    def goes_back() -> bool:
        try:
            with harness.transactions.begin("send_credit_back") as work:
                send_credit_back(work, bank_id="sim", statement_line=line["statement_line"])
        except CommandFailed:
            return False
        return True

    went, emitted = met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM bank_credits WHERE statement_line = :line FOR UPDATE",
        goes_back,
        lambda: harness.send_orders(order_paid(shop, order)),
        line=line["statement_line"],
    )
    harness.run()
    assert went != ("order.funded" in [event.type for event in [*emitted, *harness.emitted]])
    assert len(bank.submitted) == went
