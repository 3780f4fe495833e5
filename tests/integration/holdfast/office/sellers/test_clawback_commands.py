"""Clawback commands: each is booked once with a reason, by one or two operators; listing and undoing."""

from datetime import timedelta
from typing import Any

import pytest
from sqlalchemy import text

from holdfast.office.sellers.clawback_commands import AddClawback
from tests.integration.command_support.command_runs import Holdfast, Ran, books_are_right
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness

WHY = ("--why", "the buyer proved fraud")


def claw_back(
    holdfast: Holdfast, shop: str, seller: str, amount: int, *more: str, currency: str = "CNY"
) -> Ran:
    named = ("--shop", shop, "--seller", seller, "--amount", str(amount), "--currency", currency)
    return holdfast("clawback", "add", *named, *WHY, *more)


def balances(holdfast: Holdfast, shop: str, seller: str) -> dict[str, int]:
    emitted = holdfast("balances", "--shop", shop, "--seller", seller, "--json").json["balances"]["CNY"]
    return {part: emitted.get(part, 0) for part in ("available", "owed")}


def a_seller_with(harness: Harness, available: int) -> tuple[str, str]:
    shop = harness.a_shop()
    return shop, harness.a_seller(harness.platform(shop), available=available)


def test_clawback_takes_the_available_balance_and_the_rest_is_owed(cli: Holdfast, harness: Harness) -> None:
    shop, seller = a_seller_with(harness, 10_000)
    made = claw_back(cli, shop, seller, 12_000, "--id", "c-1", "--json").json
    assert made["id"] == "c-1"
    assert made["taken"] == 10_000
    assert made["owed"] == 2_000
    assert made["again"] is False
    assert balances(cli, shop, seller) == {"available": 0, "owed": 2_000}
    assert harness.value(
        "SELECT reason FROM operator_actions WHERE action = 'claim_added' AND subject = :subject",
        subject=f"{shop}/{seller}",
    )


def test_identical_clawback_without_id_or_order_is_booked_only_once_per_day(
    cli: Holdfast, harness: Harness
) -> None:
    shop, seller = a_seller_with(harness, 10_000)
    first = claw_back(cli, shop, seller, 100, "--json").json
    again = claw_back(cli, shop, seller, 100)
    assert again.exit_code == 0
    assert "already booked" in again.out
    assert first["id"] in again.out
    assert claw_back(cli, shop, seller, 101).exit_code == 0
    assert balances(cli, shop, seller)["available"] == 9_799
    wanted = AddClawback(shop=shop, seller=seller, amount=100, currency="CNY", why=WHY[1])
    booked_at = harness.value("SELECT made_at FROM claims WHERE claim_id = :id", id=first["claim_id"])
    assert wanted.identity(booked_at)[1] == first["id"]
    assert wanted.identity(booked_at + timedelta(days=1))[1] != first["id"]


@pytest.mark.parametrize("is_released", [True, False])
def test_clawbacks_of_an_order_are_at_most_the_sellers_net_share(cli, harness, is_released):
    shop = harness.a_shop(fee_bps=1_000)
    order = order_data(splits={"s-1": 1_200, "s-2": 5_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 200}))
    if is_released:
        harness.pass_protection(shop, order["order_id"])
        harness.fire_timers()
    of_order = ("--order", order["order_id"])
    refused = claw_back(cli, shop, "s-1", 901, *of_order)
    assert refused.exit_code == 1, refused.err
    assert "has 9.00 CNY from order" in refused.err, refused.err
    assert claw_back(cli, shop, "s-1", 600, *of_order, "--id", "c-1").exit_code == 0
    assert claw_back(cli, shop, "s-1", 301, *of_order, "--id", "c-2").exit_code == 1
    assert claw_back(cli, shop, "s-1", 300, *of_order, "--id", "c-2").exit_code == 0
    assert claw_back(cli, shop, "s-1", 300, *of_order, "--id", "c-2", "--json").json["again"] is True


