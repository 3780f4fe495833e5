"""Shops whose buyers pay by card."""

import pytest

from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.workflow_support.cards import CardShop


@pytest.fixture(scope="module")
def currencies():
    """Safeguarding is by currency, so each shop in a database has its own."""
    return iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES - {"CNY"}))


@pytest.fixture
def new_shop(harness, currencies):
    return lambda **terms: CardShop(harness, **{"currency": next(currencies)} | terms)


@pytest.fixture
def shop(new_shop):
    """Return a shop that has paid in 10.00."""
    shop = new_shop()
    shop.deposit(1_000)
    return shop
