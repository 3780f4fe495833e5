"""The lists and profiles that a shop reads, under the role of the `api` process."""

import json
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import get_args

import pytest
from sqlalchemy import event, text

from holdfast.gateway import profile_store, resources
from holdfast.gateway.problems import Problem
from holdfast.gateway.reads import READS
from holdfast.office.refunds.commands import RetryRefund
from holdfast.office.sellers.commands import FreezeSeller
from holdfast.office.shops.terms.commands import UpdateShop
from infra.postgres.roles import role_name
from ledger.states import DisputeState, HoldState
from ledger.waiting import OrderState
from tests.workflow_support import events
from tests.workflow_support.banks import REJECTED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.days import today
from tests.workflow_support.passkeys import Device
from tests.workflow_support.shops import HandlerShop, start_periods_at_delivery
from workers.query.records.refunds import REFUND_STATES
from workers.query.service.snapshots import Snapshots
from workers.shops.terms_store import Terms

pytestmark = pytest.mark.custom_plans


class Shop(HandlerShop):
    @contextmanager
    def snapshot(self):
        with Snapshots(self.harness.engine, self.harness.engine, max_age_seconds=30).open() as snapshot:
            snapshot.connection.execute(text(f"SET LOCAL ROLE {role_name('api')}"))
            yield snapshot

    def get(self, name, *, cooling_off=timedelta(0), **query):
        route = READS[f"/v1/{name}"]
        with self.snapshot() as snapshot:
            found = route.read(snapshot, self.id, route.query.model_validate(query), cooling_off)
        return found.model_dump(mode="json", exclude_none=True, exclude={"as_of"})

    def ids(self, name, **query):
        """Follow a list's cursors to its end."""
        page = self.get(name, **query)
        found = [row[f"{name[:-1]}_id"] for row in page["items"]]
        return found + (self.ids(name, **query | {"cursor": page["next"]}) if "next" in page else [])

    def details(self, order):
        with self.snapshot() as snapshot:
            return profile_store.read_order_details(snapshot.connection, self.id, order["order_id"])

    def disputes(self, order, dispute_id, **more):
        self.harness.send_buyer_requests(events.dispute_opened(self.id, order, dispute_id=dispute_id, **more))

    def refunds(self, order, parts, refund_id):
        self.harness.send_buyer_requests(events.refund_requested(self.id, order, parts, refund_id=refund_id))


@pytest.fixture
def shop(harness):
    return Shop(harness, fee_bps=100)


def test_response_schemas_include_every_state():
    assert set(get_args(resources.OrderState)) == set(OrderState) - {OrderState.RECEIVED}
    assert set(get_args(resources.RefundState)) == set(REFUND_STATES)
    assert set(get_args(resources.DisputeState)) == set(DisputeState)
    assert set(get_args(resources.ShareState)) == set(HoldState)


@pytest.mark.parametrize("scanned", [2, 5_000])
def test_order_list_pages_have_each_order_once_latest_first(harness, shop, monkeypatch, scanned):
    monkeypatch.setattr("workers.query.listing.lists.MAX_SCANNED", scanned)
    Shop(harness).order()
    released = harness.released_order(shop.id)["order_id"]
    # One batch, so that they have the same time.
    batch = [events.order_data(splits={"s-1": 100, "s-2": 100, "s-3": 100}) for _ in range(5)]
    harness.send_orders(*(events.order_paid(shop.id, order) for order in batch))
    shop.disputes(batch[0], "d-1", seller_ids=["s-2"])
    last = shop.order(splits={"s-2": 100})["order_id"]
    listed = shop.ids("orders", limit=200)
    assert listed[0] == last
    assert sorted(listed[1:-1]) == sorted(order["order_id"] for order in batch)
    assert listed[-1] == released
    for limit in (1, 2, 3):
        assert shop.ids("orders", limit=limit) == listed
        assert shop.ids("orders", limit=limit, seller_id="s-1") == listed[1:]
        assert shop.ids("orders", limit=limit, seller_id="s-1", state="released") == [released]
    at = shop.get("orders")["items"][0]["created_at"]
    assert shop.ids("orders", **{"from": at}) == [last]
    assert shop.ids("orders", to=at) == listed[1:]


def test_order_list_selects_the_shares_that_await_a_delivery(harness, shop):
    shop.order()
    start_periods_at_delivery(harness, shop.id)
    delivered = shop.order()
    refunded = shop.order()
    cart = shop.order(splits={"s-1": 100, "s-2": 200})
    frozen = shop.order()
    shop.refunds(refunded, {"s-1": 10_000}, "r-1")
    shop.disputes(frozen, "d-1")
    harness.send_buyer_requests(
        events.order_delivered(shop.id, delivered), events.order_delivered(shop.id, cart, "s-1")
    )
    assert shop.ids("orders", awaits="delivery", limit=1) == [frozen["order_id"], cart["order_id"]]
    assert shop.ids("orders", awaits="delivery", seller_id="s-1") == [frozen["order_id"]]
    [listed] = shop.get("orders", awaits="delivery", seller_id="s-2")["items"]
    assert [share["awaits_delivery"] for share in listed["shares"]] == [False, True]


