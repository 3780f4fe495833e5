"""A line in manual review stops only itself, and operators can always decide it."""

import pytest

from accounting.journal.platform_balance import find_platform_balance
from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.workflow_support.cards import CardShop, line
from workers.payment.settlements.commands import ResolveLine
from workers.query.settlements import find_open_lines

# Safeguarding is by currency, so each shop has its own.
_CURRENCIES = iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES - {"CNY"}, reverse=True))


@pytest.fixture
def new_shop(harness):
    return lambda **terms: CardShop(harness, currency=next(_CURRENCIES), **terms)


@pytest.fixture
def shop(new_shop):
    """Return a shop that has paid in 10.00."""
    shop = new_shop()
    shop.deposit(1_000)
    return shop


def payable(shop):
    with shop.harness.engine.connect() as connection:
        return find_platform_balance(connection, shop.id, shop.currency).payable_minor("fees")


def open_lines(shop):
    with shop.harness.engine.connect() as connection:
        return find_open_lines(connection, shop.id, limit=100)


def settle(shop, *lines):
    """Report and pay a settlement; return a function that runs `provider resolve` on it."""
    settlement_id = shop.report(*lines)
    shop.entry(sum(one["net"] for one in lines), settlement_id)

    def resolve(one=None, **options):
        named = {"line": one["line_id"]} if one else {}
        return shop.command(
            ResolveLine(name=shop.provider, settlement=settlement_id, why="x", **named, **options)
        )

    return resolve


def earlier_refund(amount, fee=0):
    return line("refund", gross=-amount, fee=fee, reference="sold-before")


def test_the_platform_balance_covers_a_deduction_in_review(shop):
    orders, stray = [shop.order(200) for _ in range(5)], earlier_refund(700, fee=50)
    resolve = settle(shop, stray, *(line("payment", order, fee=10) for order in orders))
    assert (shop.credited(*orders), payable(shop), shop.surplus()) == ([200] * 5, 200, 0)
    assert [one["why"] for one in open_lines(shop)] == ["review"]
    resolve(stray, to_shop=True)
    assert (shop.balances(), shop.surplus()) == ({"bank_cash": -1_200, "held": 1_000, "fees": 200}, 0)


def test_the_cover_ends_when_the_deduction_finds_its_order(shop):
    first, second, stray = shop.order(), shop.order(), earlier_refund(700)
    shop.settle(line("payment", first))
    settle(shop, stray, line("payment", second))(stray, order=first["order_id"])
    assert (shop.credited(first, second), payable(shop), shop.surplus()) == ([9_300, 10_000], 1_000, 0)


@pytest.mark.parametrize("deducted", [950, 951, 1_250, 1_251, 2_300])
def test_orders_are_funded_as_far_as_the_shops_own_money_goes(shop, deducted):
    CardShop(shop.harness, currency=shop.currency).deposit(50_000)
    orders = [shop.order(300) for _ in range(5)]
    settle(shop, earlier_refund(deducted), *(line("payment", order, fee=10) for order in orders))
    cash = -shop.balances()["bank_cash"]
    assert sum(shop.credited(*orders)) == min(1_500, cash // 300 * 300)
    assert shop.surplus() == 0


def test_a_late_order_is_funded_while_a_deduction_is_covered(shop):
    late = shop.order_data()
    settle(shop, earlier_refund(700), line("payment", late))
    assert (shop.balances()["suspense"], shop.surplus()) == (10_000, 0)
    shop.order(**{name: late[name] for name in ("order_id", "provider_reference")})
    assert (shop.credited(late), payable(shop), shop.surplus()) == ([10_000], 300, 0)
