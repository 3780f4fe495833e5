"""A line in manual review stops only itself, and operators can always decide it."""

import pytest

from accounting.journal.platform_balance import find_platform_balance
from infra.postgres.roles import grant_roles
from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.integration.workers.query.test_queries import _ask, _tools
from tests.workflow_support.cards import CardShop, line
from workers.payment.settlements.commands import ResolveLine
from workers.query.orders import find_order_ids
from workers.query.settlements import find_open_lines

# Safeguarding is by currency, so each shop has its own.
_CURRENCIES = iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES - {"CNY"}, reverse=True))


@pytest.fixture(scope="module", autouse=True)
def _roles(engine):
    with engine.begin() as connection:
        grant_roles(connection)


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


@pytest.mark.parametrize(
    ("payment", "others", "why"),
    [
        ({"fee": 1_001}, [], "provider_fee"),
        ({}, [line("fee", gross=-1_001)], "provider_fee"),
        ({}, [earlier_refund(1_001)], "provider_deduction"),
        ({"fee": 200}, [earlier_refund(801)], "provider_deduction"),
        ({"fee": 1_001}, [earlier_refund(1)], "provider_fee"),
        ({}, [line("reserve", gross=-1_001)], "provider_deduction"),
        ({"gross": 9_999}, [], "other_amount"),
        ({"kind": "other"}, [], "people"),
    ],
)
def test_the_shop_and_operators_are_told_why_a_card_order_waits(shop, payment, others, why):
    order, harness = shop.order(), shop.harness
    settle(shop, line(**{"kind": "payment", "order": order} | payment), *others)
    answer = _ask(harness, _tools(harness), shop.id, "order.status_requested", order_id=order["order_id"])
    assert (answer.data["why"], answer.data["holds"][0]["why"]) == (why, why)
    with harness.engine.connect() as connection:
        listed = find_order_ids(connection, shop.id, seller_id=None, state=None, why=why, after="", limit=9)
    assert listed == [order["order_id"]]
    [own] = [one for one in open_lines(shop) if one["reference"] == order["provider_reference"]]
    assert own["why"] == (why if why.startswith("provider") else "suspense")
