"""The close of a day waits one business day for a debit's assignment. Each test leaves no shortfall."""

from datetime import timedelta

from holdfast.office.books.todo import SHORTFALL
from tests.integration.holdfast.office.bank.marketplace import debit, pauses
from tests.workflow_support.iso_connector import publish


def assign(market, file):
    [entry] = market.debits_in_suspense()
    market.succeed("suspense", "match-file", "haus", entry["statement_line"], "--file", file)


def test_day_close_waits_until_every_payment_of_an_assigned_debit_is_booked(market):
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    day = market.end_day(debit(3_000))
    assert day not in market.close_days()
    assert market.to_do(SHORTFALL) == []

    assign(market, file)
    market.connector.reader.read_new()
    market.connector.execute("UPDATE connector.statements SET read_at = clock_timestamp()")
    *earlier, last = reversed(publish(market.connector))
    for event in earlier:
        market.close_days()
        market.book([event])
    market.book([last])
    assert day in market.close_days()
    assert pauses(market) == []
    records = market.cli("safeguarding", "--records", "--day", str(day), "--json").json
    assert [record["verdict"] for record in records] == ["ok"]


def test_unassigned_debit_pauses_payouts_after_one_business_day(market):
    market.end_days(2)
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    thursday = market.end_day(debit(3_000))
    market.pass_hours(3 * 24 - 1)
    market.send_statement(thursday + timedelta(days=1))
    market.run_connector()
    assert max(market.close_days()) < thursday
    assert pauses(market) == []

    market.pass_hours(1)
    assert thursday in market.close_days()
    assert "money is missing" in pauses(market)[0]["reason"]
    assert [case.amount for case in market.to_do(SHORTFALL)] == [3_000]
    assign(market, file)
    market.run_connector()


def test_debit_matching_no_pending_payment_pauses_payouts_at_once(market):
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    market.end_day(debit(3_000, batch=file))
    market.withdraw(a=500)
    market.run_client()
    day = market.end_day(debit(3_000))
    assert pauses(market) == []
    assert day in market.close_days()
    assert "money is missing" in pauses(market)[0]["reason"]

    [entry] = market.debits_in_suspense()
    market.succeed("book", "write-off", "haus", entry["statement_line"])
    market.end_day((3_000, {"text": ["Our own money"]}))
    [credit] = market.cli("suspense", "list", "--json").json
    market.succeed("book", "funding", "haus", credit["statement_line"])
