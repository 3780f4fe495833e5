"""Send orders to an installation whose servers are being broken, and check their outcome."""

import json
from typing import Any

from tests.crash.crash_sites import Site
from tests.workflow_support.child_processes import Child, wait_until
from tests.workflow_support.outsider import fresh, order_data
from tests.workflow_support.system import Terminal

ORDERS = 60


class Place:
    """A site on servers that a test breaks, and what became of its orders."""

    def __init__(self, site: Site) -> None:
        self.site = site

    def orders(self, count: int) -> list[str]:
        """Publish so many orders, each confirmed by the broker; return their ids."""
        orders = [order_data(splits={fresh("s"): 10_000}) for _ in range(count)]
        shop = self.site.shop
        shop.publish(*[shop.message(shop.event("order.paid", order)) for order in orders])
        return [str(order["order_id"]) for order in orders]

    def held(self, orders: list[str]) -> int:
        return int(self.site.value("SELECT count(*) FROM holds WHERE order_id = ANY(:orders)", orders=orders))

    def wait_until_held(self, orders: list[str]) -> None:
        wait_until(
            lambda: self.held(orders) == len(orders),
            what="all orders are held",
            log=self.site.read_log,
            poll_seconds=0.1,
        )

    def nothing_was_blamed_on_a_message(self) -> None:
        assert self.site.logged("message_failed") == [], "no attempt was burnt"
        assert self.site.value("SELECT count(*) FROM recorded_messages") == 0, "nothing was dead-lettered"


def begin(place: Place, **settings: str) -> tuple[Child, list[str]]:
    """Start the workers and have them at work; return the process, and what was ordered."""
    child = place.site.start(**settings)
    place.site.wait_until_ready()
    orders = place.orders(ORDERS)
    wait_until(lambda: place.held(orders) > 0, what="the work has begun", log=place.site.read_log)
    return child, orders


def end(place: Place, child: Child, orders: list[str]) -> None:
    """Everything that was ordered is held, and nobody was blamed."""
    # Whoever looks from here must not look at a server that was left.
    place.site.engine.dispose()
    place.wait_until_held(orders)
    place.nothing_was_blamed_on_a_message()
    assert not child.ended.done(), "it waited, and did not die of it"
    wait_until(
        lambda: len(place.site.logged("work_resumed")) == len(place.site.logged("work_suspended")),
        what="the process works again",
        log=place.site.read_log,
    )
    place.site.check_audit()


def diagnose(place: Place) -> dict[str, dict[str, Any]]:
    """Return what `holdfast doctor` says, by the name of the line."""
    terminal = Terminal(place.site.environment | {"HOLDFAST_DATABASE_URL": place.site.database_url})
    try:
        _, said = terminal.run(["doctor", "--json"])
    finally:
        terminal.close()
    return {check["name"]: check for check in json.loads(said)["checks"]}


def causes(place: Place) -> set[str]:
    return {str(line["cause"]) for line in place.site.logged("work_suspended")}
