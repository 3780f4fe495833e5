"""Lookups that span two partial indexes find the rows of both, and their generic plans read no others."""

import pytest
from sqlalchemy import text

from accounting.reconciliation.standing_rule_store import buyers_orders_sql, quoted_orders_sql
from workers.recovery.store import find_open_credits

pytestmark = pytest.mark.custom_plans

# Of 4,000 orders, the last 1,000 are unpaid. Every tenth reference has a hyphen.
_HISTORY = """
    INSERT INTO payments (payment_id, shop_id, order_id, event_id, content_hash, state, buyer_id,
                          amount_minor, currency, bank_reference, reference_key, splits, protection_days,
                          paid_at, received_at, funded_at)
    SELECT gen_random_uuid(), 'acme', n, n, '', 'received', n % 1000, 100, 'EUR', reference, reference, '[]',
           3, now(), now(), CASE WHEN n <= 3000 THEN now() END
    FROM generate_series(1, 4000) AS n, concat('ACME', CASE WHEN n % 10 = 0 THEN '-' END, n) AS reference;
    UPDATE payments SET funded_at = NULL, charged_back_at = now() WHERE order_id IN ('7', '8', '20');
    UPDATE payments SET funded_at = NULL, cancelled_at = now() WHERE order_id IN ('1007', '30');
    INSERT INTO bank_credits (credit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                              currency, booked_at, received_at, payment_id, matched_at, booked_as)
    SELECT gen_random_uuid(), 'sim', order_id, '', bank_reference, 100, 'EUR', now(), now(),
           CASE WHEN funded_at IS NOT NULL THEN payment_id END, funded_at,
           CASE order_id WHEN '8' THEN 'sent_back' END
    FROM payments WHERE funded_at IS NOT NULL OR order_id IN ('7', '8');
    ANALYZE payments, bank_credits
"""
_ROWS_READ = text("""
    SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
    WHERE relnamespace = to_regnamespace(current_schema()) AND relname ~ '^(payments|bank_credits)'
""")


@pytest.fixture(scope="module")
def connection(engine):
    with engine.connect() as connection:
        for statement in [*_HISTORY.split(";"), "SET LOCAL plan_cache_mode = force_generic_plan"]:
            connection.execute(text(statement))
        yield connection


def with_few_rows_read(connection, read):
    before = connection.scalar(_ROWS_READ)
    found = read(connection)
    assert 0 < connection.scalar(_ROWS_READ) - before < 50
    return found


def find_orders(connection, query, *, quoting=""):
    """Return the orders that `query` finds for a credit of 100 that names order 2007, of buyer 7."""
    statement = text(f"""
        SELECT (SELECT order_id FROM payments WHERE payment_id = found.payment_id)
        FROM (SELECT * FROM payments WHERE (shop_id, order_id) = ('acme', '2007') OFFSET 0) AS p,
             jsonb_populate_record(CAST(NULL AS bank_credits), jsonb_build_object(
                 'amount_minor', 100, 'currency', 'EUR', 'text', CAST(:quoting AS text))) AS c,
             LATERAL ({query} OFFSET 0) AS found
    """)
    return with_few_rows_read(
        connection, lambda session: set(session.scalars(statement, {"quoting": quoting}))
    )


def test_a_buyers_unpaid_orders_include_those_charged_back(connection):
    assert find_orders(connection, buyers_orders_sql("c", "p", "100")) == {"7", "3007"}


@pytest.mark.parametrize(
    ("quoting", "orders"),
    [
        ("acme 3001 and acme 3010", {"3001", "3010"}),
        ("charged back: acme 8, acme 20", {"8", "20"}),
        ("funded: acme 9, acme 10", set()),
        ("cancelled: acme 1007, acme 30", set()),
    ],
)
def test_unpaid_orders_quoted_in_a_text_are_found_despite_punctuation(connection, quoting, orders):
    assert find_orders(connection, quoted_orders_sql("c", "p"), quoting=quoting) == orders


def test_recovery_finds_unmatched_credits_except_those_already_sent_back(connection):
    assert [credit.statement_line for credit in with_few_rows_read(connection, find_open_credits)] == ["7"]
