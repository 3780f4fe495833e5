"""A due card order pays its provider fee from its own commission; the shop deposits what is missing."""

import itertools
from contextlib import closing
from functools import partial

import pytest
from sqlalchemy import event

from holdfast.office.orders.release_commands import PauseReleases
from infra.postgres.roles import grant_roles, role_name
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.workflow_support.cards import audit_findings, line
from tests.workflow_support.events import dispute_opened, dispute_resolved, fresh, refund_requested
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.races import while_paused
from workers.messages import ApplySettlements
from workers.payment.settlements.handlers import apply_settlements
from workers.recovery.replay.store import find_due_holds
from workers.relay.reconciler import sweep


@pytest.fixture
def shop(harness, new_shop):
    yield new_shop(fee_bps=1_000)
    assert audit_findings(harness.engine) == {}


def scan(harness):
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
    harness.run()


def requested(shop):
    events = [
        event
        for event in shop.harness.emitted
        if (event.shop, event.type) == (shop.id, "shop.deposit_needed")
    ]
    return [event.data["amount"] for event in events]


def due_holds(shop, order):
    shop.harness.pass_protection(shop.id, order["order_id"])
    query = "SELECT hold_id FROM holds WHERE order_id = :order ORDER BY seller_id"
    return [row.hold_id for row in shop.harness.execute(query, order=order["order_id"])]


def lose_a_withdrawn_sale(shop):
    """After a deposit of 50.00, a sale of 200.00 is paid out; return its chargeback line."""
    harness = shop.harness
    platform = shop.harness.platform(shop.id)
    shop.deposit(5_000)
    harness.send_seller_requests(platform.enrols("gone"))
    sale = shop.order(splits={"gone": 20_000})
    shop.settle(line("payment", sale))
    shop.release(sale)
    harness.seller_withdraws(platform.withdraws("gone", 18_000, currency=shop.currency))
    harness.fire_timers("check_transfer")
    assert shop.balances() == {"bank_cash": -7_000, "fees": 7_000}
    return line("chargeback", sale, -20_000)


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("is_netted", [False, True], ids=["debited", "netted"])
@pytest.mark.parametrize("is_due_first", [False, True], ids=["paid first", "due first"])
def test_orders_pay_their_provider_fees_from_commission_despite_the_shops_shortfall(
    shop, is_netted, is_due_first
):
    chargeback = lose_a_withdrawn_sale(shop)
    orders = [shop.order(5_000) for _ in range(40)]
    lines = [line("payment", order, fee=100) for order in orders]
    if is_due_first:
        shop.release(*orders)
    for settlement in [[chargeback, *lines]] if is_netted else [[chargeback], lines]:
        shop.settle(*settlement)
    assert shop.surplus() == -13_000
    assert shop.credited(*orders) == [0] * 40

    scan(shop.harness)
    assert requested(shop) == [17_000]
    if not is_due_first:
        shop.release(*orders[:10])
        assert shop.balances()["available"] == 45_000
        assert shop.surplus() == -9_000
        shop.release(*orders[10:])
    assert shop.balances()["available"] == 180_000
    assert shop.surplus() == 0
    assert "clearing" not in shop.balances()
    scan(shop.harness)
    assert requested(shop) == [17_000]


@pytest.mark.parametrize(("fee", "seller_gets"), [(500, 4_500), (501, None)])
def test_provider_fee_is_covered_only_by_the_orders_own_commission(shop, fee, seller_gets):
    shop.settle(lose_a_withdrawn_sale(shop))
    order = shop.order(splits={"a": 5_000})
    cheap = shop.order(splits={"b": 5_000})
    shop.settle(line("payment", order, fee=fee), line("payment", cheap, fee=1))
    shop.release(order, cheap)
    scan(shop.harness)
    assert shop.balances()["available"] == 4_500 + (seller_gets or 0)
    assert shop.why(order) == (None if seller_gets else "provider_fee")


@pytest.mark.parametrize("unknown", [[-3_000], [6_000, -3_000]], ids=str)
def test_due_order_stays_unfunded_while_an_unidentified_deduction_is_not_covered(shop, unknown):
    order = shop.order(5_000)
    shop.settle(line("payment", order, fee=100), *(line("other", gross=gross) for gross in unknown))
    before = shop.surplus()
    shop.release(order)
    scan(shop.harness)
    assert shop.credited(order) == [0]
    assert shop.surplus() == before
    assert requested(shop) == [3_100]


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("steps", list(itertools.permutations(["paid", "due", "resolved"])), ids="-".join)
def test_a_cart_is_funded_once_its_released_holds_together_cover_the_fee(shop, steps):
    harness = shop.harness
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    dispute = fresh("d")
    harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id=dispute, seller_ids=["b"]))
    acts = {
        "paid": lambda: shop.settle(line("payment", order, fee=700), line("refund", order, -1_000)),
        "due": lambda: shop.release(order),
        "resolved": lambda: harness.send_buyer_requests(dispute_resolved(shop.id, dispute, {"b": 1_000})),
    }
    for step in steps:
        assert "available" not in shop.balances()
        acts[step]()
        scan(harness)
        assert shop.surplus() == 0
    assert shop.balances() == {"bank_cash": -8_300, "available": 8_100, "fees": 200}


