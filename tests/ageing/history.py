"""
Ages a database: a finished run of the simulation is copied into the past, again and again.

Shops and sellers stay the same, and each copy has its own orders, entries, payouts and events. The tables and
columns come from PostgreSQL's catalogue. Signatures, hashes and derived ids are not valid in a copy, so an
aged database shows what a query reads, but does not pass the audit.
"""

import re
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass

from sqlalchemy import create_engine, text

from accounting.day_close.checks import check_day
from accounting.day_close.store import as_records, write_record
from accounting.journal.chain import chain_postings, chain_records, chain_safeguards
from accounting.journal.day_subtotals import clear_days, roll_up_days
from accounting.journal.postings import roll_up_postings
from accounting.safeguarding.store import require_snapshot
from workers.relay.sealed_messages import SealedBodies

# Their keys could be copied, but they hold logins, or rows that are deleted within days.
_NOT_HISTORY = {
    "operators",
    "sender_keys",
    "webhook_secrets",
    "proven_marks",
    "outbox",
    "high_water_marks",
    "consumer_leases",
    "probe_reports",
    "queue_backlogs",
    "webhook_processes",
    "trace_contexts",
    "deferred_commands",
    "webhook_deliveries",
    "pending_events",
    "asked_again",
}
_TEXT_ID = re.compile(r"(.*_)?(id|line|reference|of)|reference_key|takes_back|file|sha256")
_LASTING_IDS = {"shop_id", "seller_id", "bank_id", "destination_id", "key_id"}
# Actions on a seller recur. Those on a shop set it up, which happens once.
_LASTING_SUBJECTS = "SELECT shop_id || '/' || seller_id FROM subtotals"

_COLUMNS = """
    SELECT CAST(CAST(c.oid AS regclass) AS text) AS of_table, attname AS name,
           format_type(atttypid, NULL) AS type,
           attname IN (SELECT attname FROM pg_attribute WHERE attidentity <> '')
               AND atttypid <> CAST('uuid' AS regtype) AS is_serial
    FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid
    WHERE relkind = 'r' AND relnamespace = ANY(CAST(:schemas AS regnamespace[]))
      AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    ORDER BY c.oid, attnum
"""
_INDEXES = """
    SELECT CAST(CAST(indexrelid AS regclass) AS text) AS name, pg_get_indexdef(indexrelid) AS definition,
           indisunique AS is_unique, pg_get_expr(indpred, indrelid) AS predicate,
           ARRAY(SELECT CAST(attname AS text) FROM pg_attribute
                 WHERE attrelid = indrelid AND attnum = ANY(indkey)) AS columns
    FROM pg_index WHERE indrelid = to_regclass(:table)
"""
_ROWS_READ = """
    SELECT CAST(CAST(oid AS regclass) AS text), pg_stat_get_tuples_returned(oid) FROM pg_class
    WHERE relnamespace IN (to_regnamespace('public'), to_regnamespace('connector'))
"""
# Copy `n` lies `days` days and `n` milliseconds before the run. Its transactions precede the run's.
_COPIES = """
    SELECT n, days, CAST(days AS bigint) * 86400000 + n AS ms, '-' || n AS suffix,
           make_interval(days => days, secs => n / 1000.0) AS shift,
           CAST(CAST(3 + ({copies} - n) * 700 / {copies} AS text) AS xid8) AS xact
    FROM generate_series({copies}, 1, -1) AS n, CAST(ceil(n * {days}.0 / {copies}) AS integer) AS days
"""


@contextmanager
def connected(url, **options):
    engine = create_engine(url.replace("postgresql:", "postgresql+psycopg:", 1), **options)
    try:
        with engine.connect() as connection:
            connection.execute(text("SET jit = off"))
            connection.commit()
            yield connection
    finally:
        engine.dispose()


def count_rows_read(connection):
    """Return the rows and index entries that all sessions have reported as read, by table or index."""
    return Counter(dict(connection.execute(text(_ROWS_READ)).all()))


def _earlier_uuid(value):
    """SQL that moves an id's time prefix, which the ids derived from it share."""
    prefix = f"CAST(CAST('x' || encode(substr(uuid_send({value}), 1, 6), 'hex') AS bit(48)) AS bigint)"
    moved = f"substr(int8send({prefix} - copy.ms), 3) || substr(uuid_send({value}), 7)"
    return f"CAST(encode({moved}, 'hex') AS uuid)"