def test_state_filter_lists_each_order_under_its_own_state(harness, shop):
    states = ("held", "refunded", "cancelled")
    orders = {state: shop.order() for state in states} | {"released": harness.released_order(shop.id)}
    orders["partly_released"] = partly = shop.order(splits={"s-1": 100, "s-2": 200})
    orders["rejected"] = shop.order(bank_reference=partly["bank_reference"])
    harness.send_bank_events(
        *(events.bank_credited(events.credit_data(order)) for order in (partly, orders["refunded"]))
    )
    shop.refunds(orders["refunded"], {"s-1": 10_000}, "r-1")
    harness.send_buyer_requests(events.order_cancelled(shop.id, orders["cancelled"]))
    shop.disputes(partly, "d-1", seller_ids=["s-2"])
    harness.pass_protection(shop.id, partly["order_id"])
    harness.fire_timers()
    for state in get_args(resources.OrderState):
        assert shop.ids("orders", state=state) == [orders[state]["order_id"]], state
        of_seller = [] if state == "rejected" else [orders[state]["order_id"]]
        assert shop.ids("orders", state=state, seller_id="s-1") == of_seller, state
    for seller, share_state, expected in (
        ("s-2", "held", ["partly_released"]),
        ("s-2", "released", []),
        ("s-1", "held", ["held"]),
        ("s-1", "released", ["partly_released", "released"]),
        (None, "held", ["partly_released", "held"]),
        (None, "frozen", ["partly_released"]),
    ):
        found = shop.ids("orders", seller_id=seller, share_state=share_state, limit=1)
        assert sorted(found) == sorted(orders[state]["order_id"] for state in expected), (seller, share_state)
    [cart] = shop.get("orders", state="partly_released", share_state="released")["items"]
    assert [share["state"] for share in cart["shares"]] == ["released", "frozen"]
    details = shop.details(partly)
    assert (details.buyer_id, details.bank_reference) == ("b-1", partly["bank_reference"])
    assert [(fee.seller_id, fee.amount) for fee in details.fees] == [("s-1", 1), ("s-2", 2)]
    assert [(dispute.dispute_id, dispute.state, dispute.frozen) for dispute in details.disputes] == [
        ("d-1", "open", 200)
    ]


def test_net_commission_is_zero_until_release_and_is_reduced_by_refunds(harness, shop):
    execute(harness, UpdateShop(shop=shop.id, fee_bps=1_000, refund_days=14))
    held = shop.order(6_000)
    sold = shop.sell(a=6_000)

    def fees(order):
        details = shop.details(order)
        return details.fees[0].amount, details.net_fees[0].amount, shop.get("shop")["balances"][0]["fees"]

    assert fees(held) == (600, 0, 600)
    assert fees(sold) == (600, 600, 600)
    shop.refunds(sold, {"a": 3_000}, "r-1")
    assert fees(sold) == (600, 300, 300)


class ShopWithCards(Shop, CardShop):
    pass


@pytest.mark.parametrize("is_released", [False, True])
def test_order_details_show_provider_refunds_and_chargebacks(harness, is_released):
    shop = ShopWithCards(harness, fee_bps=1_000)
    order = shop.order(10_000)

    def after(kind, gross):
        shop.settle(line(kind, order, gross))
        details = shop.details(order)
        return details.provider_refunded, details.charged_back

    assert after("payment", 10_000) == (0, 0)
    if is_released:
        shop.release(order)
    assert after("refund", -3_000) == (3_000, 0)
    assert after("chargeback", -4_000) == (3_000, 4_000)
    assert after("chargeback", -3_000) == (3_000, 7_000)
    assert after("chargeback_reversal", 4_000) == (3_000, 3_000)
    assert after("refund", -1_000) == (4_000, 3_000)
    assert after("chargeback_reversal", 3_000) == (4_000, 0)


def test_recalled_transfer_counts_as_a_chargeback_but_a_refund_does_not(harness, shop):
    execute(harness, UpdateShop(shop=shop.id, fee_bps=1_000, refund_days=14))
    recalled = shop.sell(a=6_000)
    refunded = shop.sell(b=6_000)
    shop.refunds(refunded, {"b": 3_000}, "r-1")
    harness.send_bank_events(events.bank_debited(events.debit_data(recalled)))
    both = map(shop.details, (recalled, refunded))
    assert [(details.provider_refunded, details.charged_back) for details in both] == [(0, 6_000), (0, 0)]


