"""A resolution with `new_period` gives the buyer a full protection period, as after a wrong scan."""

from datetime import timedelta
from itertools import permutations

import pytest
from sqlalchemy.exc import IntegrityError

from accounting.errors import CommandFailed
from holdfast.office.refunds.decision_commands import ResolveDispute
from infra.postgres.revisions import PREVIOUS_REVISION
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    credited_again,
    disputed,
    held_order,
    only_event,
    resolved,
    state_of,
    types,
)
from tests.integration.workers.escrow.lifecycle_support import (
    a_shop,
    available,
    clock,
    engine,
    noticed_by,
    now,
    passes,
    release_at,
    timeline,
)
from tests.integration.workers.escrow.rows_before_0_13 import holds_before_0_13
from tests.workflow_support.commands import execute
from tests.workflow_support.events import dispute_resolved, order_delivered, order_postponed
from tests.workflow_support.harness import DAY_SECONDS as DAY
from workers.refusals import is_gate_refusal

__all__ = ["clock", "engine"]

PERIOD = timedelta(days=3)


@pytest.fixture
def shop(harness):
    return a_shop(harness, period_starts="delivery")


def renew(harness, shop, dispute_id, refunds=None):
    return harness.send_buyer_requests(dispute_resolved(shop, dispute_id, refunds, new_period=True))


def scanned_too_early(harness, clock, shop, **order):
    """Return an order whose wrong delivery was disputed ten days ago, and the dispute's id."""
    order = held_order(harness, shop, **order)
    harness.send_buyer_requests(order_delivered(shop, order))
    dispute_id = disputed(harness, shop, order, seller_ids=[SELLER])
    passes(harness, clock, 10 * DAY)
    return order, dispute_id


def assert_released_after_a_period(harness, clock, shop, amount=10_000):
    passes(harness, clock, 3 * DAY - 1)
    assert available(harness, shop) == 0
    passes(harness, clock, 1)
    assert available(harness, shop) == amount


def test_what_the_disputed_seller_keeps_waits_a_full_period(harness, clock, shop):
    order, dispute_id = scanned_too_early(harness, clock, shop, splits={SELLER: 6_000, "s-2": 4_000})
    scheduled = only_event(renew(harness, shop, dispute_id, {SELLER: 1_000}), "hold.scheduled")
    assert release_at(scheduled) == now(harness) + PERIOD
    assert available(harness, shop, "s-2") == 4_000
    assert f"new protection period for {SELLER}" in timeline(harness, shop, order)
    assert_released_after_a_period(harness, clock, shop, 5_000)


def test_buyer_can_dispute_within_the_new_period(harness, clock, shop):
    order, dispute_id = scanned_too_early(harness, clock, shop)
    renew(harness, shop, dispute_id)
    passes(harness, clock, 3 * DAY - 1)
    second_id = disputed(harness, shop, order)
    passes(harness, clock, 10 * DAY)
    assert "refund.settled" in types(resolved(harness, shop, second_id, {SELLER: 10_000}))
    assert available(harness, shop) == 0


def test_false_is_the_same_as_an_omitted_field(harness, clock, shop):
    _, dispute_id = scanned_too_early(harness, clock, shop)
    harness.send_buyer_requests(dispute_resolved(shop, dispute_id, new_period=False))
    passes(harness, clock, 0)
    assert available(harness, shop) == 10_000
    assert "dispute.rejected" not in types(resolved(harness, shop, dispute_id))
    assert "new_period" in only_event(renew(harness, shop, dispute_id), "dispute.rejected").data["detail"]


def test_repeated_resolution_and_scan_move_nothing(harness, clock, shop):
    order, dispute_id = scanned_too_early(harness, clock, shop)
    renew(harness, shop, dispute_id)
    passes(harness, clock, DAY)
    renew(harness, shop, dispute_id)
    harness.send_buyer_requests(order_delivered(shop, order))
    passes(harness, clock, 2 * DAY - 1)
    assert available(harness, shop) == 0
    passes(harness, clock, 1)
    assert available(harness, shop) == 10_000


def test_period_runs_while_another_dispute_is_open(harness, clock, shop):
    order, dispute_id = scanned_too_early(harness, clock, shop)
    other_id = disputed(harness, shop, order)
    renew(harness, shop, dispute_id)
    resolved(harness, shop, other_id)
    assert_released_after_a_period(harness, clock, shop)


def test_hold_that_is_refunded_in_full_gets_no_period(harness, clock, shop):
    _, dispute_id = scanned_too_early(harness, clock, shop)
    assert "hold.scheduled" not in types(renew(harness, shop, dispute_id, {SELLER: 10_000}))


