"""Commands print true amounts, and users' text as text."""

import csv
from io import StringIO
from pathlib import Path

from infra.settings import PausePayoutsOn
from tests.integration.command_support.client_accounts import a_day_passes, an_account, record_closed_days
from tests.workflow_support.days import yesterday
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid, refund_requested
from tests.workflow_support.schedules import allow_schedules


def line_with(text, printed):
    [line] = [line for line in printed.splitlines() if text in line]
    return line


def test_trace_shows_released_amounts_and_outbox_rows_only_on_request(cli, harness):
    shop = harness.a_shop(fee_bps=250)
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 2_000}))
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers()
    harness.execute("UPDATE outbox SET published_at = clock_timestamp()")
    trace = ("trace", "--shop", shop, "--order", order["order_id"])
    printed = cli(*trace).out
    assert line_with("held for s-1", printed).endswith(" 100.00 CNY")
    assert line_with("due for s-1", printed).endswith(" 80.00 CNY")
    assert line_with("released to s-1", printed).endswith(" 78.00 CNY after a fee of 2.00 CNY")
    assert "outbox" not in printed
    assert "published hold_funds" in cli(*trace, "--outbox").out
    assert any(entry["what"].startswith("published") for entry in cli(*trace, "--json").json["timeline"])


def test_an_id_that_looks_like_markup_is_printed_as_it_is(cli, harness):
    shop = harness.a_shop()
    harness.released_order(shop, order_id="[/b]", splits={"[/i]": 100})
    period = ("--from", "2020-01-01T00:00:00Z", "--to", "2100-01-01T00:00:00Z")
    assert f"order [/b] of shop {shop}" in cli("trace", "--shop", shop, "--order", "[/b]").out
    assert "seller [/i] · available" in cli("statement", "--shop", shop, *period).out


def test_an_accounts_cash_includes_its_opening_balance_once(cli, harness):
    account = an_account(cli, harness, "SEK", "--opening", "150000", "--as-of", "2020-01-01")
    # Cash from before the registration is part of the opening balance.
    harness.send_bank_events(
        bank_credited(credit_data(order_data(currency="SEK"), bank_reference="", amount=900))
    )
    assign = ("bank", "account", "assign", "sim", account, "--amount", "900", "--id", "opening", "--why", "x")
    assert cli(*assign, "--second-operator", "bob").exit_code == 0
    closing = a_day_passes(harness, account, yesterday(), 150_000, 700, currency="SEK")

    def cash(*options):
        rows = cli("bank", "account", "list", *options, "--json").json
        return next(row["cash"] for row in rows if row["account"] == account)

    assert cash() == cash("--as-of", "2100-01-01T00:00:00Z") == closing == 150_700
    assert cash("--as-of", "2020-01-02T00:00:00Z") == 150_000
    assert cash("--as-of", "2020-01-01T00:00:00Z") == 0
    record_closed_days(harness, PausePayoutsOn.NEVER)
    assert cash() == closing


def test_safeguarding_evidence_csv_escapes_an_account_name_that_looks_like_a_formula(cli, harness, tmp_path):
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    add = ("bank", "account", "add", "sim", "=1+1", "--currency", "NOK", "--purpose", "clients")
    assert cli(*add).exit_code == 0
    a_day_passes(harness, "=1+1", yesterday(), 0, 700, currency="NOK")
    record_closed_days(harness, PausePayoutsOn.NEVER)
    ran = cli("safeguarding", "--evidence", str(tmp_path), "--day", str(yesterday()), "--json")
    rows = csv.DictReader(StringIO(Path(ran.json["text"]).with_suffix(".csv").read_text()))
    assert {row["account"] for row in rows if row["currency"] == "NOK"} == {"", "'=1+1"}


def test_seller_show_lists_schedules(cli, harness):
    platform = harness.platform(harness.a_shop())
    allow_schedules(harness, platform.shop)
    seller = harness.a_seller(platform)
    assert "schedules" not in cli("seller", "show", platform.shop, seller, "--json").json
    harness.send_seller_requests(platform.sets_schedule(seller, interval="weekly", day=5))
    [shown] = cli("seller", "show", platform.shop, seller, "--json").json["schedules"]
    assert (shown["interval"], shown["day"], shown["end_reason"]) == ("weekly", 5, None)
    assert "CNY to d-1, weekly on Friday; active" in cli("seller", "show", platform.shop, seller).out


def test_seller_show_prints_the_balances_of_a_seller_who_never_enrolled(cli, harness):
    shop = harness.a_shop()
    harness.released_order(shop, splits={"s-1": 1_250})
    shown = cli("seller", "show", shop, "s-1", "--json").json
    assert shown["enrolled_at"] is None
    assert shown["locked"] is False
    assert shown["failed_attempts"] == 0
    assert shown["balances"] == {"CNY": {"held": 0, "available": 1_250, "in_payout": 0, "owed": 0}}
    printed = cli("seller", "show", shop, "s-1").out
    assert "has not enrolled" in printed
    assert "12.50 CNY" in printed
    assert "has not enrolled" in cli.approved("seller", "unlock", shop, "s-1", "--why", "asked").err
    assert "has no seller" in cli("seller", "show", shop, "s-2").err
