"""`order undelivered` lists the holds that will be released without a delivery."""

from tests.integration.workers.escrow.disputes.dispute_support import held_order
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh, order_delivered
from tests.workflow_support.plain_shops import create_plain_shop


def a_shop(harness, period_starts, **terms):
    shop = fresh("shop")
    execute(harness, create_plain_shop(shop, period_starts=period_starts, **terms))
    return shop


def test_only_holds_that_need_no_delivery_are_listed_in_pages(cli, harness):
    shop = a_shop(harness, "delivery", release_undelivered=True)
    delivered, *undelivered = [held_order(harness, shop) for _ in range(4)]
    harness.send_buyer_requests(order_delivered(shop, delivered))
    held_order(harness, a_shop(harness, "payment"))
    held_order(harness, a_shop(harness, "delivery"))
    order_ids = [order["order_id"] for order in undelivered]

    assert [hold["order"] for hold in cli("order", "undelivered", "--json").json] == order_ids
    last_page = cli("order", "undelivered", "--shop", shop, "--offset", "2").out
    assert [order_id for order_id in order_ids if order_id in last_page] == order_ids[2:]
