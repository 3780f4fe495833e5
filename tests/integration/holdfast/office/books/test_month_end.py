"""A period's journal and trial balance agree with the bank and with hledger, and never change once final."""

import csv
import io
import json
import re
from collections import Counter
from dataclasses import replace
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path

import pytest

from accounting.day_close.checks import check_day
from accounting.day_close.store import as_records, write_record
from accounting.safeguarding.store import require_snapshot
from holdfast.office.suspense.commands import AssignCredit, SplitCredit, UndoMatch
from tests.integration.command_support.client_accounts import an_account, broker_url, reconciled
from tests.workflow_support.banks import PENDING, SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today
from tests.workflow_support.events import credit_requested, refund_requested, statement_closed, statement_data
from tests.workflow_support.hledger import Hledger, as_in_hledger
from tests.workflow_support.shop_costs import allow_costs
from tests.workflow_support.shops import HandlerShop
from workers.payment.statement_entries.store import close_statements

__all__ = ["broker_url"]

ROOT = Path(__file__).parents[5]
DAY = timedelta(days=1)
# A Monday to Wednesday that are no holidays.
LAST, FIRST, SECOND = (date.fromisocalendar(today().year + 1, 40, day) for day in (1, 2, 3))


@pytest.fixture(autouse=True)
def at(clock):
    def set_clock(day, hour):
        clock.run()
        clock.step((datetime.combine(day, time(hour), UTC) - datetime.now(UTC)) // timedelta(seconds=1))

    set_clock(LAST, 10)
    return set_clock


def report(holdfast, *arguments):
    ran = holdfast("report", *map(str, arguments))
    assert ran.exit_code == 0, ran.err
    return ran


def rows_of(text, **wanted):
    return [row for row in csv.DictReader(io.StringIO(text)) if wanted.items() <= row.items()]


def balances(rows, by="account"):
    """Return the debits less credits that are not 0."""
    found = Counter()
    for row in rows:
        found[row[by]] += Decimal(row["debit"]) - Decimal(row["credit"])
    return {key: amount for key, amount in found.items() if amount}


class Month:
    """A shop with its own currency and bank account, whose period ends on `LAST`."""

    def __init__(self, holdfast, harness, currency):
        self.holdfast = holdfast
        self.account = an_account(holdfast, harness, currency)
        assert holdfast("bank", "account", "payouts", "sim", self.account).exit_code == 0
        self.shop = HandlerShop(harness, currency=currency, on_entries={"account": self.account})
        self.statement(LAST - timedelta(days=3), 0)

    def entry(self, day, amount, reference="", **more):
        dated = {"statement_id": str(day), "booked_at": f"{day}T09:00:00Z"}
        return self.shop.entry(amount, reference, **dated | more)

    def statement(self, day, *amounts):
        named = {"statement_id": str(day), "currency": self.shop.currency}
        self.shop.harness.send_bank_events(
            statement_closed(statement_data(self.account, str(day), *amounts, **named))
        )

    def close_statements(self):
        with self.shop.harness.engine.begin() as connection:
            close_statements(connection)

    def record(self, day):
        """Store the day's checks, as the relay does."""
        with self.shop.harness.engine.begin() as connection:
            require_snapshot(connection)
            for record in as_records(connection, *check_day(connection, self.shop.currency, day)):
                assert write_record(connection, replace(record, number=1))

    def rows(self, *arguments):
        return rows_of(report(self.holdfast, *arguments).out, currency=self.shop.currency)

    def trial_balance(self, day=LAST):
        rows = self.rows("trial-balance", "--bank-day", day)
        [status] = {row["status"] for row in rows}
        return status, balances(rows)

    def filed(self):
        return [
            self.rows("journal", "--to", FIRST),
            self.rows("trial-balance", "--as-of", FIRST),
            self.rows("trial-balance", "--bank-day", LAST, "--net-chargebacks"),
        ]


def test_late_statements_entry_counts_in_the_period_of_its_bank_day(cli, harness, at):
    month = Month(cli, harness, "EUR")
    order = month.shop.order(10_000)
    unpaid = {"incoming": 100, "held": -100}
    assert month.trial_balance() == ("provisional", unpaid)
    at(FIRST, 6)
    waiting = report(cli, "trial-balance", "--bank-day", LAST, "--shop", month.shop.id)
    assert f"the statement of {month.account} for {LAST} is missing" in waiting.err
    month.statement(LAST, 0, 10_000)
    assert month.trial_balance() == ("provisional", unpaid), "its entry has not come"
    entry = month.entry(LAST, 10_000, order["bank_reference"])
    assert month.trial_balance() == ("final", {"bank_cash": 100, "held": -100})
    assert reconciled(cli, month.account, "--day", str(LAST))["ledger"] == 10_000
    assert balances(month.rows("trial-balance", "--as-of", FIRST)) == unpaid
    explained = {(row["bank_day"], row["bank_entry"]) for row in month.rows("journal", "--from", FIRST)}
    assert explained == {(str(LAST), f"sim/{entry}")}
    assert cli("report", "trial-balance", "--bank-day", str(LAST), "--as-of", str(LAST)).exit_code == 2


def test_matching_or_unmatching_credits_later_does_not_change_a_final_periods_reports(cli, harness, at):
    month = Month(cli, harness, "GBP")
    shop = month.shop
    wrong, late, first, other = (shop.order(amount) for amount in (1_000, 2_000, 3_000, 4_000))
    at(FIRST, 6)
    matched = month.entry(LAST, 1_000, wrong["bank_reference"])
    unmatched = month.entry(LAST, 2_000, "typo")
    both = month.entry(LAST, 7_000, "two orders")
    month.statement(LAST, 0, 1_000, 2_000, 7_000)
    expected = {"bank_cash": 100, "suspense": -90, "incoming": 90, "held": -100}
    assert month.trial_balance() == ("provisional", expected)
    at(FIRST, 8)
    assert month.trial_balance() == ("final", expected)
    filed = month.filed()
    named = {"bank": "sim", "why": "asked"}
    shop.command(UndoMatch(**named, line=matched))
    shop.command(AssignCredit(**named, line=unmatched, shop=shop.id, order=late["order_id"]))
    shop.command(SplitCredit(**named, line=both, shop=shop.id, order=(first["order_id"], other["order_id"])))
    assert month.filed() == filed
    assert month.trial_balance(FIRST)[1] == expected | {"suspense": -10, "incoming": 10}
    assert {row["bank_day"] for row in month.rows("journal", "--from", FIRST)} == {str(LAST)}


def test_payouts_and_refunds_count_in_the_period_of_their_bank_debit(cli, make_harness, at):
    bank = ScriptedBank(submit=[SETTLED, PENDING, SETTLED, SETTLED])
    month = Month(cli, make_harness(bank), "USD")
    shop = month.shop
    shop.enrol("s-1")
    sold = shop.order(10_000)
    refunded = shop.order(800)
    for order in (sold, refunded):
        month.entry(LAST, order["amount"], order["bank_reference"])
    shop.release(sold)
    for amount in (1_000, 2_000, 4_000):
        shop.harness.seller_withdraws(shop.platform.withdraws("s-1", amount, currency="USD"))
    shop.harness.send_buyer_requests(refund_requested(shop.id, refunded, {"s-1": 800}))
    assert [transfer.amount_minor for transfer in bank.submitted] == [1_000, 2_000, 4_000, 800]

    def debit(day, transfers):
        return {
            month.entry(day, -transfer.amount_minor, end_to_end_id=transfer.end_to_end_id, kind="transfer")
            for transfer in transfers
        }

    at(FIRST, 6)
    entries = debit(LAST, bank.submitted[:2])
    month.statement(LAST, 0, 10_000, 800, -1_000, -2_000)
    owed = {"available": -30, "in_payout": -40, "refundable": -8}
    assert month.trial_balance() == ("final", {"bank_cash": 78} | owed)
    filed = month.filed()
    at(SECOND, 6)
    entries |= debit(FIRST, bank.submitted[2:])
    month.statement(FIRST, 7_800, -4_000, -800)
    assert month.filed() == filed
    assert month.trial_balance(FIRST) == ("final", {"bank_cash": 30, "available": -30})
    named = {row["bank_entry"] for row in month.rows("journal") if row["kind"].endswith("_settled")}
    assert named == {f"sim/{entry}" for entry in entries}


def test_recorded_days_do_not_change_which_payouts_await_their_debit(cli, make_harness, at):
    bank = ScriptedBank(submit=[SETTLED] * 4)
    month = Month(cli, make_harness(bank), "PLN")
    shop = month.shop
    shop.enrol("s-1")
    sold = shop.order(20_000)
    month.entry(LAST, 20_000, sold["bank_reference"])
    shop.release(sold)

    def pay_out(amount):
        shop.harness.seller_withdraws(shop.platform.withdraws("s-1", amount, currency="PLN"))
        return {"end_to_end_id": bank.submitted[-1].end_to_end_id, "kind": "transfer"}

    def in_payout():
        return [month.trial_balance(day)[1].get("in_payout") for day in (LAST, FIRST, SECOND)]

    month.entry(LAST, -1_000, **pay_out(1_000))
    debited_late = pay_out(2_000)
    pay_out(4_000)
    at(FIRST, 6)
    month.statement(LAST, 0, 20_000, -1_000)
    debited_next_day = pay_out(8_000)
    assert in_payout() == [-60, -140, -140]
    month.record(LAST)
    assert in_payout() == [-60, -140, -140]
    at(SECOND, 6)
    month.entry(SECOND, -2_000, **debited_late)
    month.entry(SECOND, -8_000, **debited_next_day)
    at(SECOND + DAY, 6)
    month.statement(SECOND, 19_000, -2_000, -8_000)
    month.record(SECOND)
    assert in_payout() == [-60, -140, -40]


@pytest.mark.parametrize(("currency", "booked_on"), [("CZK", LAST - 90 * DAY), ("RON", LAST + 100 * DAY)])
def test_entry_that_comes_months_late_counts_on_its_statements_day(cli, harness, at, currency, booked_on):
    month = Month(cli, harness, currency)
    order = month.shop.order(10_000)
    if booked_on < LAST:
        at(FIRST, 6)
    else:
        at(booked_on, 10)
        # Its days are read first, and end the search for further ones.
        month.entry(LAST + 90 * DAY, 500, "other")
    month.entry(LAST, 10_000, order["bank_reference"], booked_at=f"{booked_on}T09:00:00Z")
    month.statement(LAST, 0, 10_000)
    assert month.trial_balance()[1] == {"bank_cash": 100, "held": -100}


def test_entry_that_waits_months_for_its_statement_counts_on_that_day(cli, harness, at, monkeypatch):
    # A record ends before its transaction's time, which the stepped clock does not move.
    monkeypatch.setattr("accounting.reconciliation.store.COMMITTED_WITHIN", -1_000 * DAY)
    month = Month(cli, harness, "HUF")
    order = month.shop.order(10_000)
    listed_on = LAST + 50 * DAY
    month.entry(listed_on, 10_000, order["bank_reference"], booked_at=f"{LAST}T09:00:00Z")
    at(FIRST, 6)
    month.statement(LAST, 0)
    month.close_statements()
    month.record(LAST)
    at(listed_on + DAY, 6)
    month.statement(listed_on, 0, 10_000)
    month.close_statements()
    assert month.trial_balance(listed_on - DAY)[1] == {"incoming": 100, "held": -100}
    assert month.trial_balance(listed_on)[1] == {"bank_cash": 100, "held": -100}


def test_period_stays_provisional_until_a_bank_statement_dates_its_intraday_entry(cli, harness, at):
    month = Month(cli, harness, "CHF")
    order = month.shop.order(10_000)
    at(LAST, 23)
    month.entry(FIRST, 10_000, order["bank_reference"], booked_at=f"{LAST}T23:00:00Z")
    at(FIRST, 6)
    month.statement(LAST, 0)
    assert month.trial_balance()[0] == "provisional"
    journal = month.rows("journal", "--to", FIRST)
    at(SECOND, 6)
    month.statement(FIRST, 0, 10_000)
    assert month.trial_balance() == ("final", {"incoming": 100, "held": -100})
    assert month.rows("journal", "--to", FIRST) == journal


def commission(holdfast, shop):
    rows = rows_of(report(holdfast, "journal", "--shop", shop.id).out, account="fees")
    return balances((row for row in rows if row["order_id"]), by="seller")


def test_winning_a_chargeback_later_changes_no_earlier_period(cli, harness, at):
    shop = CardShop(harness, fee_bps=1_000)
    held = shop.order(10_000)
    released = shop.order(10_000)
    kept = shop.order(50_000)
    shop.settle(*(line("payment", order) for order in (held, released, kept)))
    shop.release(released, kept)
    shop.settle(line("chargeback", held, -3_000), line("chargeback", released, -10_000))
    shop.release(held)

    def trial_balance(*options):
        return rows_of(report(cli, "trial-balance", "--shop", shop.id, *options).out)

    net = {"bank_cash": 570, "available": -513, "fees": -57}
    assert balances(trial_balance()) == net | {"incoming": 130, "received": -30, "recovered": -100}
    filed = trial_balance("--net-chargebacks")
    assert balances(filed) == net
    assert commission(cli, shop) == {"s-1": -57}
    at(FIRST, 6)
    shop.settle(line("chargeback_reversal", held, 3_000), line("chargeback_reversal", released, 10_000))
    assert trial_balance("--net-chargebacks", "--as-of", FIRST) == filed
    assert balances(trial_balance("--net-chargebacks")) == {"bank_cash": 700, "available": -630, "fees": -70}
    assert commission(cli, shop) == {"s-1": -70}
    period = ("--from", str(LAST), "--to", str(SECOND))
    accounts = cli("statement", "--shop", shop.id, "--seller", "s-1", *period, "--json").json["accounts"]
    named = {
        movement["kind"]: movement["order_id"] for account in accounts for movement in account["movements"]
    }
    assert named["held_taken_back"] == named["part_released"] == held["order_id"]


def test_journal_shows_a_returned_fees_seller_and_a_seller_credits_reason(cli, harness):
    shop = CardShop(harness, fee_bps=1_000, refund_days=14)
    order = shop.order(6_000)
    shop.settle(line("payment", order))
    shop.release(order)
    harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 3_000}))
    allow_costs(harness, shop.id, credit_limit=100)
    harness.send_buyer_requests(credit_requested(shop.id, "s-1", 100, credit_id="voucher-1"))
    assert commission(cli, shop) == {"s-1": -3}
    [totals] = rows_of(report(cli, "sellers", "--shop", shop.id, "--year", LAST.year).out)
    assert totals["fees"] == "3.00"
    credited = rows_of(report(cli, "journal", "--shop", shop.id).out, kind="seller_credited")
    assert {(row["credit_id"], row["credit_reason"]) for row in credited} == {
        ("voucher-1", 'goodwill "für" s')
    }


