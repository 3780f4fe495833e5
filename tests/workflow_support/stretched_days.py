"""
Present a run of minutes as many days, through a schema of views that shift every timestamp.

A run cannot wait for a real midnight, and a clock that jumped by a day would end every period and timeout.
Read-only commands can use the schema like an installation. No row is changed.
"""

from contextlib import contextmanager
from datetime import UTC, datetime, time, timedelta

import psycopg
from psycopg import sql

SCHEMA = "stretched"
_COLUMNS = """
    SELECT table_schema, table_name,
           array_agg(ARRAY[column_name::text, udt_name::text] ORDER BY ordinal_position)
    FROM information_schema.columns WHERE table_schema IN ('public', 'connector') GROUP BY 1, 2
"""
# The queries that are stored as functions. Their copies read the views.
_FUNCTIONS = f"""
    SELECT replace(pg_get_functiondef(p.oid), 'FUNCTION public.', 'FUNCTION {SCHEMA}.')
    FROM pg_proc AS p JOIN pg_language AS l ON l.oid = prolang
    WHERE pronamespace = to_regnamespace('public') AND lanname = 'sql' AND provolatile <> 'v'
      AND proconfig IS NULL
"""


@contextmanager
def stretched_days(owner_url, started_at, midnights):
    """
    Yield the day that ends at each midnight: a Unix time, with the number of that day's last statement.

    The run must have taken less than 23 hours.
    """
    first_day = datetime.now(UTC).date() - timedelta(days=len(midnights) + 1)
    values = {
        "first_day": first_day,
        "shift": datetime.combine(first_day, time(1), UTC) - datetime.fromtimestamp(started_at, UTC),
        "midnights": [datetime.fromtimestamp(at, UTC) for at, _ in midnights],
        "next_statements": [number + 1 for _, number in midnights],
    }
    literals = {name: sql.Literal(value) for name, value in values.items()}
    with psycopg.connect(owner_url, autocommit=True) as connection:
        connection.execute(f"CREATE SCHEMA {SCHEMA}; CREATE SCHEMA {SCHEMA}_connector")
        try:
            for schema, table, columns in connection.execute(_COLUMNS).fetchall():
                connection.execute(sql.SQL(_view(schema, table, columns)).format(**literals))
            functions = connection.execute(_FUNCTIONS).fetchall()
            connection.execute(f"SET search_path = {SCHEMA}; SET check_function_bodies = off")
            for (definition,) in functions:
                connection.execute(definition)
            yield [first_day + timedelta(days=number) for number in range(len(midnights))]
        finally:
            connection.execute(f"DROP SCHEMA {SCHEMA}, {SCHEMA}_connector CASCADE")


def _day_subtotals_view():
    """The stored sums are of the real calendar's days, so their postings are summed again."""
    booked_at = _moved("postings", "booked_at", "timestamptz")
    return f"""
        CREATE VIEW {SCHEMA}.day_subtotals AS
        SELECT CAST(({booked_at}) AT TIME ZONE 'UTC' AS date) AS day, shop_id, currency, kind, debit, credit,
               count(*) AS postings, sum(amount_minor) AS total_minor
        FROM public.postings AS t WHERE xact < (SELECT day_horizon FROM public.seal)
        GROUP BY 1, shop_id, currency, kind, debit, credit
    """


def _view(schema, table, columns):
    if table == "day_subtotals":
        return _day_subtotals_view()
    name = f"{SCHEMA}.{table}" if schema == "public" else f"{SCHEMA}_{schema}.{table}"
    moved = ", ".join(f'{_moved(table, column, type_)} AS "{column}"' for column, type_ in columns)
    # The recorded days are those of the real calendar.
    return f"CREATE VIEW {name} AS SELECT {moved} FROM {schema}.{table} AS t WHERE {table != 'day_records'}"


def _moved(table, column, type_):
    bank_day = "{first_day} + width_bucket(sequence, CAST({next_statements} AS bigint[]))"
    if table == "bank_statements" and type_ == "date":
        return bank_day
    if table in {"bank_credits", "bank_debits"} and column == "booked_at":
        return f"""(SELECT CAST({bank_day} AS timestamp) AT TIME ZONE 'UTC' FROM public.bank_statements
                    WHERE statement_id = t.statement_id)"""
    if type_ == "timestamptz":
        return (
            f"""t."{column}" + {{shift}} + interval '24 hours' * width_bucket(t."{column}", {{midnights}})"""
        )
    return f't."{column}"'
