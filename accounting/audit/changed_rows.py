"""
Copies of the rows changed since the last audit, and related rows, in temporary tables that shadow real ones.

A bounded check thus runs its usual statement on fewer rows. The copies are self-contained: an order comes
with its holds, credits, refunds and postings, however old. Rows that can still change, such as open holds,
are always copied. A violation is confirmed against the real tables before it is reported, so at worst the
copies miss a change to old rows: see docs/operate/audit.md.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit.invariants.conditions import IS_OPEN_TRANSFER, IS_UNMATCHED_CREDIT, IS_UNMATCHED_DEBIT
from accounting.audit.invariants.effects import BUSINESS_KEYS
from accounting.audit.invariants.evidence import EVENT_TYPES
from accounting.derived_ids import attempt_suffix, derived_id, has_prefix, prefix_of
from infra.postgres.lookups import FENCE
from infra.postgres.tables import metadata

# Longer than every grace period, so that rows too recent for the last audit are checked by this one.
OVERLAP: Final = timedelta(hours=4)


@dataclass(frozen=True, slots=True)
class Since:
    """Where the last audit stopped: rows before `moment` and below these transaction ids are verified."""

    moment: datetime
    postings_below: int
    records_below: int


def read_copies(connection: Connection) -> None:
    """Make this transaction's queries read the temporary copies of tables, where copies exist."""
    connection.execute(text("SET LOCAL search_path = pg_temp, public"))


def read_all(connection: Connection) -> None:
    """Make this transaction's queries read the real tables instead of the temporary copies."""
    connection.execute(text("SET LOCAL search_path = public, pg_temp"))


def may_copy(connection: Connection) -> bool:
    """Return whether this session may create temporary tables; a replica never allows it."""
    return bool(
        connection.execute(
            text("""
                SELECT current_setting('transaction_read_only') = 'off'
                   AND has_database_privilege(current_database(), 'TEMP')
            """)
        ).scalar_one()
    )


# Operators may not read sellers' encrypted payloads or their hashes, and no check needs them.
_SECRET_COLUMNS: Final = ("sealed", "fingerprint")
_XACT: Final = "CAST(CAST(:{bound} AS text) AS xid8)"
_NEW_POSTING: Final = f"(xact >= {_XACT.format(bound='postings_below')} OR booked_at >= :moment)"
_NEW_RECORD: Final = f"xact >= {_XACT.format(bound='records_below')}"
_TOUCHED: Final = "IN (SELECT id FROM touched)"
_OF_ORDERS: Final = "payment_id IN (SELECT payment_id FROM touched_orders)"
_OUTBOX: Final = """
    SELECT * FROM public.outbox
    WHERE created_at >= {since} AND (published_at IS NULL OR published_at >= {since})
"""

# The causes of new postings, and their orders; also open orders, where something may be due.
_FIRST: Final = (
    (
        "touched",
        "id",
        f"""
        SELECT DISTINCT cause_id AS id FROM public.postings WHERE {_NEW_POSTING}
        """,
    ),
    (
        "touched_orders",
        "payment_id",
        f"""
        SELECT payment_id FROM public.payments WHERE received_at >= :moment
        UNION SELECT payment_id FROM public.payments WHERE payment_id {_TOUCHED}
        UNION SELECT payment_id FROM public.holds WHERE hold_id {_TOUCHED}
        UNION SELECT payment_id FROM public.holds WHERE state = 'held'
        UNION SELECT payment_id FROM public.holds WHERE state = 'frozen'
        UNION SELECT h.payment_id FROM public.holds AS h JOIN public.dispute_holds AS f USING (hold_id)
              JOIN public.disputes AS d USING (dispute_key)
              WHERE d.state = 'open' OR greatest(d.opened_at, d.resolved_at) >= :moment
        UNION SELECT payment_id FROM public.bank_credits
              WHERE credit_id {_TOUCHED} AND payment_id IS NOT NULL
        UNION SELECT payment_id FROM public.bank_credits WHERE {_NEW_RECORD} AND payment_id IS NOT NULL
        UNION SELECT payment_id FROM public.bank_debits
              WHERE debit_id {_TOUCHED} AND payment_id IS NOT NULL
        UNION SELECT h.payment_id FROM public.claims AS c JOIN public.holds AS h USING (hold_id)
              WHERE c.claim_id {_TOUCHED}
        UNION SELECT payment_id FROM public.card_movements WHERE movement_id {_TOUCHED}
        UNION SELECT payment_id FROM public.card_adjustments WHERE adjustment_id {_TOUCHED}
        UNION SELECT p.payment_id FROM public.card_notices AS n
              JOIN public.payments AS p USING (shop_id, order_id)
              WHERE greatest(n.received_at, n.applied_at) >= :moment
        UNION SELECT payment_id FROM public.taken_parts WHERE part_id {_TOUCHED}
        UNION SELECT payment_id FROM public.taken_parts WHERE greatest(taken_at, returned_at) >= :moment
        UNION SELECT payment_id FROM public.refunds
              WHERE payment_id IS NOT NULL
                AND (touched_at >= :moment OR state = 'waiting' OR {IS_OPEN_TRANSFER})
        """,
    ),
)


