"""A provider's payout without a settlement id is matched to its credit, unless the owner is ambiguous."""

from itertools import permutations

import pytest

from accounting.errors import CommandFailed
from holdfast.office.cards.commands import AddProvider, MatchSettlement, ResolveLine
from tests.workflow_support.cards import audit_findings, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh, order_data, order_paid
from workers.query.receipts.settlements import find_settlements


def register(shop, text=None):
    text = fresh("PSP TRANSFER") if text is None else text
    shop.command(AddProvider(name=shop.provider, shop=shop.id, format="generic", statement_text=text))
    return text


def reported(shop, amount=5_000):
    shop.report(line("payment", order := shop.order(amount)))
    return order


def listed(shop, field):
    with shop.harness.engine.connect() as connection:
        return [getattr(row, field) for row in find_settlements(connection, shop.id, limit=9)]


def test_provider_credit_is_matched_automatically_only_once_its_statement_text_is_registered(new_shop):
    shop = new_shop()
    order = reported(shop)
    credit = shop.entry(5_000, text="ACH Stripe,  Transfer ST-X7")
    assert shop.credited(order) == [0]
    assert listed(shop, "candidates") == [[credit]]
    register(shop, "STRIPE TRANSFER")
    assert shop.credited(order) == [5_000]
    assert listed(shop, "candidates") == [[]]
    assert shop.surplus() == 0
    register(shop, "")
    later = reported(shop)
    shop.entry(5_000, "STRIPE TRANSFER")
    assert shop.credited(later) == [0]


@pytest.mark.parametrize(
    "doubt", ["amount", "word", "date", "names", "quotes", "expected", "shared", "rival"]
)
def test_statement_text_does_not_match_an_ambiguous_credit(new_shop, doubt):
    shop = new_shop()
    text = register(shop)
    order = reported(shop)
    other = new_shop(currency=shop.currency)
    by_transfer = order_data(currency=shop.currency, splits={"s-1": 5_000 if doubt == "expected" else 7})
    shop.harness.send_orders(order_paid(shop.id, by_transfer))
    if doubt == "shared":
        register(other, text)
    if doubt == "rival":
        reported(other)
    changes = {
        "amount": {"amount": 5_001},
        "word": {"text": f"{text}S"},
        "date": {"booked_at": "2020-01-01T00:00:00Z"},
        "names": {"reference": by_transfer["bank_reference"]},
        "quotes": {"text": f"{text} {by_transfer['bank_reference']}"},
    }
    shop.entry(**{"amount": 5_000, "text": text} | changes.get(doubt, {}))
    assert shop.credited(order) == [0]


def test_statement_text_shared_by_two_shops_matches_the_shop_that_was_credited(new_shop):
    shop = new_shop(account=(account := fresh("account")))
    other = new_shop(currency=shop.currency)
    text = register(other, register(shop))
    orders = reported(shop), reported(other)
    shop.entry(5_000, text, collection_account=account)
    assert shop.credited(*orders) == [5_000, 0]


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("steps", sorted({"".join(sequence) for sequence in permutations("rrcc")}))
def test_two_equal_provider_payouts_are_matched_once_both_reports_and_credits_arrive(new_shop, steps):
    shop = new_shop()
    orders = []
    text = register(shop)
    for step in steps:
        assert sum(shop.credited(*orders)) < 10_000
        if step == "r":
            orders.append(reported(shop))
        else:
            shop.entry(5_000, text)
    assert shop.credited(*orders) == [5_000] * 2
    assert shop.balances()["bank_cash"] == -10_000
    assert shop.surplus() == 0


