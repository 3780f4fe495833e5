"""Timers, credits and withdrawals of one seller, run concurrently from many threads."""

from collections.abc import Callable

import pytest

from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import side_by_side

THREADS = 4
AMOUNT = 100


@pytest.fixture
def harness(make_harness: Callable[[ScriptedBank], Harness]) -> Harness:
    return make_harness(ScriptedBank())


@pytest.mark.parametrize("attempt", range(3))
def test_concurrent_timers_credits_and_withdrawals_move_each_cent_once(
    harness: Harness, attempt: int
) -> None:
    """
    The seller's balance covers two withdrawals. A third is covered only if the concurrent credit
    and timer release the seller's due hold in time.
    """
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=2 * AMOUNT + 50)
    order = order_data(splits={seller: AMOUNT})
    harness.send_orders(order_paid(shop, order))
    harness.pass_protection(shop, order["order_id"])
    (timer,) = (row for row in harness.delayed if row.command == "release_hold")
    harness.delayed.clear()
    # Every worker receives the same credit, which must be booked once.
    credit = credit_data(order)
    event_id = fresh("e")
    withdrawals = [platform.withdraws(seller, AMOUNT) for _ in range(THREADS)]
    acts = [
        *[lambda: harness.handle(timer)] * THREADS,
        *[lambda: harness.send_bank_events(bank_credited(credit, event_id=event_id))] * THREADS,
        *[lambda event=event: harness.seller_withdraws(event) for event in withdrawals],
    ]
    # Another order of starting each time.
    side_by_side(*acts[attempt * THREADS :], *acts[: attempt * THREADS])
    while harness.commands or harness.delayed:
        harness.run()
        harness.fire_timers()
    types = [emitted.type for emitted in {emitted.event_id: emitted for emitted in harness.emitted}.values()]
    assert types.count("hold.released") == 1
    assert types.count("order.funded") == 1
    accepted = types.count("withdrawal.accepted")
    # Whether the released money came in time for a third is the race.
    assert accepted in {2, 3}
    assert types.count("withdrawal.rejected") == THREADS - accepted
    (left,) = harness.execute(
        "SELECT available_minor FROM available_balances WHERE (shop_id, seller_id) = (:shop, :seller)",
        shop=shop,
        seller=seller,
    )
    assert left.available_minor == 3 * AMOUNT + 50 - accepted * AMOUNT
    assert len(harness.bank.submitted) == accepted  # type: ignore[attr-defined]  # a scripted bank