def _distinct_value(column):
    """SQL for a value that differs in every copy, or None if the column has none."""
    value = f'run."{column.name}"'
    if column.name in _LASTING_IDS:
        return None
    if column.is_serial:
        return f"{value} - copy.n * CAST(1e7 AS bigint)"
    if column.type == "text" and _TEXT_ID.fullmatch(column.name):
        return f"CASE {value} WHEN '' THEN '' ELSE {value} || copy.suffix END"
    by_name = {
        ("link_id", "bigint"): f"{value} + copy.n * (SELECT max(link_id) FROM run_chain_links)",
        ("fingerprint", "bytea"): f"{value} || int4send(copy.n)",
    }
    by_type = {"uuid": _earlier_uuid(value), "timestamp with time zone": f"{value} - copy.shift"}
    return by_name.get((column.name, column.type)) or by_type.get(column.type)


def _earlier_details(details):
    """SQL that makes an action's details name the copies of its refund, payout, credit or clawback."""
    moved = _earlier_uuid("CAST(value AS uuid)")
    return f"""{details} || coalesce((
        SELECT jsonb_object_agg(key, {moved}) FROM jsonb_each_text({details})
        WHERE key IN ('refund_key', 'payout_id', 'credit_id', 'claim_id') AND value ~ '^[0-9a-f-]{{36}}$'
    ), '{{}}')"""


def _copied_value(column):
    value = f'run."{column.name}"'
    if (column.of_table, column.name) == ("operator_actions", "subject"):
        return f"CASE WHEN {value} IN ({_LASTING_SUBJECTS}) THEN {value} ELSE {value} || copy.suffix END"
    if (column.of_table, column.name) == ("operator_actions", "details"):
        return _earlier_details(value)
    each = f"ARRAY(SELECT {_earlier_uuid('one')} FROM unnest({value}) AS one)"
    by_type = {
        "date": f"{value} - copy.days",
        "xid8": "copy.xact",
        "uuid[]": f"CASE WHEN cardinality({value}) > 0 THEN {each} ELSE {value} END",
        # Unchanged ids would give each of the run's orders the events of all its copies.
        "json": rf"""CAST(replace(replace(CAST({value} AS text),
            '"order_id":"', '"order_id":"' || copy.n), '"withdrawal_id":"', '"withdrawal_id":"' || copy.n
        ) AS json)""",
    }
    return _distinct_value(column) or by_type.get(column.type, value)


@dataclass(frozen=True)
class _Table:
    name: str
    columns: list
    indexes: list

    @property
    def original(self):
        return f"run_{self.name.replace('.', '_')}"

    @property
    def uncopied(self):
        """Conditions for the rows that exist only once, such as a seller's active schedule."""
        distinct = {column.name for column in self.columns if _distinct_value(column)}
        return [
            index.predicate or "true"
            for index in self.indexes
            # The relay deletes the answers to queries after some days.
            if (index.is_unique and distinct.isdisjoint(index.columns)) or index.name == "events_answers_idx"
        ]


