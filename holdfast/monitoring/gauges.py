"""
The gauges that the exporter reads from the books.

Every query reads rolled-up subtotals or a small partial index, so it stays cheap however large the ledger is.
"""

from dataclasses import dataclass

from prometheus_client.core import GaugeMetricFamily
from sqlalchemy import Connection, text
from sqlalchemy.exc import DBAPIError

from accounting.day_close.store import NEWEST_RECORDS
from accounting.facts import is_unsent_refund_sql, owes_money_sql
from accounting.reconciliation.open_transfers import is_open_transfer_sql
from accounting.reconciliation.settlement_store import IS_OPEN_LINE, is_replaced_sql
from accounting.reconciliation.standing_rule_store import IS_CREDIT_FOR_OPERATORS
from accounting.reconciliation.suspense import IS_OPEN_DEBIT
from holdfast.monitoring import backups
from infra.postgres.references import comparable_sql
from workers.escrow.holds.release_conditions_store import is_backed_sql, is_releasable_sql
from workers.escrow.interruptions.api_store import CHECK_STATUS_SQL
from workers.escrow.interruptions.store import OUTAGE_DELAY_SQL, due_at_sql
from workers.ordering.handlers import AWAITED_QUEUES
from workers.query.records.disputes import lacks_line_sql

# Counts are capped here to keep the queries cheap; a larger count shows as this value.
COUNT_AT_MOST = 1_000_000
# Some buyers never pay, but not this many in a row.
_UNPAID_IN_A_ROW = 10


@dataclass(frozen=True, slots=True)
class Gauge:
    """One metric and how it is read: rows of label values, then the value."""

    name: str
    help: str
    labels: tuple[str, ...]
    query: str
    may_be_refused: bool = False
    """Whether the query calls a function that a managed server may refuse. The gauge then has no value."""

    def read(self, connection: Connection) -> GaugeMetricFamily:
        if not self.may_be_refused:
            return self._read(connection)
        try:
            with connection.begin_nested():
                return self._read(connection)
        except DBAPIError as error:
            if error.connection_invalidated:
                raise
            return GaugeMetricFamily(self.name, self.help, labels=self.labels)

    def _read(self, connection: Connection) -> GaugeMetricFamily:
        family = GaugeMetricFamily(self.name, self.help, labels=self.labels)
        for *labels, value in connection.execute(text(self.query), {"most": COUNT_AT_MOST}):
            family.add_metric([str(label) for label in labels], float(value))
        return family


def _count_of(table: str, state: str) -> str:
    return f"(SELECT count(*) FROM (SELECT FROM {table} WHERE state = '{state}' LIMIT :most) AS counted)"


def _counts(table: str, states: tuple[str, ...]) -> str:
    return " UNION ALL ".join(f"SELECT '{state}', {_count_of(table, state)}" for state in states)


