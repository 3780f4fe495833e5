"""A refund is submitted while the bank reverses the credit that it would return."""

from collections.abc import Callable
from functools import partial

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    held_order,
    refund_state,
)
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, SETTLED, ScriptedBank
from tests.workflow_support.events import bank_debited, debit_data, fresh, refund_requested
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import while_paused
from workers.payment.statement_entries import handlers as payment


@pytest.mark.parametrize("was_submitted", ["never", "perhaps"])
def test_refund_is_not_sent_if_a_concurrent_chargeback_commits(
    make_harness: Callable[[ScriptedBank], Harness], was_submitted: str
) -> None:
    """Otherwise the buyer would be paid twice: once by the chargeback and once by the refund."""
    bank = ScriptedBank(
        submit=[SETTLED] if was_submitted == "never" else [NO_ANSWER, SETTLED], find=[NEVER_SEEN]
    )
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    harness.receive_escrow_events(refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id))
    submit_refund: Callable[[], object] = harness.run
    if was_submitted == "perhaps":
        harness.run()
        submit_refund = partial(harness.fire_timers, "check_refund")
    sent_before = len(bank.submitted)
    debit = bank_debited(debit_data(order))
    while_paused(
        harness.engine,
        # The order is not confirmed any more; its refunds are still to be held back.
        "workers.payout.refunds.store.hold_back_refunds",
        lambda: payment.receive_bank_events(harness.transactions, [debit]),
        submit_refund,
    )
    harness.run()
    assert len(bank.submitted) == sent_before
    assert refund_state(harness, refund_id) == ("waiting" if was_submitted == "never" else "unknown")


def test_chargeback_waits_for_a_refund_being_submitted(
    make_harness: Callable[[ScriptedBank], Harness],
) -> None:
    bank = ScriptedBank(submit=[SETTLED])
    harness = make_harness(bank)
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    harness.receive_escrow_events(refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id))
    while_paused(
        harness.engine,
        "workers.payout.transfers.life_cycle.pass_gate",
        harness.run,
        lambda: charged_back(harness, order),
    )
    assert len(bank.submitted) == 1
    assert refund_state(harness, refund_id) == "settled"
