"""A restore loses the notices of two card disputes, and a newer notice overtakes their replay."""

from datetime import UTC, datetime

import pytest

from tests.recovery.restorable_site import Site
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import sql
from tests.workflow_support.system_cards import Provider


@pytest.mark.release
@pytest.mark.timeout(900)
def test_replayed_dispute_notice_freezes_its_hold_again_but_overrides_no_newer_notice(system, postgres):
    terms = ("--period-starts", "delivery", "--delivery-days", "90", "--release-undelivered")
    site = Site(system, postgres, *terms)
    shop = site.shop
    provider = Provider(system, site.shop)
    disputed = provider.order_data(splits={"a": 6_000, "b": 4_000})
    lost = provider.order_data(splits={"c": 6_000, "d": 4_000})
    postgres.back_up()
    for order in (disputed, lost):
        shop.send_event("order.paid", order)
    held = shop.wait_for_event("order.held", order_id=lost["order_id"]).data
    provider.settle(("payment", disputed), ("payment", lost), ("chargeback", lost, -3_000))
    site.mark_restore_point()
    provider.notify(disputed, "dp_1", "dispute open", 6_000, shares={"a": 6_000})
    older = provider.notify(lost, "dp_2", "dispute lost", 3_000, shares={"c": 3_000})
    frozen = shop.wait_for_event("hold.frozen", seller_id="a")
    shop.wait_for_event("hold.reduced", seller_id="c")
    site.fail()
    due_at = datetime.fromisoformat(held["release_at"])
    eventually(lambda: datetime.now(UTC) > due_at, "both orders' deadline has passed", timeout_s=180)

    newer = provider.notify(lost, "dp_2", "dispute lost", 3_000, shares={"d": 3_000})
    site.restore(without=["relay"])
    shop.wait_for_event("notice.accepted", event_id=newer)
    assert sql(system, "SELECT event_id FROM card_notices") == [(newer,)]
    system.processes["relay"].start()
    site.await_replay()
    shop.wait_for_event("notice.accepted", event_id=older)
    assert shop.wait_for_event("hold.frozen", seller_id="a").id == frozen.id
    for seller in "bcd":
        shop.wait_for_event("hold.released", seller_id=seller)
    assert system.balances(shop, "a")["held"] == 6_000
    assert site.money(*"abcd") == [6_000, 4_000, 6_000, 1_000]

    provider.notify(disputed, "dp_1", "dispute won", 6_000, minute=1)
    shop.wait_for_event("hold.released", seller_id="a", amount=6_000)
    eventually(
        lambda: sql(system, "SELECT state FROM forgotten") == [("ended",)],
        "the loss has ended",
        timeout_s=300,
    )
    assert system.broken_promises() == []
