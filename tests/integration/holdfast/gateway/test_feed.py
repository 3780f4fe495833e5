"""The feed serves every committed event of its shop, whatever the order of commits, and after a restore."""

import json
from datetime import UTC, datetime, timedelta
from itertools import permutations
from uuid import uuid4

import pytest
from sqlalchemy import event as hooks
from sqlalchemy import text

from holdfast.gateway.feed import FeedQuery, read_page
from holdfast.gateway.problems import Problem
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh
from workers.query.service.decisions import write_cursor

pytestmark = pytest.mark.custom_plans

NOW = datetime(2026, 11, 23, tzinfo=UTC)


class Poller:
    """A shop that polls, and writes the events that it should get."""

    def __init__(self, engine):
        self.engine = engine
        self.shop = fresh("shop")
        self.cursor = ""
        self.received = []

    def write(self, connection, *, minutes=0, xact="DEFAULT", event_id=None, size=0):
        event_id = event_id or uuid4()
        connection.execute(
            text(f"""
                INSERT INTO events (event_id, shop_id, type, occurred_at, data, xact)
                VALUES (:id, :shop, 'hold.released', :at, :data, {xact})
            """),
            {
                "id": event_id,
                "shop": self.shop,
                "at": NOW + timedelta(minutes=minutes),
                "data": json.dumps("x" * size),
            },
        )
        return event_id

    def commit(self, **event):
        with self.engine.begin() as connection:
            return self.write(connection, **event)

    def change(self, statement, **values):
        with self.engine.begin() as connection:
            connection.execute(text(statement), {"shop": self.shop, **values})

    def poll(self, limit=2):
        """Read until the feed has no more; return the new ids."""
        before = len(self.received)
        while True:
            with self.engine.begin() as connection:
                page = read_page(connection, self.shop, FeedQuery(cursor=self.cursor, limit=limit))
            self.cursor = page.next
            self.received += [event.event_id for event in page.events]
            if not page.has_more:
                return self.received[before:]

    def receive(self, ids):
        # Any running transaction of the server, such as an automatic ANALYZE, delays the feed.
        wait_until(
            lambda: self.poll() is not None and set(self.received) >= set(ids),
            what="all are served",
            timeout_s=30,
        )


@pytest.fixture
def poller(engine):
    return Poller(engine)


@pytest.mark.parametrize("commits", list(permutations(range(3))), ids=str)
def test_feed_serves_each_event_once_whichever_transaction_commits_first(engine, poller, commits):
    connections = [engine.connect() for _ in commits]
    # The first to write has the latest time.
    written = [
        poller.write(connection, minutes=-number)
        for number, connection in enumerate(connections)
        for _ in range(3)
    ]
    for number in commits:
        poller.poll()
        connections[number].commit()
        connections[number].close()
    poller.receive(written)
    assert sorted(poller.received) == sorted(written)


def test_empty_feed_has_a_cursor_and_legacy_events_come_first(poller):
    """Legacy events were stored before events had transaction ids."""
    assert poller.poll() == []
    assert poller.cursor
    new = poller.commit()
    old = sorted(poller.commit(xact="NULL") for _ in range(5))
    poller.receive([new, *old])
    assert poller.received == [*old, new]
    cursor = poller.cursor
    assert poller.poll() == []
    assert poller.cursor == cursor


@pytest.mark.parametrize("is_replayed", [False, True])
def test_after_a_restore_events_with_reused_transaction_ids_are_served(poller, is_replayed):
    old = [poller.commit(minutes=-500, xact="'10'"), poller.commit(minutes=-400, xact="'11'")]
    kept = poller.commit(xact="'20'")
    lost = poller.commit(minutes=5, xact="'90'")
    poller.receive([*old, kept, lost])
    poller.change("DELETE FROM events WHERE event_id = :id", id=lost)
    new = [poller.commit(minutes=9, xact="'21'"), poller.commit(minutes=9, xact="'95'")]
    if is_replayed:
        poller.commit(minutes=9, xact="'90'", event_id=lost)
    served = poller.poll()
    assert set(new) <= set(served)
    assert old[0] not in served
    assert poller.poll() == []


def test_feed_skips_no_event_after_a_dump_and_reload_changes_transaction_ids(poller):
    served = poller.commit(xact="'90'")
    poller.receive([served])
    # It began before the served one, and wrote after it.
    unserved = poller.commit(minutes=-1, xact="'91'")
    poller.change("UPDATE events SET xact = '30' WHERE shop_id = :shop")
    new = poller.commit(minutes=60, xact="'31'")
    assert {unserved, new} <= set(poller.poll())


def test_cursor_stays_valid_after_retention_deletes_the_event_it_points_to(poller):
    first = [poller.commit(minutes=minutes) for minutes in (-900, -800, 0)]
    poller.receive(first)
    later = poller.commit(minutes=1)
    poller.change("DELETE FROM events WHERE event_id = :id", id=first[-1])
    poller.receive([later])
    assert poller.received.count(first[0]) == 1


def test_a_page_is_limited_in_bytes(engine, poller):
    written = [poller.commit(size=60_000) for _ in range(12)]
    poller.receive(written)
    with engine.begin() as connection:
        page = read_page(connection, poller.shop, FeedQuery(limit=1_000))
    assert len(page.events) == 5
    assert page.has_more is True


@pytest.mark.parametrize(
    ("at", "after"),
    [
        (NOW, ("1", "x")),
        (NOW, ("-1", uuid4().hex)),
        (NOW, (str(2**64), uuid4().hex)),
        (NOW, ("1",)),
        (datetime.min.replace(tzinfo=UTC), ("1", uuid4().hex)),
    ],
)
def test_an_edited_cursor_is_refused(poller, at, after):
    poller.cursor = write_cursor(at, (poller.shop, *after))
    with pytest.raises(Problem, match="cursor"):
        poller.poll()


def test_feed_page_reads_few_blocks_of_a_large_table(engine, poller):
    poller.change("""
        INSERT INTO events (event_id, shop_id, type, occurred_at, data, xact)
        SELECT gen_random_uuid(), CASE WHEN n % 2 = 0 THEN :shop ELSE 'other' END,
               'order.held', now(), '{}', '7'
        FROM generate_series(1, 20000) AS n
    """)
    statements = []
    with engine.begin() as connection:
        cursor = read_page(connection, poller.shop, FeedQuery(limit=1_000)).next
        hooks.listen(connection, "before_cursor_execute", lambda *given: statements.append(given[2:4]))
        read_page(connection, poller.shop, FeedQuery(cursor=cursor, limit=10))
        statement, values = next(statement for statement in statements if "LIMIT" in statement[0])
        [plan] = connection.exec_driver_sql(
            f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement}", values
        ).scalar()
    assert plan["Plan"]["Shared Hit Blocks"] + plan["Plan"]["Shared Read Blocks"] < 30, plan
