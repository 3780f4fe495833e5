"""Safeguarding counts every seller's money after a chargeback, and operators see a shortfall at once."""

import pytest

from accounting.safeguarding.shortfall_store import find_shortfalls
from accounting.safeguarding.store import read_requirement
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.suspense.commands import BookCharge, BookFunding
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today
from tests.workflow_support.events import bank_credited, credit_data, dispute_opened, order_data, order_paid


def a_shop(harness, currency, opening=None, **terms):
    harness.execute(
        "INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, pays_out,"
        " opening_minor, opening_day) VALUES ('sim', :c, :c, :c, 'clients', false, true, :opening, :day)"
        " ON CONFLICT DO NOTHING",
        c=currency,
        opening=opening,
        day=opening and today(),
    )
    return CardShop(harness, currency=currency, fee_bps=1_000, on_entries={"account": currency}, **terms)


def to_pay_in(shop):
    with shop.harness.engine.connect() as connection:
        return find_shortfalls(connection).get(shop.currency, 0)


def pay_in(shop, minor):
    shop.command(BookFunding(bank="sim", line=shop.entry(minor, "funding"), why="the buffer"))


def withdraw(shop, minor):
    platform = shop.harness.platform(shop.id)
    shop.harness.send_seller_requests(platform.enrols("s-1"))
    shop.harness.book_withdrawals(platform.withdraws("s-1", minor, currency=shop.currency))
    shop.harness.run()


@pytest.mark.parametrize(("currency", "by_operators"), [("EUR", False), ("USD", True)])
def test_clawback_from_one_seller_does_not_reduce_amount_safeguarded_for_another(
    harness, currency, by_operators
):
    shop = a_shop(harness, currency)
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    shop.settle(line("payment", order))
    harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["b"]))
    shop.release(order)
    if by_operators:
        of_order = {"shop": shop.id, "seller": "a", "order": order["order_id"]}
        shop.command(AddClawback(**of_order, amount=f"54.00 {currency}", name="c-1", why="fraud"))
    shop.assign(order, "dp_1", {"a": 6_000})
    shop.settle(line("chargeback", order, -6_000, fee=1_500))
    with harness.engine.connect() as connection:
        required = read_requirement(connection, currency, today())
    assert (required.by["held"], required.minor, shop.balances()["bank_cash"]) == (4_000, 4_000, -2_500)
    assert to_pay_in(shop) == 1_500


def test_reported_amount_to_pay_in_exactly_ends_the_shortfall(harness):
    shop = a_shop(harness, "GBP")
    other = a_shop(harness, "GBP")
    other.deposit(100_000)
    shop.deposit(5_000)
    sale = shop.order(20_000)
    _unpaid = shop.order(70_000)
    shop.settle(line("payment", sale))
    shop.release(sale)
    withdraw(shop, 18_000)
    assert to_pay_in(shop) == 0
    shop.settle(line("chargeback", sale, -20_000))
    assert to_pay_in(shop) == -shop.surplus() == 13_000
    charge = shop.entry(-50, "account fee")
    assert to_pay_in(shop) == -shop.surplus() == 13_050
    shop.command(BookCharge(bank="sim", line=charge, why="account fee"))
    pay_in(shop, 13_049)
    assert to_pay_in(shop) == -shop.surplus() == 1
    shop.deposit(1)
    assert to_pay_in(shop) == shop.surplus() == 0


def test_releasing_unfunded_order_causes_a_shortfall_partly_covered_by_opening_balance(harness):
    shop = a_shop(harness, "CHF", opening=2_000, funding="announced")
    order = order_data(splits={"s-1": 10_000}, currency="CHF")
    harness.send_orders(order_paid(shop.id, order))
    assert to_pay_in(shop) == 0
    shop.release(order)
    assert to_pay_in(shop) == 7_000
    harness.send_bank_events(bank_credited(credit_data(order, account="CHF")))
    assert to_pay_in(shop) == 0


def test_partial_chargeback_deducted_from_a_hold_is_no_shortfall(harness):
    shop = a_shop(harness, "SEK")
    sale = shop.order(20_000)
    held = shop.order(10_000)
    shop.settle(line("payment", sale), line("payment", held))
    shop.release(sale)
    withdraw(shop, 18_000)
    shop.settle(line("chargeback", sale, -20_000), line("chargeback", held, -3_000))
    assert to_pay_in(shop) == -shop.surplus() == 18_000
    shop.settle(line("chargeback_reversal", held, 1_000))
    assert to_pay_in(shop) == -shop.surplus() == 18_000
    shop.release(held)
    shop.settle(line("chargeback_reversal", held, 2_000))
    assert to_pay_in(shop) == -shop.surplus() == 8_000