def test_a_shop_cannot_read_suspense_by_guessing_a_reference(harness, shop):
    shop.entry(12_345, reference := events.fresh("REF"))
    order = shop.order(bank_reference=reference)
    shop.entry(50, reference)
    assert [payment.in_suspense for payment in shop.details(order).unapplied_payments] == [50]
    other = Shop(harness)
    assert other.details(other.order(50, bank_reference=reference)).unapplied_payments == ()


def test_withdrawals_refunds_and_disputes_are_listed_by_state_and_seller(harness, shop):
    seller = harness.a_seller(shop.platform, available=10_000)
    for id_, amount in (("w-1", 900), ("w-2", 99_000)):
        harness.seller_withdraws(shop.platform.withdraws(seller, amount, withdrawal_id=id_))
    order = shop.order(splits={"s-1": 100, "s-2": 200})
    shop.refunds(order, {"s-1": 10}, "r-1")
    shop.refunds(order, {"s-2": 9_999}, "r-2")
    shop.disputes(order, "d-1", seller_ids=["s-1"])
    harness.send_buyer_requests(events.dispute_resolved(shop.id, "d-1"))
    shop.disputes(order, "d-2", seller_ids=["s-2"])
    for name, whose in (("withdrawals", None), ("refunds", "s-1"), ("disputes", "s-1")):
        first = f"{name[0]}-1"
        second = f"{name[0]}-2"
        assert shop.ids(name, limit=1) == [second, first]
        states = [row["state"] for row in shop.get(name)["items"]]
        assert [shop.ids(name, state=state) for state in states] == [[second], [first]]
        assert shop.ids(name, seller_id=whose or seller) == ([first] if whose else [second, first])
        assert shop.ids(name, seller_id="nobody") == Shop(harness).ids(name) == []


def test_retried_refund_is_listed_as_cancelled_once_its_order_is_cancelled(make_harness):
    harness = make_harness(ScriptedBank(submit=[REJECTED]))
    shop = Shop(harness)
    order = shop.order(splits={"s-1": 100})
    harness.send_bank_events(events.bank_credited(events.credit_data(order)))
    shop.refunds(order, {"s-1": 10}, "r-1")
    harness.send_bank_events(events.bank_debited(events.debit_data(order)))
    execute(harness, RetryRefund(shop=shop.id, refund="r-1", why="again"))
    assert shop.ids("refunds", state="waiting") == ["r-1"]
    assert shop.ids("refunds", state="cancelled") == []
    harness.send_buyer_requests(events.order_cancelled(shop.id, order))
    assert shop.ids("refunds", state="waiting") == []
    assert shop.ids("refunds", state="cancelled") == ["r-1"]


def test_a_cursor_of_another_list_is_refused(shop):
    shop.order()
    shop.order()
    for cursor in (shop.get("orders", limit=1)["next"], "abc"):
        with pytest.raises(Problem, match="cursor"):
            shop.get("refunds", cursor=cursor)


def test_a_seller_profile_says_why_they_cannot_withdraw(harness, shop):
    with pytest.raises(Problem, match="not enrolled"):
        shop.get("seller", seller_id="s-1")
    harness.released_order(shop.id)
    assert shop.get("seller", seller_id="s-1")["blocked_by"] == ["not_enrolled"]
    harness.send_seller_requests(shop.platform.enrols("s-1"))
    profile = shop.get("seller", seller_id="s-1")
    assert profile["can_withdraw"] is True
    assert profile["balances"][0]["withdrawable"] == 9_900
    assert profile["accounts"][0]["destination_id"] == "d-1"
    assert not any(len(value) > 12 and value in json.dumps(profile) for value in events.DESTINATION.values())
    # The money was there before the password.
    assert shop.get("seller", seller_id="s-1", cooling_off=timedelta(days=1))["blocked_by"] == ["cooling_off"]
    for _ in range(5):
        harness.seller_withdraws(shop.platform.withdraws("s-1", 1, password="guessed wrongly"))
    execute(harness, FreezeSeller(shop=shop.id, seller="s-1", reason="legal", why="a court order"))
    profile = shop.get("seller", seller_id="s-1")
    assert profile["can_withdraw"] is False
    assert profile["blocked_by"] == ["locked", "frozen"]
    assert "locked_until" in profile


def test_seller_whose_only_account_was_registered_by_operators_cannot_withdraw(harness, shop):
    seller = harness.a_seller(shop.platform, available=10_000)
    harness.execute("UPDATE destinations SET is_by_operators = true WHERE shop_id = :shop", shop=shop.id)
    harness.seller_withdraws(shop.platform.withdraws(seller, 900))
    assert harness.emitted[-1].data["reason"] == "unknown_destination"
    profile = shop.get("seller", seller_id=seller)
    assert profile["can_withdraw"] is False
    assert profile["blocked_by"] == ["no_account"]
    assert profile["accounts"][0]["is_by_operators"]


