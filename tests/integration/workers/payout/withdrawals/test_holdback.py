"""No payout takes the holdback, and no withdrawal is below the minimum."""

import math
from datetime import timedelta
from fractions import Fraction

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from accounting.errors import CommandFailed
from accounting.journal.postings import SellerCurrency
from holdfast.office.payouts.seller_payout_commands import (
    Payee,
    approve_seller_payout,
    propose_seller_payout,
)
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    money,
    set_limits,
    withdrawal_answers,
)
from tests.workflow_support.events import bank_debited, debit_data, order_data, order_paid, refund_requested
from tests.workflow_support.races import side_by_side
from workers.payout.withdrawals.limit_store import plan_withdrawals
from workers.payout.withdrawals.terms import PayoutTerms, Share
from workers.payout.withdrawals.terms_store import find_conditions, write_terms
from workers.recovery.replay.store import find_covered, find_sellers_needing_release
from workers.recovery.replay.windows import RequestedWithdrawal

INSUFFICIENT = ("withdrawal.rejected", "insufficient_funds")
BELOW_MINIMUM = ("withdrawal.rejected", "below_minimum")

TERMS = st.builds(
    PayoutTerms,
    st.none() | st.integers(0, 300),
    st.none() | st.integers(0, 800),
    st.none() | st.builds(Share, st.integers(0, 10_000), st.integers(1, 90)),
)
STEPS = st.lists(
    st.tuples(st.sampled_from(["release", "withdraw", "withdraw", "chargeback"]), st.integers(1, 2_000)),
    min_size=3,
    max_size=7,
)


def set_terms(harness, shop, terms, seller="", currency="CNY"):
    with harness.engine.begin() as connection:
        write_terms(connection, shop, seller, currency, terms)


def plan(harness, shop, *sellers):
    with harness.transactions.begin("plan") as work:
        keys = [SellerCurrency(shop, seller, "CNY") for seller in sellers]
        planned = plan_withdrawals(work.connection, keys, now=work.now)
    return [planned.get(key) for key in keys]


def withdraw(harness, platform, seller, amount):
    [answer] = withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, amount)))
    return answer


def close(harness, shop):
    harness.execute("UPDATE shops SET closing_since = now() WHERE shop_id = :shop", shop=shop)


def first_set(*values):
    """Return the first value that is not None, or 0."""
    return next((value for value in values if value is not None), 0)


