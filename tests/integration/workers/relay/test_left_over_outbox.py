"""The relay publishes outbox rows that their own process did not: oldest first, one relay per row."""

from collections.abc import Iterator

import pytest
from sqlalchemy import Engine, text

from accounting.journal.unit_of_work import Transactions
from infra.messaging.outbox import lease_commands, mark_published
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import side_by_side
from workers.messages import CollectReturns
from workers.relay.store import has_leftovers

BACKLOG = 60


@pytest.fixture
def backlog(engine: Engine, harness: Harness) -> Iterator[list[int]]:
    """Outbox rows left over from a day without a relay, oldest first."""
    harness.execute("DELETE FROM outbox")
    published_by_nobody = Transactions(engine, after_commit=lambda _rows: None, grace_seconds=0)
    for _ in range(BACKLOG):
        with published_by_nobody.begin() as work:
            work.command("payout.bank", CollectReturns())
    # The newest id is the oldest row: age is time, not number.
    harness.execute(
        "UPDATE outbox SET next_attempt_at = clock_timestamp() - outbox_id * interval '20 minutes'"
    )
    yield [row.outbox_id for row in harness.execute("SELECT outbox_id FROM outbox ORDER BY next_attempt_at")]
    harness.execute("DELETE FROM outbox")


def lease(engine: Engine, limit: int) -> list[int]:
    with engine.begin() as connection:
        leased = lease_commands(connection, limit=limit, lease_seconds=30, max_bytes=1 << 20)
    return [row.outbox_id for row in leased]


def test_relay_catches_up_oldest_first_after_a_day_of_downtime(engine: Engine, backlog: list[int]) -> None:
    for start in range(0, BACKLOG, 10):
        batch = lease(engine, 10)
        assert sorted(batch) == sorted(backlog[start : start + 10])
        with engine.begin() as connection:
            mark_published(connection, batch)
    assert lease(engine, 10) == []


@pytest.mark.parametrize(("due_in", "is_left_over"), [("-1 s", True), ("50 s", False), ("1 day", True)])
def test_relay_takes_an_unpublished_outbox_row_unless_within_its_grace_period(
    engine: Engine, harness: Harness, backlog: list[int], due_in: str, *, is_left_over: bool
) -> None:
    harness.execute(f"UPDATE outbox SET next_attempt_at = clock_timestamp() + interval '{due_in}'")
    with engine.begin() as connection:
        assert has_leftovers(connection, grace_seconds=60) is is_left_over
        mark_published(connection, backlog)
        assert not has_leftovers(connection, grace_seconds=60)


@pytest.mark.usefixtures("backlog")
def test_grace_period_starts_at_the_end_of_a_long_transaction(engine: Engine, harness: Harness) -> None:
    """
    Otherwise the relay would publish the transaction's outbox rows as well as the worker, and shops
    would get the events of every large batch twice.
    """
    harness.execute("DELETE FROM outbox")
    with Transactions(engine, after_commit=lambda _rows: None, grace_seconds=60).begin() as work:
        work.connection.execute(text("SELECT pg_sleep(0.2)"))
        work.command("payout.bank", CollectReturns())
    assert harness.value("SELECT extract(epoch FROM next_attempt_at - created_at) FROM outbox") >= 60.2


def test_concurrent_relays_lease_disjoint_rows(engine: Engine, backlog: list[int]) -> None:
    shares = side_by_side(*[lambda: lease(engine, 15)] * 4)
    taken = [id_ for share in shares for id_ in share]
    assert len(taken) == len(set(taken))
    assert set(taken) <= set(backlog)
    assert lease(engine, BACKLOG) == sorted(set(backlog) - set(taken)), "what nobody holds, and no more"
