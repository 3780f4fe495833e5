"""The recipe of docs/shops/late-parcel.md, on a clock that the test steps."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.integration.docs.recipe_support import Shop, table
from tests.integration.workers.escrow.lifecycle_support import clock, engine
from tests.workflow_support.banks import SETTLED, ScriptedBank

__all__ = ["clock", "engine"]

PAGE = "shops/late-parcel.md"
POSTPONE = "Postpone, then report the delivery"
ORDERED_AT = datetime(2027, 3, 1, tzinfo=UTC)
DELIVERED_AT = datetime(2027, 4, 5, tzinfo=UTC)
# When the postponement of each row of the page's table is sent.
POSTPONED_AT = {
    "never": None,
    "on 30 March": datetime(2027, 3, 30, tzinfo=UTC),
    "on 5 April, before you report the delivery": DELIVERED_AT - timedelta(seconds=1),
    "on 5 April, after you report the delivery": DELIVERED_AT + timedelta(seconds=1),
}


@pytest.fixture
def shop(make_harness, clock, holdfast, topology):
    clock.set(ORDERED_AT)
    shop = Shop(make_harness(ScriptedBank(submit=[SETTLED])), "transfer", page=PAGE, protection_days=7)
    assert shop.run(holdfast, "Allow postponements").exit_code == 0
    shop.buy({"order_id": "o-1", "amount": 10_000})
    return shop


def go_to(shop, clock, moment):
    clock.set(moment)
    shop.harness.fire_timers("release_hold")


def postpone(shop, **changes):
    [postponement] = shop.blocks(POSTPONE, "json")
    return shop.send("order.postponed", postponement | changes) or "postponement.accepted"


def deliver(shop, clock):
    go_to(shop, clock, DELIVERED_AT)
    assert shop.send("order.delivered", {"order_id": "o-1"}) is None


def days_to_object(shop, clock):
    """Return how many days after the delivery the seller gets the money."""
    for days in range(1, 9):
        go_to(shop, clock, DELIVERED_AT + timedelta(days=days))
        if shop.has("s-1"):
            assert shop.outcome() == (10_000, 9_000, 1_000)
            return days
    return None


@pytest.mark.parametrize("row", table(POSTPONE, PAGE), ids=lambda row: row[0])
def test_only_a_postponement_before_delivery_gives_the_buyer_the_full_protection_period(shop, clock, row):
    when, answer, released_on, days = (cell.strip("`") for cell in row)
    postponed_at = POSTPONED_AT[when]
    if postponed_at and postponed_at < DELIVERED_AT:
        go_to(shop, clock, postponed_at)
        assert postpone(shop) == answer
    deliver(shop, clock)
    if postponed_at and postponed_at > DELIVERED_AT:
        go_to(shop, clock, postponed_at)
        assert postpone(shop) == answer
    assert days_to_object(shop, clock) == int(days)
    assert released_on == f"{DELIVERED_AT.day + int(days)} April"


def test_postponement_to_before_the_deadline_changes_nothing(shop, clock):
    assert postpone(shop, deliver_by="2027-03-30T00:00:00Z") == "postponement.accepted"
    deliver(shop, clock)
    assert days_to_object(shop, clock) == 2


def test_with_postponements_disabled_a_dispute_keeps_the_money_held(shop, clock, holdfast):
    assert holdfast("shop", "update", shop.id, "--postpone-days", "0").exit_code == 0
    assert postpone(shop) == "over_limit"
    deliver(shop, clock)
    [opening] = shop.blocks("If it is too late to postpone", "json")
    assert shop.send("dispute.opened", opening) is None
    assert days_to_object(shop, clock) is None
    assert shop.send("dispute.resolved", {"dispute_id": opening["dispute_id"], "refunds": []}) is None
    shop.harness.fire_timers("release_hold")
    assert shop.outcome() == (10_000, 9_000, 1_000)