def test_equal_payouts_wait_while_another_shops_payout_also_matches(new_shop):
    shop = new_shop(payer=(payer := "GB33BUKB20201555555555"))
    other = new_shop(payer=payer, currency=shop.currency)
    orders = reported(shop), reported(shop), reported(other)
    for _ in range(2):
        shop.entry(5_000, counter_account=payer)
    assert shop.credited(*orders) == [0, 0, 0]
    other.entry(5_000, *listed(other, "settlement"))
    shop.scan()
    assert shop.credited(*orders) == [5_000] * 3


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("steps", ["frc", "rfc", "rcf", "crf"])
def test_operators_fund_a_failed_provider_payouts_order_from_the_repeated_payout(new_shop, steps):
    shop = new_shop()
    text = register(shop)
    order = shop.order(5_000)
    for step in steps:
        if step == "c":
            shop.entry(5_000, text)
        else:
            shop.report(
                line("payment", order) if step == "f" else line("other", gross=5_000), settlement_id=step
            )
    shop.entry(5_000, text)
    assert shop.credited(order) == [0]
    assert {*listed(shop, "returned_in")} == {None, "r"}
    shop.command(ResolveLine(name=shop.provider, settlement="r", all=True, to_shop=True, why="repeat"))
    shop.command(MatchSettlement(name=shop.provider, settlement="f", from_shop=True, why="failed"))
    assert shop.balances() == {"bank_cash": -5_000, "held": 5_000}
    assert shop.credited(order, reported(shop)) == [5_000, 5_000]
    assert shop.surplus() == 0
    if steps == "crf":
        assert audit_findings(shop.harness.engine) == {}


def repeat_after_its_credit(shop, *more, **changes):
    """The credit of 98.00 pays the failed settlement; return the order and the command for the repeat."""
    text = register(shop)
    order = shop.order()
    shop.report(line("payment", order, fee=200))
    shop.entry(9_800, text)
    shop.report(line("other", gross=9_800, line_id="back") | changes, *more, settlement_id="r")
    return order, MatchSettlement(name=shop.provider, settlement="r", from_shop=True, why="repeat")


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("which", [{"all": True}, {"line": "back"}], ids=str)
@pytest.mark.parametrize(("deposit", "deducted"), [(200, 0), (1_000, 700), (20_000, 0)])
def test_repeated_provider_payout_credited_before_its_report_costs_the_shop_nothing(
    new_shop, deposit, deducted, which
):
    shop = new_shop()
    shop.deposit(deposit)
    if deducted:
        # A refund of a sale from before Holdfast overdraws `clearing`.
        shop.settle(line("refund", gross=-deducted, reference="pi_old"))
    order, pay = repeat_after_its_credit(shop)
    before = shop.balances()
    shop.command(pay)
    assert shop.surplus() == 0
    shop.command(ResolveLine(name=shop.provider, settlement="r", to_shop=True, why="repeat", **which))
    assert shop.credited(order) == [10_000]
    assert shop.balances() == before
    assert shop.surplus() == 0
    assert (before["bank_cash"], listed(shop, "state")[0]) == (deducted - deposit - 9_800, "booked")


def test_failed_provider_payout_is_offset_by_its_repeat_only_once(shop):
    other = shop.order(500)
    _, pay = repeat_after_its_credit(shop, line("payment", other), line("fee", gross=-500))
    execute(shop.harness, pay)
    with pytest.raises(CommandFailed, match="waits for no bank entry"):
        execute(shop.harness, pay)
    shop.entry(9_800, "PAYOUT r")
    assert shop.balances() == {"bank_cash": -10_800, "held": 10_500, "fees": 300}
    assert audit_findings(shop.harness.engine) == {}


@pytest.mark.parametrize("doubt", ["names an order", "repeats nothing", "is not the whole sum"])
def test_failed_provider_payout_needs_a_deposit_unless_another_settlement_repeats_it_exactly(shop, doubt):
    more, changes = {
        "names an order": ((), {"reference": shop.order()["provider_reference"]}),
        "repeats nothing": ((), {"gross": 9_700, "net": 9_700}),
        "is not the whole sum": ((line("payment", shop.order()),), {}),
    }[doubt]
    _, pay = repeat_after_its_credit(shop, *more, **changes)
    with pytest.raises(CommandFailed, match="shop deposit"):
        shop.command(pay)
