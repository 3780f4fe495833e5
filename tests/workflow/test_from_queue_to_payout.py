"""One order from a shop's message to the bank's transfer, through every worker."""

from datetime import datetime

from tests.workflow_support.outsider import order_data


def test_order_sent_by_queue_is_held_and_paid_out_once(system):
    shop = system.a_shop("--fee-bps", "1000", days=3)
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted", seller_id="s-1")

    order = order_data(splits={"s-1": 10_000})
    message = shop.message(shop.event("order.paid", order))
    shop.publish(message, message)
    held = shop.wait_for_event("order.held", order_id=order["order_id"])
    assert system.balances(shop, "s-1") == {"held": 10_000, "available": 0, "in_payout": 0, "paid_out": 0}
    system.buyers_pay(order)
    released = shop.wait_for_event("hold.released", order_id=order["order_id"], amount=9_000)
    due_at = datetime.fromisoformat(held.data["release_at"])
    assert datetime.fromisoformat(released.data["released_at"]) >= due_at

    guessed = shop.withdraws("s-1", 9_000, password="incorrect horse")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=guessed, reason="wrong_password")
    settled = shop.wait_for_event("payout.settled", withdrawal_id=shop.withdraws("s-1", 9_000), amount=9_000)

    assert system.accepted_by_bank(settled.data["end_to_end_id"]) == 1
    assert system.balances(shop, "s-1") == {"held": 0, "available": 0, "in_payout": 0, "paid_out": 9_000}
