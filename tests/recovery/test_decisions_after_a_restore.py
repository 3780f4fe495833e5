"""A restore loses support's refunds and its resolution, and replays the shop's resolution that had lost."""

import shlex

import pytest

from tests.recovery.restorable_site import BY_TWO, RESUME, Site
from tests.recovery.restored_system import a_held_order, fund, report, settled
from tests.workflow_support.outsider import dispute_of
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import sql
from tests.workflow_support.system_cards import Provider


def refunded_ids(shop):
    return {event.id for event in shop.received if event.type == "hold.refunded"}


def refund(site, refund_id, order, part):
    site.run(
        ("refund", "request", site.shop.id, refund_id, "--order", order["order_id"], "--part", part, *BY_TWO)
    )


def recover(site):
    """Follow the manual: repeat what the report prints, and replay the withdrawal that was withheld."""
    _, findings = report(site.system)
    assert len(findings["decision_lost"]) == 3
    for finding in findings["decision_lost"]:
        site.run((*shlex.split(finding["detail"].splitlines()[-1])[1:], *BY_TWO[2:]))
    for seller in "abc":
        site.shop.wait_for_event("hold.released", seller_id=seller)
    site.run(("recover", "replay", "--since", site.restore_point.isoformat(), "--why", "repeated"))
    eventually(lambda: report(site.system)[0], "nothing is left to decide", timeout_s=120)
    site.run(RESUME)


@pytest.mark.release
@pytest.mark.timeout(900)
def test_everyone_is_paid_once_after_lost_decisions_are_repeated(system, postgres):
    site = Site(system, postgres)
    shop = site.shop
    provider = Provider(system, shop)
    site.enrol("a")
    postgres.back_up()
    refunded = a_held_order(shop, {"a": 100_00})
    disputed = a_held_order(shop, {"b": 100_00})
    by_card = provider.order_data(splits={"c": 100_00})
    shop.send_event("order.paid", by_card)
    dispute = dispute_of(disputed)
    shop.send_event("dispute.opened", dispute)
    shop.wait_for_event("hold.frozen")
    shop.wait_for_event("order.held", order_id=by_card["order_id"])
    site.mark_restore_point()

    refund(site, "operators~1", refunded, "a=2000")
    refund(site, "operators~2", by_card, "c=4000")
    site.run(("dispute", "resolve", shop.id, dispute["dispute_id"], "--part=b=3000", *BY_TWO))
    losing = shop.send_event("dispute.resolved", {"dispute_id": dispute["dispute_id"], "refunds": []})
    shop.wait_for_event("dispute.rejected", event_id=losing)
    for order in (refunded, disputed):
        fund(system, shop, order)
    provider.settle(("payment", by_card))
    provider.notify(by_card, "re_1", "refund refunded", 40_00)
    for seller in "abc":
        shop.wait_for_event("hold.released", seller_id=seller)
    shop.wait_for_events(lambda event: event.type == "refund.settled", 2)
    site.withdraw("w-1", "a", 80_00)
    settled(shop, "w-1")
    first_ids = refunded_ids(shop)
    site.fail()

    site.restore()
    site.await_replay()
    assert shop.wait_for_event("dispute.rejected", event_id=losing).data["reason"] == "already_resolved"
    assert sql(system, "SELECT count(*) FROM holds WHERE state = 'released'") == [(0,)]
    recover(site)
    shop.wait_for_events(lambda event: event.type == "refund.settled", 2)
    settled(shop, "w-1")
    provider.settle(("refund", by_card, -40_00))
    shop.wait_for_event("refund.settled", refund_id="operators~2")

    assert sorted(site.paid()) == [20_00, 30_00, 80_00]
    assert site.money(*"abc") == [0, 70_00, 60_00]
    # The shop refunds the card once for each event id.
    assert refunded_ids(shop) == first_ids
    assert system.broken_promises() == []
