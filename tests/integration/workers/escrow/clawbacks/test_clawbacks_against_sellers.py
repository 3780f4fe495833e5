"""Clawbacks take released money from the available balance; the remainder becomes debt."""

from collections.abc import Callable
from uuid import UUID, uuid4

import pytest
from sqlalchemy.exc import IntegrityError

from holdfast.office.payouts.commands import execute_rejection
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    held_order,
    only_event,
    owed_by,
    released_now,
)
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.books import balance
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import Harness
from workers.escrow.clawbacks.booking import make_clawbacks
from workers.escrow.clawbacks.store import Clawback
from workers.payout.withdrawals.decisions import Proposal, ReviewVerdict
from workers.payout.withdrawals.store import lock_pending, mark_decided_by, write_proposal


def a_clawback(
    shop: str, amount: int, *, seller: str = SELLER, claim_id: UUID | None = None, currency: str = "CNY"
) -> Clawback:
    return Clawback(
        claim_id=claim_id or uuid4(),
        shop_id=shop,
        seller_id=seller,
        currency=currency,
        amount_minor=amount,
        cause="operator",
        reason="sold what was not theirs",
        operator="ada",
    )


def claw_back(harness: Harness, *clawbacks: Clawback) -> int:
    with harness.transactions.begin("make_claims") as work:
        return make_clawbacks(work, clawbacks)


def a_shop_where(harness: Harness, released: int) -> str:
    shop = harness.a_shop()
    released_now(harness, shop, held_order(harness, shop, splits={SELLER: released}))
    return shop


def available(harness: Harness, shop: str, seller: str = SELLER) -> int:
    return balance(harness.engine, shop, seller).get("available", 0)


def test_clawback_takes_from_the_available_balance(harness: Harness) -> None:
    shop = a_shop_where(harness, released=10_000)
    assert claw_back(harness, a_clawback(shop, 4_000)) == 1
    assert available(harness, shop) == 6_000
    assert owed_by(harness, shop) == 0
    assert balance(harness.engine, shop, SELLER)["recovered"] == 4_000


def test_uncovered_part_of_a_clawback_is_owed(harness: Harness) -> None:
    shop = a_shop_where(harness, released=10_000)
    claw_back(harness, a_clawback(shop, 15_000))
    assert available(harness, shop) == 0
    assert owed_by(harness, shop) == 5_000
    assert balance(harness.engine, shop, SELLER)["recovered"] == 15_000


def test_clawback_against_an_empty_balance_is_owed_in_full(harness: Harness) -> None:
    shop = harness.a_shop()
    claw_back(harness, a_clawback(shop, 7_000, seller="newcomer"))
    assert owed_by(harness, shop, "newcomer") == 7_000


def test_later_releases_pay_off_the_debt_first(harness: Harness) -> None:
    shop = a_shop_where(harness, released=1_000)
    claw_back(harness, a_clawback(shop, 6_000))
    for released, left, withdrawable in ((2_000, 3_000, 0), (2_000, 1_000, 0), (2_000, 0, 1_000)):
        emitted = only_event(
            released_now(harness, shop, held_order(harness, shop, splits={SELLER: released})), "hold.released"
        )
        debt_paid = released - withdrawable
        assert (emitted.data["amount"], emitted.data["debt_paid"]) == (withdrawable, debt_paid)
        assert owed_by(harness, shop) == left
        assert available(harness, shop) == withdrawable
    emitted = only_event(released_now(harness, shop, held_order(harness, shop)), "hold.released")
    assert "debt_paid" not in emitted.data, "nothing was owed any more"


def test_several_releases_in_one_batch_repay_a_sellers_debt_only_once(harness: Harness) -> None:
    shop = harness.a_shop()
    claw_back(harness, a_clawback(shop, 5_000))
    for order in [held_order(harness, shop, splits={SELLER: 3_000}) for _ in range(3)]:
        harness.pass_protection(shop, order["order_id"])
    harness.fire_timers("release_hold")
    assert owed_by(harness, shop) == 0
    assert available(harness, shop) == 4_000


def test_fee_is_deducted_before_a_release_repays_debt(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=1_000)
    claw_back(harness, a_clawback(shop, 20_000))
    released_now(harness, shop, held_order(harness, shop))
    assert owed_by(harness, shop) == 11_000
    assert balance(harness.engine, shop, SELLER)["fees"] == 1_000


def test_release_with_a_100_percent_fee_repays_no_debt(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=10_000)
    claw_back(harness, a_clawback(shop, 5_000))
    released_now(harness, shop, held_order(harness, shop))
    assert owed_by(harness, shop) == 5_000


