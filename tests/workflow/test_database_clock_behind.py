"""The database's clock steps back an hour: valid orders are quarantined, and a replay recovers them."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.workflow_support.outsider import Shop, order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.stepped_clock import SteppedClock, stepped_clock
from tests.workflow_support.system import System

pytestmark = pytest.mark.release

HOUR = 3_600


@pytest.fixture
def clock(databases: Any, migrated_template: str) -> Iterator[tuple[str, SteppedClock]]:
    """A database's URL and the control of its clock, which every worker reads."""
    name = databases.create(template=migrated_template)
    url = databases.url(name)
    with stepped_clock(url) as database_clock:
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute("GRANT USAGE ON SCHEMA stepped TO PUBLIC")
            connection.execute("GRANT SELECT ON stepped.hands TO PUBLIC")
        database_clock.run()
        yield url, database_clock
    databases.drop(name)


@pytest.fixture
def system(
    make_vhost: Callable[[], str], clock: tuple[str, SteppedClock], tmp_path: Path
) -> Iterator[System]:
    running = System(broker_url=make_vhost(), database_url=clock[0], folder=tmp_path)
    try:
        running.start()
        yield running
    finally:
        running.close()


def an_order_of(shop: Shop) -> str:
    order = order_data()
    shop.send_event("order.paid", order)
    return str(order["order_id"])


def reasons(system: System) -> set[str]:
    return {record["reason"] for record in system.holdfast_json("quarantine", "list")}


def test_orders_quarantined_while_the_clock_was_behind_are_held_after_replay(
    system: System, clock: tuple[str, SteppedClock]
) -> None:
    url, database_clock = clock
    first = system.a_shop()
    old = system.a_shop()
    young = system.a_shop()
    with psycopg.connect(url) as owner:
        owner.execute(
            "UPDATE sender_keys SET not_before = not_before - interval '2 hours' WHERE sender_id = %s",
            [old.id],
        )
    for shop in (first, old):
        shop.wait_for_event("order.held", order_id=an_order_of(shop))

    database_clock.step(-HOUR)
    # Any transaction makes the worker notice. The answer's signature is an hour old, so it is not read.
    an_order_of(first)
    eventually(lambda: "clock_off" in system.processes["payment"].log, "the worker sees the clock")
    orders = [(old, an_order_of(old)), (young, an_order_of(young))]
    # A new key is not valid yet. An old one is, but its signature's timestamp is in the future.
    eventually(
        lambda: reasons(system) == {"bad_signature", "stale_timestamp"}, "both orders are in quarantine"
    )
    _, output = system._terminal.run(["doctor", "--json"])
    [found] = [check for check in json.loads(output)["checks"] if check["name"] == "clock"]
    assert not found["ok"]
    assert "ahead of the database" in found["detail"]

    database_clock.step(HOUR)
    eventually(lambda: "clock_agrees" in system.processes["payment"].log, "the worker sees the clock")
    for reason in ("bad_signature", "stale_timestamp"):
        system.holdfast("quarantine", "replay", "--reason", reason, "--why", "the clock was behind")
    for shop, order_id in orders:
        shop.wait_for_event("order.held", order_id=order_id)
    assert reasons(system) == set()
