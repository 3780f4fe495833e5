"""A search for unpaid orders reads no paid ones, also before a burst of orders has been analyzed."""

from uuid import UUID

import pytest
from sqlalchemy import text

from accounting.reconciliation.standing_rule_store import buyers_orders_sql
from workers.payment.settlements.store import find_unnamed_credits

pytestmark = pytest.mark.custom_plans

CREDIT = UUID(int=1)
BURST = 5_000
_ADD_ORDERS = text("""
    INSERT INTO payments (payment_id, shop_id, order_id, event_id, content_hash, state, buyer_id,
                          amount_minor, currency, bank_reference, reference_key, splits, protection_days,
                          paid_at, received_at, funded_at)
    SELECT gen_random_uuid(), 'acme', id, id, '', 'received', n, 100, 'EUR', id, id, '[]', 3, now(), now(),
           CASE WHEN :is_paid THEN now() END
    FROM generate_series(1, :count) AS n, concat(CAST(:prefix AS text), n) AS id
""")
_ADD_CREDIT = text("""
    INSERT INTO bank_credits (credit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                              currency, booked_at, received_at)
    VALUES (:id, 'sim', '1', '', 'PAYOUT', 100, 'EUR', now(), now())
""")
_ROWS_READ = text("""
    SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
    WHERE relnamespace = to_regnamespace(current_schema()) AND relname ~ '^payments'
""")


@pytest.fixture(params=[None, 0, 10, 300], ids=lambda orders: f"analyzed at {orders} orders")
def connection(engine, request):
    """Return a session that plans as a worker's does. Of the burst's buyers, 1 and 2 have an unpaid order."""
    with engine.connect() as connection:
        connection.execute(text("SET LOCAL enable_seqscan = off"))
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        # Unlike a rollback, this also resets the sizes that the planner sees.
        connection.execute(text("TRUNCATE payments CASCADE"))
        if request.param is not None:
            connection.execute(_ADD_ORDERS, {"prefix": "EARLY", "count": request.param, "is_paid": True})
            connection.execute(text("ANALYZE payments"))
        connection.execute(_ADD_ORDERS, {"prefix": "PAID", "count": BURST, "is_paid": True})
        connection.execute(_ADD_ORDERS, {"prefix": "UNPAID", "count": 2, "is_paid": False})
        connection.execute(_ADD_CREDIT, {"id": CREDIT})
        yield connection


def test_a_buyers_other_unpaid_order_is_found_by_its_buyer(connection):
    statement = text(f"""
        SELECT count(DISTINCT found.payment_id)
        FROM jsonb_populate_record(CAST(NULL AS payments), jsonb_build_object(
                 'payment_id', gen_random_uuid(), 'shop_id', 'acme', 'buyer_id', '2', 'amount_minor', 100,
                 'currency', 'EUR')) AS p,
             bank_credits AS c, LATERAL ({buyers_orders_sql("c", "p", "100", "0")}) AS found
    """)
    before = connection.scalar(_ROWS_READ)
    assert connection.scalar(statement) == 1
    assert connection.scalar(_ROWS_READ) - before < 10


def test_a_credit_is_compared_only_with_the_unpaid_orders_of_a_providers_shop(connection):
    connection.execute(
        text(
            "INSERT INTO providers (provider, shop_id, format, statement_text)"
            " VALUES ('cards', 'acme', 'stripe', 'PAYOUT')"
        )
    )
    before = connection.scalar(_ROWS_READ)
    assert find_unnamed_credits(connection, [CREDIT])[CREDIT].expected_by == ["acme"]
    assert connection.scalar(_ROWS_READ) - before < 10
