"""One marketplace on a whole installation, and that installation with ten times the history."""

import pytest

from schemas.inbound import INBOUND
from tests.ageing.reads import measure_two_ages
from tests.marketplace.coverage import (
    EXCLUDED_EVENTS,
    FIXED_ORDERS,
    FIXED_SEED,
    REQUIRED_NOTICES,
    REQUIRED_RETURNS,
    find_notices,
    find_returns,
)
from tests.marketplace.plan import Plan
from tests.marketplace.simulation import Options, describe_failures, finished_run, simulate

OPTIONS = Options(FIXED_SEED, FIXED_ORDERS)
# A broken promise is found by waiting for it in vain, once in the trading and once in the closing.
pytestmark = pytest.mark.timeout(1200)


def assert_promises_kept(world, options):
    if world.failures:
        pytest.fail("\n".join(describe_failures(world, options)), pytrace=False)


def test_simulating_the_busiest_shop_violates_no_product_guarantee():
    busiest = max(Plan(FIXED_SEED, FIXED_ORDERS).shops, key=lambda shop: len(shop.orders))
    assert {order.method for order in busiest.orders} == {"card", "transfer"}
    options = Options(FIXED_SEED, FIXED_ORDERS, story=busiest.id)
    world = simulate(options, print)
    assert_promises_kept(world, options)
    assert world.sent >= {"order.postponed", "notice.reported"}
    disputed = [order for order in world.shops[busiest.id].orders.values() if order.was_charged_back]
    assert {order.has_notices for order in disputed} == {True, False}


@pytest.fixture(scope="module")
def world():
    with finished_run(OPTIONS, print) as finished:
        yield finished


@pytest.mark.release
def test_simulating_every_buyer_and_seller_behaviour_violates_no_product_guarantee(world):
    assert_promises_kept(world, OPTIONS)
    assert world.sent == INBOUND.keys() - EXCLUDED_EVENTS.keys(), "send it in a story, or exclude it"
    assert find_returns(world) == REQUIRED_RETURNS
    assert find_notices(world) == REQUIRED_NOTICES
    assert world.buyer_pages.stages >= {"held", "frozen", "released", "refunded"}
    assert any(midnight.recalls for midnight in world.nights.midnights)


@pytest.fixture(scope="module")
def work(world):
    assert not world.failures, "only a finished run can be aged"
    return measure_two_ages(world.holdfast)


def assert_grows_at_most(pairs, *, times, plus):
    """`plus` allows for plans that differ between the sizes. The larger one has 2,500 orders."""
    assert any(young.rows for young, _ in pairs.values())
    above = [
        f"{name}: {young.rows.total()}, then {old.rows.total()}: {(old.rows - young.rows).most_common(3)}"
        for name, (young, old) in pairs.items()
        if old.rows.total() > times * young.rows.total() + plus
    ]
    assert not above, "\n".join(above)


@pytest.mark.release
def test_periodic_jobs_do_not_scale_with_finished_history(work):
    assert_grows_at_most(work["periodic"], times=2, plus=100)


@pytest.mark.release
def test_pages_and_reports_do_not_scale_with_finished_history(work):
    # A page that finds more may read more: the first 50 of a finished state, or a seller's latest records.
    same = {
        name: (young, old)
        for name, (young, old) in work["pages"].items()
        if old.shown <= young.shown
        and not (old.shown and "state=" in name)
        # The payable platform balance adds up the shop's clawbacks.
        and not name.startswith("/shop?")
    }
    assert {"/orders?", "/orders?state=refunding", "/withdrawals?", "the buyer's page"} <= same.keys()
    assert_grows_at_most(same, times=2, plus=500)
    assert_grows_at_most(work["pages"], times=12, plus=2_500)


@pytest.mark.release
def test_full_checks_read_rows_in_proportion_to_history(work):
    assert_grows_at_most(work["full_checks"], times=20, plus=10_000)