def _among(table: str, *columns: str) -> str:
    """
    SQL for whether a table has a row with the same values as `r` in these columns.

    Beside an OR, `IN` would read the whole table for each row once it no longer fits in `work_mem`.
    """
    return (
        f"EXISTS (SELECT FROM {table} WHERE {' AND '.join(f'{column} = r.{column}' for column in columns)})"
    )


def _is_touched(column: str) -> str:
    return f"EXISTS (SELECT FROM touched WHERE id = r.{column})"


_OF_AN_ORDER: Final = _among("touched_orders", "payment_id")

# Table, columns to index, and a filter on its row `r`.
_OF_MONEY: Final = (
    ("payments", "payment_id", _OF_ORDERS),
    ("holds", "payment_id; hold_id", _OF_ORDERS),
    ("taken_parts", "payment_id; hold_id", _OF_ORDERS),
    ("card_movements", "payment_id; movement_id", _OF_ORDERS),
    ("card_adjustments", "payment_id; adjustment_id", _OF_ORDERS),
    (
        "card_notices",
        "shop_id, order_id",
        """notice_key IN (
            SELECT notice_key FROM public.card_notices JOIN pg_temp.payments USING (shop_id, order_id)
            UNION SELECT notice_key FROM public.card_notices WHERE received_at >= :moment)""",
    ),
    (
        "refunds",
        "payment_id; refund_key; shop_id, order_id",
        f"{_OF_AN_ORDER} OR (payment_id IS NULL AND requested_at >= :moment)",
    ),
    ("refund_parts", "refund_key; hold_id", "refund_key IN (SELECT refund_key FROM pg_temp.refunds)"),
    (
        "bank_credits",
        "payment_id; credit_id",
        # Use a separate index for each condition: this table has a row per order.
        f"""credit_id IN (
            SELECT id FROM touched
            UNION SELECT credit_id FROM public.bank_credits WHERE {_OF_ORDERS}
            UNION SELECT credit_id FROM public.bank_credits WHERE {_NEW_RECORD}
            UNION SELECT credit_id FROM public.bank_credits WHERE {IS_UNMATCHED_CREDIT}
            UNION SELECT credit_id FROM public.bank_credits WHERE surplus_minor > 0
            UNION SELECT credit_id FROM public.bank_debits WHERE {_OF_ORDERS})""",
    ),
    (
        "bank_debits",
        "payment_id; credit_id; debit_id",
        f"""{_OF_AN_ORDER} OR {_is_touched("debit_id")} OR greatest(received_at, decided_at) >= :moment
            OR {IS_UNMATCHED_DEBIT}
            OR {_among("pg_temp.bank_credits", "credit_id")}""",
    ),
    (
        "claims",
        "hold_id; claim_id",
        f"""{_among("pg_temp.holds", "hold_id")} OR {_is_touched("claim_id")}
            OR greatest(made_at, returned_at) >= :moment""",
    ),
    ("seller_credits", "credit_key", f"{_is_touched('credit_key')} OR credited_at >= :moment"),
    (
        "withdrawals",
        "payout_id",
        f"""{_is_touched("payout_id")} OR greatest(requested_at, decided_at) >= :moment
            OR state IN ('pending', 'checking')
            OR {_among("public.seller_payouts", "payout_id")}
            OR EXISTS (SELECT FROM public.transfers
                       WHERE payout_id = r.payout_id AND (touched_at >= :moment OR {IS_OPEN_TRANSFER}))""",
    ),
    (
        "transfers",
        "payout_id",
        f"""touched_at >= :moment OR {IS_OPEN_TRANSFER} OR {_is_touched("payout_id")}
            OR {_among("pg_temp.withdrawals", "payout_id")}
            OR {_among("public.shop_payouts", "payout_id")}""",
    ),
    ("sellers", "shop_id, seller_id", "password_changed_at >= :moment"),
    (
        "password_attempts",
        "payout_id; shop_id, seller_id",
        f"""greatest(requested_at, decided_at) >= :moment OR state IN ('waiting', 'counted')
           OR {_among("pg_temp.withdrawals", "payout_id")}
           OR (purpose <> 'withdrawal'
               AND {_among("pg_temp.sellers", "shop_id", "seller_id")})""",
    ),
)

