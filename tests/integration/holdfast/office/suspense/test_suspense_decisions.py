"""Two operators decide on unidentified statement entries in suspense."""

from typing import Any

from tests.integration.command_support.command_runs import Holdfast, books_are_right
from tests.integration.workers.escrow.disputes.dispute_support import make_due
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

BY_TWO = ("--why", "the bank's letter", "--operator", "ada", "--second-operator", "grace")


def paid_order(harness: Harness, shop: str) -> tuple[dict[str, Any], str]:
    """An order that is due, and the statement line that paid it."""
    order = order_data()
    line = fresh("line")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, statement_line=line)))
    return order, line


def test_two_operators_assign_a_debit_to_its_credit(cli: Holdfast, harness: Harness) -> None:
    """
    The hold is not released until two operators decide. If they assign the debit to the order's
    credit, the hold is reduced; if they assign it to no credit, the hold is released in full.
    """
    shop = harness.a_shop()
    for named in (True, False):
        order, line = paid_order(harness, shop)
        debit = debit_data(order, amount=4_000, statement_line=fresh("debit"))
        harness.send_bank_events(bank_debited(debit))
        make_due(harness, shop, order)
        harness.fire_timers()
        assert balance(harness.engine, shop, "s-1").get("available", 0) == (0 if named else 6_000)
        decide = ("suspense", "debit", "sim", debit["statement_line"])
        how = ("--reverses", line) if named else ("--no-reversal",)
        assert cli(*decide, *how, "--why", "x", "--operator", "ada").exit_code == 2
        assert cli(*decide, "--reverses", "no-such-line", *BY_TWO).exit_code == 1
        assert cli(*decide, *how, *BY_TWO, "--json").json["again"] is False
        assert cli(*decide, *how, *BY_TWO, "--json").json["again"] is True
        harness.relay()
    assert balance(harness.engine, shop, "s-1")["available"] == 16_000
    assert "debit_decided" in cli("actions", "list").out
    books_are_right(cli)


def test_suspense_list_flags_a_possible_duplicate_of_the_same_day(cli: Holdfast, harness: Harness) -> None:
    order = order_data()
    lines = [credit_data(order) for _ in range(2)] + [credit_data(order, booked_at="2026-11-25T08:00:00Z")]
    harness.send_bank_events(*map(bank_credited, lines))
    listed = {row["statement_line"]: row["twin_of"] for row in cli("suspense", "list", "--json").json}
    first, other, of_another_day = (line["statement_line"] for line in lines)
    assert (listed[first], listed[other], listed[of_another_day]) == (other, first, None)
    assert f"{first} looks like {other}" in cli("suspense", "list").out


def test_operator_books_operating_account_entries_and_sees_its_cash(cli: Holdfast, harness: Harness) -> None:
    account = fresh("ACC")
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    harness.send_bank_events(bank_credited(credit_data(order_data(), bank_reference="", amount=900)))
    terms = ("--currency", "CNY", "--purpose", "own")
    assert cli("bank", "account", "add", "sim", account, *terms).exit_code == 0
    assign = ("bank", "account", "assign", "sim", account, "--amount", "900", "--id", "opening", *BY_TWO)
    assert [cli(*assign, "--json").json["again"] for _ in range(2)] == [False, True]
    fee = {"bank_reference": "", "amount": 40, "currency": "CNY", "reason": "fee", "account": account}
    fee |= {"booked_at": "2026-11-23T08:00:00Z", "statement_line": fresh("fee"), "kind": "charge"}
    harness.send_bank_events(bank_debited(fee))
    for line, what in ((fee["statement_line"], "charge"), (fee["statement_line"], "funding")):
        booked = cli("book", what, "sim", str(line), *BY_TWO)
        assert booked.exit_code == (0 if what == "charge" else 1)
    listed = {row["account"]: row["cash"] for row in cli("bank", "account", "list", "--json").json}
    assert listed[account] == 860
    before = cli("bank", "account", "list", "--as-of", "2020-01-01T00:00:00Z", "--json").json
    assert {row["cash"] for row in before} <= {0}
    period = ("--from", "2020-01-01T00:00:00Z", "--to", "2100-01-01T00:00:00Z")
    printed = cli("statement", "--operating", *period, "--json").json
    assert {row["account"]: row["closing"] for row in printed["accounts"]}["costs"] == 40
    on = {row.get("lies_on"): row["closing"] for row in printed["accounts"] if row["account"] == "bank_cash"}
    assert on[f"sim/{account.upper()}"] == 860, "cash is a line of its own for each account"
    assert cli("statement", *period).exit_code == 2
    books_are_right(cli)


def test_internal_transfer_waits_until_both_accounts_are_registered(cli: Holdfast, harness: Harness) -> None:
    """Registering the second account books the earlier entries, so none is left in suspense."""
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    account = fresh("ACC")
    other = fresh("ACC")
    terms = ("--currency", "CNY", "--purpose", "own")
    assert cli("bank", "account", "add", "sim", account, *terms).exit_code == 0
    line = {"bank_reference": "", "amount": 70, "currency": "CNY", "booked_at": "2026-11-23T08:00:00Z"}
    line |= {"kind": "own_transfer"}
    left = {"statement_line": fresh("out"), "account": account, "counter_account": other, "reason": "sweep"}
    came = {"statement_line": fresh("in"), "account": other, "counter_account": account}
    harness.send_bank_events(bank_debited(line | left))
    harness.send_bank_events(bank_credited(line | came))
    suspended = {row["statement_line"] for row in cli("suspense", "list", "--json").json}
    assert {left["statement_line"], came["statement_line"]} <= suspended
    assert cli("bank", "account", "add", "sim", other, *terms).exit_code == 0
    listed = {row["account"]: row["cash"] for row in cli("bank", "account", "list", "--json").json}
    assert (listed[account], listed[other]) == (-70, 70)
    suspended = {row["statement_line"] for row in cli("suspense", "list", "--json").json}
    assert suspended.isdisjoint({left["statement_line"], came["statement_line"]})
    assert "cash_transit" not in balance(harness.engine, "_house")
    books_are_right(cli)
