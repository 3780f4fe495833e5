"""What `holdfast doctor` reads to find stuck work and problems with operators."""

from sqlalchemy import Connection, text

from accounting.facts import owes_money_sql
from accounting.reconciliation.suspense import IS_OPEN_CREDIT, IS_OPEN_DEBIT
from holdfast.monitoring.gauges import GAUGES
from infra.postgres.names import is_same_person
from ledger.ids import ShopId


def read_server_version(connection: Connection) -> str:
    return str(connection.scalar(text("SHOW server_version")))


def read_gauge(connection: Connection, name: str) -> float:
    """Return the current value of one of the exporter's unlabelled gauges."""
    [gauge] = [gauge for gauge in GAUGES if gauge.name == name]
    return float(connection.execute(text(gauge.query)).scalar_one())


def find_gauge(connection: Connection, name: str) -> float | None:
    """Return the value of an unlabelled gauge that may have none."""
    [gauge] = [gauge for gauge in GAUGES if gauge.name == name]
    return next((sample.value for sample in gauge.read(connection).samples), None)


def quote_database_name(connection: Connection) -> str:
    return str(connection.scalar(text("SELECT quote_ident(current_database())")))


def has_collation_changed(connection: Connection) -> bool:
    """Whether the system's collation has another version than the database's indexes were built with."""
    # PostgreSQL 14 records no version, and no release records one for the collation `C`.
    if not connection.scalar(text("SELECT to_regproc('pg_database_collation_actual_version') IS NOT NULL")):
        return False
    query = """
        SELECT datcollversion IS DISTINCT FROM pg_database_collation_actual_version(oid) FROM pg_database
        WHERE datname = current_database() AND datcollversion IS NOT NULL
    """
    return bool(connection.scalar(text(query)))


def read_deferred_seconds(connection: Connection) -> dict[str, float]:
    """Return the age of the oldest deferred work, by the queue that it waits for, or `event`."""
    [gauge] = [gauge for gauge in GAUGES if gauge.name == "holdfast_oldest_deferred_seconds"]
    return {waits_for: float(seconds) for waits_for, seconds in connection.execute(text(gauge.query))}


def read_outbox_delay_seconds(connection: Connection) -> float:
    """Return how long the oldest unpublished outbox row has been due; 0 if there is none."""
    return float(
        connection.execute(
            text("""
                SELECT coalesce(extract(epoch FROM clock_timestamp() - min(next_attempt_at)), 0)
                FROM outbox WHERE published_at IS NULL
            """)
        ).scalar_one()
    )


def count_refused_by_queue(connection: Connection, *, for_seconds: float) -> dict[str, int]:
    """Count the outbox rows that the broker has kept refusing for this long; the largest count first."""
    rows = connection.execute(
        text("""
            SELECT coalesce(queue, 'events.' || shop_id) AS queue, count(*) AS refused
            FROM outbox
            WHERE published_at IS NULL AND attempts > 1
              AND created_at < clock_timestamp() - make_interval(secs => :seconds)
              AND next_attempt_at > clock_timestamp() - make_interval(secs => :seconds)
            GROUP BY 1 ORDER BY 2 DESC
        """),
        {"seconds": for_seconds},
    )
    return {row.queue: row.refused for row in rows}


def count_refused_by_shop(connection: Connection) -> list[tuple[ShopId, int]]:
    """Return every shop with the number of its outbox rows that the broker has refused."""
    rows = connection.execute(
        text("""
            SELECT s.shop_id, count(o.shop_id) AS refused
            FROM shops AS s
            LEFT JOIN outbox AS o ON o.shop_id = s.shop_id AND o.published_at IS NULL AND o.attempts > 1
            GROUP BY s.shop_id ORDER BY s.shop_id
        """)
    )
    return [(row.shop_id, row.refused) for row in rows]


def read_high_water_mark_age_seconds(connection: Connection) -> float | None:
    """Return the time since the last check for data loss; None if there was none."""
    age = connection.scalar(
        text("""
            SELECT extract(epoch FROM clock_timestamp() - max(at)) FROM high_water_marks
            WHERE forgotten_id IS NULL
        """)
    )
    return None if age is None else float(age)


def find_unregistered_logins(connection: Connection) -> list[str]:
    """Return the database logins that acted directly in the last 90 days and belong to no operator."""
    return list(
        connection.scalars(
            text("""
                SELECT DISTINCT database_login FROM operator_actions AS a
                WHERE database_login IS NOT NULL AND proposal_id IS NULL
                  AND acted_at > clock_timestamp() - interval '90 days'
                  -- The scheduled audit's login must not be an operator.
                  AND action <> 'audited_in_full'
                  AND NOT EXISTS (SELECT FROM operators AS o WHERE o.login = a.database_login)
                ORDER BY 1
            """)
        )
    )


def count_overdue_requests(connection: Connection) -> int:
    """Count the operator requests that have waited over 30 seconds for the `approvals` process."""
    return int(
        connection.execute(
            text("""
                SELECT count(*) FROM proposals
                WHERE state IN ('given', 'approved') AND expires_at > clock_timestamp()
                  AND coalesce(decided_at, proposed_at) < clock_timestamp() - interval '30 seconds'
            """)
        ).scalar_one()
    )


def find_void_proposals(connection: Connection) -> list[str]:
    """Describe the open reviews, shop payouts and password resets whose author is not an operator."""
    return list(
        connection.scalars(
            text(f"""
                SELECT what || ' (' || proposed_by || ')' FROM (
                    SELECT 'withdrawal ' || w.shop_id || '/' || w.withdrawal_id AS what, r.proposed_by
                    FROM withdrawal_reviews AS r JOIN withdrawals AS w USING (payout_id)
                    WHERE r.decided_at IS NULL AND w.state = 'pending'
                    UNION ALL
                    SELECT 'payout ' || shop_id || '/' || reference, proposed_by FROM shop_payouts
                    WHERE state = 'proposed'
                    UNION ALL
                    SELECT 'password of ' || shop_id || '/' || seller_id, proposed_by FROM password_resets
                    WHERE decided_at IS NULL AND cancelled_at IS NULL
                ) AS proposed
                WHERE NOT EXISTS (
                    SELECT FROM operators
                    WHERE removed_at IS NULL AND {is_same_person("name", "proposed.proposed_by")})
            """)
        )
    )


def count_unresolved(connection: Connection) -> tuple[int, int]:
    """Return the number of failed refunds with an amount outstanding, and the number of lines in suspense."""
    row = connection.execute(
        text(f"""
            SELECT (SELECT count(*) FROM refunds
                    WHERE state = 'failed' AND {owes_money_sql("refunds")}) AS refunds,
                   (SELECT count(*) FROM bank_credits WHERE {IS_OPEN_CREDIT})
                   + (SELECT count(*) FROM bank_debits WHERE {IS_OPEN_DEBIT}) AS lines
        """)
    ).one()
    return int(row.refunds), int(row.lines)


def count_passkeys(connection: Connection) -> dict[tuple[ShopId, str], int] | None:
    """Count the stored passkeys by shop and host name; None if this login may not read them."""
    if not connection.scalar(text("SELECT has_column_privilege('sellers', 'passkey_host', 'SELECT')")):
        return None
    query = "SELECT shop_id, passkey_host, count(*) FROM sellers WHERE passkey_host IS NOT NULL GROUP BY 1, 2"
    return {(shop_id, host): count for shop_id, host, count in connection.execute(text(query))}


def find_shops_requiring_passkeys(connection: Connection) -> set[ShopId]:
    return set(connection.scalars(text("SELECT shop_id FROM shops WHERE require_passkey")))
