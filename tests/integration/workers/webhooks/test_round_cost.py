"""A delivery round reads only its own rows, even with query plans made for an almost empty table."""

from uuid import uuid4

import pytest
from sqlalchemy import event, text

from tests.workflow_support.harness import database_engine
from workers.webhooks import store
from workers.webhooks.decisions import DeliveryAttempt
from workers.webhooks.rounds import Finished, advance

pytestmark = pytest.mark.custom_plans

QUEUE = text("""
    INSERT INTO webhook_deliveries (shop_id, event_id, type, occurred_at, data, next_attempt_at)
    SELECT 'acme', gen_random_uuid(), 'order.held', now(), '{}', now() FROM generate_series(1, :count)
""")
ROWS_READ = """
    SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'webhook_deliveries'
"""


def test_fetching_due_webhooks_does_not_read_the_whole_backlog(database_url):
    sender_id = uuid4()
    rows_read = []

    def note_rows_read(connection):
        rows_read.append(connection.connection.driver_connection.execute(ROWS_READ).fetchone()[0])

    def deliver(engine, count):
        fetched = advance(engine, "acme", sender_id, finished=[], in_flight=[], limit=count)
        finished = [Finished(delivery, DeliveryAttempt.answered(204)) for delivery in fetched.due]
        advance(engine, "acme", sender_id, finished=finished, in_flight=[], limit=count)

    with database_engine(database_url) as owner, database_engine(database_url) as engine:
        with owner.begin() as connection:
            store.write_endpoint(connection, "acme", store.Endpoint("https://shop.invalid/"))
            store.reset_state(connection, "acme")
            connection.execute(QUEUE, {"count": 20})
            connection.execute(text("ALTER TABLE webhook_deliveries SET (autovacuum_enabled = false)"))
            connection.execute(text("ANALYZE webhook_deliveries"))
            store.claim_shops(connection, sender_id, besides=[])
        for _ in range(15):
            deliver(engine, 1)
        with owner.begin() as connection:
            connection.execute(QUEUE, {"count": 10_000})
        event.listen(engine, "commit", note_rows_read)
        deliver(engine, 10)
        event.remove(engine, "commit", note_rows_read)
        with owner.begin() as connection:
            connection.execute(text("DELETE FROM webhook_deliveries"))
    assert 10 <= max(rows_read) < 2_000