GAUGES = (
    Gauge(
        "holdfast_balance_minor",
        "Total of each ledger account, in minor units; credits are positive. Normal: sum 0 per currency.",
        ("account", "currency"),
        "SELECT account, currency, sum(net_minor) FROM balance_lines GROUP BY account, currency",
    ),
    Gauge(
        "holdfast_ledger_imbalance_minor",
        "Difference between sellers' stored available balances and the sum of their postings, in minor"
        " units. Normal: 0.",
        ("currency",),
        """
        SELECT currency, abs(coalesce(kept, 0) - coalesce(posted, 0))
        FROM (SELECT currency, sum(available_minor) AS kept FROM available_balances GROUP BY currency) AS a
        FULL JOIN (SELECT currency, sum(net_minor) AS posted FROM balance_lines
                   WHERE account = 'available' GROUP BY currency) AS b USING (currency)
        """,
    ),
    Gauge(
        "holdfast_holds",
        f"Open holds, capped at {COUNT_AT_MOST:,}. Label state: held, frozen. Normal: varies.",
        ("state",),
        f"""
        SELECT 'held', {_count_of("holds", "held")}
        UNION ALL
        SELECT 'frozen', (SELECT count(DISTINCT hold_id) FROM dispute_holds JOIN disputes USING (dispute_key)
                          WHERE disputes.state = 'open')
        """,
    ),
    Gauge(
        "holdfast_oldest_due_hold_seconds",
        "Time since the oldest releasable hold became due, or 0. Holds that wait for a bank credit, an"
        " exposure limit or an interruption are excluded. Normal: below 3.",
        (),
        f"""
        SELECT coalesce(extract(epoch FROM clock_timestamp() - (
            SELECT {due_at_sql("h")} FROM holds AS h
            JOIN payments AS p ON p.payment_id = h.payment_id JOIN shops AS s ON s.shop_id = h.shop_id
            WHERE {is_releasable_sql("h", "p", "s")} AND h.release_at < statement_timestamp()
            ORDER BY h.release_at LIMIT 1)), 0)
        """,
    ),
    Gauge(
        "holdfast_release_delay_seconds",
        "Total delay of releases by consecutive outages, from the start of the first to the end of the"
        " current wait, or 0. Normal: 0.",
        (),
        f"SELECT coalesce(max(seconds), 0) FROM ({OUTAGE_DELAY_SQL}) AS delay",
    ),
    Gauge(
        "holdfast_api_check",
        "1 for the status of the relays' check of the API. Label status: on, never_passed, switched_off,"
        " unset. Normal: on, where the API runs.",
        ("status",),
        f"SELECT status, 1 FROM ({CHECK_STATUS_SQL}) AS checks",
    ),
    Gauge(
        "holdfast_release_pause_seconds",
        "Age of the oldest open pause of releases, or 0. Normal: 0.",
        (),
        """
        SELECT greatest(0, extract(epoch FROM clock_timestamp() - min(paused_at))) FROM release_pauses
        WHERE resumed_at IS NULL
        """,
    ),
    Gauge(
        "holdfast_holds_due_without_credit",
        f"Holds that are due and wait for the bank's credit, capped at {COUNT_AT_MOST:,}. Normal: those of"
        " late and abandoned orders.",
        (),
        f"""
        SELECT count(*) FROM (
            SELECT FROM holds AS h
            JOIN payments AS p ON p.payment_id = h.payment_id JOIN shops AS s ON s.shop_id = h.shop_id
            WHERE h.state = 'held' AND h.release_at < statement_timestamp()
              AND NOT {is_backed_sql("h", "p", "s")}
            LIMIT :most) AS counted
        """,
    ),
    Gauge(
        "holdfast_shops_without_credits",
        f"Shops with {_UNPAID_IN_A_ROW} or more due orders, all newer than their last released one, that have"
        " no bank credit after 5 days (14 for cards). Normal: 0.",
        (),
        f"""
        SELECT count(*) FROM shops AS s
        CROSS JOIN LATERAL (
            SELECT max(held_at) AS held_at FROM holds WHERE shop_id = s.shop_id AND state = 'released'
        ) AS released
        WHERE EXISTS (
            SELECT DISTINCT due.payment_id FROM holds AS due
            CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = due.payment_id LIMIT 1) AS p
            WHERE due.shop_id = s.shop_id AND due.state = 'held'
              AND due.held_at > coalesce(released.held_at, '-infinity')
              AND due.held_at < statement_timestamp() - interval '5 days'
              AND (p.provider IS NULL OR due.held_at < statement_timestamp() - interval '14 days')
              AND due.release_at < statement_timestamp() AND NOT {is_backed_sql("due", "p", "s")}
            OFFSET {_UNPAID_IN_A_ROW - 1})
        """,
    ),
    Gauge(
        "holdfast_oldest_deferred_seconds",
        "Age of the oldest work that waits for earlier messages, by their queue, or 'event' for a pending"
        " event. Normal: below 5.",
        ("waits_for",),
        f"""
        SELECT waits_for, greatest(0, extract(epoch FROM clock_timestamp() - min(deferred_at)))
        FROM unnest(ARRAY{[*AWAITED_QUEUES, "event"]}) AS causes(waits_for)
        LEFT JOIN (
            SELECT queue AS waits_for, deferred_at FROM (
                SELECT unnest(awaits) AS queue, since, deferred_at FROM deferred_commands
                UNION ALL
                SELECT awaits, first_seen_at, first_seen_at FROM pending_events
            ) AS deferred LEFT JOIN queue_progress USING (queue)
            WHERE coalesce(processed_until < since, true)
            UNION ALL
            SELECT 'event', deferred_at FROM deferred_commands WHERE subject IS NOT NULL
            UNION ALL
            SELECT 'event', first_seen_at FROM pending_events
        ) AS waiting USING (waits_for)
        GROUP BY waits_for
        """,
    ),
    Gauge(
        "holdfast_outbox_unpublished",
        f"Unpublished outbox rows, capped at {COUNT_AT_MOST:,}. Normal: few.",
        (),
        "SELECT count(*) FROM (SELECT FROM outbox WHERE published_at IS NULL LIMIT :most) AS counted",
    ),
    Gauge(
        "holdfast_outbox_oldest_seconds",
        "Age of the oldest unpublished outbox row, or 0. Normal: below 5.",
        (),
        """
        SELECT greatest(0, extract(epoch FROM clock_timestamp() - min(created_at)))
        FROM outbox WHERE published_at IS NULL
        """,
    ),
    Gauge(
        "holdfast_full_event_queues",
        "Shops whose event queue rejected the last publish because it is full or missing. Normal: 0.",
        (),
        "SELECT count(*) FROM full_queues",
    ),
    Gauge(
        "holdfast_events_set_aside",
        "Events waiting beyond their shop's outbox quota; delivered when the shop consumes again. Normal: 0.",
        (),
        "SELECT coalesce(sum(events), 0) FROM set_aside_events",
    ),
    Gauge(
        "holdfast_webhooks_undelivered",
        f"Events that wait for a shop's webhook endpoint, capped at {COUNT_AT_MOST:,}. Normal: few.",
        (),
        "SELECT count(*) FROM (SELECT FROM webhook_deliveries WHERE ended_at IS NULL LIMIT :most) AS counted",
    ),
    Gauge(
        "holdfast_webhook_wait_seconds",
        "Longest wait for webhooks, or 0. Label waits_for: endpoint (age of the oldest undelivered event),"
        " process (time since a shop's queue was last seen empty). Normal: below 120.",
        ("waits_for",),
        """
        SELECT 'endpoint', greatest(0, extract(epoch FROM clock_timestamp() - min(queued_at)))
        FROM (SELECT queued_at FROM webhook_deliveries WHERE ended_at IS NULL LIMIT :most) AS waiting
        UNION ALL
        SELECT 'process',
               greatest(0, extract(epoch FROM clock_timestamp() - min(coalesce(drained_at, checked_until))))
        FROM webhook_states
        """,
    ),
    Gauge(
        "holdfast_recorded_messages_open",
        "Quarantined, dead-lettered and orphaned messages not yet replayed or discarded. Normal: 0.",
        ("kind",),
        """
        SELECT kinds.kind, count(m.kind)
        FROM (VALUES ('quarantine'), ('dead_letter'), ('orphan')) AS kinds(kind)
        LEFT JOIN recorded_messages AS m ON m.kind = kinds.kind AND m.state = 'open' GROUP BY kinds.kind
        """,
    ),
    Gauge(
        "holdfast_withdrawals_open",
        "Pending withdrawals, which wait for a cooling-off period or manual review; capped at"
        f" {COUNT_AT_MOST:,}. Normal: few.",
        ("state",),
        _counts("withdrawals", ("pending",)),
    ),
    Gauge(
        "holdfast_transfers_open",
        f"Transfers without a final bank status, capped at {COUNT_AT_MOST:,}. Label state: ready, sending,"
        " unknown, submitted. Normal: none unknown.",
        ("state",),
        _counts("transfers", ("ready", "sending", "unknown", "submitted")),
    ),
    Gauge(
        "holdfast_oldest_transfer_seconds",
        "Age of the oldest transfer without a final bank status, or 0. Normal: up to two bank days.",
        (),
        f"""
        SELECT greatest(0, extract(epoch FROM clock_timestamp() - min(created_at))) FROM transfers
        WHERE {is_open_transfer_sql("transfers")}
        """,
    ),
    Gauge(
        "holdfast_suspense_credits",
        "Bank credits in suspense, except those that a shop's rule is about to return. Normal: 0.",
        (),
        f"SELECT count(*) FROM bank_credits WHERE {IS_CREDIT_FOR_OPERATORS}",
    ),
    Gauge(
        "holdfast_open_debits",
        "Bank debits that match no credit, so no money has been clawed back for them. Normal: 0.",
        (),
        f"SELECT count(*) FROM bank_debits WHERE {IS_OPEN_DEBIT}",
    ),
    Gauge(
        "holdfast_card_items_overdue",
        "Overdue steps of card payments. Label what: refunds (in no provider's report after 14 days),"
        " cases (lost or refunded by a notice, and still frozen after 14 days), settlements"
        " (without a bank entry after 5 days), lines (of a settlement, not booked after a day). Normal: 0.",
        ("what",),
        f"""
        SELECT 'refunds', count(*) FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id
        WHERE {is_unsent_refund_sql("r")} AND {owes_money_sql("r")} AND p.provider IS NOT NULL
          AND p.charged_back_at IS NULL AND r.requested_at < statement_timestamp() - interval '14 days'
        UNION ALL
        SELECT 'cases', count(*) FROM disputes AS d WHERE {lacks_line_sql("d")}
        UNION ALL
        SELECT 'settlements', count(*) FROM settlements AS s LEFT JOIN providers AS v USING (provider)
        WHERE s.counted_at IS NULL AND NOT {is_replaced_sql("s", "v")}
          AND s.received_at < statement_timestamp() - interval '5 days'
        UNION ALL
        SELECT 'lines', count(*) FROM settlement_lines JOIN settlements AS s USING (settlement_key)
        WHERE {IS_OPEN_LINE} AND s.counted_at < statement_timestamp() - interval '1 day'
        """,
    ),
    Gauge(
        "holdfast_own_transfers_in_transit",
        "Transfers between your own bank accounts with one statement entry still missing after three"
        " business days. Normal: 0.",
        (),
        """
        WITH lines AS (
            SELECT *, row_number() OVER (PARTITION BY way, source, target, amount_minor, currency
                                         ORDER BY booked_at) AS place
            FROM (
                SELECT 'out' AS way, {own} AS source, {other} AS target, amount_minor, currency, booked_at
                FROM bank_debits WHERE booked_as = 'own_transfer'
                UNION ALL
                SELECT 'in', {other}, {own}, amount_minor, currency, booked_at
                FROM bank_credits WHERE booked_as = 'own_transfer'
            ) AS told
        )
        SELECT count(*) FROM lines AS one
        WHERE NOT EXISTS (
                SELECT FROM lines AS other WHERE other.way <> one.way
                  AND (other.source, other.target, other.amount_minor, other.currency, other.place)
                    = (one.source, one.target, one.amount_minor, one.currency, one.place))
          -- Three business days are five with a weekend between.
          AND booked_at < statement_timestamp() - make_interval(
                days => CASE extract(isodow FROM clock_timestamp())
                        WHEN 4 THEN 3 WHEN 5 THEN 3 WHEN 6 THEN 4 ELSE 5 END)
        """.format(own=comparable_sql("account"), other=comparable_sql("counter_account")),
    ),
    Gauge(
        "holdfast_open_statements",
        "Bank statements received at least an hour ago that still lack entries. Normal: 0.",
        (),
        """
        SELECT count(*) FROM bank_statements
        WHERE closed_at IS NULL AND received_at < statement_timestamp() - interval '1 hour'
        """,
    ),
    Gauge(
        "holdfast_open_days",
        "Bank accounts and client-money currencies whose latest daily check failed. Label verdict:"
        " unexplained, shortfall, no_account. Normal: 0.",
        ("verdict",),
        f"""
        SELECT verdicts.verdict, count(newest.verdict)
        FROM (VALUES ('unexplained'), ('shortfall'), ('no_account')) AS verdicts(verdict)
        LEFT JOIN ({NEWEST_RECORDS}) AS newest ON newest.verdict = verdicts.verdict AND NOT EXISTS (
            SELECT FROM bank_accounts AS a
            WHERE a.bank_id || '/' || a.account_key = newest.subject AND a.ended_at IS NOT NULL)
        GROUP BY verdicts.verdict
        """,
    ),
    Gauge(
        "holdfast_forgotten_losses",
        "Unresolved data losses after a restore or failover; payouts are stopped while there is one. Label"
        " state: open, replayed. Normal: 0.",
        ("state",),
        """
        SELECT states.state, count(f.state)
        FROM (VALUES ('open'), ('replayed')) AS states(state)
        LEFT JOIN forgotten AS f ON f.state = states.state GROUP BY states.state
        """,
    ),
    Gauge(
        "holdfast_mark_age_seconds",
        "Time since a relay last checked the database for data loss; 0 if none ever has. Normal: below 5.",
        (),
        """
        SELECT coalesce(extract(epoch FROM clock_timestamp() - max(at)), 0) FROM high_water_marks
        WHERE forgotten_id IS NULL
        """,
    ),
    Gauge(
        "holdfast_full_audit_age_seconds",
        "Time since an audit last passed, or since the database was created. Normal: below 7 days.",
        (),
        """
        SELECT coalesce(greatest(0, extract(epoch FROM clock_timestamp() - coalesce(
            (SELECT acted_at FROM operator_actions
             WHERE action = 'audited_in_full' AND coalesce(details -> 'ok' = 'true', false)
             ORDER BY acted_at DESC LIMIT 1),
            (SELECT created_at FROM deployment)))), 0)
        """,
    ),
    Gauge(
        "holdfast_evidence_age_seconds",
        "Time since the evidence job last succeeded, or since a first day was recorded; 0 before that."
        " Normal: below 6 hours.",
        (),
        """
        SELECT greatest(0, extract(epoch FROM clock_timestamp() - coalesce(
            (SELECT settled_until FROM sweep_marks WHERE what = 'evidence'),
            (SELECT recorded_at FROM day_records WHERE kind = 'safeguarding'
             ORDER BY subject, currency, day, number LIMIT 1))))
        """,
    ),
    Gauge(
        "holdfast_seal_age_seconds",
        "Time since the rollup of postings last advanced; a long transaction stops it. Normal: below 20.",
        (),
        "SELECT greatest(0, extract(epoch FROM clock_timestamp() - sealed_at)) FROM seal",
    ),
    Gauge(
        "holdfast_wal_archiving_fails",
        "1 if PostgreSQL's last attempt to archive WAL failed, or `archive_mode` is on without a command."
        " Normal: 0.",
        (),
        backups.ARCHIVING_FAILS_SQL,
    ),
    Gauge(
        "holdfast_wal_archive_age_seconds",
        "Time since PostgreSQL last archived WAL, or since it started; absent if it does not archive."
        " Normal: about `archive_timeout`, or more while idle.",
        (),
        backups.ARCHIVE_AGE_SQL,
    ),
    Gauge(
        "holdfast_wal_unarchived_bytes",
        "Size of the complete WAL segments that wait to be archived; absent if unknown. Normal: 0.",
        (),
        backups.UNARCHIVED_BYTES_SQL,
        may_be_refused=True,
    ),
    Gauge(
        "holdfast_backup_age_seconds",
        "Time since an expected backup last succeeded; absent before the first. Label what: database, files."
        " Normal: below its maximum.",
        ("what",),
        backups.BACKUP_AGE_SQL,
    ),
    Gauge(
        "holdfast_backup_max_age_seconds",
        "Age at which a backup is overdue, from PostgreSQL's configuration; absent if none is expected, and 0"
        " if the setting is not a number. Normal: as configured.",
        ("what",),
        backups.BACKUP_MAX_AGE_SQL,
    ),
)


def read_gauges(connection: Connection) -> list[GaugeMetricFamily]:
    """Read all gauges from one consistent snapshot."""
    connection.execute(text("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY"))
    return [gauge.read(connection) for gauge in GAUGES]
