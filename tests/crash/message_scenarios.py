"""Crash scenarios for replayed messages, queries and forged messages."""

from typing import Any

from sqlalchemy import text

from infra.rabbitmq.topology import WORK_QUEUES
from tests.crash.crash_sites import FUNDED_NET, NET, Begin, Site, random_bytes_text
from tests.crash.outcomes import assert_paid_once, received_events
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import Ed25519Key, Message, fresh, order_data, signed
from workers.recovery.replay.store import ask_for_replay


def lost_messages_are_replayed(site: Site, begin: Begin) -> None:
    """The messages are in no table or queue, only in the replay stream, whose reader crashes."""
    shop = site.shop
    seller = site.a_funded_seller()
    other = fresh("s")
    destination = fresh("d")
    enrolled = shop.enrols(seller, destination_id=destination)
    order = order_data(splits={other: 10_000})
    shop.send_event("order.paid", order)
    site.credits(order)
    withdrawal = shop.withdraws(seller, 4_000, destination_id=destination)
    queues = [name for name, types in WORK_QUEUES.items() if types]
    site.lose_messages(queues, count=5, naming=(seller, order["bank_reference"]))
    with site.engine.begin() as connection:
        now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
        assert ask_for_replay(connection, since=now, asked_by="ada", why="restored")
    begin()
    shop.wait_for_event("seller.accepted", event_id=enrolled)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    shop.wait_for_event("hold.released", order_id=order["order_id"])
    wait_until(
        lambda: site.value("SELECT count(*) FROM replays WHERE state <> 'finished'") == 0,
        what="the replay has ended",
    )
    site.wait_until_idle()
    assert site.balance(other) == {"available": NET}
    assert site.balance(seller) == {"available": FUNDED_NET - 4_000}
    assert_paid_once(site, withdrawal, settled)


def a_platform_sends_queries(site: Site, begin: Begin) -> None:
    """A balance query that is sent twice gets one answer, under one id, with the right balance."""
    begin()
    seller = site.a_funded_seller()
    message = site.shop.message(
        site.shop.event("balance.requested", {"request_id": fresh("q"), "seller_id": seller})
    )
    site.shop.publish(message, message)
    emitted = site.shop.wait_for_event("balance.reported", event_id=message.headers["webhook-id"])
    site.wait_until_idle()
    assert [balance["available"] for balance in emitted.data["balances"]] == [FUNDED_NET]
    answers = received_events(site, "balance.reported", event_id=emitted.data["event_id"])
    assert {event.id for event in answers} == {emitted.id}


def unauthenticated_and_malformed_messages(site: Site, begin: Begin) -> None:
    """A forged order, an event of an unknown type and a poison command are each recorded exactly once."""
    begin()
    shop = site.shop
    order = order_data()
    event = shop.event("order.paid", order)
    forged = shop.message(event)
    forged.headers |= signed(Ed25519Key(), event["id"], forged.body)
    unrouted = Message(random_bytes_text().encode(), "order.imagined", {})
    poison = Message(random_bytes_text().encode(), "escrow.hold", {}, properties={"type": "hold_funds"})
    shop.publish(forged, unrouted)
    site.publish_raw(poison, exchange="")
    good = order_data(splits={fresh("s"): 10_000})
    shop.send_event("order.paid", good)
    shop.wait_for_event("order.held", order_id=good["order_id"])
    kinds = {}
    for message in (forged, unrouted, poison):
        wait_until(
            lambda body=message.body: bool(_recorded(site, body)), what="it is recorded", log=site.read_log
        )
    site.wait_until_idle()
    for name, message in (("forged", forged), ("unrouted", unrouted), ("poison", poison)):
        [kept] = _recorded(site, message.body)
        kinds[name] = (kept.kind, kept.reason)
    assert kinds == {
        "forged": ("quarantine", "bad_signature"),
        "unrouted": ("quarantine", "unrouted"),
        "poison": ("dead_letter", "poison"),
    }
    assert site.value("SELECT count(*) FROM payments WHERE order_id = :o", o=order["order_id"]) == 0


def _recorded(site: Site, body: bytes) -> list[Any]:
    return site.rows("SELECT kind, reason FROM recorded_messages WHERE body = :body", body=body)
