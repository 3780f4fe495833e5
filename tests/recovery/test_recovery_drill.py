"""PostgreSQL is restored to an earlier time and the broker is empty; bank and shop resend the rest."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import httpx
import pytest

from tests.recovery.archived_postgres import ArchivedPostgres
from tests.recovery.losable_broker import LosableBroker
from tests.recovery.restored_system import (
    ADA,
    BEN,
    a_held_order,
    a_refund,
    an_order,
    database_time,
    enrol,
    fund,
    ids_at_bank,
    report,
    settled,
)
from tests.workflow_support.outsider import Message, Shop
from tests.workflow_support.system import WORKERS, System

pytestmark = pytest.mark.release


@pytest.fixture
def narrate(print_progress: Callable[[str], None]) -> Callable[[str], None]:
    """Print progress, but only for `make drill`."""
    return print_progress if "HOLDFAST_DRILL" in os.environ else lambda _line: None


@dataclass(frozen=True, slots=True)
class LostActivity:
    """The activity after the restore point: two orders, three payouts and a refund."""

    late_order: dict[str, Any]
    refunded_order: dict[str, Any]
    refund: str
    from_old_money: str
    from_new_money: str
    never_resent: str


def trade_after_restore_point(system: System, shop: Shop) -> LostActivity:
    late_order = an_order(system, shop, {BEN: 6_000})
    from_old_money = shop.withdraws(ADA, 2_500)
    never_resent = shop.withdraws(ADA, 6_000)
    from_new_money = shop.withdraws(BEN, 15_500)
    refunded_order = a_held_order(shop, {ADA: 5_000})
    refund = a_refund(system, shop, refunded_order, ADA)
    settled(shop, from_old_money, from_new_money, never_resent)
    return LostActivity(
        late_order=late_order,
        refunded_order=refunded_order,
        refund=refund,
        from_old_money=from_old_money,
        from_new_money=from_new_money,
        never_resent=never_resent,
    )


def lose_everything_since(
    moment: datetime, system: System, postgres: ArchivedPostgres, broker: LosableBroker
) -> None:
    postgres.archive_all()
    for name in WORKERS:
        system.processes[name].kill()
    assert system.processes["bank"].stop() == 0
    postgres.restore(moment)
    broker.is_lost()


def start_again(system: System, shop: Shop) -> None:
    """Pause payouts, give the broker its queues back, and start every process."""
    system.holdfast("payouts", "pause", "--why", "restored to an earlier moment")
    system.holdfast("topology", "apply")
    system.holdfast("shop", "update", shop.id, "--protection-days", "3")
    shop.reconnect()
    for process in system.processes.values():
        process.start()
    for process in system.processes.values():
        process.wait_until_ready()


def import_payout(system: System, shop: Shop, withdrawal: str) -> None:
    adopt = ("recover", "import", "payout", "--shop", shop.id, "--withdrawal", withdrawal)
    adopt += ("--seller", ADA, "--destination", "d-1", "--why", "the shop has lost it")
    system.holdfast_of_the_owner((*adopt, "--dry-run"), adopt, adopt)
    settled(shop, withdrawal)


def republish_statement(system: System, *orders: dict[str, Any]) -> None:
    """Have the bank republish its statement, until the credits of these orders are in suspense."""
    httpx.post(f"{system.bank_url}/statement/again", timeout=30).raise_for_status()
    wanted = {order["bank_reference"] for order in orders}
    for _ in range(300):
        _, decisions = report(system)
        if {decision["subject"] for decision in decisions.get("credit_without_order", [])} == wanted:
            break
    assert {decision["subject"] for decision in decisions["credit_without_order"]} == wanted


def resend(
    system: System, shop: Shop, again: Sequence[Message], waiting: dict[str, Any], lost: LostActivity
) -> None:
    """Resend orders first, then events about them, and withdrawals once their money is released."""
    orders = [message for message in again if message.routing_key == "order.paid"]
    others = [
        message for message in again if message.routing_key not in {"order.paid", "withdrawal.requested"}
    ]
    shop.publish(*orders)
    shop.wait_for_event("order.funded", order_id=lost.refunded_order["order_id"])
    shop.publish(*others)
    shop.wait_for_event("refund.accepted", refund_id=lost.refund)
    assert shop.count_received("hold.released") == 0, "the data loss has paused releases"
    system.holdfast("releases", "resume", "--why", "the shop has resent its events")
    for order in (waiting, lost.late_order, lost.refunded_order):
        shop.wait_for_event("hold.released", order_id=order["order_id"], timeout_s=60)
    withdrawals = [
        message
        for message in again
        if message.routing_key == "withdrawal.requested" and lost.never_resent.encode() not in message.body
    ]
    shop.publish(*withdrawals)
    for withdrawal in (lost.from_old_money, lost.from_new_money):
        shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)


def resume(system: System) -> None:
    system.holdfast("payouts", "resume", "--why", "all transfers are known again")
    assert [check["name"] for check in system.broken_promises()] == ["nothing_is_forgotten"]
    two = ("--operator", "ada", "--second-operator", "bob")
    system.holdfast("recover", "resume", "--why", "all transfers are known again", *two)


def check_balances(system: System, shop: Shop) -> None:
    assert system.balances(shop, ADA) == {
        "held": 0,
        "available": 10_000 - 1_000 - 2_500 - 6_000 + 1_000,
        "in_payout": 0,
        "paid_out": 9_500,
    }
    assert system.balances(shop, BEN) == {
        "held": 0,
        "available": 10_000 + 9_000 + 6_000 - 15_500,
        "in_payout": 0,
        "paid_out": 15_500,
    }


@pytest.mark.timeout(900)
def test_point_in_time_restore_pays_nothing_twice_and_passes_the_audit(
    system: System,
    postgres: ArchivedPostgres,
    broker: LosableBroker,
    narrate: Callable[[str], None],
) -> None:
    shop = system.a_shop()
    enrol(shop, ADA, BEN)
    postgres.back_up()
    narrate("a base backup is taken; WAL is archived")

    an_order(system, shop, {ADA: 10_000, BEN: 10_000})
    settled(shop, shop.withdraws(ADA, 1_000))
    waiting = a_held_order(shop, {BEN: 9_000})
    fund(system, shop, waiting)
    moment = database_time(postgres)
    published_before = len(shop.published)
    narrate(f"{moment:%H:%M:%S.%f}: this moment will be restored")

    lost = trade_after_restore_point(system, shop)
    paid_before = ids_at_bank(system)
    assert len(paid_before) == 5
    narrate("afterwards two orders, three payouts and a refund go all the way")

    lose_everything_since(moment, system, postgres, broker)
    narrate("disaster: workers killed, broker empty, database restored to that moment")

    start_again(system, shop)
    ok, decisions = report(system)
    unknown = {decision["subject"] for decision in decisions["transfer_unknown_to_us"]}
    assert not ok
    assert unknown == set(paid_before[1:]), "the three payouts and the refund that the bank has made"
    narrate(f"`holdfast recover report` names {len(unknown)} transfers that the bank knows and we do not")

    shop.received.clear()
    import_payout(system, shop, lost.never_resent)
    assert ids_at_bank(system) == paid_before
    narrate(
        "one that its shop has lost as well is taken back into the books: the bank is asked and has paid it"
    )

    republish_statement(system, lost.late_order, lost.refunded_order)
    narrate("the bank says its statement again: two credits wait for orders that were forgotten")

    resend(system, shop, shop.published[published_before:], waiting, lost)
    assert report(system) == (True, {}), "everything that the bank has made is known again"
    assert ids_at_bank(system) == paid_before, "nothing went to the bank while payouts were paused"
    narrate("the shop says again what was forgotten; nothing is left to decide")

    resume(system)
    settled(shop, lost.from_old_money, lost.from_new_money)
    shop.wait_for_event("refund.settled", refund_id=lost.refund)
    assert ids_at_bank(system) == paid_before, "each transfer was made once, before the disaster"
    check_balances(system, shop)
    assert system.broken_promises() == []
    assert report(system) == (True, {})
    narrate("payouts go on: the bank was asked under the ids that it knows, and paid nothing twice")
