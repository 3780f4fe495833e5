"""Safeguarding: money owed to others compared with the bank balances of client accounts."""

from collections.abc import Callable
from typing import Any

from tests.integration.accounting.safeguarding.requirement_in_full import assert_equal_on_each_day
from tests.integration.command_support.client_accounts import BY_TWO, an_account, safeguarded
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.banks import PENDING, SETTLED, ScriptedBank
from tests.workflow_support.days import today, yesterday
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from workers.payment.orders import handlers as orders
from workers.payment.statement_entries import handlers as statement_entries


def test_money_in_every_state_adds_up_to_what_is_there(
    set_up: Holdfast, make_harness: Callable[[ScriptedBank], Harness]
) -> None:
    """Until something is released without a credit, and a debit comes that nobody can explain."""
    harness = make_harness(ScriptedBank(submit=[SETTLED, PENDING]))
    account = an_account(set_up, harness, "CNY")
    assert set_up("bank", "account", "payouts", "sim", account).exit_code == 0
    emitted = {"account": account, "statement_id": fresh("st"), "booked_at": f"{today()}T00:00:00Z"}
    platform = harness.platform(harness.a_shop(fee_bps=250))

    def paid(splits: dict[str, int]) -> dict[str, Any]:
        order = order_data(splits=splits)
        harness.send_orders(order_paid(platform.shop, order))
        harness.send_bank_events(bank_credited(credit_data(order, **emitted)))
        return order

    seller = harness.a_seller(platform)
    harness.pass_protection(platform.shop, paid({seller: 10_000})["order_id"])
    harness.fire_timers()
    # One that has left by the bank's word and is on no statement yet, and one under way.
    harness.seller_withdraws(platform.withdraws(seller, 500))
    harness.seller_withdraws(platform.withdraws(seller, 2_000))
    paid({"s-1": 3_000})
    harness.send_buyer_requests(refund_requested(platform.shop, paid({"s-1": 1_500}), {"s-1": 700}))
    harness.send_bank_events(bank_credited(credit_data(order_data(splits={"s-1": 70}), **emitted)))
    lines = (10_000, 3_000, 1_500, 70, 400)
    closed = statement_data(account, str(today()), 0, *lines, statement_id=emitted["statement_id"])
    harness.send_bank_events(statement_closed(closed))
    # Received, and not held yet.
    newest = order_data(splits={"s-1": 400})
    orders.receive_orders(harness.transactions, [order_paid(platform.shop, newest)])
    statement_entries.receive_bank_events(
        harness.transactions, [bank_credited(credit_data(newest, **emitted))]
    )
    found = safeguarded(set_up, "CNY")
    assert found == {
        "day": str(today()),
        "currency": "CNY",
        "requirement": 14_470,
        "by": {
            "available": 7_250,
            "in_payout": 2_000,
            "shop_in_payout": 0,
            "suspense": 70,
            "received": 400,
            "held": 3_800,
            "refundable": 700,
            "shops": 250,
        },
        "resource": 14_470,
        "difference": 0,
        "booked": [],
        "ok": True,
    }
    harness.run()
    _falls_short_and_is_made_good(set_up, harness, account)


def _falls_short_and_is_made_good(holdfast: Holdfast, harness: Harness, account: str) -> None:
    on_its_word = harness.a_shop(funding="announced")
    order = order_data(splits={"s-1": 1_000})
    harness.send_orders(order_paid(on_its_word, order))
    harness.pass_protection(on_its_word, str(order["order_id"]))
    harness.fire_timers("release_hold")
    emitted = {"account": account, "statement_id": fresh("st"), "booked_at": f"{today()}T00:00:00Z"}
    harness.send_bank_events(bank_debited(debit_data(order_data(splits={"s-1": 30}), **emitted)))
    # The house pays in what lacks; until two people say so, it is somebody's.
    line = credit_data(order_data(splits={"s-1": 1_030}), **emitted)
    harness.send_bank_events(bank_credited(line))
    closed = statement_data(account, str(today()), 14_970, -30, 1_030, statement_id=emitted["statement_id"])
    harness.send_bank_events(statement_closed(closed))
    short = safeguarded(holdfast, "CNY")
    assert (short["requirement"], short["resource"]) == (14_470 + 1_000 + 1_030, 15_470)
    assert short["difference"] == -1_030
    assert short["ok"] is False
    assert "less than the money owed to clients" in holdfast("safeguarding").out
    assert holdfast("book", "funding", "sim", line["statement_line"], *BY_TWO).exit_code == 0
    found = safeguarded(holdfast, "CNY")
    assert found["difference"] == 0
    assert found["ok"] is True
    assert found["booked"] == [{"what": "own_money_in", "amount": 1_030, "id": line["statement_line"]}]