class History:
    """The run that a database holds. `connection` is the owner's, and no worker may be running."""

    def __init__(self, connection, schemas=("public", "connector")):
        self._connection = connection
        sealed = SealedBodies(connection.engine)
        while sealed.drop_some():
            pass
        for catch_up in (roll_up_postings, chain_postings, chain_records, chain_safeguards):
            catch_up(connection)
            connection.commit()
        require_snapshot(connection)
        self.orders = connection.scalar(text("SELECT count(*) FROM payments"))
        self._tables = [*self._find_tables(schemas)]
        for table in self._tables:
            self._run(f"CREATE TEMPORARY TABLE {table.original} AS TABLE {table.name}")
        self._times = 1
        self._keep_day_records()
        connection.commit()

    def _run(self, statement):
        self._connection.exec_driver_sql(statement.replace("%", "%%"))

    def _find_tables(self, schemas):
        columns = self._connection.execute(text(_COLUMNS), {"schemas": [*schemas]}).all()
        for name in sorted({column.of_table for column in columns} - _NOT_HISTORY):
            indexes = self._connection.execute(text(_INDEXES), {"table": name}).all()
            table = _Table(name, [column for column in columns if column.of_table == name], indexes)
            if any(index.is_unique for index in indexes) and "true" not in table.uncopied:
                yield table

    def _keep_day_records(self):
        """Record the run's last day, as the relay would tomorrow, as the model for each earlier day."""
        connection = self._connection
        day = connection.scalar(text("SELECT max(last_day) FROM bank_statements"))
        self._run("TRUNCATE day_records")
        for record in as_records(connection, *check_day(connection, "EUR", day)):
            write_record(connection, record)
        self._run("CREATE TEMPORARY TABLE run_day_records AS TABLE day_records")

    def age(self, *, times, days):
        """Replace the history by `times` runs, the original among them, spread over the last `days` days."""
        self._run("SET LOCAL session_replication_role = replica")
        self._run("SET LOCAL maintenance_work_mem = '512MB'")
        self._run(f"TRUNCATE day_records, {', '.join(table.name for table in self._tables)}")
        for table in self._tables:
            self._fill(table, _COPIES.format(copies=times - 1, days=days))
        for name in ("subtotals", "cash_subtotals"):
            self._run(f"UPDATE {name} SET total_minor = total_minor * {times} / {self._times}")
        self._roll_up_days()
        self._times = times
        self._record_days()
        self._run("SELECT delete_old_seller_links(NULL)")
        self._connection.commit()

    def _roll_up_days(self):
        clear_days(self._connection)
        while self._connection.scalar(text("SELECT day_horizon < horizon FROM seal")):
            roll_up_days(self._connection)

    def _fill(self, table, copies):
        """Insert the oldest rows first, as they would have been written: plans depend on that order."""
        rebuilt = [index for index in table.indexes if not index.is_unique]
        names = ", ".join(f'"{column.name}"' for column in table.columns)
        for index in rebuilt:
            self._run(f"DROP INDEX {index.name}")
        self._run(f"""
            WITH copy AS MATERIALIZED ({copies})
            INSERT INTO {table.name} ({names}) OVERRIDING SYSTEM VALUE
            SELECT copied.* FROM copy CROSS JOIN LATERAL (
                SELECT {", ".join(map(_copied_value, table.columns))} FROM {table.original} AS run
                WHERE ({" OR ".join(table.uncopied) or "false"}) IS NOT TRUE OFFSET 0
            ) AS copied
            UNION ALL SELECT {names} FROM {table.original}
        """)
        for index in rebuilt:
            self._run(index.definition)

    def _record_days(self):
        """Give each past day its result. A run ends with an empty account, so nothing is carried forward."""
        self._run("""
            INSERT INTO day_records
            SELECT earlier.* FROM (
                SELECT last_day, CAST(last_day + 1 AS timestamptz) AS ended, count(*) AS statements
                FROM bank_statements WHERE last_day < current_date GROUP BY last_day
            ) AS past, run_day_records AS run, jsonb_populate_record(run, jsonb_build_object(
                'record_id', gen_random_uuid(), 'day', last_day, 'number', 1, 'statements', past.statements,
                'recorded_at', ended, 'xact', '3',
                'carried', CASE WHEN run.carried IS NOT NULL THEN
                    jsonb_build_object('since', ended, 'postings', jsonb '[]', 'lines', jsonb '[]') END
            )) AS earlier
            ORDER BY last_day
        """)

    def add_heads(self, count, *, days):
        """Append empty links with signed heads, spread over the last `days` days."""
        self._run(f"""
            WITH links AS (
                INSERT INTO chain_links (link_id, previous_hash, digest, total_postings, sealed_at, hash,
                                         posting_ids, row_hashes)
                SELECT link_id + n, hash, digest, total_postings,
                       now() - interval '{days} days' * ({count} - n) / {count}, hash, '{{}}', '{{}}'
                FROM (SELECT * FROM chain_links ORDER BY link_id DESC LIMIT 1) AS last,
                     generate_series(1, {count}) AS n
                RETURNING link_id, hash, total_postings, sealed_at
            )
            INSERT INTO chain_heads (link_id, hash, total_postings, signed_at, kid, signature)
            SELECT * FROM links, (SELECT kid, signature FROM chain_heads LIMIT 1) AS signed
        """)
        self._connection.commit()
