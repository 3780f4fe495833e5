"""Crash scenarios for orders: hold and release, refund, chargeback."""

from typing import Any

from infra.failpoints import CRASH_EXIT_CODE
from infra.rabbitmq.delay_lanes import period_lanes
from tests.crash.crash_sites import NET, Begin, Site
from tests.crash.outcomes import received_events
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh, order_data


def an_order_is_held_funded_and_released(site: Site, begin: Begin) -> None:
    """Each order is held and released once, despite duplicates, a conflict and an early credit."""
    begin()
    shop = site.shop
    seller = fresh("s")
    first = order_data(splits={seller: 10_000})
    second = order_data(splits={seller: 10_000})
    site.credits(second)
    wait_until(
        lambda: site.value("SELECT count(*) FROM bank_credits") >= 1 and _credit_is_known(site, second),
        what="the credit has come",
    )
    message = shop.message(shop.event("order.paid", first))
    shop.publish(message, message)
    shop.send_event("order.paid", second)
    site.credits(first)
    held = [shop.wait_for_event("order.held", order_id=order["order_id"]) for order in (first, second)]
    conflict = shop.send_event("order.paid", first | {"buyer_id": "b-2"})
    shop.wait_for_event("order.rejected", event_id=conflict, reason="conflicting_duplicate")
    # Both are funded when they are released.
    for event in held:
        [part] = event.data["holds"]
        released = shop.wait_for_event("hold.released", hold_id=part["hold_id"])
        assert (released.data["amount"], released.data["fee"]) == (NET, 10_000 - NET)
        assert released.data["released_at"] >= event.data["release_at"]
    site.wait_until_idle()
    assert site.balance(seller) == {"available": 2 * NET}
    assert site.value("SELECT count(*) FROM holds WHERE seller_id = :seller", seller=seller) == 2
    for order in (first, second):
        answers = received_events(site, "order.held", order_id=order["order_id"])
        assert len({event.id for event in answers}) == 1, "one answer, however often it is told"


def the_relay_publishes_a_dead_workers_outbox(site: Site, begin: Begin) -> None:
    """A process died after its commit, before it published anything; now its successor dies too."""
    dead = site.start(crash_at="receive_orders: committed")
    seller = fresh("s")
    order = order_data(splits={seller: 10_000})
    site.shop.send_event("order.paid", order)
    assert dead.ended.result(60) == CRASH_EXIT_CODE
    site.credits(order)
    wait_until(
        lambda: bool(
            site.value("""
                SELECT count(*) FROM outbox WHERE published_at IS NULL AND next_attempt_at < clock_timestamp()
            """)
        ),
        what="the row is the relay's to publish",
    )
    begin()
    site.shop.wait_for_event("hold.released", order_id=order["order_id"])
    site.wait_until_idle()
    assert site.balance(seller) == {"available": NET}


def a_timer_was_lost(site: Site, begin: Begin) -> None:
    """The broker lost the delayed message; the overdue scan still finds the hold in the database."""
    site.start(sweep_seconds="3600")
    seller = fresh("s")
    order = order_data(splits={seller: 10_000})
    site.shop.send_event("order.paid", order)
    site.credits(order)
    site.shop.wait_for_event("order.held", order_id=order["order_id"])
    site.shop.wait_for_event("order.funded", order_id=order["order_id"])
    site.wait_for_empty_outbox()
    site.kill()
    site.purge(*[lane.queue_name for lane in period_lanes(site.day_seconds)])
    site.let_days_pass(4)
    assert site.value(
        "SELECT release_at < clock_timestamp() FROM holds WHERE order_id = :order", order=order["order_id"]
    )
    assert received_events(site, "hold.released", order_id=order["order_id"]) == []
    begin()
    site.shop.wait_for_event("hold.released", order_id=order["order_id"])
    site.wait_until_idle()
    assert site.balance(seller) == {"available": NET}


