"""A data loss names the period in which the broker may have restarted, unless its events are processed."""

from datetime import timedelta

import pytest
from sqlalchemy import text

from infra.postgres.engine import read_now
from infra.rabbitmq.topology import RETAINED_QUEUES
from tests.integration.workers.recovery.database_copies import losses
from workers.recovery.restore_reconciliation import describe_unresolved_loss


def now(engine):
    with engine.connect() as connection:
        return read_now(connection)


def lose_data(copies, relay, *, meanwhile=lambda: None, survives=False):
    """Fail over to a copy that lacks the relay's next checkpoint, and return the loss."""
    relay._engine.dispose()
    promoted = copies.copy(copies.names[0])
    relay.compare_and_mark()
    meanwhile()
    with copies.engine(promoted) as engine:
        relay._engine = engine
        (relay if survives else copies.relay(engine)).compare_and_mark()
        [loss] = losses(engine)
    return loss


@pytest.fixture
def engine(copies):
    with copies.engine(copies.names[0]) as engine:
        yield engine


@pytest.fixture
def relay(copies, engine):
    relay = copies.relay(engine)
    relay.compare_and_mark()
    return relay


@pytest.mark.parametrize("survives", [True, False])
def test_data_loss_records_no_stream_gap_if_the_relay_stayed_connected(copies, relay, survives):
    assert lose_data(copies, relay, survives=survives).gap is None


def test_data_loss_records_a_stream_gap_if_the_broker_connection_dropped_earlier(copies, engine, relay):
    relay._stream.close()
    restarted_at = now(engine)
    relay.compare_and_mark()
    loss = lose_data(copies, relay)
    assert loss.gap.since < restarted_at < loss.gap.until
    assert f"{loss.gap.since:%H:%M:%S}" in describe_unresolved_loss([loss])


def test_disconnection_after_the_last_checkpoint_is_recorded_as_a_stream_gap(copies, relay):
    assert lose_data(copies, relay, meanwhile=relay._stream.close, survives=True).gap is not None


@pytest.mark.parametrize("other_stays", [True, False])
def test_relay_start_is_recorded_as_a_gap_unless_another_relay_stayed_connected(
    copies, engine, relay, other_stays
):
    new = copies.relay(engine)
    new.compare_and_mark()
    if other_stays:
        relay.compare_and_mark()
    assert (lose_data(copies, new).gap is None) == other_stays


@pytest.mark.parametrize("behind", [None, RETAINED_QUEUES[0], RETAINED_QUEUES[-1]])
def test_stream_gap_is_recorded_unless_every_queue_was_processed_past_it(
    copies, engine, relay, behind, monkeypatch
):
    monkeypatch.setattr("workers.recovery.data_loss_detection.RECOVERY", timedelta(0))
    relay._stream.close()
    relay.compare_and_mark()
    with engine.begin() as connection:
        for queue in set(RETAINED_QUEUES) - {behind}:
            connection.execute(text("INSERT INTO queue_progress VALUES (:q, now())"), {"q": queue})
    assert (lose_data(copies, relay).gap is None) == (behind is None)


def test_consecutive_unprocessed_stream_gaps_are_recorded_from_the_start_of_the_first(copies, engine, relay):
    first_at = now(engine)
    for _ in range(2):
        relay = copies.relay(engine)
        relay.compare_and_mark()
    assert lose_data(copies, relay).gap.since < first_at
