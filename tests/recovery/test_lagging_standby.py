"""
A lagging standby is promoted: shops and the bank still have the data that the database lost.

Two PostgreSQL servers and all workers run as real processes. The events that a shop received show what was
lost.
"""

import json
import re
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.workflow_support.outsider import Message, Shop, order_data
from tests.workflow_support.postgres_pair import Member, PostgresPair, eventually
from tests.workflow_support.system import SCAN_GRACE_SECONDS, SCAN_SECONDS, System

pytestmark = pytest.mark.release

_LOST = 20


@pytest.fixture
def system(pair: PostgresPair, make_vhost: Callable[[], str], tmp_path: Path) -> Iterator[System]:
    running = System(broker_url=make_vhost(), database_url=pair.url("holdfast"), folder=tmp_path)
    # Lost data is not replayed until an operator asks for it.
    running.processes["relay"].use(HOLDFAST_REPLAY_BY_ITSELF="False")
    try:
        running.start()
        yield running
    finally:
        running.close()


class Orders:
    """Paid orders, with each message as it was published, so that it can be resent."""

    def __init__(self, system: System, shop: Shop) -> None:
        self._system = system
        self._shop = shop
        self.published: list[Message] = []

    def place(self, seller: str, amount: int, count: int = 1) -> list[str]:
        """Send and fund `count` orders; return their ids."""
        orders = [order_data(splits={seller: amount}) for _ in range(count)]
        messages = [self._shop.message(self._shop.event("order.paid", order)) for order in orders]
        self.published += messages
        self._shop.publish(*messages)
        self._system.buyers_pay(*orders)
        ids = {order["order_id"] for order in orders}
        self._shop.wait_for_events(
            lambda event: event.type == "order.funded" and event.data["order_id"] in ids, count
        )
        return sorted(ids)


def run(system: System, *arguments: str) -> tuple[int, str]:
    return system._terminal.run(arguments)


def data_loss_findings(system: System) -> list[dict[str, Any]]:
    """Return the failing data loss check of `holdfast doctor`, if any."""
    _, output = run(system, "doctor", "--json")
    return [check for check in json.loads(output)["checks"] if check["name"] == "memory" and not check["ok"]]


def last_transaction(member: Member) -> datetime:
    """Return the moment that the promoted server's log names."""
    times = re.findall(r"last completed transaction was at log time (\S+ \S+)\+00", member.log.read_text())
    return datetime.fromisoformat(times[-1]).replace(tzinfo=UTC)


@pytest.mark.timeout(900)
def test_data_loss_on_a_promoted_standby_stops_payouts_until_two_operators_resume(
    system: System, pair: PostgresPair
) -> None:
    shop = system.a_shop()
    orders = Orders(system, shop)
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted", seller_id="s-1")
    [first] = orders.place("s-1", 10_000)
    shop.wait_for_event("hold.released", order_id=first)
    system.bank_behaves("late", delay_seconds=20)
    in_flight = shop.withdraws("s-1", 1_000)
    shop.wait_for_event("payout.submitted", withdrawal_id=in_flight)
    pair.wait_until_caught_up()
    orders.published.clear()
    assert data_loss_findings(system) == []

    pair.cut_off_standby()
    lost = orders.place("s-1", 100, _LOST)
    time.sleep(2.5)
    pair.fail_over()
    eventually(lambda: data_loss_findings(system) != [], "doctor reports the data loss")
    [emitted] = data_loss_findings(system)
    assert "payouts are stopped" in emitted["detail"]
    assert "recover replay" in emitted["remedy"]
    [broken] = system.broken_promises()
    assert broken["name"] == "nothing_is_forgotten"

    _, output = run(system, "recover", "report", "--json")
    [loss] = json.loads(output)["forgotten"]
    since, until = (datetime.fromisoformat(loss[name]) for name in ("since", "until"))
    assert abs(since - last_transaction(pair.primary)) < timedelta(milliseconds=1), "as the runbook says"
    assert since < until
    assert loss["messages"] > 0
    assert loss["wal_bytes"] > 0

    # What is in flight is still asked for; what is new is judged and waits.
    system.bank_behaves("settle")
    waiting = shop.withdraws("s-1", 2_000)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=waiting)
    eventually(
        lambda: shop.count_received("payout.settled", withdrawal_id=in_flight) > 0, "the bank is asked"
    )
    run(system, "payouts", "resume", "--why", "impatient")
    exit_code, refused = run(system, "recover", "resume", "--why", "impatient", "--operator", "ada")
    assert exit_code == 2
    assert "not replayed yet" in refused
    time.sleep(SCAN_GRACE_SECONDS + SCAN_SECONDS + 1)
    assert shop.count_received("payout.submitted", withdrawal_id=waiting) == 0

    shop.received.clear()
    shop.publish(*orders.published)
    shop.wait_for_events(
        lambda event: event.type == "order.held" and event.data["order_id"] in lost, len(lost)
    )
    two = ("--operator", "ada", "--second-operator", "bob")
    system.holdfast("recover", "resume", "--why", "the shop said all again", *two)
    shop.wait_for_event("payout.settled", withdrawal_id=waiting)
    assert data_loss_findings(system) == []
    assert system.broken_promises() == []
