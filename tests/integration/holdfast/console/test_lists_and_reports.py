"""The console's lists, a shop's page, and the reports, against the database and the command line."""

import html
import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import httpx
import pytest

from holdfast.console import downloads
from holdfast.console.formats import number
from holdfast.office import record_lists as lists
from holdfast.office.books import month_sales
from holdfast.office.books import pages as reports
from tests.integration.holdfast.console.books import SHOP, an_order
from tests.integration.holdfast.console.office import download, text_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.events import dispute_opened, order_paid
from tests.workflow_support.hledger import Hledger, as_in_hledger
from workers.query.listing.exports import Export
from workers.query.records.orders import ORDER_STATES
from workers.query.records.status import ShownWithdrawal

FORMULA = "=1+1"
COMPLAINT = "-壊れて\u3000います، نمی\u200cخواهم"  # noqa: RUF001 - Japanese and Persian


@pytest.fixture(scope="module", autouse=True)
def other_shop(office):
    """A second shop with one unpaid and disputed order, whose seller has not enrolled."""
    office.harness.execute("INSERT INTO shops VALUES ('other', 'active', 7, 'confirmed', 0)")
    order = an_order("o-1000", {FORMULA: 1_234}, bank_reference="OTHER-1")
    office.harness.send_orders(order_paid("other", order))
    office.harness.send_buyer_requests(dispute_opened("other", order, dispute_id="d-2", reason=COMPLAINT))


def file_name(browser, path):
    return re.fullmatch('attachment; filename="(.*)"', browser.get(path).headers["content-disposition"])[1]


@pytest.mark.parametrize(("what", "table"), [("order", "payments"), ("withdrawal", "withdrawals")])
def test_pages_and_csv_have_every_record_once_latest_first(office, ada, monkeypatch, what, table):
    column = f"{what}_id"
    monkeypatch.setattr(lists, "PAGE_SIZE", 17)
    rows = download(ada, f"/{what}s.csv")
    assert len({(row["shop"], row[column]) for row in rows}) == len(rows)
    assert len(rows) == office.harness.value(f"SELECT count(*) FROM {table}")
    times = [datetime.fromisoformat(next(iter(row.values()))) for row in rows]
    assert times == sorted(times, reverse=True)
    assert paged(ada, f"/{what}s", what) == [(row["shop"], row[column]) for row in rows]


def paged(browser, path, what):
    found = []
    while path:
        page = html.unescape(browser.get(path).text)
        found += re.findall(rf'href="/{what}\?shop=([a-z]+)&id=[^"]*">([^<]*)', page)
        path = (link := re.search(r'rel="next" href="([^"]*)"', page)) and link[1]
    return found


@pytest.mark.parametrize(("what", "states"), [("orders", ORDER_STATES), ("withdrawals", ShownWithdrawal)])
def test_each_state_filter_returns_exactly_the_rows_in_that_state(ada, what, states):
    everything = download(ada, f"/{what}.csv")
    for state in states:
        assert download(ada, f"/{what}.csv?state={state}") == [r for r in everything if r["state"] == state]


def test_lists_filter_by_shop_seller_state_and_day(ada):
    def ids(query, what="orders", column="order_id"):
        return sorted(row[column] for row in download(ada, f"/{what}.csv?{query}"))

    assert ids("state=unpaid") == ["o-2000", "o-2001"]
    assert ids("state=disputed") == ["o-1000", "o-1001"]
    assert ids("state=disputed&shop=lantern") == ["o-1001"]
    assert ids("state=unpaid&seller=s-4") == ["o-2001"]
    assert ids("state=in_review", "withdrawals", "withdrawal_id") == ["w-90"]
    assert ids("state=settled&seller=s-3", "refunds") == ["o-1002"]
    assert ids("state=failed", "refunds") == []
    assert ids("state=open&seller=s-2", "disputes") == ["o-1001"]
    assert ids("state=overdue", "disputes") == []
    day = datetime.fromisoformat(download(ada, "/orders.csv?shop=other")[0]["received_at"]).date()
    assert ids(f"shop=other&from={day}&to={day}") == ["o-1000"]
    assert ids(f"shop=other&from={day + timedelta(1)}") == ids(f"shop=other&to={day - timedelta(1)}") == []


def test_sellers_are_listed_with_their_balances_also_before_they_enrol(office, ada, monkeypatch):
    rows = download(ada, "/sellers.csv")
    available = "SELECT sum(available_minor) FROM available_balances"
    assert sum(Decimal(row["available"]) for row in rows) * 100 == office.harness.value(available)
    assert [
        (r["shop"], r["seller"], r["held"]) for r in download(ada, "/sellers.csv?state=not_enrolled")
    ] == [("other", f"'{FORMULA}", "12.34")]
    monkeypatch.setattr(lists, "PAGE_SIZE", 2)
    assert paged(ada, "/sellers", "seller") == [*((SHOP, f"s-{n}") for n in range(1, 6)), ("other", FORMULA)]


