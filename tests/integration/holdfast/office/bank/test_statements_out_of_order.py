"""Wednesday's statement comes before Tuesday's, which has a payout. Each test leaves no shortfall."""

from datetime import timedelta

from tests.integration.holdfast.office.bank.marketplace import debit, pauses
from tests.workflow_support.iso_connector import publish


def withhold(market, *entries):
    """End two days, and deliver only the second one's statement; return the other one, and that day."""
    withheld = market.write_statement(market.today, *entries)
    market.end_day(has_statement=False)
    assert pauses(market) == []
    return withheld, market.end_day()


def pay_out(market):
    file = market.withdraw(a=10_000)
    market.run_client()
    return debit(10_000, batch=file)


def deliver(market, withheld):
    market.connector.receive("tuesday.xml", withheld)
    market.run_connector()
    market.close_days()


def verdicts(market, day):
    records = market.cli("safeguarding", "--records", "--day", str(day), "--json").json
    return [record["verdict"] for record in sorted(records, key=lambda record: record["number"])]


def make_good(market, amount_minor):
    [entry] = market.debits_in_suspense()
    market.succeed("book", "write-off", "haus", entry["statement_line"])
    market.end_day((amount_minor, {"text": ["Our own money"]}))
    [credit] = market.cli("suspense", "list", "--json").json
    market.succeed("book", "funding", "haus", credit["statement_line"])


def test_pending_payout_in_a_gap_pauses_nothing(market):
    tuesday, wednesday = withhold(market, pay_out(market))
    assert wednesday not in market.close_days()
    market.connector.receive("tuesday.xml", tuesday)
    for event in reversed(publish(market.connector)):
        assert wednesday not in market.close_days()
        market.book([event])
    market.run_connector()
    assert wednesday in market.close_days()
    assert pauses(market) == []
    assert verdicts(market, wednesday) == ["ok"]


def test_gap_pauses_payouts_after_one_business_day_and_its_statement_corrects_the_later_days(market):
    tuesday, wednesday = withhold(market, pay_out(market))
    market.pass_hours(23)
    market.close_days()
    assert pauses(market) == []
    thursday = wednesday + timedelta(days=1)
    market.send_statement(thursday)
    market.run_connector()
    market.pass_hours(1)
    assert {wednesday, thursday} <= market.close_days()
    assert "money is missing" in pauses(market)[0]["reason"]

    deliver(market, tuesday)
    assert verdicts(market, wednesday) == ["shortfall", "ok"]
    assert verdicts(market, thursday) == ["shortfall", "ok"]


def test_gap_that_hides_more_than_the_pending_payments_pauses_payouts_at_once(market):
    tuesday, wednesday = withhold(market, pay_out(market), debit(1))
    assert wednesday in market.close_days()
    assert "100.01 EUR" in pauses(market)[0]["reason"]
    deliver(market, tuesday)
    make_good(market, 1)


def test_gap_without_pending_payments_pauses_payouts_at_once(market):
    tuesday, wednesday = withhold(market, debit(10_000))
    assert wednesday in market.close_days()
    assert "100.00 EUR" in pauses(market)[0]["reason"]
    deliver(market, tuesday)
    make_good(market, 10_000)
