"""A replayed withdrawal waits for funds that are about to arrive, but not for funds that never will."""

from datetime import timedelta
from itertools import count

import pytest
from sqlalchemy import event

from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import met_at_a_lock
from workers.recovery.replay.store import (
    ask_for_replay,
    begin_replay,
    find_coming_holds,
    find_covered,
    find_newest_replay,
    give_up_replay,
    have_money_soon,
)
from workers.recovery.replay.windows import RequestedWithdrawal


def test_withdrawal_waits_only_if_upcoming_releases_cover_its_whole_amount(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    [hold] = harness.execute("SELECT seller_id, currency FROM holds WHERE shop_id = :shop", shop=shop)

    def has_funds_soon(amount: int, within: timedelta) -> bool:
        withdrawal = RequestedWithdrawal(shop, hold.seller_id, hold.currency, amount)
        with harness.engine.connect() as connection:
            assert find_covered(connection, [withdrawal]) == set()
            return have_money_soon(connection, [withdrawal], within=within)

    assert has_funds_soon(10_000, timedelta(days=8))
    assert not has_funds_soon(10_000, timedelta(minutes=2)), "it is released in days"
    assert not has_funds_soon(10_001, timedelta(days=8)), "there is less"


@pytest.mark.parametrize("matched_after", [1, 2])
def test_withdrawal_waits_for_a_credit_matched_during_its_funds_check(harness, matched_after):
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 10_000})
    # The order and its credit commit without seeing each other.
    met_at_a_lock(
        harness.engine,
        "LOCK TABLE outbox IN SHARE MODE",
        lambda: harness.send_orders(order_paid(shop, order)),
        lambda: harness.send_bank_events(bank_credited(credit_data(order))),
    )
    statements = count(1)
    emitted = []

    def match(*_):
        if next(statements) == matched_after:
            emitted.extend(harness.fire_timers("match_credits"))

    with harness.engine.connect() as connection:
        event.listen(connection, "after_cursor_execute", match)
        withdrawal = RequestedWithdrawal(shop, "s-1", "CNY", 10_000)
        assert have_money_soon(connection, [withdrawal], within=timedelta(days=8))
    assert [event.type for event in emitted] == ["order.funded"]


def test_withdrawal_does_not_wait_for_a_hold_over_the_exposure_limit(harness: Harness) -> None:
    shop = harness.a_shop(funding="announced")
    harness.send_orders(order_paid(shop, order_data(splits={"s-1": 10_000})))
    [hold] = harness.execute("SELECT seller_id, currency FROM holds WHERE shop_id = :shop", shop=shop)

    def has_funds_soon() -> bool:
        with harness.engine.connect() as connection:
            withdrawal = RequestedWithdrawal(shop, hold.seller_id, hold.currency, 10_000)
            return have_money_soon(connection, [withdrawal], within=timedelta(days=8))

    assert has_funds_soon()
    harness.execute("UPDATE holds SET awaits_room = true WHERE shop_id = :shop", shop=shop)
    assert not has_funds_soon()


def test_a_withdrawal_is_not_covered_by_a_release_that_came_after_it(harness):
    """
    The withdrawal was rejected before the restore, and a later refund or chargeback may have used
    the released money.
    """
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 10_000})
    second = timedelta(seconds=1)
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(shop, order["order_id"])
    due = harness.value("SELECT release_at FROM holds WHERE shop_id = :shop", shop=shop)
    with harness.engine.begin() as connection:
        ask_for_replay(connection, since=due - 2 * second, asked_by="ada", why="restored")
        replay_id = find_newest_replay(connection).replay_id
        begin_replay(connection, replay_id, first_offset=0, last_offset=0, is_complete=True)
        coming = find_coming_holds(connection, [(shop, "s-1")], until=due + second)
        give_up_replay(connection)
    harness.fire_timers("release_hold")
    before, after = (
        RequestedWithdrawal(shop_id=shop, seller_id="s-1", currency="CNY", amount_minor=10_000, signed_at=at)
        for at in (due - second, due + second)
    )
    with harness.engine.connect() as connection:
        assert find_covered(connection, [before, after], coming=coming) == {after}