def test_complaint_with_a_formula_is_escaped_in_the_csv(ada):
    assert COMPLAINT in ada.get("/disputes?shop=other").text
    [row] = download(ada, "/disputes.csv?shop=other")
    assert (row["complaint"], row["frozen"]) == (f"'{COMPLAINT}", "12.34")


@pytest.mark.parametrize(
    ("path", "status", "expected_text"),
    [
        ("/orders?shop=nobody", 404, "There is no shop nobody."),
        ("/reports/journal.csv?shop=nobody", 404, "There is no shop nobody."),
        ("/refunds.csv?state=lost", 400, "A refund has no such state."),
        ("/orders?from=2026-02-01&to=2026-01-31", 400, "The period ends before it begins."),
        ("/reports/journal.csv?adjustments=yes", 400, "Adjustments need the end of the period."),
        ("/reports/sellers.csv?to=31.1.2026", 400, "is not a date."),
    ],
)
def test_a_bad_filter_is_explained(ada, path, status, expected_text):
    response = ada.get(path)
    assert response.status_code == status
    assert expected_text in text_of(response)


def test_a_shops_page_has_its_balances_and_terms(office, ada):
    fees = office.harness.value("SELECT sum(fee_minor) FROM holds WHERE state = 'released'")
    text = ada.read("/shop?id=lantern")
    assert f"EUR {number(int(fees), 'EUR')} 0.00" in text
    assert "1,500.00 0.00 0.00 369.00" in text
    assert "Protection period 7 days from payment Releases need The bank's credit" in text
    assert "Sellers' verification Off Passkey for a new account Not required Fee 2.5%" in text
    assert ada.get("/shop?id=nobody").status_code == 404


def test_journal_names_its_records_and_matches_the_trial_balance(office, ada):
    journal = download(ada, "/reports/journal.csv?shop=lantern")
    assert len(journal) == 2 * office.harness.value("SELECT count(*) FROM postings WHERE shop_id = 'lantern'")
    assert all(bool(row["order_id"]) != bool(row["withdrawal_id"]) for row in journal)
    assert {row["order_id"] for row in journal if row["kind"].startswith("refund_")} == {"o-1002"}

    def balances(rows):
        found = Counter()
        for row in rows:
            found[row["account"]] += Decimal(row["debit"]) - Decimal(row["credit"])
        return found

    assert balances(download(ada, "/reports/trial-balance.csv?shop=lantern")) == balances(journal)
    day = datetime.now(UTC).date() - timedelta(days=10)
    earlier = download(ada, f"/reports/journal.csv?shop=lantern&to={day}")
    later = download(ada, f"/reports/journal.csv?shop=lantern&from={day + timedelta(1)}")
    assert earlier + later == journal
    assert earlier
    assert balances(download(ada, f"/reports/trial-balance.csv?shop=lantern&to={day}")) == balances(earlier)
    by_bank = "/reports/trial-balance.csv?cash=bank-day&chargebacks=net"
    assert {row["status"] for row in download(ada, by_bank)} == {"provisional"}
    assert file_name(ada, f"{by_bank}&to={day}") == f"trial-balance-all-shops-net-bank-day-{day}.csv"
    today = datetime.now(UTC).date()
    adjusted = f"/reports/journal.csv?adjustments=yes&to={today}"
    assert {row["status"] for row in download(ada, adjusted)} == {"provisional"}
    assert balances(download(ada, adjusted)) == balances(download(ada, f"{by_bank}&to={today}"))
    assert file_name(ada, adjusted) == f"journal-all-shops-adjusted-to-{today}.csv"


@pytest.mark.system
def test_the_journal_has_a_byte_order_mark_and_hledger_reads_it(ada, tmp_path):
    journal = ada.get("/reports/journal.csv").content.decode()
    assert journal.startswith("\ufeffbooked_at,")
    books = Hledger(tmp_path)
    books.import_file("journal.csv", journal)
    assert books.balances() == as_in_hledger(ada.get("/reports/trial-balance.csv").text)


def test_month_on_a_page_shows_the_figures_of_its_file_and_why_it_is_not_final(office, ada):
    month = office.harness.value("SELECT to_char(max(booked_at) AT TIME ZONE 'UTC', 'YYYY-MM') FROM postings")
    rows = download(ada, f"/reports/month.csv?month={month}")
    text = ada.read(f"/reports/month?month={month}")
    assert {row["section"] for row in rows} >= {"balance", "posting"}
    for row in rows:
        postings = (row["key"], row["debit_account"], row["credit_account"], row["count"])
        cells = (row["name"], *(postings if row["count"] else ()), f"{Decimal(row['amount']):,}")
        assert " ".join(cells) in text
    assert "The figures in EUR are not final yet." in text
    assert re.search(r"The period is open until [0-9-]{10} [0-9:]{5} UTC\.", text)
    assert file_name(ada, f"/reports/month.csv?month={month}&shop=other") == f"month-other-{month}.csv"
    assert "lantern, EUR" not in ada.read(f"/reports/month?month={month}&shop=other")
    assert "Nothing was booked in this month." in ada.read("/reports/month?month=2020-01")
    assert "must be a month such as 2026-12" in text_of(ada.get("/reports/month?month=January"))


