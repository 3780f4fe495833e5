"""
`safeguarding` and `reconcile` on each day of a marketplace whose bank reports entries the next morning.

The trade is that of `filed_trading`, with more stories in which a day ends between two steps.
`release_*/daily_database.json.xz` has its rows, and `daily_checks.json.xz` what the release printed.
"""

import io
import json
from collections import Counter
from contextlib import redirect_stdout
from datetime import timedelta

from sqlalchemy import text

from accounting.day_close.checks import check_day
from accounting.day_close.store import as_records, write_record
from holdfast.cli.app import run_command
from tests.integration.changing.filed_trading import (
    DECEMBER,
    FEBRUARY,
    LATE_NOVEMBER,
    NOVEMBER,
    STORIES,
    Market,
    Shop,
    run_stories,
)
from tests.workflow_support.cards import line
from tests.workflow_support.events import statement_closed, statement_data
from workers.payment.statement_entries.store import close_statements

DATABASE = "daily_database.json.xz"
CHECKS = "daily_checks.json.xz"
_DAY = timedelta(days=1)


class OvernightMarket(Market):
    """Its bank reports each entry a day later, and has a statement for each day with entries."""

    delay = _DAY
    statement_format = "%Y-%m-%d"


def reversals_after_withdrawals(market):
    """The shop has no deposit, so what its sellers cannot bear is a shortfall."""
    shop = Shop(market, fee_bps=1_000)
    shop.enrol("lena", "milo")
    yield NOVEMBER
    cart = shop.paid(lena=6_001, milo=4_003)
    in_parts = shop.paid(lena=20_000)
    card = shop.charged(milo=20_000)
    yield LATE_NOVEMBER
    shop.withdraw_money("lena", 17_000)
    shop.withdraw_money("milo", 9_000)
    shop.paid(lena=30_000, milo=30_000)
    yield LATE_NOVEMBER + 4 * _DAY
    shop.recall(cart, 7_777)
    shop.recall(in_parts, 5_000)
    shop.pay(in_parts, -15_000, takes_back=in_parts["credit"], day=market.now.date())
    shop.settle(line("chargeback", card, -20_000))


def releases_before_the_money(market):
    shop = Shop(market, fee_bps=1_000, funding="announced")
    yield NOVEMBER
    transfer = shop.unpaid(nora=8_000)
    card = shop.order(splits={"nora": 12_000})
    yield DECEMBER
    shop.pay(transfer)
    # The settlement waits until the shop can pay the provider's fee.
    shop.settle(line("payment", card, fee=3_000))
    yield DECEMBER + 2 * _DAY
    shop.deposit(5_000)
    shop.scan()


def entries_dated_tomorrow(market):
    shop = market.cards
    yield LATE_NOVEMBER
    tomorrow = market.now.date() + _DAY
    market.transfers.pay(market.transfers.unpaid(olga=4_500), day=tomorrow)
    settlement_id = shop.report(line("payment", shop.order(splits={"olga": 7_000})))
    shop.entry(7_000, f"PAYOUT {settlement_id}", day=tomorrow)


def reversed_settlement(market):
    shop = Shop(market, fee_bps=1_000)
    yield DECEMBER
    order = shop.order(splits={"piet": 10_000})
    shop.refund(order, piet=3_000)
    credit = shop.settle(line("payment", order), line("refund", order, -3_000))
    yield DECEMBER + 2 * _DAY
    shop.entry(-7_000, takes_back=credit)


def daily_statements(market):
    """One day is recorded, so `reconcile` continues from it for the days after."""
    yield FEBRUARY + _DAY
    balances = Counter()
    engine = market.harness.engine
    for (account, day), amounts in sorted(market.entries.items()):
        data = statement_data(account, day, balances[account], *amounts, statement_id=day, currency="EUR")
        market.harness.send_bank_events(statement_closed(data))
        balances[account] = data["closing"]
    with engine.begin() as connection:
        close_statements(connection)
    with engine.begin() as connection:
        for record in as_records(connection, *check_day(connection, "EUR", DECEMBER.date() - _DAY)):
            write_record(connection, record)


def trade(engine, clock):
    more = (
        reversals_after_withdrawals,
        releases_before_the_money,
        entries_dated_tomorrow,
        reversed_settlement,
    )
    run_stories(OvernightMarket(engine, clock), (*STORIES, *more, daily_statements))


def list_checks(engine):
    """Name the commands for each day on which the bank or the ledger has booked something."""
    with engine.connect() as connection:
        bank_days = {*connection.scalars(text("SELECT last_day FROM bank_statements"))}
        booking_days = {*connection.scalars(text("SELECT CAST(booked_at AS date) FROM postings"))}
    yield from (f"safeguarding --day {day}" for day in sorted(bank_days | booking_days))
    yield from (f"reconcile --day {day}" for day in sorted(bank_days))
    yield f"reconcile --day {max(bank_days)} --full"


def run_check(command):
    with redirect_stdout(io.StringIO()) as printed:
        ended = run_command([*command.split(), "--json"])
    return {"exit_code": ended.exit_code, "output": json.loads(printed.getvalue())}
