"""New password requests overtake no lost one, whenever they are sent: real workers and a real restore."""

from collections import Counter

import pytest

from tests.recovery.restored_system import (
    an_order,
    database_time,
    enrol,
    ids_at_bank,
    report,
    settled,
    wait_until_booked,
)
from tests.workflow_support.events import PASSWORD
from tests.workflow_support.outsider import order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import WORKERS, sql

OLD = PASSWORD
NEW = "an entirely new one"
THIRD = "the thief's own choice"
MOMENTS = ("outage", "undetected", "replay")
WRONG = "wrong_password"
ADDED = "destination_added"


def changes(shop, seller, old, new):
    event_id, data = shop.seals({"seller_id": seller}, old_password=old, new_password=new)
    return shop.send_event("seller.password_changed", data, event_id=event_id)


def send_newer_requests(shop, moment):
    """Return each request's id, with the answer that it would get without a restore."""
    return {
        shop.enrols(f"robbed-{moment}", destination_id="d-2", password=OLD): WRONG,
        changes(shop, f"robbed-{moment}", OLD, THIRD): WRONG,
        **{shop.enrols(f"eager-{moment}", destination_id=f"n-{n}", password=NEW): ADDED for n in range(5)},
        shop.enrols(f"new-{moment}", destination_id="d-2", password=THIRD): WRONG,
        changes(shop, f"paid-{moment}", OLD, NEW): "password_changed",
    }


@pytest.mark.release
@pytest.mark.timeout(1200)
def test_password_requests_get_the_same_answers_despite_a_restore(system, postgres):
    shop = system.a_shop()
    processes = system.processes
    enrol(shop, *(f"{who}-{moment}" for who in ("robbed", "eager", "paid") for moment in MOMENTS))
    an_order(system, shop, {f"paid-{moment}": 9_000 for moment in MOMENTS})
    postgres.back_up()
    restore_point = database_time(postgres)

    # The replay stands still at this order for as long as the payment worker is down.
    order = order_data()
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    withdrawals = [shop.withdraws(f"paid-{moment}", 5_000) for moment in MOMENTS]
    settled(shop, *withdrawals)
    lost = {
        changes(shop, f"{who}-{moment}", OLD, NEW): "password_changed"
        for who in ("robbed", "eager")
        for moment in MOMENTS
    }
    lost |= {shop.enrols(f"new-{moment}", password=NEW): "enrolled" for moment in MOMENTS}
    assert shop.wait_for_outcomes(lost, timeout_s=300) == lost

    postgres.archive_all()
    for name in WORKERS:
        processes[name].kill()
    shop.count_received("seller.accepted")
    shop.received.clear()
    newer = send_newer_requests(shop, "outage")
    postgres.restore(restore_point)
    early = [name for name in WORKERS if name not in {"relay", "payment"}]
    for name in early:
        processes[name].start()
    for name in early:
        processes[name].wait_until_ready()
    newer |= send_newer_requests(shop, "undetected")
    wait_until_booked(system, newer)
    processes["relay"].start()
    eventually(lambda: sql(system, "SELECT state FROM replays") == [("in_order",)], "the replay has begun")
    newer |= send_newer_requests(shop, "replay")
    wait_until_booked(system, newer)
    assert sql(system, "SELECT state FROM replays") == [("in_order",)]
    processes["payment"].start()

    assert shop.wait_for_outcomes(lost | newer, timeout_s=300) == lost | newer
    for withdrawal in withdrawals:
        shop.wait_for_event("payout.settled", withdrawal_id=withdrawal, timeout_s=300)
    assert Counter(Counter(ids_at_bank(system)).values()) == {1: len(withdrawals)}
    afterwards = {
        shop.enrols(f"{who}-{moment}", destination_id="d-9", password=NEW): ADDED
        for who in ("robbed", "eager", "new", "paid")
        for moment in MOMENTS
    }
    assert shop.wait_for_outcomes(afterwards, timeout_s=300) == afterwards
    assert report(system) == (True, {})
    assert system.broken_promises() == []
