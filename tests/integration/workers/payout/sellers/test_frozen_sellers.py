"""A frozen seller gets no payouts; everything else continues."""

from typing import Any
from unittest.mock import ANY

from holdfast.office.sellers.commands import freeze_seller, unfreeze_seller
from schemas.outgoing import FreezeReason
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    OVER_LIMIT,
    money,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.events import (
    SellersPlatform,
    bank_credited,
    credit_data,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import EmittedEvent, Harness
from tests.workflow_support.races import while_paused
from workers.relay.reconciler import sweep

UNDER_REVIEW = ("withdrawal.pending", "under_review")


def freeze(
    harness: Harness, platform: SellersPlatform, seller: str, *, silent: bool = False
) -> list[EmittedEvent]:
    before = len(harness.emitted)
    with harness.transactions.begin("freeze_seller") as work:
        freeze_seller(work, platform.shop, seller, reason=FreezeReason.LEGAL, is_silent=silent)
    return harness.emitted[before:]


def unfreeze(harness: Harness, platform: SellersPlatform, seller: str) -> list[EmittedEvent]:
    before = len(harness.emitted)
    with harness.transactions.begin("unfreeze_seller") as work:
        unfreeze_seller(work, platform.shop, seller)
    harness.run()
    return harness.emitted[before:]


def stuck(harness: Harness) -> dict[str, int]:
    return sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)


def test_frozen_seller_receives_money_but_gets_no_payouts(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    # Accepted but not yet submitted: it waits as if paused.
    harness.book_withdrawals(platform.withdraws(seller, 1_000))
    [check], harness.commands = harness.commands, []
    harness.handle(check)
    on_its_way, harness.commands = harness.commands, []
    [emitted] = freeze(harness, platform, seller)
    assert (emitted.type, emitted.data) == (
        "seller.frozen",
        {"seller_id": seller, "reason": "legal", "sequence": ANY},
    )
    assert freeze(harness, platform, seller) == [], "frozen once"
    harness.handle(*on_its_way)
    [pending] = harness.seller_withdraws(platform.withdraws(seller, 2_000))
    assert (pending.type, pending.data["reason"]) == UNDER_REVIEW
    assert "until" not in pending.data
    assert not [event for event in harness.emitted if event.type.startswith("payout.")]
    harness.released_order(platform.shop, splits={seller: 500})
    assert money(harness, platform, seller) == (7_500, 3_000)
    order = order_data(splits={seller: 700})
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(refund_requested(platform.shop, order, {seller: 700}, refund_id="r"))
    assert harness.value("SELECT state FROM refunds WHERE refund_id = 'r'") != "ready", "buyers get theirs"
    found = stuck(harness)
    assert (found["cooled_off_withdrawals"], found["resting_transfers"]) == (0, 0)
    after_unfreeze = unfreeze(harness, platform, seller)
    assert withdrawal_answers(after_unfreeze) == [ACCEPTED]
    types = [event.type for event in after_unfreeze]
    assert types.count("payout.submitted") == 2
    assert types.count("seller.unfrozen") == 1


def test_silent_freeze_looks_like_a_limit_to_the_shop(harness: Harness, platform: SellersPlatform) -> None:
    seller, watched = (harness.a_seller(platform, available=10_000) for _ in range(2))
    set_limits(harness, platform.shop, watched, per_withdrawal=100)
    assert freeze(harness, platform, seller, silent=True) == []
    [silent] = harness.seller_withdraws(platform.withdraws(seller, 2_000))
    [limited] = harness.seller_withdraws(platform.withdraws(watched, 2_000))
    assert withdrawal_answers([silent, limited]) == [OVER_LIMIT, OVER_LIMIT]
    assert silent.data["detail"] == limited.data["detail"]
    assert withdrawal_answers(unfreeze(harness, platform, seller)) == [ACCEPTED]


def test_cooling_off_applies_after_the_freeze(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    harness.send_seller_requests(platform.enrols(seller, destination_id="d-2"))
    freeze(harness, platform, seller)
    asked = platform.withdraws(seller, 2_000, destination_id="d-2")
    assert withdrawal_answers(harness.seller_withdraws(asked)) == [UNDER_REVIEW]
    assert withdrawal_answers(unfreeze(harness, platform, seller)) == [COOLING_OFF]
    assert set(withdrawal_answers(harness.seller_withdraws(asked))) == {UNDER_REVIEW, COOLING_OFF}, (
        "told again as it was"
    )


def test_withdrawal_racing_an_unfreeze_is_resumed(harness: Harness, platform: SellersPlatform) -> None:
    """Otherwise the withdrawal would wait forever for a freeze that has already ended."""
    seller = harness.a_seller(platform, available=10_000)
    freeze(harness, platform, seller)
    harness.book_withdrawals(platform.withdraws(seller, 2_000))
    [check], harness.commands = harness.commands, []

    def end() -> Any:
        with harness.transactions.begin("unfreeze_seller") as work:
            return unfreeze_seller(work, platform.shop, seller)

    harness.emitted.clear()
    judging = "workers.payout.withdrawals.processing.lock_available"
    while_paused(harness.engine, judging, lambda: harness.handle(check), end)
    harness.run()
    assert withdrawal_answers(harness.emitted) == [UNDER_REVIEW, ACCEPTED]


def test_freeze_waits_for_a_submission_in_progress(harness: Harness, platform: SellersPlatform) -> None:
    """No submission may start after the freeze returns, so the freeze must wait for one that has started."""
    seller = harness.a_seller(platform, available=10_000)
    harness.book_withdrawals(platform.withdraws(seller, 2_000))
    while_paused(
        harness.engine,
        "workers.payout.transfers.instruction_store._mark_arrays",
        harness.run,
        lambda: freeze(harness, platform, seller),
    )
    [late] = harness.execute(
        """
        SELECT f.frozen_at > t.sent_at AS right_order FROM seller_freezes AS f
        JOIN withdrawals AS w USING (shop_id, seller_id) JOIN transfers AS t USING (payout_id)
        WHERE seller_id = :s
    """,
        s=seller,
    )
    assert late.right_order


def test_enrolment_with_money_already_waiting_starts_a_cooling_off(
    harness: Harness, platform: SellersPlatform
) -> None:
    """
    Otherwise anyone with the platform's key could enrol in the name of a seller who has not yet
    enrolled, and withdraw that seller's money at once.
    """
    harness.released_order(platform.shop, splits={"s-rich": 1_000})
    harness.send_seller_requests(platform.enrols("s-rich"))
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws("s-rich", 1_000))) == [COOLING_OFF]