def test_silently_freezing_a_seller_changes_no_read_api_response(harness, shop):
    seller = harness.a_seller(shop.platform, available=10_000)
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    shop.order(splits={seller: 100})
    unpaid = shop.order(splits={seller: 100}, currency="EUR")
    harness.seller_withdraws(shop.platform.withdraws(seller, 900))
    queries = {"/v1/shop": {}, "/v1/payment-instructions": {"order_id": unpaid["order_id"]}}
    start, end = (f"{today() + timedelta(days=days)}T00:00:00Z" for days in (-30, 30))
    queries["/v1/seller-totals"] = {"from": start, "to": end}

    def read_all():
        return [shop.get(path[4:], **queries.get(path, {"seller_id": seller})) for path in READS]

    before = read_all()
    execute(
        harness, FreezeSeller(shop=shop.id, seller=seller, silent=True, reason="legal", why="a court order")
    )
    assert read_all() == before


def test_shop_resource_shows_its_terms_and_payable_balance(harness, shop):
    assert shop.get("shop")["balances"] == []
    harness.released_order(shop.id)
    harness.execute("INSERT INTO needed_deposits VALUES (:shop, 'EUR', 450)", shop=shop.id)
    found = shop.get("shop")
    assert found["state"] == "active"
    assert found["payouts_paused"] is False
    assert found["terms"]["fee_bps"] == 100
    figures = [
        (balance["currency"], balance["fees"], balance["payable"], balance["deposit_needed"])
        for balance in found["balances"]
    ]
    assert figures == [("CNY", 100, 100, 0), ("EUR", 0, 0, 450)]
    harness.execute("DELETE FROM needed_deposits WHERE shop_id = :shop", shop=shop.id)


def test_the_shop_reads_every_term_that_operators_can_set(harness, shop):
    rules = {"accept_overpayments": True, "return_after_days": 3, "unpaid_days": 14}
    execute(harness, UpdateShop(shop=shop.id, return_limit="200.00 EUR", **rules))
    terms = shop.get("shop")["terms"]
    assert terms.items() >= rules.items()
    assert terms.keys() >= set(Terms.__slots__)


def test_api_shows_the_passkey_requirement_and_a_sellers_registration_time(harness, shop):
    shop.enrol("s-1")
    assert shop.get("shop")["terms"]["require_passkey"] is False
    execute(harness, UpdateShop(shop=shop.id, require_passkey=True))
    assert shop.get("shop")["terms"]["require_passkey"] is True
    before = shop.get("seller", seller_id="s-1")
    harness.send_seller_requests(shop.platform.sets_passkey("s-1", Device()))
    after = shop.get("seller", seller_id="s-1")
    stored = harness.value("SELECT passkey_set_at FROM sellers WHERE shop_id = :shop", shop=shop.id)
    assert datetime.fromisoformat(after.pop("passkey_set_at")) == stored
    assert after == before
    assert after["can_withdraw"] is True


def nodes_of(plan):
    yield plan
    for child in plan.get("Plans", ()):
        yield from nodes_of(child)


@pytest.mark.parametrize("name", ["orders", "withdrawals", "refunds", "disputes"])
def test_list_queries_use_ordered_index_scans_without_sorting_or_sequential_scans(harness, shop, name):
    """
    An ordered index scan stops at the page limit, so a page's cost does not grow with the shop's
    history.
    """
    plans = []

    def explain(_connection, cursor, statement, parameters, *_):
        if "is_wanted" in statement:
            plans.append(
                cursor.execute(f"EXPLAIN (FORMAT JSON) {statement}", parameters).fetchone()[0][0]["Plan"]
            )

    event.listen(harness.engine, "before_cursor_execute", explain)
    try:
        for state in (
            None,
            *get_args(get_args(READS[f"/v1/{name}"].query.model_fields["state"].annotation)[0]),
        ):
            for seller in (None, "s-1"):
                shop.get(name, state=state, seller_id=seller, to="2100-01-01T00:00:00Z")
                if name == "orders":
                    shop.get(name, state=state, seller_id=seller, share_state="held")
    finally:
        event.remove(harness.engine, "before_cursor_execute", explain)
    assert plans
    for plan in plans:
        kinds = {node["Node Type"] for node in nodes_of(plan)}
        assert kinds.isdisjoint({"Sort", "Incremental Sort", "Seq Scan"}), plan
        ranges = [node for node in nodes_of(plan) if node.get("Scan Direction") == "Backward"]
        assert ranges
        assert all("_by_" in node["Index Name"] and "Filter" not in node for node in ranges), plan
