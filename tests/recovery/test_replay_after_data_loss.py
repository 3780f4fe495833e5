"""PostgreSQL loses its last minutes; the inbound messages that RabbitMQ retained are replayed."""

from collections.abc import Collection
from typing import Any

import pytest

from tests.recovery.archived_postgres import ArchivedPostgres
from tests.recovery.restored_system import (
    ADA,
    BEN,
    a_held_order,
    a_refund,
    an_order,
    back_to,
    database_time,
    emitted_for_holds,
    enrol,
    fund,
    ids_at_bank,
    is_recovered,
    replay,
    report,
    settled,
)
from tests.workflow_support.outsider import Shop, fresh, order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import System

LATE = "s-late"


def many_orders(system: System, shop: Shop, count: int) -> None:
    load = [order_data(splits={ADA: 700, BEN: 300}) for _ in range(count)]
    for order in load:
        shop.send_event("order.paid", order)
    system.buyers_pay(*load)


def a_dispute(shop: Shop, order: dict[str, Any]) -> str:
    dispute = {"dispute_id": fresh("d"), "order_id": order["order_id"], "reason": "never came"}
    shop.send_event("dispute.opened", dispute)
    shop.wait_for_event("dispute.accepted", dispute_id=dispute["dispute_id"])
    return str(dispute["dispute_id"])


def assert_same_events(
    shop: Shop, held_before: dict[str, set[tuple[str, tuple[str, ...]]]], answers: Collection[str]
) -> None:
    """Compare the events that the shop receives after the restore with those from before."""
    for order_id, held in emitted_for_holds(shop).items():
        assert held == held_before[order_id], "the same event names the same holds"
    new = {event.type for event in shop.received if event.id not in answers}
    assert new <= {"hold.released", "payout.submitted", "payout.settled"}, "what had not come about by then"


@pytest.mark.timeout(900)
def test_replay_restores_holds_under_their_ids_and_pays_nothing_twice(
    system: System, postgres: ArchivedPostgres
) -> None:
    shop = system.a_shop()
    enrol(shop, ADA, BEN)
    an_order(system, shop, {ADA: 50_000, BEN: 50_000})
    postgres.back_up()
    moment = database_time(postgres)

    many_orders(system, shop, 200)
    enrol(shop, LATE)
    wrong = shop.withdraws(ADA, 100, password="not hers")
    from_old_money = shop.withdraws(ADA, 2_500)
    settled(shop, from_old_money)
    an_order(system, shop, {LATE: 6_000})
    from_new_money = shop.withdraws(LATE, 5_000)
    settled(shop, from_new_money)
    refunded = a_held_order(shop, {ADA: 5_000})
    refund = a_refund(system, shop, refunded, ADA)
    disputed = a_held_order(shop, {BEN: 9_000})
    dispute = a_dispute(shop, disputed)
    fund(system, shop, disputed)
    system.bank_behaves("late", delay_seconds=15)
    in_flight = shop.withdraws(BEN, 1_000)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=in_flight)
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=wrong)
    shop.wait_for_events(lambda event: event.type == "order.held", 204)
    held_before = emitted_for_holds(shop)
    answers = {event.id: event.type for event in shop.received}

    back_to(system, postgres, moment)
    system.bank_behaves("settle")
    shop.received.clear()
    emitted = replay(system, moment)
    assert (emitted["state"], emitted["not_taken"], emitted["withheld"]) == ("finished", 0, 0)

    eventually(lambda: is_recovered(system), "a relay has found the loss, and nothing of it is missing")
    assert report(system) == (True, {}), "every transfer of the bank is known again"
    system.holdfast("recover", "resume", "--why", "everything is known again")
    settled(shop, from_old_money, from_new_money, in_flight)
    shop.wait_for_event("refund.settled", refund_id=refund)
    shop.wait_for_event("dispute.accepted", dispute_id=dispute)
    shop.wait_for_events(lambda event: event.type == "order.held", 203)
    assert_same_events(shop, held_before, answers)
    paid = ids_at_bank(system)
    assert len(paid) == len(set(paid)) == 4, "each payout and the refund once"
    assert system.broken_promises() == []

    again = replay(system, moment)
    assert (again["published"], again["not_taken"]) == (0, 0), "everything is known"
    assert ids_at_bank(system) == paid