# A balance is its subtotal, which is verified separately, plus the postings since the last rollup.
ENTRIES_BY_SUBTOTALS: Final = """
    SELECT shop_id, seller_id, currency, kind, account, greatest(-net, 0) AS debit_minor,
           greatest(net, 0) AS credit_minor
    FROM (SELECT shop_id, seller_id, currency, kind, account, sum(net_minor) AS net
          FROM public.balance_lines GROUP BY shop_id, seller_id, currency, kind, account) AS lines
"""
# A posting's id shares its prefix with its cause's id, so one cause's postings are adjacent in the index.
_REFUND_PART: Final = derived_id("'refund_part:' || p.hold_id || " + attempt_suffix("tried"), "p.refund_key")
_POSTINGS: Final = (
    (
        "causes",
        "id",
        f"""
        SELECT payment_id AS id FROM pg_temp.payments
        UNION SELECT hold_id FROM pg_temp.holds
        UNION SELECT part_id FROM pg_temp.taken_parts
        UNION SELECT movement_id FROM pg_temp.card_movements
        UNION SELECT adjustment_id FROM pg_temp.card_adjustments
        UNION SELECT credit_id FROM pg_temp.bank_credits
        UNION SELECT debit_id FROM pg_temp.bank_debits
        UNION SELECT claim_id FROM pg_temp.claims
        UNION SELECT credit_key FROM pg_temp.seller_credits
        UNION SELECT payout_id FROM pg_temp.withdrawals
        UNION SELECT payout_id FROM public.shop_payouts
        UNION SELECT {_REFUND_PART}
              FROM pg_temp.refund_parts AS p JOIN pg_temp.refunds AS r USING (refund_key)
              CROSS JOIN generate_series(0, r.attempt) AS tried(attempt)
        """,
    ),
    (
        "postings",
        "cause_id; posting_id",
        f"""
        SELECT p.* FROM (
            SELECT DISTINCT {prefix_of("id")} AS prefix FROM pg_temp.causes
        ) AS c
        -- Read range by range, because the planner would scan all postings for a join.
        CROSS JOIN LATERAL (
            SELECT * FROM public.postings
            WHERE {has_prefix("posting_id")}
            {FENCE}
        ) AS p
        WHERE p.cause_id IN (SELECT id FROM pg_temp.causes) AND NOT {_NEW_POSTING}
        UNION ALL
        SELECT * FROM public.postings WHERE {_NEW_POSTING}
        """,
    ),
    ("entries", "", ENTRIES_BY_SUBTOTALS),
)


def copy_lists(connection: Connection, since: Since) -> None:
    """Copy the bank statements and outbox rows that are new since the checkpoint to temporary tables."""
    closed = "SELECT * FROM public.bank_statements WHERE greatest(received_at, closed_at) >= :moment"
    _copy(connection, since, "bank_statements", "", closed)
    _copy(connection, since, "outbox", "", _OUTBOX.format(since=":moment"))


@contextmanager
def new_events(connection: Connection, since: Since) -> Iterator[None]:
    """Within the block, shadow `events` with the new events that the audit compares with their rows."""
    new = f"SELECT * FROM public.events WHERE {_NEW_RECORD} AND type IN ({EVENT_TYPES})"
    _copy(connection, since, "events", "", new)
    yield
    connection.execute(text("DROP TABLE pg_temp.events"))


def copy_touched(connection: Connection, since: Since) -> None:
    """Copy every changed order, payout and clawback, with its related rows and all its postings."""
    for name, keys, rows in _FIRST:
        _copy(connection, since, name, keys, rows)
    for name, keys, chosen in _OF_MONEY:
        rows = f"SELECT {_columns_of(name)} FROM public.{name} AS r WHERE {chosen}"
        _copy(connection, since, name, keys, rows)
    for name, keys, rows in _POSTINGS:
        _copy(connection, since, name, keys, rows)


def copy_duplicates(connection: Connection) -> None:
    """Add rows that share a business key with a copied row, so that the uniqueness checks can see them."""
    copied = {name for name, _, _ in _OF_MONEY}
    for _, name, key, among in BUSINESS_KEYS:
        if name in copied:
            id_ = metadata.tables[name].primary_key.columns[0].name
            connection.execute(
                text(f"""
                    INSERT INTO pg_temp.{name} SELECT {_columns_of(name)} FROM public.{name} AS other
                    WHERE {among} AND ({key}) IN (SELECT {key} FROM pg_temp.{name} WHERE {among})
                      AND NOT EXISTS (SELECT FROM pg_temp.{name} WHERE {id_} = other.{id_})
                """)
            )


