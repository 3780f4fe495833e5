"""A restore loses a postponement, or a release that a newer postponement then overtakes."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.recovery.restorable_site import BY_TWO, WHY, Site
from tests.recovery.restored_system import a_held_order, fund, settled
from tests.workflow_support.outsider import dispute_of, order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import sql

# Only with a release at the deadline can a lost postponement pay a seller early.
TERMS = ("--period-starts", "delivery", "--release-undelivered", "--postpone-days", "730")


@pytest.mark.release
@pytest.mark.timeout(900)
def test_lost_postponement_is_replayed_and_the_buyer_can_still_dispute(system, postgres):
    site = Site(system, postgres, *TERMS, "--delivery-days", "60")
    shop = site.shop
    pre_order = order_data(splits={"s-1": 50_000})
    ordinary = order_data(splits={"s-2": 100})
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
    eventually(lambda: datetime.now(UTC) > due_at, "both orders' first deadline has passed", timeout_s=120)

    site.restore()
    site.await_replay()
    again = shop.wait_for_event("postponement.accepted")
    assert (again.id, again.data["holds"]) == (first.id, first.data["holds"])
    assert shop.wait_for_event("hold.released").data["order_id"] == ordinary["order_id"]
    shop.send_event("dispute.opened", dispute_of(pre_order))
    assert shop.wait_for_event("hold.frozen").data["amount"] == 50_000
    eventually(
        lambda: sql(system, "SELECT state FROM forgotten") == [("ended",)],
        "the loss has ended",
        timeout_s=300,
    )
    assert system.broken_promises() == []


@pytest.mark.release
@pytest.mark.timeout(900)
def test_operators_can_end_a_postponement_that_overtook_a_lost_payout(system, postgres):
    site = Site(system, postgres, *TERMS, "--delivery-days", "1")
    shop = site.shop
    site.enrol("s-1")
    postgres.back_up()
    order = a_held_order(shop, {"s-1": 10_000})
    site.mark_restore_point()
    fund(system, shop, order)
    shop.wait_for_event("hold.released")
    site.withdraw("w-1", "s-1", 10_000)
    settled(shop, "w-1")
    site.fail()

    deliver_by = datetime.now(UTC) + timedelta(seconds=650)
    shop.send_event("order.postponed", {"order_id": order["order_id"], "deliver_by": deliver_by.isoformat()})
    site.restore(without=["relay"])
    shop.wait_for_event("postponement.accepted")
    system.processes["relay"].start()
    site.await_replay()
    payout = system.processes["payout"]
    eventually(lambda: "payouts_wait_for_decisions" in payout.log, "payouts stay stopped", timeout_s=300)

    site.run(("order", "end-postponement", shop.id, "--order", order["order_id"], *BY_TWO))
    shop.wait_for_event("hold.released")
    payment = ("--withdrawal", "w-1", "--seller", "s-1", "--destination", "d-1")
    site.run(
        ("recover", "import", "payout", "--shop", shop.id, *payment, *BY_TWO), ("recover", "resume", *WHY)
    )
    settled(shop, "w-1")
    assert site.paid() == [10_000]
    assert site.money("s-1") == [0]
    assert system.broken_promises() == []
