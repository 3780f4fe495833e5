"""Statements that always add up, and balances as of a time."""

import csv
from datetime import UTC, datetime, timedelta
from io import StringIO
from itertools import pairwise
from typing import Any

from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid, refund_requested
from tests.workflow_support.harness import Harness

START = "2000-01-01T00:00:00Z"
END = "2100-01-01T00:00:00Z"


def _some_history(harness: Harness) -> tuple[str, str]:
    """Orders in four currencies, a partial refund that the bank sent back, a release and a payout."""
    shop = harness.a_shop(fee_bps=100)
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=10_000)
    for currency in ("JPY", "KWD", "CLF"):
        harness.send_orders(order_paid(shop, order_data(splits={seller: 12_345}, currency=currency)))
    order = order_data(splits={seller: 5_000}, currency="CNY")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(refund_requested(shop, order, {seller: 1_500}))
    harness.run()
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    return shop, seller


def _statement(holdfast: Holdfast, shop: str, start: str, end: str, *more: str) -> list[dict[str, Any]]:
    ran = holdfast("statement", "--shop", shop, "--from", start, "--to", end, "--json", *more)
    assert ran.exit_code == 0, ran.err
    accounts: list[dict[str, Any]] = ran.json["accounts"]
    return accounts


def _key(account: dict[str, Any]) -> tuple[str, str, str]:
    return (account["seller"] or "", account["account"], account["currency"])


def test_opening_balance_plus_movements_equals_closing_balance_for_every_account(
    cli: Holdfast, harness: Harness
) -> None:
    shop, seller = _some_history(harness)
    for accounts in (
        _statement(cli, shop, START, END),
        _statement(cli, shop, START, END, "--seller", seller),
    ):
        assert accounts
        for account in accounts:
            moved = sum(movement["amount"] for movement in account["movements"])
            assert account["opening"] + moved == account["closing"]
            # One step books what comes in and what goes out at one instant.
            assert account["account"] != "available" or min(m["balance"] for m in account["movements"]) >= 0
    early, late = (cli("statement", "--shop", shop, "--from", START, "--to", end) for end in (START, END))
    assert "final: nothing more" in early.out
    assert "not final before 2100-01-01 00:05" in late.out


def test_the_closing_of_one_period_is_the_opening_of_the_next(cli: Holdfast, harness: Harness) -> None:
    shop, _ = _some_history(harness)
    whole = {_key(account): account for account in _statement(cli, shop, START, END)}
    times = sorted({m["booked_at"] for account in whole.values() for m in account["movements"]})
    cuts = [START, *times, END]
    closing: dict[tuple[str, str, str], int] = {}
    for start, end in pairwise(cuts):
        for account in _statement(cli, shop, start, end):
            assert account["opening"] == closing.get(_key(account), 0)
            closing[_key(account)] = account["closing"]
    assert closing == {key: account["closing"] for key, account in whole.items()}


def test_movements_name_their_order_or_withdrawal_as_table_and_csv(cli: Holdfast, harness: Harness) -> None:
    shop, seller = _some_history(harness)
    accounts = _statement(cli, shop, START, END, "--seller", seller)
    assert all(m["order_id"] or m["withdrawal_id"] for account in accounts for m in account["movements"])
    arguments = ("statement", "--shop", shop, "--seller", seller, "--from", START, "--to", END)
    rows = list(csv.DictReader(StringIO(cli(*arguments, "--format", "csv").out)))
    assert len(rows) == sum(len(account["movements"]) + 2 for account in accounts)
    table = cli(*arguments).out
    for shown in ("12345 JPY", "12.345 KWD", "1.2345 CLF", "opening", "closing"):
        assert shown in table


def test_refunds_do_not_count_as_payouts(cli: Holdfast, harness: Harness) -> None:
    shop, seller = _some_history(harness)
    balances = cli("balances", "--shop", shop, "--seller", seller, "--json").json["balances"]
    assert balances["CNY"]["paid_out"] == 4_000
    assert balances["CNY"]["held"] == 3_500


def test_balances_as_of_a_time_include_only_earlier_postings(cli: Holdfast, harness: Harness) -> None:
    shop, seller = _some_history(harness)
    arguments = ("balances", "--shop", shop, "--seller", seller, "--json")
    later = (datetime.now(UTC) + timedelta(days=1)).isoformat()
    assert cli(*arguments, "--as-of", later).json == cli(*arguments).json
    assert cli(*arguments, "--as-of", START).json["balances"] == {}
