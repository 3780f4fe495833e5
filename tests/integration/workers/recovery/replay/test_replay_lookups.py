"""A replay finds a chunk's events in the inbox by key, however many older ones it has."""

import pytest
from sqlalchemy import text

from infra.postgres.engine import read_now
from workers.recovery.replay import store

pytestmark = pytest.mark.custom_plans

FILL = """
    INSERT INTO inbox (source, event_id, type, content_hash)
    SELECT '/shops/acme', n, 'withdrawal.requested', '' FROM generate_series(1, 20000) AS n
"""
ROWS_READ = """
    SELECT pg_stat_get_xact_tuples_returned(to_regclass('inbox'))
         + pg_stat_get_xact_tuples_returned(to_regclass('inbox_pkey'))
"""


def test_replay_reads_only_the_inbox_rows_of_the_events_it_looks_up(engine) -> None:
    keys = [("/shops/acme#sellers", str(number)) for number in range(-999, 1_001)]
    with engine.connect() as connection:
        connection.execute(text(FILL))
        connection.execute(text("ANALYZE inbox"))
        before = connection.scalar(text(ROWS_READ))
        assert store.find_not_taken_in(connection, keys) == set(keys[:1_000])
        assert store.find_arrivals(connection, keys).keys() == set(keys[1_000:])
        assert store.has_taken_in_by(connection, keys, read_now(connection))
        assert connection.scalar(text(ROWS_READ)) - before <= 3 * len(keys)


HOLD = """
    WITH arrived AS (
        INSERT INTO inbox (source, event_id, type, content_hash, answer_id)
        SELECT '/shops/acme#sellers', n, 'seller.enrolled', '', gen_random_uuid()
        FROM generate_series(1, 5000) AS n RETURNING event_id, answer_id
    )
    INSERT INTO password_attempts
        (attempt_id, shop_id, seller_id, purpose, event_id, answer_id, sealed, state, requested_at)
    SELECT answer_id, 'acme', event_id, 'enrolment', event_id, answer_id, '', 'waiting', now() FROM arrived
"""
ATTEMPTS_READ = """
    SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname LIKE 'password_attempts%'
"""


def test_replay_reads_held_password_attempts_only_for_events_it_looks_up(engine) -> None:
    keys = [("/shops/acme#sellers", str(number)) for number in range(1, 201)]
    with engine.connect() as connection:
        connection.execute(text(HOLD))
        store.ask_for_replay(connection, since=read_now(connection), asked_by="ada", why="restored")
        before = connection.scalar(text(ATTEMPTS_READ))
        assert store.find_not_taken_in(connection, keys) == set(keys)
        assert store.find_arrivals(connection, keys) == dict.fromkeys(keys, True)
        assert connection.scalar(text(ATTEMPTS_READ)) - before <= 3 * len(keys)
