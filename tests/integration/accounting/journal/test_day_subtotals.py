"""The sums by day plus the later postings equal the postings, however far the rollup has come."""

from datetime import UTC, datetime, timedelta

import pytest
from sqlalchemy import text

from accounting.audit.run import CHECKS, SEALED
from accounting.journal.balances import SHOP_LINES_AT
from accounting.journal.day_subtotals import booked_since_sql, clear_days, find_day_horizon
from accounting.journal.postings import record_postings, roll_up_postings
from accounting.journal.restore_store import adapt_to_this_server
from infra.postgres.deployment import ensure_day_length, require_this_code
from infra.postgres.revisions import PREVIOUS_REVISION
from ledger.ids import new_id
from ledger.postings import Posting, PostingKind
from tests.workflow_support.events import fresh
from tests.workflow_support.races import wait_for_autovacuum

MIDNIGHT = datetime(2026, 3, 1, tzinfo=UTC)
TICK = timedelta(microseconds=1)
HOUR = timedelta(hours=1)
# Not in order: a transaction may commit after its day has been summed.
TIMES = [MIDNIGHT + offset for offset in (30 * HOUR, -TICK, 0 * TICK, -40 * HOUR, TICK, 12 * HOUR, -HOUR)]
AMOUNTS = {booked_at: 10**number for number, booked_at in enumerate(TIMES)}
CUTS = [*TIMES, MIDNIGHT + 24 * HOUR, datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)]


def book(engine, shop, booked_at):
    posting = Posting(
        kind=PostingKind.HELD,
        cause_id=new_id(),
        shop_id=shop,
        seller_id="s-1",
        currency="EUR",
        amount_minor=AMOUNTS[booked_at],
    )
    with engine.begin() as connection:
        record_postings(connection, [posting], booked_at=booked_at)


@pytest.fixture
def shop(engine):
    """A shop with a posting at each of `TIMES`, of which no day is summed yet."""
    with engine.begin() as connection:
        clear_days(connection)
    shop = fresh("shop")
    for booked_at in TIMES:
        book(engine, shop, booked_at)
    return shop


def roll_up(engine):
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        roll_up_postings(connection)


def count_summed(engine, shop):
    query = text("SELECT coalesce(sum(postings), 0) FROM day_subtotals WHERE shop_id = :shop")
    with engine.connect() as connection:
        return connection.scalar(query, {"shop": shop})


def find_violations(connection):
    [check] = [check for check in CHECKS if check.name == SEALED]
    return connection.scalars(text(f"SELECT example FROM ({check.statement}) AS items WHERE broken")).all()


def assert_sums_are_right(engine, shop, times=TIMES):
    held = text(f"""
        SELECT coalesce(sum(net_minor), 0) FROM {SHOP_LINES_AT} WHERE shop_id = :shop AND account = 'held'
    """)
    later = booked_since_sql("CAST(:at AS timestamptz)")
    count = text(f"SELECT coalesce(sum(postings), 0) FROM {later} AS later WHERE shop_id = :shop")
    with engine.connect() as connection:
        connection.execute(text("SET LOCAL timezone = 'Pacific/Auckland'"))
        for at in CUTS:
            values = {"shop": shop, "at": at, "day_horizon": find_day_horizon(connection)}
            assert connection.scalar(held, values) == sum(AMOUNTS[time] for time in times if time < at)
            assert connection.scalar(count, values) == sum(time >= at for time in times)
        assert find_violations(connection) == []


def test_sums_are_right_after_each_posting_and_each_rollup(engine):
    shop = fresh("shop")
    for count, booked_at in enumerate(TIMES, start=1):
        book(engine, shop, booked_at)
        assert_sums_are_right(engine, shop, TIMES[:count])
        roll_up(engine)
        assert_sums_are_right(engine, shop, TIMES[:count])
    assert count_summed(engine, shop) == len(TIMES)


def test_days_catch_up_in_portions(engine, shop, monkeypatch):
    monkeypatch.setattr("accounting.journal.day_subtotals._POSTINGS_AT_ONCE", 3)
    progress = {0}
    for _ in range(20):
        roll_up(engine)
        progress.add(count_summed(engine, shop))
        assert_sums_are_right(engine, shop)
        if len(TIMES) in progress:
            break
    assert len(progress) > 2
    assert len(TIMES) in progress


def test_days_wait_for_the_upgrade_to_be_finalized(engine, shop):
    with engine.begin() as connection:
        ensure_day_length(connection, 1)
        connection.execute(text("UPDATE deployment SET oldest_code = :old"), {"old": PREVIOUS_REVISION})
    try:
        roll_up(engine)
        assert count_summed(engine, shop) == 0
        assert_sums_are_right(engine, shop)
    finally:
        with engine.begin() as connection:
            require_this_code(connection)
    roll_up(engine)
    assert count_summed(engine, shop) == len(TIMES)
    assert_sums_are_right(engine, shop)


def test_rebuilding_the_rollup_replaces_wrong_days(engine, shop):
    roll_up(engine)
    with engine.begin() as connection:
        connection.execute(text("UPDATE day_subtotals SET total_minor = 1"))
        connection.execute(text("UPDATE seal SET horizon = '9000000000', day_horizon = '9000000000'"))
    with engine.begin() as connection:
        adapt_to_this_server(connection)
    assert_sums_are_right(engine, shop)
    roll_up(engine)
    assert count_summed(engine, shop) == len(TIMES)


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE day_subtotals SET total_minor = total_minor + 1",
        "UPDATE day_subtotals SET postings = postings + 1",
        "UPDATE day_subtotals SET day = day + 100",
        "DELETE FROM day_subtotals",
        "UPDATE seal SET day_horizon = '0'",
        "UPDATE seal SET day_horizon = '9000000000'",
    ],
)
def test_audit_finds_changed_days(engine, shop, change):
    roll_up(engine)
    with engine.connect() as connection:
        connection.execute(text(change))
        assert find_violations(connection)
