"""`holdfast report`: sellers' totals, the trial balance and the journal agree with the ledger."""

import csv
import io
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.shops.terms.commands import UpdateShop
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    order_data,
    order_paid,
    refund_requested,
)

FORMULA = "=1+1"


@pytest.fixture
def harness(make_harness):
    return make_harness(ScriptedBank(submit=[SETTLED]))


@pytest.fixture
def shop(harness):
    """A shop with a fee of 10%, and orders that end in each way."""
    shop = harness.a_shop(fee_bps=1_000)

    def order(splits, *, paid=True, refund=None, released=False):
        data = order_data(splits=splits)
        harness.send_orders(order_paid(shop, data))
        if paid:
            harness.send_bank_events(bank_credited(credit_data(data)))
        if refund:
            harness.send_buyer_requests(refund_requested(shop, data, refund))
        if released:
            harness.pass_protection(shop, data["order_id"])
            harness.fire_timers()
        return data

    order({"s-1": 10_000, FORMULA: 500}, refund={"s-1": 2_000}, released=True)
    order({"s-1": 700}, refund={"s-1": 700})
    order({"s-1": 900}, paid=False, refund={"s-1": 900})
    order({"s-1": 1_100})
    harness.send_bank_events(bank_debited(debit_data(order({"s-1": 3_000}, released=True))))
    execute(harness, AddClawback(shop=shop, seller=FORMULA, amount=600, currency="CNY", name="c-1", why="x"))
    return shop


def report(holdfast, *arguments):
    ran = holdfast("report", *arguments)
    assert (ran.exit_code, ran.err) == (0, "")
    return list(csv.DictReader(io.StringIO(ran.out)))


def test_net_totals_in_the_sellers_report_add_up_to_their_ledger_balances(cli, harness, shop):
    totals = Counter()
    # The clock may pass a quarter's or a year's end during the test.
    year = datetime.now(UTC).year
    for row in (
        row for y in (year - 1, year) for row in report(cli, "sellers", "--shop", shop, "--year", str(y))
    ):
        totals.update({(row["seller"], name): Decimal(row[name]) for name in list(row)[5:]})
    columns = ("orders", "gross", "fees", "refunds", "clawbacks", "net")
    assert [str(totals["s-1", name]) for name in columns] == [
        "3",
        "137.00",
        "8.00",
        "27.00",
        "30.00",
        "72.00",
    ]
    assert [str(totals[f"'{FORMULA}", name]) for name in columns] == [
        "1",
        "5.00",
        "0.50",
        "0.00",
        "6.00",
        "-1.50",
    ]
    credited = """
        SELECT sum(credit_minor - debit_minor) FROM entries
        WHERE shop_id = :shop AND account IN ('available', 'receivable')
    """
    assert harness.value(credited, shop=shop) == 7_200 - 150


def test_sellers_totals_include_card_orders_and_refunds_after_release(cli, harness):
    shop = CardShop(harness, fee_bps=1_000)
    execute(harness, UpdateShop(shop=shop.id, refund_days=14))
    shop.deposit(1_000)
    returned = shop.order(10_000)
    disputed = shop.order(5_000)
    refunded = shop.order(700)
    shop.order(900)
    shop.settle(*(line("payment", order, fee=20) for order in (returned, disputed, refunded)))
    shop.release(returned, disputed)
    for order, amount in ((returned, 2_000), (refunded, 700)):
        harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": amount}))
    shop.settle(
        line("refund", returned, -2_000),
        line("refund", refunded, -700),
        line("chargeback", disputed, -1_000, fee=15),
    )
    totals = Counter()
    year = datetime.now(UTC).year
    for report_year in (year - 1, year):
        for row in cli("report", "sellers", "--shop", shop.id, "--year", str(report_year), "--json").json:
            totals.update(
                {name: row[name] for name in ("orders", "gross", "fees", "refunds", "clawbacks", "net")}
            )
    # The provider's fees are the shop's cost, and the order that was never paid does not count.
    assert totals == {
        "orders": 3,
        "gross": 15_700,
        "fees": 1_200,
        "refunds": 2_700,
        "clawbacks": 1_000,
        "net": 10_800,
    }
    assert shop.balances()["available"] == totals["net"]


def test_quarter_ends_at_midnight_in_utc_or_the_given_time_zone(cli, harness):
    shop = harness.a_shop()
    for number, moment in enumerate(("2025-03-31T23:59:59Z", "2025-04-01T00:00:00Z", "2026-01-01T00:00:00Z")):
        harness.released_order(shop, splits={"s-1": 1_000})
        clawback = {"shop": shop, "seller": "s-1", "currency": "CNY", "why": "x"}
        execute(harness, AddClawback(**clawback, amount=100 + number, name=f"c-{number}"))
        moved = "UPDATE claims SET made_at = :at WHERE shop_id = :shop AND amount_minor = :amount"
        harness.execute(moved, at=datetime.fromisoformat(moment), shop=shop, amount=100 + number)
    rows = report(cli, "sellers", "--shop", shop, "--year", "2025")
    assert [(row["quarter"], row["clawbacks"]) for row in rows] == [("1", "1.00"), ("2", "1.01")]
    as_json = cli("report", "sellers", "--shop", shop, "--year", "2025", "--json").json
    assert [(row["quarter"], row["net"]) for row in as_json] == [(1, -100), (2, -101)]
    assert cli("report", "sellers", "--shop", "nobody", "--year", "2025").exit_code == 1

    def months(*options):
        rows = report(cli, "sellers", "--shop", shop, "--by=month", *options)
        return [(row["quarter"], row["month"], row["clawbacks"]) for row in rows]

    assert months("--year=2025", "--time-zone=America/New_York") == [("1", "3", "2.01"), ("4", "12", "1.02")]
    april = ("--to=2025-05-01", "--time-zone=Europe/Berlin")
    assert months("--from=2025-04-01", *april) == [("2", "4", "2.01")]
    assert months("--from=2025-04-01T00:00:00Z", *april) == [("2", "4", "1.01")]
    for wrong in (
        april,
        ("--year=2025", *april),
        ("--from=April", *april),
        ("--year=2025", "--time-zone=Europe"),
    ):
        assert cli("report", "sellers", "--shop", shop, *wrong).exit_code == 2


def test_the_journal_adds_up_to_the_trial_balance(cli, harness, shop):
    journal = report(cli, "journal")
    assert len(journal) == 2 * harness.value("SELECT count(*) FROM postings")
    debit, credit = (row for row in journal if (row["shop"], row["kind"]) == (shop, "claim_owed"))
    assert debit["posting_id"] == credit["posting_id"]
    assert [
        [row[name] for name in ("seller", "account", "counter_account", "debit", "credit")]
        for row in (debit, credit)
    ] == [
        [f"'{FORMULA}", "receivable", "recovered", "1.50", "0.00"],
        [f"'{FORMULA}", "recovered", "receivable", "0.00", "1.50"],
    ]

    def balances(rows):
        found = Counter()
        for row in rows:
            found[row["shop"], row["account"], row["currency"]] += Decimal(row["debit"]) - Decimal(
                row["credit"]
            )
        return found

    trial = report(cli, "trial-balance")
    assert balances(trial) == balances(journal)
    assert [row["debit"] == row["credit"] != "0.00" for row in trial if row["account"] == "total"][:1] == [
        True
    ]

    cut = debit["booked_at"]
    before = report(cli, "journal", "--to", cut)
    after = report(cli, "journal", "--from", cut)
    assert before + after == journal
    assert debit in after
    assert balances(report(cli, "trial-balance", "--as-of", cut)) == balances(before)
