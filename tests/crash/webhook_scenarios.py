"""The crash scenario of the `webhooks` process."""

from contextlib import closing

from holdfast.launcher.catalogue import PROCESSES
from tests.crash.crash_sites import Begin, Site
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh, order_data
from tests.workflow_support.webhook_receiver import Receiver

ORDERS = 12


def a_shop_gets_webhooks(site: Site, begin: Begin) -> None:
    """Events wait in a shop's queue. Each reaches its endpoint, and a repeat has the same id and bytes."""
    orders = [order_data(splits={fresh("s"): 10_000}) for _ in range(ORDERS)]
    ids = [order["order_id"] for order in orders]
    site.start()
    for order in orders:
        site.shop.send_event("order.paid", order)

    def held() -> set[str]:
        found = "SELECT event_id FROM events WHERE type = 'order.held' AND data ->> 'order_id' = ANY(:ids)"
        return {str(row.event_id) for row in site.rows(found, ids=ids)}

    wait_until(lambda: len(held()) == ORDERS, what="the orders are held", log=site.read_log)
    site.wait_for_empty_outbox()
    site.kill()
    with closing(Receiver()) as receiver:
        secret_file = site.folder / "webhook.secret"
        secret_file.write_text(receiver.secret)
        webhook = ("shop", "webhook")
        site.run(*webhook, "set", site.shop.id, "--url", receiver.url, "--secret-file", str(secret_file))
        begin([PROCESSES["webhooks"].module])
        wait_until(
            lambda: (
                held() <= receiver.accepted_ids
                and site.depth_of([f"events.{site.shop.id}"]) == 0
                and site.value("SELECT count(*) FROM webhook_deliveries WHERE ended_at IS NULL") == 0
            ),
            what="every event is delivered",
            log=site.read_log,
        )
        assert all(request.event is not None for request in receiver.requests), "every signature is valid"
        assert len({request.body for request in receiver.requests}) == len(receiver.accepted_ids)
        site.run(*webhook, "remove", site.shop.id)
    # The site's final check expects its shop to read every event from the queue.
    site.run("events", "replay", "--shop", site.shop.id, "--since", "2000-01-01")
    site.run("audit")
