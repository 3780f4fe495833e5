"""The recipes of docs/shops/deliveries.md, on a clock that the test steps."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.integration.docs.recipe_support import Shop
from tests.integration.workers.escrow.lifecycle_support import change_terms, clock, engine
from tests.workflow_support.banks import SETTLED, ScriptedBank

__all__ = ["clock", "engine"]

PAGE = "shops/deliveries.md"
UNTRACKED = "Parcels without tracking"
ORDERED_AT = datetime(2027, 3, 1, tzinfo=UTC)
DELIVERED_AT = datetime(2027, 4, 5, tzinfo=UTC)
ORDER = {"order_id": "o-1", "amount": 10_000}


@pytest.fixture
def new_shop(make_harness, clock):
    clock.set(ORDERED_AT)
    shop = Shop(make_harness(ScriptedBank(submit=[SETTLED])), "transfer", page=PAGE, protection_days=7)
    change_terms(shop.harness, shop.id, postpone_days=60)
    return shop


@pytest.fixture
def shop(new_shop):
    change_terms(new_shop.harness, new_shop.id, period_starts="delivery")
    return new_shop


def go_to(shop, clock, moment):
    clock.set(moment)
    shop.harness.fire_timers("release_hold")


def postpone(shop, **changes):
    [postponement] = shop.blocks("Postpone a delivery", "json")
    return shop.send("order.postponed", postponement | changes) or "postponement.accepted"


def release_day(shop, clock):
    """Return the day after 5 April on which the seller gets the money, if that is within three weeks."""
    for days in range(1, 22):
        day = DELIVERED_AT + timedelta(days=days)
        go_to(shop, clock, day)
        if shop.has("s-1"):
            assert shop.outcome() == (10_000, 9_000, 1_000)
            return f"{day.day} April"
    return None


def test_late_parcel_gives_the_buyer_the_whole_period(shop, clock):
    shop.buy(ORDER)
    go_to(shop, clock, DELIVERED_AT)
    assert shop.send("order.delivered", {"order_id": "o-1"}) is None
    assert release_day(shop, clock) == "12 April"


def test_postponed_parcel_that_never_comes_is_refunded(shop, clock):
    order = shop.buy(ORDER)
    go_to(shop, clock, DELIVERED_AT)
    assert postpone(shop) == "postponement.accepted"
    assert release_day(shop, clock) is None
    shop.refund(order, 10_000)
    assert shop.outcome() == (0, 0, 0)


def test_delivery_can_be_postponed_to_30_may(shop):
    shop.buy(ORDER)
    assert postpone(shop, deliver_by="2027-05-31T00:00:00Z") == "over_limit"
    assert postpone(shop, deliver_by="2027-05-30T00:00:00Z") == "postponement.accepted"


@pytest.mark.parametrize(
    ("reported", "released_on"),
    [
        ("nothing", "7 April"),
        ("a delivery on 5 April", "12 April"),
        ("a postponement to 15 April", "22 April"),
    ],
)
def test_untracked_parcel_is_released_after_its_deadline(
    new_shop, clock, holdfast, topology, *, reported, released_on
):
    shop = new_shop
    assert shop.run(holdfast, UNTRACKED).exit_code == 0
    shop.buy(ORDER)
    go_to(shop, clock, DELIVERED_AT)
    if "delivery" in reported:
        assert shop.send("order.delivered", {"order_id": "o-1"}) is None
    if "postponement" in reported:
        assert postpone(shop) == "postponement.accepted"
    assert release_day(shop, clock) == released_on
