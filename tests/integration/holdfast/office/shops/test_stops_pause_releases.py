"""A shop that cannot refund or dispute, because operators have stopped it, has its releases paused."""

from datetime import timedelta

import pytest

from holdfast.office.orders.release_commands import ResumeReleases
from holdfast.office.shops.commands import CloseShop, ResumeShop, SuspendShop
from holdfast.office.shops.keys.commands import RevokeShopKey
from tests.integration.workers.escrow.disputes.dispute_support import disputed, only_event, resolved
from tests.workflow_support.commands import execute
from tests.workflow_support.events import refund_requested
from tests.workflow_support.races import while_paused
from tests.workflow_support.shops import HandlerShop
from workers.relay.reconciler import sweep

pytestmark = pytest.mark.usefixtures("clock")

DAY = 86_400


@pytest.fixture
def shop(harness):
    return HandlerShop(harness, fee_bps=1_000)


@pytest.fixture
def order(shop):
    order = shop.order(100_00)
    shop.entry(100_00, order["bank_reference"])
    return order


@pytest.fixture
def wait(harness, clock):
    def wait(days):
        clock.step(days * DAY)
        harness.fire_timers("release_hold")

    return wait


def add_key(shop, *scopes, valid_days=(-1, 99)):
    return shop.harness.value(
        """
        INSERT INTO sender_keys (key_id, sender_kind, sender_id, scheme, public_key, scopes, not_before,
                                 not_after)
        VALUES (gen_random_uuid(), 'shop', :shop, 'v1a', sha256(uuid_send(gen_random_uuid())), :scopes,
                clock_timestamp() + :since, clock_timestamp() + :until)
        RETURNING key_id
        """,
        shop=shop.id,
        scopes=list(scopes),
        since=timedelta(days=valid_days[0]),
        until=timedelta(days=valid_days[1]),
    )


def revoke(shop, key_id):
    return shop.command(RevokeShopKey(shop=shop.id, key_id=key_id))


def test_refund_refused_during_a_suspension_can_be_repeated_afterwards(harness, shop, order, wait):
    suspended = shop.command(SuspendShop(shop=shop.id, why="a review"))
    assert f"holdfast releases resume --shop {shop.id}" in suspended.text[-1]
    answers = harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 40_00}, active=False))
    assert only_event(answers, "refund.rejected").data["reason"] == "shop_suspended"
    wait(days=4)
    assert shop.has("s-1") == 0

    resumed = shop.command(ResumeShop(shop=shop.id, why="reviewed"))
    assert f"holdfast releases resume --shop {shop.id}" in resumed.text[-1]
    wait(days=2)
    shop.command(ResumeReleases(shop=shop.id, why="reviewed"))
    only_event(
        harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 40_00})), "refund.accepted"
    )
    wait(days=1)
    assert shop.has("s-1") == 54_00


def test_releases_can_be_resumed_while_the_shop_stays_suspended(shop, order, wait):
    shop.command(SuspendShop(shop=shop.id, why="a review"))
    wait(days=4)
    shop.command(ResumeReleases(shop=shop.id, why="its buyers are content"))
    wait(days=1)
    assert shop.has("s-1") == 90_00
    assert "releases" not in str(shop.command(ResumeShop(shop=shop.id, why="reviewed")).text)


def test_closing_a_suspended_shop_reminds_of_its_paused_releases(shop):
    shop.command(SuspendShop(shop=shop.id, why="a review"))
    assert "holdfast releases resume" in shop.command(CloseShop(shop=shop.id)).text[-1]


def test_dispute_can_be_sent_once_a_revoked_key_is_replaced(harness, shop, order, wait):
    assert "holdfast releases resume" in revoke(shop, add_key(shop, "orders")).text[-1]
    wait(days=4)
    add_key(shop, "orders")
    shop.command(ResumeReleases(shop=shop.id, why="it has a new key"))
    resolved(harness, shop.id, disputed(harness, shop.id, order), {"s-1": 40_00})
    wait(days=1)
    assert shop.has("s-1") == 54_00


@pytest.mark.parametrize(
    ("revoked_scope", "other_scope", "other_valid_days", "seller_gets"),
    [
        ("orders", "orders", (-1, 99), 90_00),
        ("sellers", "sellers", (-1, 99), 90_00),
        ("orders", "sellers", (-1, 99), 0),
        ("orders", "orders", (-2, -1), 0),
        ("orders", "orders", (9, 99), 0),
    ],
)
def test_only_revoking_the_last_valid_orders_key_pauses_releases(
    shop, order, wait, *, revoked_scope, other_scope, other_valid_days, seller_gets
):
    add_key(shop, other_scope, valid_days=other_valid_days)
    revoke(shop, add_key(shop, revoked_scope))
    wait(days=4)
    assert shop.has("s-1") == seller_gets


def scan(harness):
    sweep(harness.transactions, grace_seconds=1e9, queue_depth=lambda _queue: 1)


@pytest.mark.parametrize(("successor_valid_days", "seller_gets"), [((-1, 99), 90_00), ((9, 99), 0)])
def test_expiry_of_the_last_orders_key_pauses_releases_once(
    harness, shop, order, wait, *, successor_valid_days, seller_gets
):
    add_key(shop, "orders", valid_days=(-1, 1))
    add_key(shop, "orders", valid_days=successor_valid_days)
    wait(days=2)
    scan(harness)
    wait(days=4)
    assert shop.has("s-1") == seller_gets
    if not seller_gets:
        shop.command(ResumeReleases(shop=shop.id, why="its buyers are content"))
        scan(harness)
        wait(days=6)
        assert shop.has("s-1") == 90_00


def test_revoking_the_last_two_keys_at_once_pauses_releases(engine, shop, order, wait):
    first = RevokeShopKey(shop=shop.id, key_id=add_key(shop, "orders"))
    second = RevokeShopKey(shop=shop.id, key_id=add_key(shop, "orders"))
    while_paused(
        engine,
        "holdfast.office.shops.keys.commands.Result",
        lambda: execute(shop.harness, first),
        lambda: execute(shop.harness, second),
    )
    wait(days=4)
    assert shop.has("s-1") == 0
