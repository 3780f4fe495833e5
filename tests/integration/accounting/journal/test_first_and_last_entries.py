"""A few entries of each day give the same bounds for the bank's day as all entries do."""

from datetime import UTC, datetime

import pytest
from sqlalchemy import text

from accounting.journal.bank_entries import ENTRIES, first_and_last_entries_sql

pytestmark = pytest.mark.custom_plans

FIRST_AND_LAST_ENTRIES = first_and_last_entries_sql("'2026-03-01'", "'2026-03-06'")
# Over six days; a statement clamps some entries to an earlier day and some to a later one.
_LINES = """
    INSERT INTO {table} ({key}, bank_id, statement_line, content_hash, bank_reference, amount_minor, currency,
                         booked_at, received_at, account, statement_id, cash_account, part_of {more_columns})
    SELECT gen_random_uuid(), 'bank-' || n % 2, 'L' || n, '', '', 1, (ARRAY['EUR', 'USD'])[1 + n / 2 % 2],
           timestamptz '2026-03-01Z' + random() * interval '6 days',
           timestamptz '2026-02-27Z' + random() * interval '20 days',
           (ARRAY['nl 1', NULL])[1 + n / 4 % 2], (ARRAY['s-1', 's-2', NULL])[1 + n % 3],
           (ARRAY['cash', NULL])[1 + n / 8 % 2], CASE WHEN n % 199 = 0 THEN 'L' || n - 2 END {more_values}
    FROM generate_series(1, 6000) AS n
"""
_STATEMENTS = """
    INSERT INTO bank_statements
    SELECT 'bank-0', 'NL1', 's-' || n, '', 'NL1', n, DATE '2026-03-01' + n, DATE '2026-03-02' + n, 'EUR',
           0, 0, 0, 0, 0, '2026-03-05Z', '2026-03-05Z'
    FROM generate_series(1, 2) AS n
"""
_BOUNDS = """
    SELECT day, bank_id, account_key, currency, awaits_statement, min(received_at), max(received_at)
    FROM {entries} GROUP BY 1, 2, 3, 4, 5 ORDER BY 1, 2, 3, 4, 5
"""
_BEFORE = {"before": datetime(2027, 1, 1, tzinfo=UTC)}


@pytest.fixture
def connection(engine):
    with engine.connect() as connection:
        connection.execute(text("SELECT setseed(0.5)"))
        credits_ = _LINES.format(table="bank_credits", key="credit_id", more_columns="", more_values="")
        debits = _LINES.format(
            table="bank_debits", key="debit_id", more_columns=", reason", more_values=", ''"
        )
        for statement in (credits_, debits, _STATEMENTS):
            connection.execute(text(statement))
        yield connection


def test_first_and_last_entries_have_the_bounds_of_all(connection):
    of_all = connection.execute(text(_BOUNDS.format(entries=ENTRIES)), _BEFORE).all()
    of_few = connection.execute(text(_BOUNDS.format(entries=FIRST_AND_LAST_ENTRIES)), _BEFORE).all()
    assert len(of_all) > 50
    assert of_few == of_all


def test_first_and_last_entries_are_found_without_reading_the_others(connection):
    read = text("""
        SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables
        WHERE relname IN ('bank_credits', 'bank_debits') AND schemaname = current_schema()
    """)
    connection.execute(text("ANALYZE bank_credits, bank_debits"))
    before = connection.scalar(read)
    connection.execute(text(_BOUNDS.format(entries=FIRST_AND_LAST_ENTRIES)), _BEFORE)
    assert connection.scalar(read) - before < 2_000
