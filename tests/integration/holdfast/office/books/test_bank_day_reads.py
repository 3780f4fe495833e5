"""The cut by the bank's day reads the same rows, however long the history before and after the day is."""

from datetime import date

import pytest
from sqlalchemy import text

from holdfast.office.books.bank_day import find_provisional_reasons, find_shifted

pytestmark = pytest.mark.custom_plans

DAY = date(2020, 6, 30)
# Each day has two payouts with their debits, and a statement that is recorded the next morning.
_HISTORY = """
    CREATE TEMPORARY TABLE days AS
        SELECT DATE '{day}' + n AS day, CAST(DATE '{day}' + n AS timestamptz) AS midnight
        FROM generate_series(-{most}, {most}) AS n WHERE abs(n) >= {least};
    INSERT INTO postings (posting_id, kind, cause_id, shop_id, seller_id, currency, debit, credit,
                          amount_minor, booked_at, account)
        SELECT gen_random_uuid(), 'payout_settled', gen_random_uuid(), 'shop', 's-1', 'EUR', 'in_payout',
               'bank_cash', 1, midnight + interval '9 hours', 'bank/NL1'
        FROM days, generate_series(1, 2) ORDER BY day;
    INSERT INTO bank_debits (debit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                             currency, reason, booked_at, received_at, account, cash_account, statement_id,
                             booked_as)
        SELECT gen_random_uuid(), 'bank', day || '/' || n, '', '', 1, 'EUR', '', midnight,
               midnight + interval '10 hours', 'NL1', 'bank/NL1', day, 'transfer'
        FROM days, generate_series(1, 2) AS n ORDER BY day;
    INSERT INTO bank_statements
        SELECT 'bank', 'NL1', day, '', 'NL1', NULL, day, day, 'EUR', 0, 0, 0, 2, 2,
               midnight + interval '30 hours', midnight + interval '30 hours'
        FROM days;
    INSERT INTO day_records (record_id, kind, subject, currency, day, number, statements, verdict,
                             difference_minor, paused_payouts, content, recorded_at, carried)
        SELECT gen_random_uuid(), 'reconciliation', 'bank/NL1', 'EUR', day, 1, 1, 'ok', 0, false, '[]',
               midnight + interval '30 hours',
               json_build_object('since', midnight + interval '24 hours', 'postings', json '[]')
        FROM days;
    DROP TABLE days;
    ANALYZE postings, bank_debits, bank_statements, day_records
"""
_ACCOUNT = """
    INSERT INTO banks VALUES ('bank');
    INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban)
    VALUES ('bank', 'NL1', 'NL1', 'EUR', 'clients', false)
"""
# Statements are left out: a period's status depends on all of them.
_ROWS_READ = text("""
    SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables
    WHERE relname IN ('postings', 'bank_debits', 'day_records') AND schemaname = current_schema()
""")


def count_rows_read(connection):
    before = connection.scalar(_ROWS_READ)
    assert [*find_shifted(connection, None, DAY)] == []
    assert find_provisional_reasons(connection, ["EUR"], DAY) == {"EUR": []}
    return connection.scalar(_ROWS_READ) - before


def test_cut_reads_no_more_rows_with_ten_times_the_history(engine):
    with engine.connect() as connection:
        # Plan as for large tables, whose block ranges are small by comparison.
        connection.exec_driver_sql("""
            SET LOCAL timezone = 'UTC'; SET LOCAL enable_seqscan = off;
            ALTER INDEX postings_booked_at_idx SET (pages_per_range = 1)
        """)
        connection.exec_driver_sql(_ACCOUNT)
        rows = []
        for least, most in ((0, 100), (101, 1_000)):
            connection.exec_driver_sql(_HISTORY.format(day=DAY, least=least, most=most))
            connection.execute(text("REINDEX INDEX postings_booked_at_idx"))
            rows.append(count_rows_read(connection))
    young, old = rows
    # A range of postings is read by whole pages. The longer history has 3,600 more of them.
    assert 0 < old <= young + 250