def test_released_holds_commission_pays_the_fee_while_the_other_stays_frozen(shop):
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    shop.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["b"]))
    shop.settle(line("payment", order, fee=600))
    shop.release(order)
    assert shop.balances() == {"bank_cash": -9_400, "available": 5_400, "held": 4_000}


@pytest.mark.parametrize(("kept", "seller_gets"), [([], 4_500), ([-3_000], None)], ids=["paid", "short"])
def test_replay_awaits_due_hold_only_until_release_succeeds_or_is_blocked(shop, kept, seller_gets):
    harness = shop.harness
    order = shop.order(5_000)
    shop.settle(line("payment", order, fee=100), *(line("other", gross=gross) for gross in kept))
    holds = due_holds(shop, order)

    def awaited():
        with harness.engine.connect() as connection:
            return find_due_holds(connection, sellers=[(shop.id, "s-1")])

    harness.execute("INSERT INTO replays (since, reached_at, asked_by, why) VALUES (now(), now(), 'a', 'x')")
    try:
        assert awaited() == holds
        harness.release(*holds)
        assert awaited() == []
        assert shop.balances().get("available") == seller_gets
    finally:
        harness.execute("DELETE FROM replays")
    harness.run()


def test_commission_funds_no_order_while_releases_are_paused(shop):
    harness = shop.harness
    order = shop.order(5_000)
    shop.settle(line("payment", order, fee=100))
    shop.command(PauseReleases(shop=shop.id, why="x"))
    shop.release(order)
    scan(harness)
    assert shop.credited(order) == [0]
    assert harness.value("SELECT rearmed_at FROM holds WHERE shop_id = :shop", shop=shop.id) is None


def test_an_unbooked_chargeback_blocks_the_release(shop):
    order = shop.order(5_000)
    shop.settle(line("payment", order, fee=100), line("chargeback", order, -1_000))
    shop.release(order)
    scan(shop.harness)
    assert shop.credited(order) == [0]
    assert "available" not in shop.balances()


@pytest.mark.parametrize("is_disputed", [True, False])
def test_release_waits_for_disputes_that_arrived_before_the_providers_payment(shop, is_disputed):
    harness = shop.harness
    order = shop.order(splits={"a": 3_000, "b": 2_000})
    shop.release(order)
    harness.processed_until = harness.value("SELECT clock_timestamp()")
    shop.settle(line("payment", order, fee=400))
    scan(harness)
    assert shop.credited(order) == [0]
    if is_disputed:
        harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    with harness.backlog(ESCROW_DISPUTE):
        harness.processed_until = harness.value("SELECT clock_timestamp()")
    assert shop.balances().get("available") == (None if is_disputed else 4_500)


@pytest.mark.parametrize("rival", ["release", "settlement", "refund"])
def test_concurrent_funding_books_the_order_and_its_fee_once(shop, rival):
    harness = shop.harness
    order = shop.order(5_000)
    shop.settle(line("payment", order, fee=100))
    release = partial(harness.release, *due_holds(shop, order))
    key = harness.value("SELECT settlement_key FROM settlements WHERE provider = :p", p=shop.provider)
    rivals = {
        "release": release,
        "settlement": lambda: apply_settlements(
            harness.transactions, [ApplySettlements(settlement_keys=(key,))]
        ),
        "refund": lambda: harness.receive_escrow_events(refund_requested(shop.id, order, {"s-1": 5_000})),
    }
    at = "workers.payment.settlements.booking.lock_platform_balance"
    while_paused(harness.engine, at, release, rivals[rival])
    harness.run()
    assert shop.balances() == {"bank_cash": -4_900, "available": 4_500, "fees": 400}


def test_shop_is_asked_for_a_deposit_each_time_its_uncovered_provider_fees_increase(shop):
    for _ in range(2):
        shop.settle(line("payment", shop.order(), fee=200))
        scan(shop.harness)
        scan(shop.harness)
    shop.deposit(400)
    scan(shop.harness)
    shop.settle(line("payment", shop.order(), fee=150))
    scan(shop.harness)
    assert requested(shop) == [200, 400, 150]


def test_requested_deposit_includes_a_deduction_beyond_its_order(shop):
    order = shop.order()
    shop.settle(line("payment", order))
    shop.settle(line("refund", order, -3_000), line("chargeback", order, -10_000))
    scan(shop.harness)
    assert requested(shop) == [3_000]
    shop.deposit(3_000)
    assert shop.credited(order) == [0]
    assert "clearing" not in shop.balances()


def test_relay_and_escrow_roles_have_the_grants_for_funding_by_commission(shop, database_url):
    harness = shop.harness
    order = shop.order(5_000)
    harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 1_000}))
    overpaid = shop.order(5_000)
    paid = [line("payment", order, fee=100), line("payment", overpaid, 5_300, fee=100)]
    shop.settle(*paid, line("refund", order, -1_000))
    holds = due_holds(shop, order) + due_holds(shop, overpaid)
    with harness.engine.begin() as connection:
        grant_roles(connection)
    for role, act in (
        ("relay", lambda harness: sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)),
        ("escrow", lambda harness: harness.release(*holds)),
    ):
        with database_engine(database_url) as engine, closing(Harness(engine)) as restricted:
            statement = f"SET LOCAL ROLE {role_name(role)}"
            event.listen(
                engine, "begin", lambda connection, statement=statement: connection.exec_driver_sql(statement)
            )
            act(restricted)
    assert shop.balances() == {"bank_cash": -9_100, "available": 8_100, "fees": 700, "received": 300}