def copy_arrived(connection: Connection, since: Since) -> None:
    """Reduce the temporary copies to rows received since the checkpoint, and copy their inbox rows."""
    _copy(
        connection, since, "inbox", "source, event_id; proof_id",
        "SELECT * FROM public.inbox WHERE received_at >= :moment",
    )  # fmt: skip
    _copy(
        connection, since, "bank_statements", "",
        "SELECT * FROM public.bank_statements WHERE received_at >= :moment + interval '1 hour'",
    )  # fmt: skip
    _copy(
        connection, since, "disputes", "dispute_key",
        "SELECT * FROM public.disputes WHERE greatest(opened_at, resolved_at) >= :moment + interval '1 hour'",
    )  # fmt: skip
    _copy(
        connection, since, "losses", "",
        """SELECT * FROM public.losses
           WHERE greatest(assigned_at, withdrawn_at) >= :moment + interval '1 hour'""",
    )  # fmt: skip
    for name, arrived_at in (
        ("payments", "received_at"),
        ("bank_credits", "received_at"),
        ("bank_debits", "received_at"),
        ("refunds", "requested_at"),
        ("withdrawals", "requested_at"),
    ):
        # Keep an hour's margin, so that every remaining row has its event among the copied inbox rows.
        _run(
            connection, since, f"DELETE FROM pg_temp.{name} WHERE {arrived_at} < :moment + interval '1 hour'"
        )


def leave_opened_disputes(connection: Connection, since: Since) -> None:
    """Reduce the copied disputes to those opened since the checkpoint, to match the copied events."""
    _run(connection, since, "DELETE FROM pg_temp.disputes WHERE opened_at < :moment + interval '1 hour'")


def copy_chain(connection: Connection, since: Since) -> int:
    """Copy the newest hash chain links and the rows that they should cover; return the first link's id."""
    first = int(
        connection.execute(
            text("SELECT coalesce(max(link_id), 1) FROM public.chain_links WHERE sealed_at < :moment"),
            {"moment": since.moment},
        ).scalar_one()
    )
    for name in ("chain_links", "chain_heads"):
        _copy(connection, since, name, "link_id", f"SELECT * FROM public.{name} WHERE link_id >= {first}")
    _copy(
        connection, since, "members", "id; subject",
        "SELECT subject, unnest(posting_ids) AS id FROM pg_temp.chain_links",
    )  # fmt: skip
    of_links = "IN (SELECT id FROM pg_temp.members WHERE subject {})"
    for name, id_, chosen in (
        ("postings", "posting_id", _NEW_POSTING),
        ("bank_credits", "credit_id", _NEW_RECORD),
        ("bank_debits", "debit_id", _NEW_RECORD),
        ("events", "event_id", _NEW_RECORD),
        ("day_records", "record_id", _NEW_RECORD),
        ("archives", "archive_id", _NEW_RECORD),
        ("operator_actions", "CAST(lpad(to_hex(action_id), 32, '0') AS uuid)", _NEW_RECORD),
    ):
        members = of_links.format("IS NULL" if name == "postings" else "= 'records'")
        _copy(
            connection, since, name, "",
            f"""
            SELECT * FROM public.{name} WHERE {chosen}
            UNION ALL
            SELECT * FROM public.{name} WHERE {id_} {members} AND ({chosen}) IS NOT TRUE
            """,
        )  # fmt: skip
    # The oldest published row shows how far back the outbox is complete.
    _copy(
        connection, since, "outbox", "",
        _OUTBOX.format(since="(SELECT min(occurred_at) FROM pg_temp.events)")
        + " UNION ALL (SELECT * FROM public.outbox ORDER BY published_at LIMIT 1)",
    )  # fmt: skip
    return first


def _columns_of(table: str) -> str:
    return ", ".join(
        column.name for column in metadata.tables[table].columns if column.name not in _SECRET_COLUMNS
    )


def _copy(connection: Connection, since: Since, name: str, keys: str, rows: str) -> None:
    connection.execute(text(f"DROP TABLE IF EXISTS pg_temp.{name}"))
    _run(connection, since, f"CREATE TEMP TABLE {name} ON COMMIT DROP AS {rows}")
    for key in filter(None, keys.split("; ")):
        connection.execute(text(f"CREATE INDEX ON pg_temp.{name} ({key})"))
    connection.execute(text(f"ANALYZE pg_temp.{name}"))


def _run(connection: Connection, since: Since, statement: str) -> None:
    values = {
        "moment": since.moment,
        "postings_below": since.postings_below,
        "records_below": since.records_below,
    }
    connection.execute(
        text(statement), {name: value for name, value in values.items() if f":{name}" in statement}
    )
