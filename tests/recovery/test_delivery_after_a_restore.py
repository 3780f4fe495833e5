"""A restore loses deliveries and a late transfer, and the replay outlasts the orders' deadline."""

from datetime import UTC, datetime

import pytest

from tests.recovery.restorable_site import Site
from tests.recovery.restored_system import a_held_order, fund
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import sql


@pytest.mark.release
@pytest.mark.timeout(900)
def test_replay_pays_only_the_sellers_who_delivered(system, postgres):
    site = Site(system, postgres, "--period-starts", "delivery", "--delivery-days", "20")
    shop = site.shop
    postgres.back_up()
    never_sent, delivered, paid_late = (a_held_order(shop, {seller: 10_000}) for seller in "abc")
    fund(system, shop, never_sent)
    fund(system, shop, delivered)
    shop.send_event("order.delivered", {"order_id": paid_late["order_id"]})
    shop.wait_for_event("hold.scheduled", order_id=paid_late["order_id"])
    site.mark_restore_point()
    shop.send_event("order.delivered", {"order_id": delivered["order_id"]})
    shop.wait_for_event("hold.scheduled", order_id=delivered["order_id"])
    fund(system, shop, paid_late)
    [(due_at,)] = sql(system, "SELECT release_at FROM holds WHERE seller_id = 'a'")
    site.fail()
    eventually(lambda: datetime.now(UTC) > due_at, "every first date has passed", timeout_s=120)

    site.restore()
    site.await_replay()
    assert shop.wait_for_event("delivery.overdue", order_id=never_sent["order_id"]).data["amount"] == 10_000
    for order in (delivered, paid_late):
        shop.wait_for_event("hold.released", order_id=order["order_id"])
    assert sql(system, "SELECT seller_id FROM holds WHERE state = 'held'") == [("a",)]
    periods = """
        SELECT released_at - greatest(delivered_at, funded_at) >= make_interval(secs => 7 * day_seconds)
        FROM holds JOIN payments USING (payment_id) WHERE released_at IS NOT NULL
    """
    assert sql(system, periods) == [(True,), (True,)]
    eventually(
        lambda: sql(system, "SELECT state FROM forgotten") == [("ended",)],
        "the loss has ended",
        timeout_s=300,
    )
    assert system.broken_promises() == []
