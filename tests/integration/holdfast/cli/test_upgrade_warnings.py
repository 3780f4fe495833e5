"""Before finalizing, the upgrade names the buyers whom the rules for deliveries will not protect."""

import re

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import held_order
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh, order_delivered
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.plain_shops import create_plain_shop

RELEASE_0_12 = "0154"


@pytest.fixture
def upgrading(cli, harness):
    assert cli("topology", "apply").exit_code == 0
    with unfinalized(harness.engine, RELEASE_0_12):
        yield


def a_shop(harness, period_starts, **terms):
    shop = fresh("shop")
    execute(harness, create_plain_shop(shop, period_starts=period_starts, **terms))
    return shop


@pytest.mark.usefixtures("upgrading")
def test_migrate_lists_the_first_undelivered_holds_and_a_command_lists_all(cli, harness):
    shop = a_shop(harness, "delivery")
    delivered, *undelivered = [held_order(harness, shop) for _ in range(13)]
    harness.send_buyer_requests(order_delivered(shop, delivered))
    held_order(harness, a_shop(harness, "payment"))
    order_ids = [order["order_id"] for order in undelivered]

    warnings = cli("migrate").err
    assert "12 undelivered hold(s) will be released even without a delivery" in warnings
    assert re.findall(r", order (\S+):", warnings) == order_ids[:10]
    assert f"shop update {shop}" not in warnings
    command = re.search(r"`holdfast ([^`]+)` lists them all", warnings)[1].split()
    assert [hold["order"] for hold in cli(*command, "--json").json] == order_ids
    last_page = cli(*command, "--shop", shop, "--offset", "11").out
    assert [order_id for order_id in order_ids if order_id in last_page] == order_ids[11:]


@pytest.mark.usefixtures("upgrading")
@pytest.mark.parametrize(
    ("period_starts", "terms", "postpone_days"),
    [("funding", {}, 60), ("payment", {"funding": "announced"}, 60), ("payment", {"postpone_days": 90}, 90)],
)
def test_printed_command_switches_a_shop_to_deliveries(cli, harness, period_starts, terms, postpone_days):
    shop = a_shop(harness, period_starts, **terms)
    warnings = cli("migrate").err
    assert f"shop {shop} starts the protection period at {period_starts}" in warnings
    switched = cli(*re.search(rf"`holdfast (shop update {shop} [^`]+)`", warnings)[1].split(), "--json").json
    assert switched["period_starts"] == "delivery"
    assert switched["postpone_days"] == postpone_days
    assert f"shop {shop} starts" not in cli("migrate").err


def test_finalized_installation_gets_no_warning(cli, harness):
    a_shop(harness, "funding")
    assert cli("migrate").err == ""