@settings(max_examples=12, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(of_shop=TERMS, own=TERMS, steps=STEPS)
def test_a_seller_can_withdraw_exactly_the_balance_less_the_holdback(harness, of_shop, own, steps):
    platform = harness.platform(harness.a_shop())
    shop = platform.shop
    seller = harness.a_seller(platform)
    set_terms(harness, shop, of_shop)
    set_terms(harness, shop, own, seller)
    minimum = first_set(own.minimum_minor, of_shop.minimum_minor)
    fixed = first_set(own.holdback_minor, of_shop.holdback_minor)
    share = first_set(own.share, of_shop.share)
    orders = []
    released = 0
    balance = 0
    for step, amount in [("release", 1_000), *steps]:
        free = balance - max(fixed, math.ceil(released * Fraction(share and share.bps, 10_000)))
        assert plan(harness, shop, seller) == [free if free >= max(minimum, 1) else None]
        if step == "release":
            orders.append(harness.released_order(shop, splits={seller: amount}))
            released = released + amount
            balance = balance + amount
        elif step == "chargeback" and orders:
            order = orders.pop(amount % len(orders))
            harness.send_bank_events(bank_debited(debit_data(order)))
            harness.fire_timers("settle_claims")
            balance -= order["amount"]
        elif step == "withdraw":
            assert withdraw(harness, platform, seller, max(free, 0) + 1) == INSUFFICIENT
            if 1 < minimum <= free:
                assert withdraw(harness, platform, seller, minimum - 1) == BELOW_MINIMUM
            if free >= max(minimum, 1):
                taken = min(max(amount, minimum), free)
                assert withdraw(harness, platform, seller, taken) == ACCEPTED
                balance -= taken
        assert money(harness, platform, seller)[0] == max(balance, 0)


def test_percentage_holdback_applies_to_each_net_release_for_exactly_the_configured_days(harness):
    shop = harness.a_shop(fee_bps=1_000)
    set_terms(harness, shop, PayoutTerms(holdback_minor=5, share=Share(1_000, 30)))
    set_terms(harness, shop, PayoutTerms(holdback_minor=9_999), currency="EUR")
    for amount in (3_010, 7_000):
        harness.released_order(shop, splits={"s-1": amount, "s-2": 50_000})
    first, second = (
        row.released_at
        for row in harness.execute(
            "SELECT DISTINCT released_at FROM holds WHERE shop_id = :shop ORDER BY 1", shop=shop
        )
    )
    [day_seconds] = harness.execute("SELECT max(protection_day_seconds) FROM deployment")[0]
    days = timedelta(seconds=30 * (day_seconds or 86_400))
    tick = timedelta(microseconds=1)
    key = SellerCurrency(shop, "s-1", "CNY")
    with harness.engine.connect() as connection:
        holdbacks = [
            find_conditions(connection, [key], now=now)[key].holdback_minor
            for now in (first + days - tick, first + days, second + days)
        ]
    assert holdbacks == [901, 630, 5]


@pytest.mark.parametrize(
    ("share", "answer"), [(None, "refund.rejected"), (Share(10_000, 14), "refund.accepted")]
)
def test_return_within_the_refund_days_needs_a_holdback(harness, platform, share, answer):
    shop = platform.shop
    harness.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :shop", shop=shop)
    set_terms(harness, shop, PayoutTerms(share=share))
    seller = harness.a_seller(platform)
    order = harness.released_order(shop, splits={seller: 1_000})
    withdraw(harness, platform, seller, 1_000)
    emitted = harness.send_buyer_requests(refund_requested(shop, order, {seller: 1_000}))
    assert answer in [event.type for event in emitted]


def test_concurrent_withdrawals_leave_the_holdback(harness, platform):
    seller = harness.a_seller(platform, available=1_000)
    set_terms(harness, platform.shop, PayoutTerms(share=Share(3_000, 30)))
    requests = [platform.withdraws(seller, 300) for _ in range(4)]
    side_by_side(*(lambda request=request: harness.seller_withdraws(request) for request in requests))
    while harness.commands or any(row.command == "check_password" for row in harness.delayed):
        harness.run()
        harness.fire_timers("check_password")
    assert sorted(withdrawal_answers(harness.emitted)) == [ACCEPTED] * 2 + [INSUFFICIENT] * 2
    assert money(harness, platform, seller)[0] == 400


def test_closing_shop_waives_the_minimum_withdrawal_but_not_the_holdback(harness, platform):
    seller = harness.a_seller(platform, available=1_000)
    set_terms(harness, platform.shop, PayoutTerms(minimum_minor=500, holdback_minor=900))
    assert withdraw(harness, platform, seller, 100) == BELOW_MINIMUM
    close(harness, platform.shop)
    assert withdraw(harness, platform, seller, 101) == INSUFFICIENT
    assert withdraw(harness, platform, seller, 100) == ACCEPTED


def test_operator_payout_withholds_the_holdback_that_applies_at_the_time_of_approval(harness, platform):
    payee = Payee(platform.shop, harness.a_seller(platform, available=1_000), "d-1")
    close(harness, platform.shop)

    def propose():
        with harness.transactions.begin("propose_seller_payout") as work:
            at_once = {"cooling_off": timedelta(), "notice": timedelta()}
            proposed = propose_seller_payout(work, payee, by="ada", why="", first_approver="ada", **at_once)
        return [payout.amount_minor for payout in proposed.values()]

    set_terms(harness, platform.shop, PayoutTerms(holdback_minor=100))
    assert propose() == [900]
    set_terms(harness, platform.shop, PayoutTerms(holdback_minor=300))
    with harness.transactions.begin("approve_seller_payout") as work:
        approve_seller_payout(work, payee, by="ben", why="", first_approver="ada")
    harness.run()
    assert money(harness, platform, payee.seller_id)[0] == 300
    with pytest.raises(CommandFailed, match="holdback"):
        propose()


def test_replay_does_not_count_the_holdback_as_money_that_covers_a_withdrawal(harness, platform):
    seller = harness.a_seller(platform, available=1_000)
    set_terms(harness, platform.shop, PayoutTerms(share=Share(1_000, 30)))
    harness.send_orders(order_paid(platform.shop, order_data(splits={seller: 500})))
    covered, short = (RequestedWithdrawal(platform.shop, seller, "CNY", amount) for amount in (900, 901))
    with harness.engine.connect() as connection:
        assert find_covered(connection, [covered, short]) == {covered}
        assert find_sellers_needing_release(connection, [short]) == {(platform.shop, seller)}


def test_planned_withdrawals_stay_within_every_limit_and_need_no_review(harness, platform):
    shop = platform.shop
    sellers = [harness.a_seller(platform, available=1_000) for _ in range(6)]
    capped, partly_used, used_up = sellers[:3]
    set_terms(harness, shop, PayoutTerms(minimum_minor=50, holdback_minor=100))
    set_limits(harness, shop, capped, per_withdrawal=400)
    set_limits(harness, shop, partly_used, per_day=500)
    set_limits(harness, shop, used_up, per_hour=1)
    set_limits(harness, shop, scope="shop", per_day=2_000)
    for seller in (partly_used, used_up):
        assert withdraw(harness, platform, seller, 200) == ACCEPTED
    planned = plan(harness, shop, *sellers)
    assert planned == [400, 300, None, 900, None, None]
    for seller, amount in zip(sellers, planned, strict=True):
        assert amount is None or withdraw(harness, platform, seller, amount) == ACCEPTED