def test_a_day_has_what_the_bank_booked_on_it(set_up: Holdfast, harness: Harness) -> None:
    """Lines are told the morning after, and what came since the last statement counts as it was told."""
    account = an_account(set_up, harness, "EUR")
    shop = harness.a_shop()
    emitted = {"account": account, "statement_id": fresh("st"), "booked_at": f"{yesterday()}T12:00:00Z"}
    order = order_data(splits={"s-1": 5_000}, currency="EUR")
    harness.send_bank_events(bank_credited(credit_data(order, **emitted)))
    harness.send_orders(order_paid(shop, order))
    closed = statement_data(account, str(yesterday()), 0, 5_000, currency="EUR")
    harness.send_bank_events(statement_closed(closed | {"statement_id": emitted["statement_id"]}))
    unknown = order_data(splits={"s-1": 700}, currency="EUR")
    of_today = {"account": account, "booked_at": f"{today()}T00:00:00Z"}
    harness.send_bank_events(bank_credited(credit_data(unknown, **of_today)))
    found = safeguarded(set_up, "EUR")
    assert (found["day"], found["by"]["received"], found["by"]["held"]) == (str(yesterday()), 5_000, 0)
    assert found["requirement"] == 5_000
    assert found["resource"] == 5_000
    assert found["ok"] is True
    found = safeguarded(set_up, "EUR", "--day", str(today()))
    assert (found["by"]["suspense"], found["by"]["held"]) == (700, 5_000)
    assert found["requirement"] == 5_700
    assert found["resource"] == 5_700
    assert found["ok"] is True


def test_a_credit_that_was_matched_wrongly_is_covered_once(set_up: Holdfast, harness: Harness) -> None:
    """Its first order waits again; then it is another's, and the bank takes back a part of it."""
    account = an_account(set_up, harness, "USD")
    shop = harness.a_shop()
    wrong, right = (order_data(splits={"s-1": 500}, currency="USD") for _ in range(2))
    line = credit_data(wrong, account=account, statement_id=fresh("st"), booked_at=f"{today()}T00:00:00Z")
    harness.send_orders(order_paid(shop, wrong), order_paid(shop, right))
    harness.send_bank_events(bank_credited(line))
    closed = statement_data(account, str(today()), 0, 500, -200, currency="USD")
    harness.send_bank_events(statement_closed(closed | {"statement_id": line["statement_id"]}))

    def found() -> tuple[dict[str, int], int]:
        with harness.engine.connect() as connection:
            assert_equal_on_each_day(connection)
        report = safeguarded(set_up, "USD")
        return {what: minor for what, minor in report["by"].items() if minor}, report["difference"]

    assert found() == ({"held": 500}, -200), "the bank has booked a debit that it has not told"
    assert set_up("suspense", "undo", "sim", line["statement_line"], *BY_TWO).exit_code == 0
    assert found() == ({"suspense": 500}, -200)
    to_order = ("--shop", shop, "--order", right["order_id"])
    assert set_up("suspense", "assign", "sim", line["statement_line"], *to_order, *BY_TWO).exit_code == 0
    assert found() == ({"held": 500}, -200)
    part = line | {"amount": 200, "statement_line": fresh("line"), "takes_back": line["statement_line"]}
    harness.send_bank_events(bank_debited(part | {"reason": "MD06"}))
    assert found() == ({"held": 300}, 0)


def test_cash_that_names_no_account_is_a_no(set_up: Holdfast, harness: Harness) -> None:
    """However well the sums agree: nobody can say where it lies."""
    account = an_account(set_up, harness, "GBP", "--opening", "500", "--as-of", str(yesterday()))
    order = order_data(splits={"s-1": 500}, currency="GBP")
    harness.send_orders(order_paid(harness.a_shop(), order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    found = safeguarded(set_up, "GBP")
    assert found["requirement"] == 500
    assert found["difference"] == 0
    assert found["ok"] is False
    assert "not assigned to an account" in set_up("safeguarding").out
    assign = ("bank", "account", "assign", "sim", account, "--amount", "500", "--id", "opening")
    assert set_up(*assign, *BY_TWO).exit_code == 0
    assert safeguarded(set_up, "GBP")["ok"]