def test_month_page_has_the_sales_and_the_debt_to_sellers_of_the_other_reports(office, ada, monkeypatch):
    month = office.harness.value("SELECT to_char(max(booked_at) AT TIME ZONE 'UTC', 'YYYY-MM') FROM postings")
    path = f"/reports/month?month={month}&shop=lantern"
    text = ada.read(path).partition("lantern, EUR")[2]
    link = html.unescape(re.search(r'href="(/reports/sellers.csv[^"]*)"', ada.get(path).text)[1])
    sellers = [row for row in download(ada, link) if row["currency"] == "EUR"]
    orders = sum(int(row["orders"]) for row in sellers)
    assert f"{orders} sales {sum(Decimal(row['gross']) for row in sellers):,}" in text
    assert f"Sellers' net {sum(Decimal(row['net']) for row in sellers):,}" in text
    balances = download(ada, "/reports/trial-balance.csv?shop=lantern&cash=bank-day&chargebacks=net")
    owed = sum(
        Decimal(row["credit"]) - Decimal(row["debit"])
        for row in balances
        if row["currency"] == "EUR" and row["account"] in {"held", "available", "in_payout", "receivable"}
    )
    assert re.search(r"Total (\S+)", text)[1] == f"{owed:,}"

    monkeypatch.setattr(month_sales, "MAX_POSTINGS", 1)
    assert "This month is too large to add up here." in ada.read(path)


def test_sellers_report_can_be_by_month(ada):
    by_quarter = download(ada, "/reports/sellers.csv")
    by_month = download(ada, "/reports/sellers.csv?by=month")
    assert "month" not in by_quarter[0]
    assert all(1 <= int(row["month"]) <= 12 for row in by_month)
    assert sum(Decimal(row["fees"]) for row in by_month) == sum(Decimal(row["fees"]) for row in by_quarter)


def test_seller_and_safeguarding_csv_reports_include_only_the_requested_period(office, ada):
    released = office.harness.value("SELECT sum(amount_minor) FROM postings WHERE kind = 'released'")
    assert sum(Decimal(row["net"]) for row in download(ada, "/reports/sellers.csv")) * 100 == released
    assert download(ada, "/reports/sellers.csv?to=2020-01-01") == []
    day = office.books.day
    evidence = download(ada, f"/reports/safeguarding.csv?from={day}&to={day}")
    credited = str(office.harness.value("SELECT sum(amount_minor) FROM bank_credits"))
    assert [row["amount_minor"] for row in evidence if row["what"] in {"resource", "closing"}] == [
        credited
    ] * 2
    assert download(ada, "/reports/safeguarding.csv?to=2020-01-01") == []


def test_files_are_named_after_their_shop_seller_and_period(ada):
    period = "from=2026-01-01&to=2026-01-31"
    assert (
        file_name(ada, f"/reports/journal.csv?{period}")
        == "journal-all-shops-from-2026-01-01-to-2026-01-31.csv"
    )
    assert file_name(ada, '/orders.csv?shop=lantern&seller=a/"é') == "orders-lantern-a___.csv"


def test_export_is_streamed_and_frees_its_connection_when_abandoned(office, ada, monkeypatch):
    def endless(connection, *_):
        return Export(["n"], (), iter(lambda: {"n": "x" * 1_000}, None))

    monkeypatch.setattr(reports.books, "report_journal", endless)
    with ada.stream("GET", "/reports/journal.csv") as response:
        assert b"xxx" in next(response.iter_bytes(1_000_000))
    open_ = """SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
               WHERE usename = :login AND locktype = 'virtualxid'"""
    wait_until(lambda: office.harness.value(open_, login=office.ada.login) == 0, what="the snapshot to end")


def test_an_export_that_fails_half_way_does_not_look_complete(office, monkeypatch):
    def failing(connection, *_):
        def records():
            yield from [{"n": "x" * 1_000}] * 200
            connection.exec_driver_sql("SELECT 1 / 0")

        return Export(["n"], (), records())

    def read(response):
        for part in response.iter_text():
            received.append(part)  # noqa: PERF402 - it keeps what arrived before the error

    received = []
    monkeypatch.setattr(reports.books, "report_journal", failing)
    with (
        office.logged_in(office.ben) as ben,
        ben.stream("GET", "/reports/journal.csv") as response,
        pytest.raises(httpx.RemoteProtocolError),
    ):
        read(response)
    assert "".join(received).endswith(downloads._INCOMPLETE)
