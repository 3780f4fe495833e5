"""A replica may answer queries: answers state their age and never exceed the staleness limit."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
import structlog
from sqlalchemy import text

from infra.postgres.migrate import migrate
from tests.workflow_support.events import an_event, order_data, order_paid
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.postgres_pair import PostgresPair, eventually
from tests.workflow_support.wal_functions import refuse_wal_function
from workers.query.service.handlers import QueryTools, answer_questions
from workers.query.service.snapshots import Snapshots
from workers.runtime.errors import ReplicaLagging

DATABASE = "holdfast"


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgresPair]:
    with PostgresPair(tmp_path_factory.mktemp("pair")).running() as pair:
        yield pair


def test_replica_answers_as_of_its_replay_position_unless_it_lags_too_far(
    pair: PostgresPair,
) -> None:
    with ExitStack() as leaving:
        pair.primary.create_database(DATABASE)
        migrate(pair.primary.url(DATABASE))
        pair.wait_until_caught_up()
        primary, standby = (
            leaving.enter_context(database_engine(member.url(DATABASE)))
            for member in (pair.primary, pair.standby)
        )
        harness = Harness(primary)
        leaving.callback(harness.close)
        shop = harness.a_shop()
        snapshots = Snapshots(primary, standby, max_age_seconds=30)
        tools = QueryTools(primary, harness.transactions, snapshots, 600)

        def held(request_id: str) -> tuple[int, str]:
            answer_questions(
                tools, [an_event(f"/shops/{shop}", "balance.requested", {"request_id": request_id})]
            )
            emitted = harness.emitted[-1].data
            return sum(balance["held"] for balance in emitted["balances"]), emitted["as_of"]

        harness.send_orders(order_paid(shop, order_data(splits={"s-1": 100})))
        snapshots.look()
        # The look took the WAL's insert position; a commit writes the WAL past it.
        pair.primary.run("SELECT pg_logical_emit_message(true, 'a test', '')")
        pair.wait_until_caught_up()
        first = held("q-1")
        assert first[0] == 100

        pair.pause_replay()
        harness.send_orders(order_paid(shop, order_data(splits={"s-1": 11})))
        snapshots.look()
        assert held("q-2") == first, "what it has not replayed is neither told nor dated"
        strict = Snapshots(primary, standby, max_age_seconds=0.001)
        strict.look()
        event = an_event(f"/shops/{shop}", "balance.requested", {"request_id": "q-3"})
        before = len(harness.emitted)
        with pytest.raises(ReplicaLagging, match=r"behind|replayed nothing"):
            answer_questions(QueryTools(primary, harness.transactions, strict, 600), [event])
        assert strict.problem() is not None
        assert harness.emitted[before:] == [], "it waits"

        pair.resume_replay()
        pair.wait_until_caught_up()
        eventually(lambda: held("q-4")[0] == 111, "the replica has caught up")
        answer_questions(tools, [event])
        assert harness.emitted[-1].data["request_id"] == "q-3"


@pytest.mark.parametrize(
    ("function", "sqlstate"),
    [
        ("pg_current_wal_insert_lsn", "55000"),
        ("pg_current_wal_insert_lsn", "42501"),
        ("pg_last_wal_replay_lsn", "0A000"),
        ("pg_last_wal_replay_lsn", None),
    ],
)
def test_the_primary_answers_with_one_warning_if_a_wal_function_is_refused(
    pair: PostgresPair, function: str, sqlstate: str | None
) -> None:
    name = f"refusing_{sqlstate}".lower()
    pair.primary.create_database(name)
    with database_engine(pair.primary.url(name)) as primary:
        refuse_wal_function(primary, function, sqlstate)
        pair.wait_until_caught_up()
        with database_engine(pair.standby.url(name)) as standby, structlog.testing.capture_logs() as logged:
            snapshots = Snapshots(primary, standby, max_age_seconds=30)
            for _ in range(2):
                snapshots.look()
                with snapshots.open() as snapshot:
                    assert not snapshot.connection.execute(text("SELECT pg_is_in_recovery()")).scalar_one()
                    assert snapshot.as_of == snapshot.now
    assert [(line["event"], line["log_level"]) for line in logged] == [("query_replica_unused", "warning")]


def test_without_a_replica_no_wal_function_is_needed(pair: PostgresPair) -> None:
    pair.primary.create_database("alone")
    with database_engine(pair.primary.url("alone")) as primary, structlog.testing.capture_logs() as logged:
        for function in ("pg_current_wal_insert_lsn", "pg_last_wal_replay_lsn"):
            refuse_wal_function(primary, function)
        snapshots = Snapshots(primary, primary, max_age_seconds=30)
        snapshots.look()
        assert snapshots.problem() is None
    assert logged == []


def test_a_standby_that_is_mistaken_for_the_primary_does_not_answer(pair: PostgresPair) -> None:
    with database_engine(pair.standby.url("postgres")) as standby:
        snapshots = Snapshots(standby, standby, max_age_seconds=30)
        snapshots.look()
        assert "replica" in (snapshots.problem() or "")
