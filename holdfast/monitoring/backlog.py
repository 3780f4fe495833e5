"""
The work that waits for each pool, for the exporter, `holdfast doctor` and the console.

It is counted in orders, holds and attempts, because one message may name hundreds. Work that more processes
would not help is left out: a hold without its credit, a transfer at the gate, and deferred commands.
"""

from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.lookups import FENCE
from infra.rabbitmq.topology import (
    ESCROW_DISPUTE,
    PAYMENT_BANK,
    PAYMENT_INTAKE,
    PAYOUT_SELLER,
    PAYOUT_WITHDRAWAL,
)
from workers.escrow.holds.release_conditions_store import is_releasable_sql
from workers.escrow.interruptions.store import due_at_sql
from workers.payout.gate.store import gate_sql

# Work normally waits for a few seconds. The alert `HoldfastPoolBehind` has the same limit.
BEHIND_SECONDS: Final = 60
COUNT_AT_MOST: Final = 100_000
# The gate is costly to ask.
TRANSFERS_AT_MOST: Final = 10_000


@dataclass(frozen=True, slots=True)
class Backlog:
    """One kind of work of a pool; `oldest_seconds` is 0 if none waits."""

    pool: str
    work: str
    items: int
    oldest_seconds: float

    @property
    def is_behind(self) -> bool:
        return self.oldest_seconds > BEHIND_SECONDS


def _in_queue(queue: str) -> str:
    return f"""
        SELECT sum(events), min(oldest_at) FROM queue_backlogs
        WHERE queue = '{queue}' AND expires_at > statement_timestamp()"""


def _in_rows(rows: str) -> str:
    """Count `rows`, which have an id and a time, except those whose command is deferred."""
    # Grouping, unlike a join, is never quadratic, whatever the statistics say.
    return f"""
        SELECT count(*), min(since) FROM (
            SELECT min(since) AS since FROM (
                ({rows}) UNION ALL SELECT unnest(ids), NULL FROM deferred_commands
            ) AS named (id, since)
            GROUP BY id HAVING count(since) = count(*)
        ) AS waiting"""


# No index shows them, so this begins where the overdue scan has found all earlier orders held.
_UNHELD_ORDERS: Final = f"""
    SELECT p.payment_id, p.received_at FROM (
        SELECT payment_id, state, received_at FROM payments
        WHERE received_at >= (SELECT coalesce(max(settled_until), 'epoch') FROM sweep_marks
                              WHERE what IN ('payments', 'recent_payments'))
        ORDER BY received_at DESC LIMIT {COUNT_AT_MOST}
    ) AS p
    WHERE p.state = 'received' AND NOT EXISTS (SELECT FROM holds WHERE payment_id = p.payment_id {FENCE})"""
_DUE_HOLDS: Final = f"""
    SELECT h.hold_id, greatest({due_at_sql("h")}, h.allowed_at, p.funded_at) FROM holds AS h
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = h.payment_id LIMIT 1) AS p
    JOIN shops AS s ON s.shop_id = h.shop_id
    WHERE {is_releasable_sql("h", "p", "s")} AND h.release_at < statement_timestamp()
    ORDER BY h.release_at LIMIT {COUNT_AT_MOST}"""
_OPEN_ATTEMPTS: Final = f"""
    SELECT attempt_id, requested_at FROM password_attempts WHERE state IN ('waiting', 'counted')
    LIMIT {COUNT_AT_MOST}"""
_SCHEDULED_PAYOUTS: Final = f"""
    SELECT payout_id, requested_at FROM withdrawals WHERE state = 'checking' AND schedule_id IS NOT NULL
    LIMIT {COUNT_AT_MOST}"""
# The newest first: transfers may wait at the gate for days, and must not hide the others.
_UNSENT_TRANSFERS: Final = f"""
    SELECT t.payout_id, t.created_at FROM (
        SELECT * FROM transfers WHERE state = 'ready' ORDER BY touched_at DESC LIMIT {TRANSFERS_AT_MOST}
    ) AS t
    WHERE (SELECT verdict <> 'wait' FROM {gate_sql("t")} AS g)"""

# By pool and kind of work, in the order of an order's life cycle.
QUERIES: Final = {
    ("payment", "orders"): _in_queue(PAYMENT_INTAKE),
    ("bank-events", "events"): _in_queue(PAYMENT_BANK),
    ("escrow", "orders"): _in_rows(_UNHELD_ORDERS),
    ("escrow", "events"): _in_queue(ESCROW_DISPUTE),
    ("escrow", "holds"): _in_rows(_DUE_HOLDS),
    ("payout", "events"): _in_queue(PAYOUT_SELLER),
    ("payout", "withdrawals"): _in_queue(PAYOUT_WITHDRAWAL),
    ("payout", "attempts"): _in_rows(_OPEN_ATTEMPTS),
    ("payout", "scheduled_payouts"): _in_rows(_SCHEDULED_PAYOUTS),
    ("payout", "transfers"): _in_rows(_UNSENT_TRANSFERS),
}


def read_backlogs(connection: Connection) -> list[Backlog]:
    """Return every kind of work, also those of which none waits."""
    backlogs = []
    for (pool, work), query in QUERIES.items():
        items, seconds = connection.execute(
            text(f"""
                SELECT coalesce(items, 0), greatest(0, extract(epoch FROM statement_timestamp() - since))
                FROM ({query}) AS backlog (items, since)
            """)
        ).one()
        backlogs.append(Backlog(pool, work, int(items), float(seconds)))
    return backlogs
