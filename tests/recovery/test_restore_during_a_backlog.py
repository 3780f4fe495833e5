"""The database is restored to a moment at which a refund was queued and a withdrawal waited behind it."""

import psycopg
import pytest

from tests.recovery.restored_system import (
    ADA,
    BEN,
    an_order,
    database_time,
    enrol,
    is_recovered,
    report,
    settled,
)
from tests.recovery.test_replay_after_data_loss import back_to
from tests.workflow_support.outsider import Ed25519Key, fresh, now
from tests.workflow_support.postgres_pair import eventually


def send_verdict(shop, compliance_key, seller, status):
    own_key, shop.key = shop.key, compliance_key
    event_id, data = (
        fresh("e"),
        {"seller_id": seller, "status": status, "decided_at": now(), "reference": "c"},
    )
    if status == "verified":
        event_id, data = shop.seals(data, holder_name="Ada Seller")
    shop.send_event("seller.verification_changed", data, event_id=event_id)
    shop.key = own_key
    shop.wait_for_event("seller.accepted", event_id=event_id)


def has_checkpoint_after_withdrawal(postgres):
    with psycopg.connect(postgres.url("holdfast")) as connection:
        return connection.execute(
            "SELECT (SELECT max(at) FROM high_water_marks) > (SELECT max(requested_at) FROM withdrawals)"
        ).fetchone()[0]


@pytest.mark.timeout(600)
def test_a_queued_refund_and_lost_verdicts_decide_withdrawals_as_before(system, postgres):
    shop, compliance = system.a_shop("--refund-days", "90", "--verification", "required"), Ed25519Key()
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
