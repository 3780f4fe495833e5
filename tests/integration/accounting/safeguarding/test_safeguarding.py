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


def test_safeguarding_requirement_equals_the_bank_balance_with_money_in_every_state(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness]
) -> None:
    """
    The test then causes a shortfall, by releasing an order that has no bank credit and by an
    unexplained debit, and covers it with the operator's money.
    """
    harness = make_harness(ScriptedBank(submit=[SETTLED, PENDING]))
    account = an_account(cli, harness, "CNY")
    assert cli("bank", "account", "payouts", "sim", account).exit_code == 0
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
    # One payout that the bank reports as settled but is on no statement yet, and one pending.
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
    found = safeguarded(cli, "CNY")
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
    _cause_and_cover_a_shortfall(cli, harness, account)


def _cause_and_cover_a_shortfall(holdfast: Holdfast, harness: Harness, account: str) -> None:
    announcing_shop = harness.a_shop(funding="announced")
    order = order_data(splits={"s-1": 1_000})
    harness.send_orders(order_paid(announcing_shop, order))
    harness.pass_protection(announcing_shop, str(order["order_id"]))
    harness.fire_timers("release_hold")
    emitted = {"account": account, "statement_id": fresh("st"), "booked_at": f"{today()}T00:00:00Z"}
    harness.send_bank_events(bank_debited(debit_data(order_data(splits={"s-1": 30}), **emitted)))
    # The operator pays in the shortfall. It counts as client money until two operators book it.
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


def test_safeguarding_counts_entries_on_their_bank_booking_day(cli: Holdfast, harness: Harness) -> None:
    """
    The bank reports entries the morning after it books them. Entries since the last statement count
    too, although no statement includes them yet.
    """
    account = an_account(cli, harness, "EUR")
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
    found = safeguarded(cli, "EUR")
    assert (found["day"], found["by"]["received"], found["by"]["held"]) == (str(yesterday()), 5_000, 0)
    assert found["requirement"] == 5_000
    assert found["resource"] == 5_000
    assert found["ok"] is True
    found = safeguarded(cli, "EUR", "--day", str(today()))
    assert (found["by"]["suspense"], found["by"]["held"]) == (700, 5_000)
    assert found["requirement"] == 5_700
    assert found["resource"] == 5_700
    assert found["ok"] is True


def test_wrongly_matched_credit_counts_once_in_the_safeguarding_requirement(
    cli: Holdfast, harness: Harness
) -> None:
    """The match is undone, the credit is assigned to another order, and the bank reverses a part of it."""
    account = an_account(cli, harness, "USD")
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
        report = safeguarded(cli, "USD")
        return {what: minor for what, minor in report["by"].items() if minor}, report["difference"]

    assert found() == ({"held": 500}, -200), "the bank has booked a debit that it has not told"
    assert cli("suspense", "undo", "sim", line["statement_line"], *BY_TWO).exit_code == 0
    assert found() == ({"suspense": 500}, -200)
    to_order = ("--shop", shop, "--order", right["order_id"])
    assert cli("suspense", "assign", "sim", line["statement_line"], *to_order, *BY_TWO).exit_code == 0
    assert found() == ({"held": 500}, -200)
    part = line | {"amount": 200, "statement_line": fresh("line"), "takes_back": line["statement_line"]}
    harness.send_bank_events(bank_debited(part | {"reason": "MD06"}))
    assert found() == ({"held": 300}, 0)


def test_cash_not_assigned_to_a_bank_account_fails_safeguarding(cli: Holdfast, harness: Harness) -> None:
    """The check fails although the totals agree, because the credit names no bank account."""
    account = an_account(cli, harness, "GBP", "--opening", "500", "--as-of", str(yesterday()))
    order = order_data(splits={"s-1": 500}, currency="GBP")
    harness.send_orders(order_paid(harness.a_shop(), order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    found = safeguarded(cli, "GBP")
    assert found["requirement"] == 500
    assert found["difference"] == 0
    assert found["ok"] is False
    printed = cli("safeguarding").out
    assert "not assigned to an account" in printed
    assert "`holdfast bank account assign`" in printed
    assert "With the simulated bank this is expected" in printed
    assign = ("bank", "account", "assign", "sim", account, "--amount", "500", "--id", "opening")
    assert cli(*assign, *BY_TWO).exit_code == 0
    assert safeguarded(cli, "GBP")["ok"]
