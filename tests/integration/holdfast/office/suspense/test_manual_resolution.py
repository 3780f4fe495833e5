"""Manual resolution of unmatched credits."""

from typing import Any
from uuid import UUID

import pytest

from tests.integration.command_support.command_runs import (
    Holdfast,
    books_are_right,
    event_types,
    outbox_mark,
    relay_since,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness

WHY = ("--why", "the buyer sent proof", "--operator", "ada")


# --- credits in suspense --------------------------------------------------------------------------


def _misspelt(harness: Harness, shop: str, amount: int = 10_000, **credit: Any) -> tuple[dict[str, Any], str]:
    """An order, held, whose credit came under another reference; return it and the statement line."""
    order = order_data(splits={"s-1": amount})
    harness.send_orders(order_paid(shop, order))
    line = credit_data(order, bank_reference=fresh("MISSPELT"), **credit)
    harness.send_bank_events(bank_credited(line))
    return order, line["statement_line"]


def _assign(holdfast: Holdfast, shop: str, order: dict[str, Any], line: str, *more: str) -> Any:
    named = ("--shop", shop, "--order", order["order_id"])
    return holdfast("suspense", "assign", "sim", line, *named, *WHY, *more)


def test_suspense_list_shows_the_credit_and_its_candidate_order(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop, amount=7_654_321)
    [found] = [row for row in cli("suspense", "list", "--json").json if row["statement_line"] == line]
    assert (found["kind"], found["amount_minor"]) == ("credit", 7_654_321)
    assert found["fits"] == [f"{shop}/{order['order_id']}"]
    assert line in cli("suspense", "list").out


def test_assigned_credit_confirms_its_order_and_releases_a_due_hold(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop)
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers("release_hold")
    assert balance(harness.engine, shop, "s-1").get("available", 0) == 0
    mark = outbox_mark(harness)
    assert _assign(cli, shop, order, line).exit_code == 0
    relay_since(harness, mark)
    assert balance(harness.engine, shop, "s-1")["available"] == 10_000
    assert {"order.funded", "hold.released"} <= set(event_types(harness, shop))
    books_are_right(cli)
    traced = cli("trace", "--shop", shop, "--order", order["order_id"], "--json").json
    assert [credit["statement_line"] for credit in traced["bank_credits"]] == [line]
    assert [(action["operator"], action["action"]) for action in traced["actions"]] == [
        ("ada", "credit_assigned")
    ]


def test_repeated_assignment_is_booked_once_and_reported_as_such(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop)
    assert _assign(cli, shop, order, line).exit_code == 0
    again = _assign(cli, shop, order, line)
    assert again.exit_code == 0
    assert "already" in again.out
    assert event_types(harness, shop).count("order.funded") == 1
    assert harness.value("SELECT count(*) FROM operator_actions WHERE subject LIKE :it", it=f"{shop}/%") == 1


def test_assigning_a_credit_of_another_amount_is_refused(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop)
    other = order_data(splits={"s-1": 9_999})
    harness.send_orders(order_paid(shop, other))
    refused = _assign(cli, shop, other, line)
    assert refused.exit_code == 1
    assert refused.err.count("\n") == 1
    assert "or return the credit" in refused.err
    assert _assign(cli, shop, order, line).exit_code == 0


@pytest.mark.parametrize(
    "spoil",
    ["unknown line", "unknown order", "order confirmed", "credit confirms another", "credit taken back"],
)
def test_invalid_assignment_is_refused_and_books_nothing(cli: Holdfast, harness: Harness, spoil: str) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop)
    match spoil:
        case "unknown line":
            line = "no-such-line"
        case "unknown order":
            order = order_data()
        case "order confirmed":
            harness.send_bank_events(bank_credited(credit_data(order)))
        case "credit confirms another":
            twin = order_data()
            harness.send_orders(order_paid(shop, twin))
            assert _assign(cli, shop, twin, line).exit_code == 0
        case "credit taken back":
            [credit] = harness.execute(
                "SELECT bank_reference FROM bank_credits WHERE statement_line = :line", line=line
            )
            harness.send_bank_events(bank_debited(debit_data(order, bank_reference=credit.bank_reference)))
    before = harness.value("SELECT count(*) FROM postings")
    assert _assign(cli, shop, order, line).exit_code == 1
    assert harness.value("SELECT count(*) FROM postings") == before


def test_large_credit_needs_an_approver(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop, amount=200_000)
    assert _assign(cli, shop, order, line).exit_code == 2
    assert _assign(cli, shop, order, line, "--second-operator", "ada").exit_code == 1
    assert _assign(cli, shop, order, line, "--second-operator", "grace").exit_code == 0


def test_reversal_of_an_assigned_credit_charges_the_order_back(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop)
    mark = outbox_mark(harness)
    assert _assign(cli, shop, order, line).exit_code == 0
    relay_since(harness, mark)
    reference = harness.value("SELECT bank_reference FROM bank_credits WHERE statement_line = :it", it=line)
    harness.send_bank_events(bank_debited(debit_data(order, bank_reference=reference)))
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers("release_hold")
    books = balance(harness.engine, shop, "s-1")
    assert (books["held"], books.get("available", 0)) == (10_000, 0)
    books_are_right(cli)


# --- on record ------------------------------------------------------------------------------------


def test_action_log_can_be_filtered_by_operator_action_and_subject(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order, line = _misspelt(harness, shop)
    assert _assign(cli, shop, order, line).exit_code == 0
    subject = f"{shop}/{order['order_id']}"
    [action] = cli("actions", "list", "--subject", subject, "--json").json
    assert (action["operator"], action["action"], action["reason"]) == (
        "ada",
        "credit_assigned",
        "the buyer sent proof",
    )
    assert UUID(action["details"]["credit_id"])
    assert subject in cli("actions", "list", "--operator", "ada", "--action", "credit_assigned").out
    assert cli("actions", "list", "--operator", "nobody", "--json").json == []
    assert cli("actions", "list", "--since", "2100-01-01T00:00:00Z", "--json").json == []
