"""`recover republish-statements` repeats what a lost broker held, and books nothing twice."""

from tests.workflow_support.iso_connector import publish


def republish(market, since):
    return market.cli("recover", "republish-statements", "--since", since.isoformat(), "--why", "broker lost")


def lose_a_statement(market, *entries):
    """Have the connector publish a statement that no worker gets; return its events."""
    day = market.today
    market.end_day(has_statement=False)
    market.send_statement(day, *entries)
    return publish(market.connector)


def test_only_events_published_after_the_time_are_repeated_with_their_ids(market):
    market.pass_hours(1)
    since = market.now
    order = market.shop.order(splits={"s-a": 3_300})
    lost = lose_a_statement(market, (3_300, {"text": [order["bank_reference"]]}))

    ran = republish(market, since)

    assert ran.exit_code == 0
    assert "entries: 1; statements: 1" in ran.out
    repeated = publish(market.connector)
    assert repeated == lost
    market.book(repeated)
    assert market.harness.value("SELECT count(*) FROM bank_credits WHERE amount_minor = 3300") == 1


def test_entries_that_are_already_booked_are_not_booked_again(market):
    postings = market.harness.value("SELECT count(*) FROM postings")

    assert "entries: 2; statements: 1" in republish(market, market.now.replace(year=2020, day=1)).out
    market.run_connector()

    assert publish(market.connector) == []
    assert market.harness.value("SELECT count(*) FROM postings") == postings


def test_time_after_the_last_event_changes_nothing(market):
    market.pass_hours(1)
    since = market.now
    market.pass_hours(1)
    assert "give an earlier --since" in republish(market, since).out
    assert publish(market.connector) == []


def test_time_in_the_future_is_refused(market):
    refused = republish(market, market.now.replace(year=2999, day=1))
    assert refused.exit_code == 2
    assert "--since is in the future" in refused.err
