"""How long an order is held."""

from datetime import UTC, datetime

import pytest

from ledger.protection_period import choose_days, ends_at


@pytest.mark.parametrize(("asked", "days"), [(None, 5), (3, 3), (7, 7)])
def test_protection_period_set_on_an_order_overrides_the_shops_default(asked, days):
    assert choose_days(shop_days=5, asked_days=asked) == days


def test_three_days_from_friday_evening_end_on_monday_evening():
    friday = datetime(2026, 11, 20, 18, tzinfo=UTC)
    monday = datetime(2026, 11, 23, 18, tzinfo=UTC)
    assert ends_at(friday, 3, day_seconds=86_400) == monday