def a_buyer_gets_the_money_back(site: Site, begin: Begin) -> None:
    """A dispute that is decided for the buyer, and a refund that the marketplace asks for."""
    shop = site.shop
    seller = fresh("s")
    orders = [order_data(splits={seller: 10_000}) for _ in range(2)]
    site.start()
    for order in orders:
        site.bank.behaves("late", f"return {order['bank_reference']}")
        shop.send_event("order.paid", order)
        site.credits(order)
    for order in orders:
        shop.wait_for_event("order.held", order_id=order["order_id"])
        shop.wait_for_event("order.funded", order_id=order["order_id"])
    early = _opens_dispute(site, orders[0])
    site.wait_for_empty_outbox()
    site.kill()
    begin()
    shop.send_event(
        "dispute.resolved",
        {"dispute_id": early, "refunds": [{"seller_id": seller, "amount": 10_000}]},
    )
    refund = fresh("r")
    asked = {
        "refund_id": refund,
        "order_id": orders[1]["order_id"],
        "refunds": [{"seller_id": seller, "amount": 10_000}],
    }
    shop.send_event("refund.requested", asked)
    shop.send_event("refund.requested", asked)
    shop.wait_for_event("refund.settled", refund_id=refund)
    for order in orders:
        shop.wait_for_event("refund.settled", order_id=order["order_id"])
    site.wait_until_idle()
    assert site.balance(seller) == {}, "nothing is left of either order"
    refunds = site.rows(
        "SELECT end_to_end_id FROM refunds WHERE order_id = ANY(:orders)",
        orders=[order["order_id"] for order in orders],
    )
    assert len(refunds) == 2
    for row in refunds:
        assert site.bank.journal(row.end_to_end_id, "transfer_accepted") == 1


def operators_correct_a_refund(site: Site, begin: Begin) -> None:
    """A refund of 90.00 is corrected to 9.00 while its submission has no answer. The bank has rejected it."""
    shop = site.shop
    seller = fresh("s")
    order = order_data(splits={seller: 10_000})
    refund = fresh("r")
    destination = f"return {order['bank_reference']}"
    site.start()
    site.bank.behaves("reject", destination)
    shop.send_event("order.paid", order)
    site.credits(order)
    shop.wait_for_event("order.funded", order_id=order["order_id"])
    parts = [{"seller_id": seller, "amount": 9_000}]
    shop.send_event(
        "refund.requested", {"refund_id": refund, "order_id": order["order_id"], "refunds": parts}
    )
    shop.wait_for_event("refund.failed", refund_id=refund)
    site.wait_until_idle()
    site.kill()
    site.change("UPDATE refunds SET state = 'unknown', ended_at = NULL WHERE refund_id = :id", id=refund)
    site.bank.behaves("settle", destination)
    correction = ("--shop", shop.id, "--refund", refund, "--part", f"{seller}=9.00 CNY", "--why", "a slip")
    site.run("refund", "correct", *correction, "--second-operator", "ben")
    begin()
    shop.wait_for_event("refund.settled", refund_id=refund)
    site.wait_until_idle()
    assert site.balance(seller) == {"held": 9_100}
    paid = site.value("SELECT end_to_end_id FROM refunds WHERE refund_id = :id", id=refund)
    assert site.bank.journal(paid, "transfer_accepted") == 1


def the_bank_reverses_a_credit(site: Site, begin: Begin) -> None:
    """One credit is reversed in full and one in part; released money is clawed back from the seller once."""
    site.start()
    shop = site.shop
    seller = fresh("s")
    order = order_data(splits={seller: 10_000})
    parted = order_data(splits={seller: 10_000})
    for paid_order in (order, parted):
        shop.send_event("order.paid", paid_order)
        site.credits(paid_order)
        shop.wait_for_event("hold.released", order_id=paid_order["order_id"])
    line = site.value(
        "SELECT statement_line FROM bank_credits WHERE bank_reference = :r", r=parted["bank_reference"]
    )
    site.wait_for_empty_outbox()
    site.kill()
    begin()
    site.send_bank_events("bank.debited", order, reason="MD06")
    site.send_bank_events("bank.debited", parted | {"amount": 4_000}, reason="MD06", takes_back=line)
    wait_until(
        lambda: site.value("SELECT count(*) FROM claims WHERE seller_id = :seller", seller=seller) == 2,
        what="the seller's money is claimed",
        log=site.read_log,
    )
    site.wait_until_idle()
    assert site.value("SELECT count(*) FROM claims WHERE seller_id = :seller", seller=seller) == 2
    assert site.balance(seller) == {"available": NET * 6 // 10}, "the released money was still there"


def _credit_is_known(site: Site, order: dict[str, Any]) -> bool:
    return bool(
        site.value(
            "SELECT count(*) FROM bank_credits WHERE bank_reference = :reference",
            reference=order["bank_reference"],
        )
    )


def _opens_dispute(site: Site, order: dict[str, Any]) -> str:
    dispute = fresh("dispute")
    site.shop.send_event(
        "dispute.opened",
        {"dispute_id": dispute, "order_id": order["order_id"], "reason": "it never came"},
    )
    site.shop.wait_for_event("dispute.accepted", dispute_id=dispute)
    return dispute
