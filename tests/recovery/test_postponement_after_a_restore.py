"""A restore loses a postponement, and the pre-order's first deadline passes during the outage."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.recovery.restorable_site import Site
from tests.recovery.restored_system import fund
from tests.workflow_support.outsider import dispute_of, order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import sql


@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_buyer_can_still_dispute_at_delivery(system, postgres):
    terms = ("--period-starts", "delivery", "--delivery-days", "60", "--postpone-days", "730")
    site = Site(system, postgres, *terms)
    shop, pre_order, ordinary = site.shop, order_data(splits={"s-1": 50_000}), order_data(splits={"s-2": 100})
    postgres.back_up()
    for order in (pre_order, ordinary):
        shop.send_event("order.paid", order)
        fund(system, shop, order)
    held = shop.wait_for_event("order.held", order_id=ordinary["order_id"]).data
    site.mark_restore_point()
    deliver_by = datetime.now(UTC) + timedelta(seconds=700)
    shop.send_event(
        "order.postponed", {"order_id": pre_order["order_id"], "deliver_by": deliver_by.isoformat()}
    )
    first = shop.wait_for_event("postponement.accepted")
    site.fail()
    due_at = datetime.fromisoformat(held["release_at"])
    eventually(lambda: datetime.now(UTC) > due_at, "both orders' first deadline has passed", patience=120)

    site.restore()
    site.await_replay()
    again = shop.wait_for_event("postponement.accepted")
    assert (again.id, again.data["holds"]) == (first.id, first.data["holds"])
    assert shop.wait_for_event("hold.released").data["order_id"] == ordinary["order_id"]
    shop.send_event("dispute.opened", dispute_of(pre_order))
    assert shop.wait_for_event("hold.frozen").data["amount"] == 50_000
    eventually(
        lambda: sql(system, "SELECT state FROM forgotten") == [("ended",)], "the loss has ended", patience=300
    )
    assert system.broken_promises() == []
