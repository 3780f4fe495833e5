"""Shop and bank helpers for a system whose database is restored, and checks of the resulting state."""

import json
from collections import defaultdict
from datetime import datetime
from typing import Any

import httpx
import psycopg

from tests.recovery.archived_postgres import ArchivedPostgres
from tests.workflow_support.outsider import Shop, fresh, order_data
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import WORKERS, System, sql

ADA = "s-ada"
BEN = "s-ben"
REFUND = 4_000


def enrol(shop: Shop, *sellers: str) -> None:
    for seller in sellers:
        shop.enrols(seller)
        shop.wait_for_event("seller.accepted", seller_id=seller)


def a_held_order(shop: Shop, splits: dict[str, int]) -> dict[str, Any]:
    """Return an order whose buyer has not paid yet: it stays held, however slow the machine is."""
    order = order_data(splits=splits, protection_days=7)
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    return order


def fund(system: System, shop: Shop, order: dict[str, Any]) -> None:
    system.buyers_pay(order)
    shop.wait_for_event("order.funded", order_id=order["order_id"])


def an_order(system: System, shop: Shop, splits: dict[str, int]) -> dict[str, Any]:
    """Return an order that was paid and released."""
    order = order_data(splits=splits)
    shop.send_event("order.paid", order)
    fund(system, shop, order)
    shop.wait_for_events(
        lambda event: event.type == "hold.released" and event.data["order_id"] == order["order_id"],
        len(splits),
    )
    return order


def a_refund(system: System, shop: Shop, order: dict[str, Any], seller: str) -> str:
    """Refund a part of a held order, and let its buyer pay."""
    data = {
        "refund_id": fresh("r"),
        "order_id": order["order_id"],
        "refunds": [{"seller_id": seller, "amount": REFUND}],
    }
    shop.send_event("refund.requested", data)
    shop.wait_for_event("refund.accepted", refund_id=data["refund_id"])
    fund(system, shop, order)
    shop.wait_for_event("refund.settled", refund_id=data["refund_id"])
    return str(data["refund_id"])


def settled(shop: Shop, *withdrawals: str) -> None:
    for withdrawal in withdrawals:
        shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)


def wait_until_booked(system, event_ids):
    query = "SELECT count(*) FROM password_attempts WHERE event_id = ANY(%s)"
    eventually(lambda: sql(system, query, list(event_ids)) == [(len(event_ids),)], "the requests are booked")


def report(system: System) -> tuple[bool, dict[str, list[dict[str, str]]]]:
    """Return the findings of `holdfast recover report` that need manual review, by kind."""
    exit_code, output = system._terminal.run(["recover", "report", "--json"])
    emitted = json.loads(output)
    assert (exit_code == 0) == emitted["ok"]
    decisions: dict[str, list[dict[str, str]]] = {}
    for decision in emitted["decisions"]:
        assert decision["remedy"]
        decisions.setdefault(decision["what"], []).append(decision)
    return emitted["ok"], decisions


def journal(system: System) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = (
        httpx.get(f"{system.bank_url}/journal", timeout=30).raise_for_status().json()
    )
    return entries


def ids_at_bank(system: System) -> list[str]:
    return [entry["end_to_end_id"] for entry in journal(system) if entry["kind"] == "transfer_accepted"]


def database_time(postgres: ArchivedPostgres) -> datetime:
    with psycopg.connect(postgres.url("holdfast")) as connection:
        row = connection.execute("SELECT clock_timestamp()").fetchone()
    assert row is not None
    moment: datetime = row[0]
    return moment


def emitted_for_holds(shop: Shop) -> dict[str, set[tuple[str, tuple[str, ...]]]]:
    """Return the distinct `order.held` events of each order, as event id and hold ids."""
    emitted: dict[str, set[tuple[str, tuple[str, ...]]]] = defaultdict(set)
    for event in shop.received:
        if event.type == "order.held":
            holds = tuple(sorted(hold["hold_id"] for hold in event.data["holds"]))
            emitted[event.data["order_id"]].add((event.id, holds))
    return emitted


def is_recovered(system: System) -> bool:
    """Return whether a data loss was detected and every loss has been replayed."""
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"]) as connection:
        losses = connection.execute("SELECT state FROM forgotten").fetchall()
    # Without findings, payouts resume automatically, which ends the loss.
    return bool(losses) and {state for (state,) in losses} <= {"replayed", "ended"}


def back_to(system: System, postgres: ArchivedPostgres, moment: datetime) -> None:
    """Kill all workers, restore the database to an earlier moment, start them again; the broker stays."""
    postgres.archive_all()
    for name in WORKERS:
        system.processes[name].kill()
    postgres.restore(moment)
    for name in WORKERS:
        system.processes[name].start()
    for name in WORKERS:
        system.processes[name].wait_until_ready()


def replay(system: System, moment: datetime) -> dict[str, Any]:
    emitted: dict[str, Any] = system.holdfast_json(
        "recover", "replay", "--since", moment.isoformat(), "--why", "restored to an earlier moment"
    )
    return emitted
