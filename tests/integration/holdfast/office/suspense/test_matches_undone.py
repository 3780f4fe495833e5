"""A credit matched to the wrong order can be unmatched while none of the money has left."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from accounting.errors import CommandFailed
from tests.integration.command_support.command_runs import Holdfast, Ran, books_are_right
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import while_paused
from workers.payment.statement_entries.suspense import undo_match

BY_TWO = ("--why", "another buyer's", "--operator", "ada", "--second-operator", "grace")


@pytest.fixture
def undo(cli: Holdfast, harness: Harness) -> Iterator[Callable[..., Ran]]:
    """Return the command; afterwards every invariant holds."""
    yield partial(cli, "suspense", "undo", "sim")
    assert find_violations(harness.engine) == {}
    books_are_right(cli)


def a_paid_order(harness: Harness, shop: str) -> tuple[dict[str, Any], str]:
    order = order_data()
    line = credit_data(order)
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(line))
    return order, line["statement_line"]


def test_unmatched_credit_can_be_assigned_to_the_right_order(
    cli: Holdfast, undo: Callable[..., Ran], harness: Harness
) -> None:
    shop = harness.a_shop()
    order, line = a_paid_order(harness, shop)
    other = order_data()
    harness.send_orders(order_paid(shop, other))
    assert undo(line, "--why", "x", "--operator", "ada").exit_code == 2
    assert undo(line, *BY_TWO, "--json").json["order"] == order["order_id"]
    assert undo(line, *BY_TWO).exit_code == 1, "it is free already"
    harness.relay()
    harness.fire_timers("match_credits")
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers()
    assert "available" not in balance(harness.engine, shop, "s-1")
    unfunded = next(event.data for event in reversed(harness.emitted) if event.type == "order.unfunded")
    assert (unfunded["remaining"], unfunded["reason"]) == (0, "match_undone")
    named = ("--shop", shop, "--order", other["order_id"])
    assert cli("suspense", "assign", "sim", line, *named, *BY_TWO).exit_code == 0
    harness.pass_protection(shop, other["order_id"])
    harness.relay()
    harness.fire_timers()
    assert balance(harness.engine, shop, "s-1")["available"] == 10_000
    journal = cli("report", "journal", "--shop", shop, "--json").json
    assert sorted(
        (row["kind"], row["order_id"]) for row in journal if "funded" in row["kind"] and row["debit"]
    ) == sorted(
        [
            ("payment_funded", order["order_id"]),
            ("payment_unfunded", order["order_id"]),
            ("payment_funded", other["order_id"]),
        ]
    )
    # Each order's trace has the postings and events of its own match, and how the first was undone.
    for data, undone in ((order, 1), (other, 0)):
        emitted = cli("trace", "--shop", shop, "--order", data["order_id"], "--json").json
        kinds = [entry["kind"] for entry in emitted["entries"]]
        assert kinds.count("payment_funded") == 1
        assert kinds.count("payment_unfunded") == undone
        types = [event["type"] for event in emitted["events"]]
        assert types.count("order.funded") == 1
        assert types.count("order.unfunded") == undone


def test_released_refunded_or_reversed_match_cannot_be_undone(
    undo: Callable[..., Ran], harness: Harness
) -> None:
    shop = harness.a_shop()
    (released, first), (refunded, second), (taken, third) = (a_paid_order(harness, shop) for _ in range(3))
    harness.pass_protection(shop, released["order_id"])
    harness.fire_timers()
    harness.send_buyer_requests(refund_requested(shop, refunded, {"s-1": 1}))
    harness.send_bank_events(
        bank_debited(debit_data(taken, amount=1, statement_line=f"{third}-back", takes_back=third))
    )
    for line, why in ((first, "clawback add"), (second, "a refund"), (third, "has a chargeback")):
        refused = undo(line, *BY_TWO)
        assert refused.exit_code == 1, refused.err
        assert why in refused.err, refused.err


def test_release_racing_an_undo_sees_the_order_as_unfunded(
    undo: Callable[..., Ran], harness: Harness
) -> None:
    shop = harness.a_shop()
    order, line = a_paid_order(harness, shop)
    harness.pass_protection(shop, order["order_id"])

    def undoes() -> None:
        with harness.transactions.begin("undo_match") as work:
            undo_match(work, bank_id="sim", statement_line=line)

    while_paused(
        harness.engine,
        "workers.payout.refunds.store.hold_back_refunds",
        undoes,
        harness.fire_timers,
    )
    assert "available" not in balance(harness.engine, shop, "s-1")
    with pytest.raises(CommandFailed):
        undoes()