def test_hledger_imports_each_period_and_arrives_at_the_trial_balance(cli, harness, at, tmp_path):
    for day in (LAST, FIRST):
        at(day, 12)
        # Currencies with no, two and three decimals.
        for currency in ("JPY", "CNY", "KWD"):
            HandlerShop(harness, currency=currency, fee_bps=250).sell(**{'=a,"b";date:c': 1_000, "s-2": 41})
    books = Hledger(tmp_path)
    for period, cut in ((("--to", FIRST), ("--as-of", FIRST)), (("--from", FIRST), ())):
        books.import_file(f"journal{period[0]}.csv", report(cli, "journal", *period).out)
        imported = books.balances()
        assert imported == as_in_hledger(report(cli, "trial-balance", *cut).out)
        assert {"JPY", "CNY", "KWD"} <= {currency for _, currency in imported}


def trade_over_two_midnights(month, at):
    """Book chargebacks, postings just before and after 00:00 UTC, and entries that arrive a day late."""
    shop = month.shop
    sold, held, late = (shop.order(amount) for amount in (10_000, 5_000, 13_840))
    credits_ = [month.entry(LAST, order["amount"], order["bank_reference"]) for order in (sold, held)]
    shop.release(sold)
    for order, credit, amount in zip((sold, held), credits_, (10_000, 1_500), strict=True):
        month.entry(LAST, -amount, order["bank_reference"], takes_back=credit)
    at(LAST, 23)
    shop.order(100)
    at(FIRST, 2)
    shop.order(200)
    month.entry(LAST, 13_840, late["bank_reference"])
    month.statement(LAST, 0, 10_000, 5_000, -10_000, -1_500, 13_840)
    at(FIRST, 23)
    shop.release(late)
    at(SECOND, 2)
    shop.order(400)
    at(SECOND, 6)
    month.entry(FIRST, 10_000, sold["bank_reference"])
    month.statement(FIRST, 17_340, 10_000)
    at(SECOND + DAY, 6)
    month.statement(SECOND, 27_340)


