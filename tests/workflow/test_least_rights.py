"""The order lifecycle with a least-privilege RabbitMQ user for every process and for the shop."""

import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from amqp.exceptions import AccessRefused

from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.rabbitmq import access, declaring
from infra.rabbitmq.access import worker_user
from tests.integration.infra.rabbitmq.rabbitmq_support import broker_version
from tests.workflow_support.broker_gate import Gate
from tests.workflow_support.outsider import Shop, order_data
from tests.workflow_support.passkeys import Device
from tests.workflow_support.system import DAY_SECONDS, WORKERS, System
from tests.workflow_support.system_cards import Provider

TIMEOUT_SECONDS = 30.0


@pytest.fixture(scope="module")
def least_privilege_system(
    test_servers: Any,
    make_vhost: Callable[[], str],
    databases: Any,
    migrated_template: str,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[System, Gate]]:
    assert isinstance(test_servers.rabbitmq, PrivateRabbitMQ), "needs a broker that this run may add users to"
    url = make_vhost()
    gate = Gate(test_servers.rabbitmq, url)
    bank = access.bank_user("sim")
    # Rights on an exchange need the exchange: RabbitMQ 4.3 refuses them before it is there.
    declaring.apply(url, DAY_SECONDS)
    gate.admit(*map(worker_user, WORKERS), bank)
    name = databases.create(template=migrated_template)
    system = System(
        broker_url=url,
        database_url=databases.url(name),
        folder=tmp_path_factory.mktemp("confined"),
        users={worker: gate.url(worker_user(worker)) for worker in WORKERS} | {"bank": gate.url(bank)},
    )
    try:
        system.start()
        yield system, gate
        assert system.broken_promises() == []
    finally:
        system.close()
        databases.drop(name)
        gate.forget()


def test_deliveries_late_refunds_and_cancellations_work_with_least_privilege(least_privilege_system):
    system, gate = least_privilege_system
    known = system.a_shop("--period-starts", "delivery", "--delivery-days", "90", "--refund-days", "3650")
    system.holdfast("shop", "update", known.id, "--postpone-days", "730")
    user = access.shop_user(known.id, {"orders"})
    gate.admit(user)
    keys = system.holdfast_json("keys", "public")["keys"]
    shop = Shop(gate.url(user), known.id, known.key, keys, prefix=known.prefix)
    known.close()
    paid = order_data(splits={"s-1": 500})
    unpaid = order_data(splits={"s-1": 200})
    paid["splits"][0]["fee"] = 50
    for each in (paid, unpaid):
        shop.send_event("order.paid", each)
    later = datetime.now(UTC) + timedelta(seconds=700 * DAY_SECONDS)
    shop.send_event("order.postponed", {"order_id": paid["order_id"], "deliver_by": later.isoformat()})
    shop.wait_for_event("postponement.accepted", order_id=paid["order_id"])
    shop.send_event("order.delivered", {"order_id": paid["order_id"]})
    part = {"refunds": [{"seller_id": "s-1", "amount": 100}]}
    shop.send_event("refund.requested", {"refund_id": "r-1", "order_id": unpaid["order_id"], **part})
    shop.wait_for_event("refund.accepted", refund_id="r-1")
    shop.send_event("order.cancelled", {"order_id": unpaid["order_id"]})
    system.buyers_pay(paid)
    shop.wait_for_event("order.closed", order_id=unpaid["order_id"])
    shop.wait_for_event("hold.released", order_id=paid["order_id"], amount=450, fee=50)
    shop.send_event("refund.requested", {"refund_id": "r-2", "order_id": paid["order_id"], **part})
    shop.wait_for_event("seller.debited", amount=90, cause="refund")
    shop.wait_for_event("refund.settled", refund_id="r-2")
    shop.close()


def test_card_notices_work_with_least_privilege(least_privilege_system):
    system, gate = least_privilege_system
    known = system.a_shop()
    user = access.shop_user(known.id, {"orders"})
    gate.admit(user)
    keys = system.holdfast_json("keys", "public")["keys"]
    shop = Shop(gate.url(user), known.id, known.key, keys, prefix=known.prefix)
    known.close()
    provider = Provider(system, shop)
    order = provider.order_data(splits={"a": 600, "b": 400})
    # A repeat renews a notice that waits for its order.
    for _ in range(2):
        early = provider.notify(order, "dp_1", "dispute open", 200, shares={"a": 200})
        shop.wait_for_event("notice.accepted", event_id=early)
    shop.send_event("order.paid", order)
    shop.wait_for_event("hold.frozen", seller_id="a")
    lost = provider.notify(order, "dp_1", "dispute lost", 200, minute=1)
    shop.wait_for_event("notice.accepted", event_id=lost, order_id=order["order_id"])
    provider.settle(("payment", order), ("chargeback", order, -200))
    shop.wait_for_event("hold.released", seller_id="a", amount=400)
    shop.wait_for_event("hold.released", seller_id="b", amount=400)
    # Only the relay's scan finds a notice that has waited for its shop.
    system.holdfast("shop", "suspend", shop.id, "--why", "a review")
    waiting = provider.notify(order, "dp_1", "dispute lost", 200, shares={"b": 200}, minute=1)
    assert "suspended" in shop.wait_for_event("notice.accepted", event_id=waiting).data["warning"]
    system.holdfast("shop", "resume", shop.id, "--why", "reviewed")
    shop.wait_for_event("seller.debited", seller_id="b", amount=200)
    assert [system.balances(shop, seller)["available"] for seller in "ab"] == [600, 200]
    shop.close()


