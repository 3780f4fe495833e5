"""Closing a shop: its money keeps moving, and two operators take over the shop's decisions."""

import base64
import secrets

import pytest

from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.events import (
    SellersPlatform,
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.plain_shops import PLAIN

BOB = ("--second-operator", "bob")


def test_remaining_money_of_a_closed_shop_reaches_its_owners(
    cli: Holdfast, harness: Harness, platform: SellersPlatform, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = platform.shop
    seller = harness.a_seller(platform, available=1_000)
    gone = harness.a_seller(platform, available=2_000)
    disputed, refunded = (order_data(splits={seller: 500}) for _ in range(2))
    for order in (disputed, refunded):
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(dispute_opened(shop, disputed, dispute_id="d"))
    resolve = ("dispute", "resolve", shop, "d", "--part", f"{seller}=200", *BOB)
    assert cli("shop", "close", shop).exit_code == 2, "it needs a second operator"
    for expected in ("new orders are rejected", "already"):
        assert expected in cli("shop", "close", shop, *BOB).out
    harness.relay()
    assert [event.type for event in harness.emitted].count("shop.closing") == 1
    [refused] = harness.send_orders(order_paid(shop, order_data()))
    assert (refused.type, refused.data["reason"]) == ("order.rejected", "shop_suspended")
    assert harness.seller_withdraws(platform.withdraws(seller, 1_000))[0].type == "withdrawal.accepted"

    assert cli(*resolve).exit_code == 0
    assert cli(*resolve).exit_code == 0, "once is enough"
    assert "is already resolved differently" in cli(*resolve[:4], *BOB).err
    refund = ("refund", "request", shop, "r", "--order", refunded["order_id"], "--part")
    assert "not_refundable" in cli(*refund, f"{seller}=501", *BOB).err
    assert cli(*refund, f"{seller}=500", *BOB).exit_code == 0
    harness.relay()

    pay = (shop, gone, "--destination", "d-1")
    assert "nothing" not in cli("shop", "remaining", shop).out
    monkeypatch.setenv("HOLDFAST_CLOSING_NOTICE_SECONDS", "0")
    assert "no destination" in cli("seller", "payout", "propose", *pay[:3], "d-none").err
    [proposed] = cli("seller", "payout", "propose", *pay, "--json").json
    assert (proposed["amount"], proposed["currency"], proposed["state"]) == (2_000, "CNY", "proposed")
    assert "a different operator" in cli("seller", "payout", "approve", *pay).err
    [paid] = cli("seller", "payout", "approve", *pay, "--operator", "bob", "--json").json
    harness.relay()
    traced = cli("trace", "--shop", shop, "--withdrawal", paid["withdrawal"], "--json").json
    assert traced["state"] in {"submitted", "settled"}
    assert {"seller.payout_proposed", "withdrawal.accepted"} <= {event.type for event in harness.emitted}
    rest = {(row["seller"], row["what"]) for row in cli("shop", "remaining", shop, "--json").json["rest"]}
    assert (gone, "available") not in rest


@pytest.mark.parametrize(("withdrawn", "owes"), [(0, {}), (7_000, {"CNY": 6_900})])
def test_charged_back_money_is_not_listed_as_the_shops_remaining_balance(cli, harness, withdrawn, owes):
    platform = harness.platform(harness.a_shop(fee_bps=1_000))
    shop = platform.shop
    seller = harness.a_seller(platform)
    harness.released_order(shop, splits={"other": 1_000})
    order = harness.released_order(shop, splits={seller: 10_000})
    if withdrawn:
        assert (
            harness.seller_withdraws(platform.withdraws(seller, withdrawn))[0].type == "withdrawal.accepted"
        )
    harness.send_bank_events(bank_debited(debit_data(order)))

    shown = cli("shop", "remaining", shop, "--json").json
    assert [(row["what"], row["amount"]) for row in shown["rest"] if not row["seller"]] == [("fees", 100)]
    assert shown["owes"] == owes
    assert ("the shop owes 69.00 CNY" in cli("shop", "remaining", shop).out) == bool(owes)


def test_payout_for_a_closing_shop_waits_for_the_objection_period(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=1_000)
    pay = (platform.shop, seller, "--destination", "d-1")
    assert "only the sellers of a closing shop" in cli("seller", "payout", "propose", *pay).err
    assert cli("shop", "close", platform.shop, *BOB).exit_code == 0
    assert cli("seller", "payout", "propose", *pay).exit_code == 0
    assert "to object" in cli("seller", "payout", "approve", *pay, "--operator", "bob").err


def test_announced_funding_needs_an_exposure_limit_in_production(
    cli: Holdfast, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert cli("topology", "apply").exit_code == 0
    monkeypatch.setenv("HOLDFAST_ENVIRONMENT", "production")
    # Production refuses the tests' own key, and nothing is encrypted here.
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", base64.b64encode(secrets.token_bytes(32)).decode())
    add = ("shop", "create", *PLAIN, "on-its-word", "--funding", "announced", "--reference-prefix", "WORD")
    assert "--exposure" in cli(*add).err
    assert cli(*add, "--exposure", "1000").exit_code == 2, "of which currency?"
    ran = cli(*add, "--exposure", "1000", "--currency", "CNY", "--period-starts", "payment")
    assert (ran.exit_code, ran.err) == (0, "")
    shown = cli("shop", "exposure", "on-its-word", "--json").json
    assert shown["exposure"] == [{"currency": "CNY", "bound": 1000, "exposed": 0, "waiting": 0}]