def follow_the_manual(holdfast, books, shop, day, offset):
    """Run the commands of steps 2 to 4 with one day as the month; return the trial balance and journal."""
    # Releasing a hold early backdates its first posting.
    first = day - 30 * DAY if day == LAST else day
    dates = {"2026-12-01": f"{first}{offset}", "2027-01-01": f"{day + DAY}{offset}", "2026-12-31": str(day)}
    manual = (ROOT / "docs/finance/close-a-month.md").read_text()
    written = []
    for command in re.findall(r"\$ ((?:holdfast report (?:trial-balance|journal)|hledger) .*)", manual):
        arguments = [
            dates.get(argument) or argument.replace("2026-12", str(day)) for argument in command.split()
        ]
        if arguments[0] == "hledger":
            books.run(*arguments)
        else:
            written.append(report(holdfast, *arguments[2:-2], "--shop", shop.id).out)
            (books.folder / arguments[-1]).write_text(written[-1])
    return written


def test_books_that_are_imported_as_the_manual_says_equal_the_filed_balances(cli, harness, at, tmp_path):
    month = Month(cli, harness, "SEK")
    trade_over_two_midnights(month, at)
    days = (LAST, FIRST, SECOND)
    adjusted = {"adjustment_chargebacks", "adjustment_bank_day"}
    zones = {"UTC": "", "New York": "T00:00:00-05:00", "Athens": "T00:00:00+02:00"}
    for zone, offset in zones.items():
        books = Hledger(tmp_path / zone)
        filed = {}
        journal = []
        for day in days:
            trial_balance, written = follow_the_manual(cli, books, month.shop, day, offset)
            filed[day] = as_in_hledger(trial_balance)
            assert books.balances() == filed[day], (zone, day)
            journal += rows_of(written)
        for day in days[:-1]:
            assert books.balances(f"--end={day + DAY}") == filed[day], f"later imports change {day} in {zone}"
        assert {row["status"] for row in journal} == {"final"}
        kinds = adjusted | ({"adjustment_time_zone"} if offset else set())
        added = [row for row in journal if row["kind"].startswith("adjustment")]
        assert {row["kind"] for row in added} == kinds | {f"{kind}_reversed" for kind in kinds}
        assert {row["cause_id"] for row in added} - {""} < {row["posting_id"] for row in added}
        assert set(Counter(row["posting_id"] for row in journal).values()) == {2}
    by_account = {name.partition(":")[2]: amount for (name, _), amount in filed[LAST].items()}
    assert by_account == {"bank_cash": Decimal("173.40"), "incoming": 1, "held": Decimal("-174.40")}

    period = ("journal", "--shop", month.shop.id, "--from", FIRST, "--to", SECOND)
    rows = rows_of(report(cli, *period, "--adjustments").out)
    records = json.loads(report(cli, *period, "--adjustments", "--json").out)
    assert [(record["posting_id"], record["account"], record["debit"]) for record in records] == [
        (row["posting_id"], row["account"], Decimal(row["debit"]) * 100) for row in rows
    ]
    postings = [row | {"status": "final"} for row in rows_of(report(cli, *period).out)]
    assert [row for row in rows if not row["kind"].startswith("adjustment")] == postings
    cash = [row for row in rows if row["account"] == "bank_cash"]
    assert len({row["bank_account"] for row in cash}) == 1


