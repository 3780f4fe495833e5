"""Shops whose buyers pay by card."""

import pytest

from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.workflow_support.cards import CardShop

# Safeguarding is by currency, so each shop has its own.
_CURRENCIES = iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES - {"CNY"}))


@pytest.fixture
def new_shop(harness):
    return lambda **terms: CardShop(harness, **{"currency": next(_CURRENCIES)} | terms)


@pytest.fixture
def shop(new_shop):
    """Return a shop that has paid in 10.00."""
    shop = new_shop()
    shop.deposit(1_000)
    return shop
