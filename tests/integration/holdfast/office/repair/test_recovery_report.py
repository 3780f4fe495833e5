"""Which transfers the recovery report lists for manual review after a restore."""

import pytest

from tests.integration.command_support.command_runs import Holdfast, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import (
    WHY,
    HarnessFactory,
    ListingBank,
    lost_payout,
    reported,
)
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from workers.payout.instructions import BankStatus, ListedTransfer


def a_refund(harness: Harness, shop: str, amount: int = 4_000) -> str:
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    refund = fresh("r")
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": amount}, refund_id=refund))
    return refund


def test_transfer_known_to_both_sides_is_not_reported_in_any_state(
    cli: Holdfast, make_harness: HarnessFactory, bank: ListingBank
) -> None:
    harness = make_harness(bank)
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=10_000)
    for mood in ("settle", "reject", "accept", "accept in silence"):
        bank.mood = mood
        harness.seller_withdraws(platform.withdraws(seller, 1_000))
    bank.mood = "settle"
    harness.seller_withdraws(platform.withdraws(seller, 1_000))
    *_, came_back = bank.statuses
    bank.sends_back(came_back)
    assert reported(cli, bank) == {}, "the list of returns tells it"
    harness.collect_returns()
    bank.mood = "reject"
    refused = a_refund(harness, shop)
    by_hand = a_refund(harness, shop)
    bank.mood = "settle"
    returned = a_refund(harness, shop)
    *_, came_back = bank.statuses
    bank.sends_back(came_back)
    harness.collect_returns()
    mark = outbox_mark(harness)
    assert cli("refund", "settle", "--shop", shop, "--refund", by_hand, *WHY).exit_code == 0
    for refund in (refused, returned):
        assert cli("refund", "retry", "--shop", shop, "--refund", refund, *WHY).exit_code == 0
    relay_since(harness, mark)
    assert len(set(bank.statuses)) == 5 + 3 + 2
    assert reported(cli, bank) == {}


@pytest.mark.parametrize("state", ["checking", "pending"])
def test_lost_payout_is_not_reported_while_its_resent_withdrawal_is_in_progress(
    cli: Holdfast, make_harness: HarnessFactory, bank: ListingBank, state: str
) -> None:
    """
    The resent withdrawal has no transfer yet, because it awaits its password check or a review. Its
    transfer will have the id that the bank already knows.
    """
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    withdrawal = fresh("w")
    id_ = lost_payout(bank, platform.shop, withdrawal, 4_000)
    assert reported(cli, bank) == {id_: "transfer_unknown_to_us"}
    resent = platform.withdraws(seller, 4_000, withdrawal_id=withdrawal)
    if state == "checking":
        harness.book_withdrawals(resent)
    else:
        limits = ("seller", "limits", platform.shop, seller, "--currency", "CNY", "--per-withdrawal", "1000")
        assert cli(*limits).exit_code == 0
        harness.seller_withdraws(resent)
    assert harness.value("SELECT state FROM withdrawals WHERE withdrawal_id = :w", w=withdrawal) == state
    assert reported(cli, bank) == {}


def test_lost_payout_is_reported_as_paid_if_its_resent_withdrawal_is_refused(
    cli: Holdfast, make_harness: HarnessFactory, bank: ListingBank
) -> None:
    """
    The resent withdrawal is refused because its money has not been released again since the
    restore. A refusal is final, so operators must see that the bank paid it.
    """
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=3_999)
    withdrawal = fresh("w")
    id_ = lost_payout(bank, platform.shop, withdrawal, 4_000)
    harness.seller_withdraws(platform.withdraws(seller, 4_000, withdrawal_id=withdrawal))
    assert reported(cli, bank) == {id_: "transfer_paid_though_refused"}


def test_transfer_that_settles_while_the_report_runs_is_not_reported(
    cli: Holdfast, make_harness: HarnessFactory, bank: ListingBank
) -> None:
    """The transfer settles and is booked after the bank's list is read, but before the database is."""
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    bank.mood = "accept"
    harness.seller_withdraws(platform.withdraws(seller, 1_000))
    list_before = bank.transfers_after

    def list_and_settle(position: int, limit: int) -> list[ListedTransfer]:
        listed = list_before(position, limit)
        bank.decides(BankStatus.SETTLED)
        harness.fire_timers("check_transfer")
        return listed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(bank, "transfers_after", list_and_settle)
        assert reported(cli, bank) == {}
    assert harness.value(
        "SELECT state FROM transfers WHERE end_to_end_id = :id", id=next(iter(bank.statuses))
    ) == ("settled")