def test_repeated_command_claws_back_nothing_more(cli: Holdfast, harness: Harness) -> None:
    """docs/reference/commands.md promises that running a command again is safe."""
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop))
    order = harness.released_order(shop, splits={seller: 10_000})
    for named in (("--id", "c-1"), ("--order", order["order_id"])):
        first, again = [claw_back(cli, shop, seller, 1_000, *named, "--json").json for _ in range(2)]
        assert first["again"] is False
        assert again["again"] is True
        assert first["claim_id"] == again["claim_id"]
    assert balances(cli, shop, seller)["available"] == 8_000
    done = cli("actions", "list", "--action", "claim_added", "--subject", f"{shop}/{seller}", "--json").json
    assert len(done) == 2


def test_reused_clawback_name_with_another_amount_is_refused(cli: Holdfast, harness: Harness) -> None:
    shop, seller = a_seller_with(harness, 10_000)
    assert claw_back(cli, shop, seller, 1_000, "--id", "c-1").exit_code == 0
    other = claw_back(cli, shop, seller, 1_001, "--id", "c-1")
    assert other.exit_code == 1
    assert "different details" in other.err
    assert balances(cli, shop, seller)["available"] == 9_000


def test_clawback_in_a_currency_the_seller_never_had_is_refused(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop))
    order = harness.released_order(shop, splits={seller: 10_000})
    for named in (("--id", "c-1"), ("--order", order["order_id"])):
        refused = claw_back(cli, shop, seller, 100, *named, currency="EUR")
        assert refused.exit_code == 1
        assert "EUR" in refused.err
    assert balances(cli, shop, seller) == {"available": 10_000, "owed": 0}


def test_unenrolled_seller_with_a_balance_can_be_clawed_back(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = fresh("seller")
    harness.released_order(shop, splits={seller: 5_000})
    assert claw_back(cli, shop, seller, 2_000, "--id", "c-1").exit_code == 0
    assert balances(cli, shop, seller)["available"] == 3_000


def test_clawback_against_an_unknown_seller_is_refused(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    assert claw_back(cli, shop, "nobody", 1, "--id", "c-1").exit_code == 1
    assert claw_back(cli, "no-such-shop", "nobody", 1, "--id", "c-1").exit_code == 1
    seller = harness.a_seller(harness.platform(shop), available=10)
    assert claw_back(cli, shop, seller, 1, "--order", "no-such-order").exit_code == 1


def test_large_clawback_needs_two_different_operators(cli: Holdfast, harness: Harness) -> None:
    shop, seller = a_seller_with(harness, 500_000)
    named = ("--id", "c-1")
    alone = claw_back(cli, shop, seller, 200_000, *named)
    assert alone.exit_code == 2
    assert alone.err.count("\n") == 1
    assert claw_back(cli, shop, seller, 200_000, *named, "--second-operator", "ada").exit_code == 1
    assert claw_back(cli, shop, seller, 200_000, *named, "--second-operator", "grace").exit_code == 0


def test_clawback_is_listed_and_undone_by_two_operators(cli: Holdfast, harness: Harness) -> None:
    shop, seller = a_seller_with(harness, 1_000)
    claw_back(cli, shop, seller, 4_000, "--id", "c-1")
    undo = ("clawback", "undo", "--shop", shop, "c-1", *WHY)
    assert cli(*undo).exit_code == 2
    assert balances(cli, shop, seller) == {"available": 0, "owed": 3_000}
    assert [clawback["id"] for clawback in cli("clawback", "list", "--shop", shop, "--json").json] == ["c-1"]
    assert cli(*undo, "--second-operator", "grace").exit_code == 0
    assert balances(cli, shop, seller) == {"available": 1_000, "owed": 0}
    assert cli(*undo, "--second-operator", "grace", "--json").json["again"] is True
    assert balances(cli, shop, seller) == {"available": 1_000, "owed": 0}
    assert cli("clawback", "list", "--shop", shop, "--json").json == []
    [undone] = cli("clawback", "list", "--shop", shop, "--seller", seller, "--all", "--json").json
    assert undone["returned_at"] is not None
    assert claw_back(cli, shop, seller, 4_000, "--id", "c-1").exit_code == 1, "it was undone"


def test_clawback_can_be_undone_by_its_id(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop))
    order = harness.released_order(shop, splits={seller: 5_000})
    made = claw_back(cli, shop, seller, 1_000, "--order", order["order_id"], "--json").json
    undo = ("clawback", "undo", "--shop", shop, *WHY, "--second-operator", "grace")
    assert cli(*undo, "no-such-claim").exit_code == 1
    assert cli(*undo, made["claim_id"]).exit_code == 0
    assert balances(cli, shop, seller)["available"] == 5_000


def test_sellers_debt_and_its_causes_are_shown(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop))
    order = harness.released_order(shop, splits={seller: 4_000})
    harness.seller_withdraws(harness.platform(shop).withdraws(seller, 3_000))
    claw_back(cli, shop, seller, 4_000, "--order", order["order_id"])
    shown: dict[str, Any] = cli("seller", "show", shop, seller, "--json").json
    assert shown["owed"] == {"CNY": 3_000}
    [why] = shown["claims"]
    assert (why["order_id"], why["amount"], why["reason"]) == (order["order_id"], 4_000, WHY[1])
    assert "30.00 CNY" in cli("seller", "show", shop, seller).out
    trace = ("trace", "--shop", shop, "--order", order["order_id"])
    traced = cli(*trace, "--json").json
    assert [(row["seller_id"], row["owed_minor"]) for row in traced["debts"]] == [(seller, 3_000)]
    assert [row["amount_minor"] for row in traced["claims"]] == [4_000]
    assert "seller.debited" in {event["type"] for event in traced["events"]}
    assert f"seller {seller} owes 30.00 CNY" in cli(*trace).out


