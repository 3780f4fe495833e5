"""Withdrawals that arrive after a data loss wait until the lost ones have been replayed."""

import pytest
from msgspec.structs import replace

from infra.messaging.queue_progress import NEVER
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    money,
    withdrawal_answers,
)
from tests.workflow_support.banks import UnreliableBank
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from workers.recovery.replay.store import (
    ask_for_replay,
    find_not_taken_in,
    find_sellers_needing_release,
    give_up_replay,
)
from workers.recovery.replay.windows import RequestedWithdrawal
from workers.recovery.undecided_withdrawals import review_undecided
from workers.relay.reconciler import sweep


@pytest.fixture
def seller(harness, platform):
    yield harness.a_seller(platform, available=10_000)
    end_replay(harness)


def begin_replay(harness):
    with harness.transactions.begin("replay") as work:
        assert ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")


def end_replay(harness):
    with harness.engine.begin() as connection:
        give_up_replay(connection)


def awaited(harness, event):
    with harness.engine.connect() as connection:
        return bool(find_not_taken_in(connection, [event.key]))


def test_new_withdrawal_does_not_take_the_money_of_a_lost_one(harness, platform, seller):
    begin_replay(harness)
    assert harness.seller_withdraws(platform.withdraws(seller, 7_000)) == []
    lost = replace(platform.withdraws(seller, 6_000), is_replayed=True)
    harness.book_withdrawals(lost)
    assert awaited(harness, lost)
    harness.run()
    assert not awaited(harness, lost)
    assert withdrawal_answers(harness.fire_timers("check_password")) == []
    assert money(harness, platform, seller) == (4_000, 6_000)

    end_replay(harness)
    assert withdrawal_answers(harness.fire_timers("check_password")) == [
        ("withdrawal.rejected", "insufficient_funds")
    ]


def test_withdrawal_from_before_the_data_loss_is_funded_before_a_replayed_one(harness, platform, seller):
    harness.book_withdrawals(platform.withdraws(seller, 7_000))
    begin_replay(harness)
    harness.seller_withdraws(replace(platform.withdraws(seller, 6_000), is_replayed=True))
    assert money(harness, platform, seller) == (3_000, 7_000)
    review_undecided(harness.engine, UnreliableBank())
    assert withdrawal_answers(harness.fire_timers("check_password")) == [
        ("withdrawal.rejected", "insufficient_funds")
    ]


def test_lost_withdrawal_resent_by_the_shop_is_decided_when_replayed(harness, platform, seller):
    begin_replay(harness)
    lost = platform.withdraws(seller, 6_000)
    assert withdrawal_answers(harness.seller_withdraws(lost, replace(lost, is_replayed=True))) == [ACCEPTED]
    assert not awaited(harness, lost)


def test_replayed_withdrawal_does_not_wait_for_a_backlog_of_later_events(harness, platform, seller):
    begin_replay(harness)
    harness.processed_until = NEVER
    lost = replace(platform.withdraws(seller, 6_000), is_replayed=True)
    assert withdrawal_answers(harness.seller_withdraws(lost)) == [ACCEPTED]


def test_overdue_scan_skips_withdrawals_that_wait_for_the_replay(harness, platform, seller):
    def overdue():
        return sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)["resting_attempts"]

    begin_replay(harness)
    harness.seller_withdraws(platform.withdraws(seller, 7_000))
    assert overdue() == 0
    end_replay(harness)
    assert overdue() == 1
    harness.run()


def test_overdue_scan_skips_holds_that_the_replay_has_not_reached(harness, platform, seller):
    def overdue():
        return sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)["overdue_holds"]

    order = order_data(splits={seller: 5_000})
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    begin_replay(harness)
    harness.pass_protection(platform.shop, order["order_id"])
    assert overdue() == 0
    end_replay(harness)
    assert overdue() == 1
    harness.run()


@pytest.mark.parametrize(
    ("amounts", "needs_release"),
    [([10_000], False), ([12_000], True), ([15_001], False), ([6_000] * 2, True)],
)
def test_replay_releases_holds_only_if_they_can_cover_a_withdrawal(
    harness, platform, seller, amounts, needs_release
):
    harness.send_orders(order_paid(platform.shop, order_data(splits={seller: 5_000})))
    withdrawals = [RequestedWithdrawal(platform.shop, seller, "CNY", amount) for amount in amounts]
    with harness.engine.connect() as connection:
        assert bool(find_sellers_needing_release(connection, withdrawals)) == needs_release