def test_order_lifecycle_works_with_least_privilege(least_privilege_system: tuple[System, Gate]) -> None:
    system, gate = least_privilege_system
    known = system.a_shop()
    user = access.shop_user(known.id, {"orders", "sellers"})
    gate.admit(user)
    keys = system.holdfast_json("keys", "public")["keys"]
    shop = Shop(gate.url(user), known.id, known.key, keys, prefix=known.prefix)
    known.close()
    order = order_data(splits={"s-1": 500})
    disputed = order_data(splits={"s-1": 200})
    for each in (order, disputed):
        shop.send_event("order.paid", each)
        shop.wait_for_event("order.held", order_id=each["order_id"])
    refund = {"refund_id": "r-1", "order_id": disputed["order_id"]}
    shop.send_event("refund.requested", refund | {"refunds": [{"seller_id": "s-1", "amount": 200}]})
    shop.wait_for_event("refund.accepted", refund_id="r-1")
    # Only now: what the bank has not confirmed stays held, however slow the machine is.
    system.buyers_pay(order, disputed)
    shop.wait_for_events(lambda event: event.type == "order.funded", 2)
    shop.wait_for_event("refund.settled", refund_id="r-1")
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted", seller_id="s-1")
    system.holdfast("shop", "update", shop.id, "--require-passkey")
    shop.wait_for_event("seller.accepted", event_id=shop.sets_passkey("s-1", Device()))
    shop.wait_for_event("hold.released", order_id=order["order_id"])
    withdrawal = shop.withdraws("s-1", 500)
    shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    # A forgery goes to quarantine, a command that is none to its dead letters, and both are recorded.
    forged = shop.message(shop.event("order.paid", order_data()))
    forged.headers["webhook-signature"] = "v1,AAAA"
    shop.publish(forged)
    deadline = 200
    while (
        not (listed := system.holdfast_json("quarantine", "list", "--reason", "bad_signature")) and deadline
    ):
        deadline -= 1
    assert [row["reason"] for row in listed] == ["bad_signature"]
    shop.close()


@pytest.mark.parametrize("header", ["CC", "BCC"])
def test_message_copied_to_a_wrong_queue_is_quarantined_without_retries(
    least_privilege_system: tuple[System, Gate], header: str
) -> None:
    """
    RabbitMQ copies a message to every routing key in its CC or BCC header. Version 3.10 does so
    even for keys that the publisher may not write to.
    """
    system, gate = least_privilege_system
    known = system.a_shop()
    user = access.shop_user(known.id, {"orders"})
    gate.admit(user)
    keys = system.holdfast_json("keys", "public")["keys"]
    shop = Shop(gate.url(user), known.id, known.key, keys, prefix=known.prefix)
    order = order_data()
    message = shop.message(shop.event("order.paid", order))
    message.headers[header] = ["bank.credited", "withdrawal.requested", "dispute.opened", "seller.enrolled"]
    if broker_version(system.broker_url) >= (4,):
        with pytest.raises(AccessRefused, match=r"bank\.credited"):
            shop.publish(message)
        # A user who may write to every key gets through.
        shop, known = known, shop
    known.close()
    shop.publish(message)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    copies = {"payment.bank", "payout.withdrawal", "escrow.dispute", "payout.seller"}
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"], autocommit=True) as connection:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            recorded = connection.execute(
                "SELECT kind, reason, queue FROM recorded_messages WHERE body = %s", [message.body]
            ).fetchall()
            if len(recorded) == len(copies):
                break
            assert time.monotonic() < deadline, recorded
            time.sleep(0.05)
    assert set(recorded) == {("quarantine", "wrong_queue", queue) for queue in copies}
    assert shop.count_distinct_received("order.held", order_id=order["order_id"]) == 1
    assert not any("message_failed" in process.log for process in system.processes.values())
    shop.close()