def test_later_periods_journal_with_adjustments_is_provisional_until_its_statement_arrives(cli, harness, at):
    month = Month(cli, harness, "DKK")
    first = month.shop.order(1_000)
    second = month.shop.order(2_000)
    at(FIRST, 6)
    month.entry(LAST, 1_000, first["bank_reference"])
    month.statement(LAST, 0, 1_000)
    at(SECOND, 6)
    period = ("journal", "--shop", month.shop.id, "--from", FIRST, "--to", SECOND, "--adjustments")
    early = report(cli, *period)
    assert f"DKK is provisional: the statement of {month.account} for {FIRST} is missing" in early.err
    assert {row["status"] for row in rows_of(early.out)} == {"provisional"}
    month.entry(FIRST, 2_000, second["bank_reference"])
    month.statement(FIRST, 1_000, 2_000)
    kept = [row for row in month.rows(*period) if not re.fullmatch("adjustment.*_reversed", row["kind"])]
    assert ("final", balances(month.rows("journal", "--to", FIRST) + kept)) == month.trial_balance(FIRST)


@pytest.mark.parametrize(
    ("period", "message"),
    [
        ("--from 2026-12-01", "--adjustments needs --to"),
        ("--to 2027-01-01T05:00:00Z", "--to must be the end of a day"),
        ("--from 2026-12-01t08:00:00z --to 2027-01-01", "--from must be the end of a day"),
        ("--from 0001-01-01 --to 2027-01-01", "--from must be the end of a day"),
    ],
)
def test_journal_with_adjustments_is_refused_unless_its_period_is_whole_days(cli, period, message):
    ran = cli("report", "journal", "--adjustments", *period.split())
    assert ran.exit_code == 2
    assert message in ran.err
    assert ran.out == ""
