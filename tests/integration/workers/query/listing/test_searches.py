"""Operators search for disputes, withdrawals, orders and suspense entries."""

from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)

BOB = ("--second-operator", "bob")


def disputed_order(harness, shop, dispute_id):
    order = order_data(splits={"s-1": 1_000, "s-2": 500})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id))
    return order


def make_overdue(harness, shop, dispute_id):
    harness.execute(
        "UPDATE disputes SET opened_at = opened_at - interval '31 days' WHERE shop_id = :s"
        " AND dispute_id = :d",
        s=shop,
        d=dispute_id,
    )


def test_two_operators_can_resolve_a_dispute_of_an_active_shop(cli, harness):
    shop = harness.a_shop()
    order = disputed_order(harness, shop, "d")
    resolve = ("dispute", "resolve", shop, "d", "--part", "s-1=2.00 CNY")
    assert cli(*resolve).exit_code == 2, "one operator"
    assert cli(*resolve[:5], "s-1=2.00 EUR", *BOB).exit_code == 2, "another currency"
    assert "no dispute" in cli("dispute", "resolve", shop, "other", *BOB).err
    refund = ("refund", "request", shop, "r", "--order", order["order_id"], "--part", "s-1=1", *BOB)
    assert "begin it with operators~" in cli(*refund).err
    for _ in range(2):
        assert "the buyer gets 2.00 CNY back" in cli(*resolve, *BOB).out
    harness.relay()
    assert [event.data["amount"] for event in harness.emitted if event.type == "hold.refunded"] == [200]
    assert harness.send_orders(order_paid(shop))[0].type == "order.held"


def test_disputes_are_listed_by_state_with_what_they_freeze(cli, harness):
    shop = harness.a_shop()
    new, _, old = (disputed_order(harness, shop, name) for name in ("new", "done", "old"))
    disputed_order(harness, harness.a_shop(), "of-another-shop")
    harness.send_buyer_requests(dispute_resolved(shop, "done"), refund_requested(shop, old, {"s-1": 300}))
    make_overdue(harness, shop, "old")

    def listed(*options):
        return [row["dispute"] for row in cli("dispute", "list", "--shop", shop, *options, "--json").json]

    assert listed() == ["old", "new"]
    assert listed("--overdue") == ["old"]
    assert listed("--state", "resolved") == ["done"]
    assert listed("--state", "all", "--limit", "1", "--offset", "1") == ["new"]
    assert listed("--order", new["order_id"]) == ["new"]
    shown = cli("dispute", "list", "--shop", shop, "--overdue").out
    assert "open (overdue)" in shown
    assert "s-1: 7.00 CNY, s-2: 5.00 CNY" in shown
    assert cli("dispute", "list", "--shop", "typo").exit_code == 1


def test_withdrawals_are_listed_by_state_and_seller(cli, make_harness):
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    platform = harness.platform(harness.a_shop())
    shop = platform.shop
    first_seller, other = (harness.a_seller(platform, available=10_000) for _ in range(2))
    assert cli("seller", "limits", shop, "--currency", "CNY", "--per-withdrawal", "5000").exit_code == 0
    for seller, amount, name in (
        (first_seller, 100, "paid"),
        (first_seller, 6_000, "waits"),
        (other, 20_000, "refused"),
    ):
        harness.seller_withdraws(platform.withdraws(seller, amount, withdrawal_id=name))

    def listed(*options):
        rows = cli("withdrawal", "list", "--shop", shop, *options, "--json").json
        return [(row["withdrawal"], row["state"]) for row in rows]

    assert listed() == [("waits", "pending")]
    assert listed("--state", "settled") == [("paid", "settled")]
    assert listed("--state", "accepted") == []
    assert listed("--state", "all", "--seller", other) == [("refused", "rejected")]
    assert listed("--state", "all", "--limit", "2") == [("refused", "rejected"), ("waits", "pending")]
    assert "rejected (insufficient_funds)" in cli("withdrawal", "list", "--state", "rejected").out
    assert "60.00 CNY" in cli("withdrawal", "list", "--seller", first_seller).out


def test_orders_are_found_by_buyer_reference_or_amount(cli, harness):
    shop = harness.a_shop()
    other = harness.a_shop()
    buyer = fresh("b")
    reference = fresh("Ref ")
    first = order_data(buyer_id=buyer, bank_reference=reference, splits={"s": 4_711})
    second = order_data(buyer_id=buyer, splits={"s": 4_711}, currency="EUR")
    harness.send_orders(order_paid(shop, first))
    harness.send_orders(order_paid(other, second))
    harness.send_orders(order_paid(shop))

    def found(*options):
        return [row["order"] for row in cli("order", "find", *options, "--json").json]

    both = [second["order_id"], first["order_id"]]
    assert found("--buyer", buyer) == found("--amount", "4711") == both
    assert found("--buyer", buyer, "--shop", other) == found("--amount", "47.11 EUR") == both[:1]
    assert found("--reference", reference.lower().replace(" ", "")) == both[1:]
    assert found("--buyer", buyer, "--since", "2100-01-01T00:00:00Z") == []
    assert "47.11 CNY" in cli("order", "find", "--reference", reference).out
    assert cli("order", "find", "--shop", shop).exit_code == 2
    assert cli("order", "find", "--amount", "47.11").exit_code == 2


def test_suspense_is_filtered_by_shop_and_summed_beyond_the_page(cli, harness):
    shop = harness.a_shop(prefix="MINE")
    for reference, amount, currency in (
        ("MINE 1", 100, "CNY"),
        ("MINE 2", 250, "CNY"),
        ("MINE 3", 7, "JPY"),
        ("?", 9, "CNY"),
    ):
        line = credit_data(order_data(), bank_reference=reference, amount=amount, currency=currency)
        harness.send_bank_events(bank_credited(line))
    of_shop = ("suspense", "list", "--shop", shop)
    assert [row["amount_minor"] for row in cli(*of_shop, "--json").json] == [100, 250, 7]
    assert cli(*of_shop, "--sums", "--json").json == [
        {"currency": "CNY", "kind": "credit", "lines": 2, "amount_minor": 350},
        {"currency": "JPY", "kind": "credit", "lines": 1, "amount_minor": 7},
    ]
    page = cli(*of_shop, "--limit", "1").out
    assert "1 of 3 entries" in page
    assert "3.50 CNY" in page
    assert cli(*of_shop, "--kind", "debit", "--sums", "--json").json == []