def test_clawbacks_in_one_transaction_together_take_at_most_the_available_balance(harness: Harness) -> None:
    shop = a_shop_where(harness, released=10_000)
    assert claw_back(harness, *[a_clawback(shop, 4_000) for _ in range(3)]) == 3
    assert available(harness, shop) == 0
    assert owed_by(harness, shop) == 2_000
    taken = [
        row.taken_minor
        for row in harness.execute("SELECT taken_minor FROM claims WHERE shop_id = :shop", shop=shop)
    ]
    assert sorted(taken) == [2_000, 4_000, 4_000]


def test_successive_clawbacks_add_up(harness: Harness) -> None:
    shop = a_shop_where(harness, released=5_000)
    for _ in range(3):
        claw_back(harness, a_clawback(shop, 3_000))
    assert available(harness, shop) == 0
    assert owed_by(harness, shop) == 4_000


def test_clawback_with_a_known_id_is_booked_once(harness: Harness) -> None:
    shop = a_shop_where(harness, released=10_000)
    once = a_clawback(shop, 4_000)
    assert [claw_back(harness, once), claw_back(harness, once)] == [1, 0]
    assert available(harness, shop) == 6_000


def test_clawback_touches_no_other_seller_shop_or_currency(harness: Harness) -> None:
    shop = a_shop_where(harness, released=10_000)
    claw_back(harness, a_clawback(shop, 4_000, seller="other"), a_clawback(harness.a_shop(), 4_000))
    claw_back(harness, a_clawback(shop, 4_000, currency="EUR"))
    assert available(harness, shop) == 10_000
    released_now(harness, shop, held_order(harness, shop, splits={SELLER: 500}))
    assert available(harness, shop) == 10_500


def test_seller_can_withdraw_only_the_balance_left_after_a_clawback(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=10_000)
    claw_back(harness, a_clawback(shop, 4_000, seller=seller))
    [refused] = harness.seller_withdraws(platform.withdraws(seller, 6_001))
    assert refused.data["reason"] == "insufficient_funds"
    emitted = harness.seller_withdraws(platform.withdraws(seller, 6_000))
    assert "withdrawal.accepted" in [event.type for event in emitted]


def test_clawback_does_not_recall_a_withdrawal_in_progress(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=10_000)
    harness.seller_withdraws(platform.withdraws(seller, 9_000))
    claw_back(harness, a_clawback(shop, 4_000, seller=seller))
    assert available(harness, shop, seller) == 0
    assert owed_by(harness, shop, seller) == 3_000


def test_clawback_does_not_touch_an_open_hold(harness: Harness) -> None:
    shop = harness.a_shop()
    held_order(harness, shop)
    claw_back(harness, a_clawback(shop, 4_000))
    assert balance(harness.engine, shop, SELLER)["held"] == 10_000


@pytest.mark.parametrize("change", ["owed_minor = -1"])
def test_the_database_itself_refuses_a_negative_debt(harness: Harness, change: str) -> None:
    shop = harness.a_shop()
    claw_back(harness, a_clawback(shop, 1, seller=fresh("s")))
    with pytest.raises(IntegrityError, match="receivables_not_negative_check"):
        harness.execute(f"UPDATE receivables SET {change} WHERE shop_id = :shop", shop=shop)


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("how", ["refused", "returned", "rejected in review"])
@pytest.mark.parametrize(("clawed_back", "left"), [(4_000, (6_000, 0)), (15_000, (0, 5_000))])
def test_failed_or_returned_payout_pays_debts_first(
    make_harness: Callable[[ScriptedBank], Harness], how: str, clawed_back: int, left: tuple[int, int]
) -> None:
    """Otherwise a seller could avoid a clawback by paying out to a bad account and withdrawing again."""
    bank = ScriptedBank(submit=[PENDING if how == "refused" else SETTLED], find=[REJECTED])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    shop = platform.shop
    seller = harness.a_seller(platform, available=10_000)
    if how == "rejected in review":
        harness.execute(
            "INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor)"
            " VALUES (:shop, 'seller', :seller, 'CNY', 1)",
            shop=shop,
            seller=seller,
        )
    harness.seller_withdraws(platform.withdraws(seller, 10_000))
    claw_back(harness, a_clawback(shop, clawed_back, seller=seller))
    assert available(harness, shop, seller) == 0
    assert owed_by(harness, shop, seller) == clawed_back
    match how:
        case "refused":
            harness.fire_timers("check_transfer")
        case "returned":
            bank.sends_back(bank.submitted[0].end_to_end_id)
            harness.collect_returns()
        case _:
            payout_id = harness.value("SELECT payout_id FROM withdrawals WHERE seller_id = :s", s=seller)
            with harness.transactions.begin("review_withdrawal") as work:
                [pending] = lock_pending(work.connection, [payout_id])
                write_proposal(
                    work.connection, payout_id, Proposal(ReviewVerdict.REJECT, "ada"), why="", now=work.now
                )
                mark_decided_by(work.connection, payout_id, by="bob", why="", now=work.now)
                execute_rejection(work, pending)
    assert (available(harness, shop, seller), owed_by(harness, shop, seller)) == left