@pytest.mark.parametrize("steps", [*permutations(("credit", "delivery", "resolution"))], ids="-".join)
@pytest.mark.parametrize("release_undelivered", [False, True])
def test_period_counts_from_the_last_of_credit_delivery_and_resolution(
    harness, clock, steps, release_undelivered
):
    shop = a_shop(harness, period_starts="delivery", delivery_days=1, release_undelivered=release_undelivered)
    order = held_order(harness, shop, funded=False)
    dispute_id = disputed(harness, shop, order)
    for step in steps:
        passes(harness, clock, 2 * DAY)
        if step == "credit":
            credited_again(harness, order)
        elif step == "delivery":
            harness.send_buyer_requests(order_delivered(shop, order))
        else:
            renew(harness, shop, dispute_id)
    assert_released_after_a_period(harness, clock, shop)


def test_new_period_does_not_replace_a_required_delivery(harness, clock, shop):
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    passes(harness, clock, 40 * DAY)
    emitted = renew(harness, shop, dispute_id)
    assert "until its delivery is reported" in only_event(emitted, "dispute.accepted").data["warning"]
    assert "hold.scheduled" not in types(emitted)
    passes(harness, clock, 40 * DAY)
    assert available(harness, shop) == 0


@pytest.mark.parametrize("update", ["delivery", "postponement"])
def test_later_update_of_an_old_hold_does_not_shorten_the_new_period(harness, clock, update):
    shop = a_shop(harness, period_starts="delivery", delivery_days=1, postpone_days=30)
    with holds_before_0_13():
        order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    passes(harness, clock, 10 * DAY)
    renew(harness, shop, dispute_id)
    if update == "delivery":
        harness.send_buyer_requests(order_delivered(shop, order))
    else:
        answers = harness.send_buyer_requests(order_postponed(shop, order, now(harness) - timedelta(days=1)))
        assert types(answers) == ["postponement.accepted"]
    assert_released_after_a_period(harness, clock, shop)


def test_operators_can_ask_for_a_new_period(harness, clock, shop):
    _, dispute_id = scanned_too_early(harness, clock, shop)
    execute(harness, ResolveDispute(shop=shop, dispute=dispute_id, new_period=True, why="it came today"))
    harness.run()
    assert_released_after_a_period(harness, clock, shop)


def test_new_period_is_refused_until_the_upgrade_is_finalized(harness, clock, shop):
    order, dispute_id = scanned_too_early(harness, clock, shop)
    oldest_code = harness.value("SELECT oldest_code FROM deployment")
    harness.execute("UPDATE deployment SET oldest_code = :revision", revision=PREVIOUS_REVISION)
    try:
        [rejected] = renew(harness, shop, dispute_id)
        with pytest.raises(CommandFailed, match="migrate --finalize"):
            execute(harness, ResolveDispute(shop=shop, dispute=dispute_id, new_period=True, why="it came"))
    finally:
        harness.execute("UPDATE deployment SET oldest_code = :revision", revision=oldest_code)
    assert is_gate_refusal(rejected.data["detail"])
    assert state_of(harness, order) == "frozen"

    renew(harness, shop, dispute_id)
    assert_released_after_a_period(harness, clock, shop)


def test_writer_cannot_choose_the_start_or_renew_a_released_hold(harness, clock, shop):
    _, dispute_id = scanned_too_early(harness, clock, shop)
    renew(harness, shop, dispute_id)
    backdate = "UPDATE holds SET renewed_at = held_at WHERE shop_id = :shop RETURNING release_at"
    assert harness.value(backdate, shop=shop) == now(harness) + PERIOD
    assert_released_after_a_period(harness, clock, shop)
    with pytest.raises(IntegrityError, match="a released hold gets no new period"):
        harness.execute(backdate, shop=shop)


@pytest.mark.parametrize(
    ("corruption", "check"),
    [
        ("UPDATE disputes SET new_period = NULL", "protection_period_is_exact"),
        (
            "UPDATE holds SET renewed_at = held_at, release_at = held_at + (release_at - renewed_at)",
            "protection_period_is_exact",
        ),
        ("UPDATE disputes SET resolved_at = resolved_at + interval '1 day'", "no_hold_released_early"),
    ],
)
def test_audit_notices_a_forged_or_shortened_period(harness, clock, shop, corruption, check):
    _, dispute_id = scanned_too_early(harness, clock, shop)
    renew(harness, shop, dispute_id)
    passes(harness, clock, 3 * DAY)
    assert check in noticed_by(harness, f"{corruption} WHERE shop_id = :shop", shop=shop)
