"""
A seller's first clawback races with incoming money for the same seller, which must pay the debt.

At first neither transaction finds a debt row, so locking that row would not serialise them.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from uuid import UUID, uuid4

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import held_order, owed_by
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_debited, debit_data
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import TIMEOUT_SECONDS, locked, wait_for_waiters
from workers.escrow.clawbacks.booking import make_clawbacks
from workers.escrow.clawbacks.store import Clawback
from workers.payment.statement_entries import handlers as payment

Act = Callable[[], Any]
AMOUNT = 10_000


def claw_back(harness: Harness, shop: str, seller: str) -> Act:
    """Return a function that books an operator's clawback of all that the seller has earned."""
    made = Clawback(
        claim_id=uuid4(),
        shop_id=shop,
        seller_id=seller,
        currency="CNY",
        amount_minor=AMOUNT,
        cause="operator",
        reason="a race",
        operator="ada",
    )

    def act() -> None:
        with harness.transactions.begin("make_claims") as work:
            make_clawbacks(work, [made])

    return act


def hold_of(harness: Harness, order: dict[str, Any]) -> UUID:
    hold_id: UUID = harness.value("SELECT hold_id FROM holds WHERE order_id = :o", o=order["order_id"])
    return hold_id


def in_this_order(harness: Harness, shop: str, *acts: Act) -> None:
    """Start the actions in order, each blocked at the seller's balance lock or behind the previous one."""
    with ThreadPoolExecutor(len(acts)) as pool:
        with locked(harness.engine, "SELECT 1 FROM available_balances WHERE shop_id = :s FOR UPDATE", s=shop):
            started = []
            for number, act in enumerate(acts, 1):
                started.append(pool.submit(act))
                wait_for_waiters(harness.engine, number)
        for future in started:
            future.result(TIMEOUT_SECONDS)
    harness.run()


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("taking", ["a claim", "a charge-back"])
@pytest.mark.parametrize("coming", ["a release", "a payout that failed", "a payout that was returned"])
@pytest.mark.parametrize("first", ["the claim", "the money"])
def test_incoming_money_racing_a_first_clawback_pays_the_debt(
    make_harness: Callable[[ScriptedBank], Harness], taking: str, coming: str, first: str
) -> None:
    """
    Without a lock between the two transactions, the seller would end up owing 10,000 while also
    being able to withdraw 10,000.
    """
    bank = ScriptedBank(submit=[SETTLED if "returned" in coming else PENDING], find=[REJECTED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    shop = platform.shop
    seller = harness.a_seller(platform)
    spent = harness.released_order(shop, splits={seller: AMOUNT})
    harness.seller_withdraws(platform.withdraws(seller, AMOUNT))
    match coming:
        case "a release":
            order = held_order(harness, shop, splits={seller: AMOUNT})
            harness.pass_protection(shop, order["order_id"])
            hold_id = hold_of(harness, order)

            def arrive() -> None:
                harness.release(hold_id)

        case "a payout that failed":

            def arrive() -> None:
                harness.fire_timers("check_transfer")

        case _:
            bank.sends_back(bank.submitted[0].end_to_end_id)
            arrive = harness.collect_returns
    take = claw_back(harness, shop, seller)
    if taking == "a charge-back":
        payment.receive_bank_events(harness.transactions, [bank_debited(debit_data(spent))])
        command, harness.commands = harness.commands, []

        def take() -> None:
            harness.handle(*command)

    in_this_order(harness, shop, *((take, arrive) if first == "the claim" else (arrive, take)))
    assert balance(harness.engine, shop, seller).get("available", 0) == 0
    assert owed_by(harness, shop, seller) == 0
