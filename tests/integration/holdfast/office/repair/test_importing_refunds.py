"""Import a refund that the bank made, the database lost, and nobody resends."""

import pytest

from ledger.ids import key_id
from tests.integration.command_support.command_runs import Holdfast, books_are_right, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import WHY, HarnessFactory, ListingBank, reported
from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, order_paid
from tests.workflow_support.harness import Harness
from workers.payout.instructions import BankStatus

# --- refunds --------------------------------------------------------------------------------------


def a_lost_refund(
    harness: Harness, bank: ListingBank, *, released: bool = False
) -> tuple[str, str, list[str]]:
    """Have the bank refund 4,000 of an order of 10,000; return the shop, refund id and import command."""
    shop = harness.a_shop()
    refund = fresh("r")
    order = order_data(splits={"s-1": 10_000})
    if released:
        order = harness.released_order(shop, splits={"s-1": 10_000})
    else:
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
    id_ = key_id("refund", shop, "refund", refund).hex
    bank.statuses[id_] = BankStatus.SETTLED
    bank.amounts[id_] = (4_000, "CNY")
    named = ["recover", "import", "refund", "--shop", shop, "--refund", refund, "--order", order["order_id"]]
    return shop, refund, [*named, *WHY]


def test_lost_refund_that_is_never_resent_is_imported_once(
    cli: Holdfast, make_harness: HarnessFactory, bank: ListingBank
) -> None:
    harness = make_harness(bank)
    shop, refund, named = a_lost_refund(harness, bank)
    assert set(reported(cli, bank).values()) == {"transfer_unknown_to_us"}
    assert cli(*named, "--part", "s-1=4000", "--dry-run").exit_code == 0
    assert balance(harness.engine, shop, "s-1")["held"] == 10_000
    assert set(reported(cli, bank).values()) == {"transfer_unknown_to_us"}
    mark = outbox_mark(harness)
    cli("payouts", "pause", "--shop", shop, "--why", "restored")
    assert cli(*named, "--part", "s-1=4000", "--json").json["again"] is False
    assert cli(*named, "--part", "s-1=4000", "--json").json["again"] is True
    relay_since(harness, mark)
    assert harness.value("SELECT state FROM refunds WHERE refund_id = :r", r=refund) == "settled"
    held = balance(harness.engine, shop, "s-1")
    assert (held["held"], held["bank_cash"], held.get("refundable", 0)) == (6_000, 4_000, 0)
    assert len(bank.amounts) == 1, "nothing was sent"
    assert reported(cli, bank) == {}
    books_are_right(cli)


def test_a_lost_refund_is_imported_with_its_fee(cli, make_harness, bank):
    harness = make_harness(bank)
    shop, _, named = a_lost_refund(harness, bank)
    assert cli(*named, "--part", "s-1=4000", "--fee", "s-1=0.00 CNY").exit_code == 0
    query = "SELECT named_minor, named_fee_minor FROM holds WHERE shop_id = :shop"
    assert harness.execute(query, shop=shop) == [(4_000, 0)]


@pytest.mark.parametrize(
    ("parts", "released", "error"),
    [
        (["s-1=3999"], False, "parts add up to 39.99 CNY; the bank has 40.00 CNY"),
        (["s-2=4000"], False, "no longer holds that amount: unknown_seller"),
        (["s-1=3000", "s-2=1000"], False, "no longer holds that amount: unknown_seller"),
        (["s-1=4000"], True, "no longer holds that amount: not_refundable"),
    ],
)
def test_refund_is_imported_only_if_its_parts_match_bank_amount_and_holds(
    cli: Holdfast,
    make_harness: HarnessFactory,
    bank: ListingBank,
    *,
    parts: list[str],
    released: bool,
    error: str,
) -> None:
    harness = make_harness(bank)
    shop, refund, named = a_lost_refund(harness, bank, released=released)
    before = balance(harness.engine, shop, "s-1")
    ran = cli(*named, *[argument for part in parts for argument in ("--part", part)])
    assert ran.exit_code == 1
    assert ran.err.count("\n") == 1
    assert error in ran.err
    assert balance(harness.engine, shop, "s-1") == before
    assert harness.value("SELECT count(*) FROM refunds WHERE refund_id = :r", r=refund) == 0


@pytest.mark.parametrize("parts", [["s-1"], ["s-1=0"], ["s-1=-1"], ["=1"], ["s-1=1", "s-1=2"], ["s-1=1.5"]])
@pytest.mark.usefixtures("bank")
def test_malformed_or_repeated_refund_part_is_a_usage_error(cli: Holdfast, parts: list[str]) -> None:
    named = ("recover", "import", "refund", "--shop", "s", "--refund", "r", "--order", "o", *WHY)
    ran = cli(*named, *[argument for part in parts for argument in ("--part", part)])
    assert ran.exit_code == 2
    assert "--part" in ran.err.splitlines()[-1]
