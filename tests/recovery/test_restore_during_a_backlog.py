"""The database is restored to a moment at which withdrawals waited behind a backlog."""

import psycopg
import pytest

from tests.recovery.restored_system import (
    ADA,
    BEN,
    an_order,
    back_to,
    database_time,
    enrol,
    fund,
    is_recovered,
    report,
    settled,
)
from tests.workflow_support.outsider import PASSWORD, Ed25519Key, fresh, now, order_data
from tests.workflow_support.postgres_pair import eventually

pytestmark = pytest.mark.release


def send_verdict(shop, compliance_key, seller, status):
    own_key, shop.key = shop.key, compliance_key
    event_id = fresh("e")
    data = {"seller_id": seller, "status": status, "decided_at": now(), "reference": "c"}
    if status == "verified":
        event_id, data = shop.seals(data, holder_name="Ada Seller")
    shop.send_event("seller.verification_changed", data, event_id=event_id)
    shop.key = own_key
    shop.wait_for_event("seller.accepted", event_id=event_id)


def has_checkpoint_after_withdrawal(postgres, count=1):
    with psycopg.connect(postgres.url("holdfast")) as connection:
        return connection.execute(
            "SELECT (SELECT max(at) FROM high_water_marks) > max(requested_at) AND count(*) = %s"
            " FROM withdrawals",
            [count],
        ).fetchone()[0]


@pytest.mark.timeout(600)
def test_withdrawals_keep_their_outcomes_after_a_queued_refund_and_lost_verifications(system, postgres):
    shop = system.a_shop("--refund-days", "90", "--verification", "required")
    compliance = Ed25519Key()
    system.holdfast("shop", "key", "add", shop.id, "--scope", "compliance", "--ed25519", compliance.public)
    enrol(shop, ADA, BEN)
    send_verdict(shop, compliance, ADA, "verified")
    order = an_order(system, shop, {ADA: 5_000, BEN: 5_000})
    postgres.back_up()

    system.processes["escrow"].stop()
    refunds = [{"seller_id": ADA, "amount": 4_000}]
    shop.send_event(
        "refund.requested", {"refund_id": "r-1", "order_id": order["order_id"], "refunds": refunds}
    )
    too_late = shop.withdraws(ADA, 5_000)
    eventually(lambda: has_checkpoint_after_withdrawal(postgres), "the withdrawal is booked")
    moment = database_time(postgres)
    system.processes["escrow"].start()
    shop.wait_for_event("refund.settled", refund_id="r-1")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=too_late, reason="insufficient_funds")
    send_verdict(shop, compliance, BEN, "verified")
    paid = shop.withdraws(BEN, 1_000)
    settled(shop, paid)
    send_verdict(shop, compliance, ADA, "unverified")
    refused = shop.withdraws(ADA, 1_000)
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=refused, reason="not_verified")
    made = system.made_by_bank()

    back_to(system, postgres, moment)
    shop.received.clear()
    eventually(lambda: is_recovered(system), "the loss is found and replayed")
    assert report(system) == (True, {})
    shop.wait_for_event("refund.accepted", refund_id="r-1")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=too_late, reason="insufficient_funds")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=refused, reason="not_verified")
    settled(shop, paid)
    assert system.made_by_bank() == made
    assert system.broken_promises() == []


@pytest.mark.timeout(600)
def test_withdrawals_that_raced_a_release_keep_their_outcomes_after_a_restore(system, postgres):
    """
    Ada's hold was released before her withdrawal was decided, so she was paid. Ben's hold was
    released after his withdrawal was rejected, so he withdrew again.
    """
    shop = system.a_shop()
    escrow = system.processes["escrow"]
    payout = system.processes["payout"]
    enrol(shop, ADA, BEN)
    orders = {seller: order_data(splits={seller: 10_000}) for seller in (ADA, BEN)}
    for order in orders.values():
        shop.send_event("order.paid", order)
        shop.wait_for_event("order.held", order_id=order["order_id"])
    postgres.back_up()

    def release(seller):
        fund(system, shop, orders[seller])
        shop.wait_for_event("hold.released", seller_id=seller)

    escrow.stop()
    paid = shop.withdraws(ADA, 5_000)
    too_early = shop.withdraws(BEN, 5_000)
    eventually(lambda: has_checkpoint_after_withdrawal(postgres, count=2), "the withdrawals are booked")
    moment = database_time(postgres)
    payout.stop()
    escrow.start()
    release(ADA)
    payout.start()
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=too_early, reason="insufficient_funds")
    settled(shop, paid)
    event_id, data = shop.seals({"seller_id": ADA}, old_password=PASSWORD, new_password="another pass phrase")
    shop.send_event("seller.password_changed", data, event_id=event_id)
    shop.wait_for_event("seller.accepted", event_id=event_id)
    release(BEN)
    again = shop.withdraws(BEN, 5_000)
    settled(shop, again)
    made = system.made_by_bank()

    back_to(system, postgres, moment)
    shop.received.clear()
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=too_early, reason="insufficient_funds")
    for withdrawal in (paid, again):
        shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
    eventually(lambda: is_recovered(system), "the loss is found and replayed")
    assert report(system) == (True, {})
    assert system.made_by_bank() == made
