"""Send orders to an installation whose servers are being broken, and check their outcome."""

import json
from typing import Any

from tests.crash.crash_sites import Site
from tests.workflow_support.child_processes import Child, wait_until
from tests.workflow_support.outsider import fresh, order_data
from tests.workflow_support.system import Terminal

ORDERS = 60


class FaultySite:
    """A site whose servers a test breaks; sends orders and checks their outcome."""

    def __init__(self, site: Site) -> None:
        self.site = site

    def orders(self, count: int) -> list[str]:
        """Publish `count` orders, each confirmed by the broker; return their ids."""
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

    def assert_no_message_failed(self) -> None:
        assert self.site.logged("message_failed") == [], "no attempt was burnt"
        assert self.site.value("SELECT count(*) FROM recorded_messages") == 0, "nothing was dead-lettered"


def start_under_load(faulty_site: FaultySite, **settings: str) -> tuple[Child, list[str]]:
    """Start the workers and wait until they are processing orders; return the process and the order ids."""
    child = faulty_site.site.start(**settings)
    faulty_site.site.wait_until_ready()
    orders = faulty_site.orders(ORDERS)
    wait_until(lambda: faulty_site.held(orders) > 0, what="the work has begun", log=faulty_site.site.read_log)
    return child, orders


def assert_recovered(faulty_site: FaultySite, child: Child, orders: list[str]) -> None:
    """Assert that every order is held, no message has failed, and the process has resumed its work."""
    # The test's own pooled connections may still point to the old primary.
    faulty_site.site.engine.dispose()
    faulty_site.wait_until_held(orders)
    faulty_site.assert_no_message_failed()
    assert not child.ended.done(), "it waited, and did not die of it"
    wait_until(
        lambda: (
            len(faulty_site.site.logged("work_resumed")) == len(faulty_site.site.logged("work_suspended"))
        ),
        what="the process works again",
        log=faulty_site.site.read_log,
    )
    faulty_site.site.check_audit()


def diagnose(faulty_site: FaultySite) -> dict[str, dict[str, Any]]:
    """Return the checks of `holdfast doctor`, by name."""
    terminal = Terminal(
        faulty_site.site.environment | {"HOLDFAST_DATABASE_URL": faulty_site.site.database_url}
    )
    try:
        _, output = terminal.run(["doctor", "--json"])
    finally:
        terminal.close()
    return {check["name"]: check for check in json.loads(output)["checks"]}


def causes(faulty_site: FaultySite) -> set[str]:
    return {str(line["cause"]) for line in faulty_site.site.logged("work_suspended")}