def test_chargeback_and_manual_clawback_of_one_order_take_the_money_once(
    cli: Holdfast, harness: Harness
) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=50_000)
    order = harness.released_order(shop, splits={seller: 10_000})
    assert claw_back(cli, shop, seller, 10_000, "--order", order["order_id"]).exit_code == 0
    harness.send_bank_events(bank_debited(debit_data(order)))
    assert balances(cli, shop, seller)["available"] == 50_000
    undo = ("clawback", "undo", "--shop", shop, *WHY, "--second-operator", "grace")
    [made] = cli("clawback", "list", "--shop", shop, "--json").json
    refused = cli(*undo, made["claim_id"])
    assert refused.exit_code == 1
    assert "was charged back" in refused.err
    books_are_right(cli)


def test_clawback_of_a_charged_back_order_is_refused(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=50_000)
    order = harness.released_order(shop, splits={seller: 10_000})
    harness.send_bank_events(bank_debited(debit_data(order)))
    refused = claw_back(cli, shop, seller, 10_000, "--order", order["order_id"])
    assert refused.exit_code == 1
    assert "clawed back automatically" in refused.err
    assert balances(cli, shop, seller)["available"] == 50_000


def test_clawback_booked_by_an_older_version_can_still_be_undone(cli: Holdfast, harness: Harness) -> None:
    """Such a clawback has no operator-given name and no order, so it is undone by its internal id."""
    shop, seller = a_seller_with(harness, 10_000)
    made = claw_back(cli, shop, seller, 1_000, "--id", "c-1", "--json").json
    with harness.engine.begin() as connection:
        connection.execute(
            text("UPDATE claims SET name = NULL, owed_minor = NULL WHERE claim_id = :id"),
            {"id": made["claim_id"]},
        )
    undo = ("clawback", "undo", "--shop", shop, *WHY, "--second-operator", "grace", made["claim_id"])
    assert cli(*undo).exit_code == 0
    assert balances(cli, shop, seller)["available"] == 10_000


def test_clawback_for_an_unreleased_order_is_taken_from_the_available_balance(
    cli: Holdfast, harness: Harness
) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=10_000)
    order = order_data(splits={seller: 5_000})
    harness.send_orders(order_paid(shop, order))
    assert claw_back(cli, shop, seller, 1_000, "--order", order["order_id"]).exit_code == 0
    assert balances(cli, shop, seller)["available"] == 9_000
