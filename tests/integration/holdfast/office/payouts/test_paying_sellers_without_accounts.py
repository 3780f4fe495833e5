"""Two operators register an account for a closed shop's seller, who is then paid with notice."""

import json

import pytest
from sqlalchemy import text

from accounting.audit.run import run_audit
from tests.integration.conftest import harness, platform
from tests.workflow_support.schedules import allow_schedules

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness", "platform"]

WHY = ("--why", "confirmed by letter")
BOB = ("--second-operator", "bob")
IBAN = "GB82WEST12345698765432"


@pytest.fixture
def add(cli, platform, tmp_path, monkeypatch):
    monkeypatch.setenv("HOLDFAST_CLOSING_NOTICE_SECONDS", "0")

    def add(seller, *, holder="Ada Seller", more=BOB):
        file = tmp_path / "account.json"
        file.write_text(json.dumps({"type": "iban", "iban": IBAN, "holder_name": holder}))
        command = ("seller", "destination", "add", platform.shop, seller, "final", "--file", str(file))
        return cli(*command, *WHY, *more)

    return add


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("seller_is", ["not enrolled", "without accounts", "erased"])
def test_closing_shops_seller_is_paid_to_an_account_that_operators_add(
    cli, harness, platform, add, seller_is
):
    shop = platform.shop
    seller = "s-1" if seller_is == "not enrolled" else harness.a_seller(platform)
    if seller_is == "erased":
        assert cli("seller", "erase", shop, seller, *WHY, *BOB).exit_code == 0
    harness.released_order(shop, splits={seller: 5_000})
    assert "closing shop" in add(seller).err
    assert cli("shop", "close", shop, *BOB).exit_code == 0
    assert "no money" in add("nobody").err
    if seller_is == "without accounts":
        assert "usable destination d-1" in add(seller).err
        cli("seller", "destination", "remove", shop, seller, "d-1", *WHY)
    assert add(seller, more=()).exit_code != 0, "one operator is not enough"
    assert [add(seller).exit_code for _ in range(2)] == [0, 0]

    pay = (shop, seller, "--destination", "final")
    assert cli("seller", "payout", "propose", *pay).exit_code == 0
    assert cli("seller", "payout", "approve", *pay, "--operator", "bob").exit_code == 0
    harness.relay()
    [notice] = [event.data for event in harness.emitted if event.type == "seller.payout_proposed"]
    [paid] = harness.bank.submitted
    assert (notice["account"], paid.destination["iban"], paid.amount_minor) == ("GB82…5432", IBAN, 5_000)
    assert cli("shop", "remaining", shop, "--json").json["rest"] == []
    notices = cli("audit", "--json").json["notices"]
    assert len([entry for entry in notices if f"GB82…5432 for seller {shop}/{seller} " in entry]) == 1
    assert cli("seller", "erase", shop, seller, *WHY, *BOB, "--json").json["retained"] == ["final"]


def test_operator_added_account_needs_the_verified_name_and_refuses_seller_requests(
    cli, harness, platform, add
):
    shop = platform.shop
    seller = harness.a_seller(platform, available=5_000)
    allow_schedules(harness, shop)
    harness.send_seller_requests(platform.verdict(seller, name="Ada Seller"))
    cli("shop", "close", shop, *BOB)
    cli("seller", "destination", "remove", shop, seller, "d-1", *WHY)
    assert "not the seller's verified name" in add(seller, holder="Eve Stranger").err
    assert add(seller, holder="SELLER, Ada").exit_code == 0
    answers = harness.seller_withdraws(platform.withdraws(seller, 5_000, destination_id="final"))
    answers += harness.send_seller_requests(platform.sets_schedule(seller, destination_id="final"))
    assert [answer.data["reason"] for answer in answers] == ["unknown_destination"] * 2
    assert "registered by operators" in cli("seller", "show", shop, seller).out


def test_audit_reports_a_sellers_withdrawal_to_an_operator_added_account(harness, platform):
    harness.seller_withdraws(platform.withdraws(harness.a_seller(platform, available=100), 100))
    with harness.engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        change = "UPDATE destinations SET is_by_operators = true WHERE shop_id = :shop"
        connection.execute(text(change), {"shop": platform.shop})
        failed = {finding.check.name for finding in run_audit(connection) if not finding.ok}
    assert {"closed_shops_payouts_had_two_names", "changes_are_on_record"} <= failed
