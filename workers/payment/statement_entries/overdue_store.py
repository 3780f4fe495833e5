"""SQL for the relay's overdue scan: statement entries that are still to be matched or reconciled."""

from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import is_unfunded_sql, left_of_credit_sql
from accounting.reconciliation.other_reference_store import paid_orders_sql
from accounting.reconciliation.reversal_store import could_reverse_sql, is_open_reversal_sql
from accounting.reconciliation.settlement_store import is_from_provider_sql
from accounting.reconciliation.standing_rule_store import lacks_timely_credit_sql
from accounting.reconciliation.suspense import is_unmatched_credit_sql, is_unmatched_debit_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql, payments_by_reference_sql
from infra.postgres.sweep_marks import ALL_TIME, Window, next_window
from workers.payment.statement_entries.store import unsent_refunds_sql

_IN_SUSPENSE: Final = is_unmatched_credit_sql("bank_credits")
_REFERENCE: Final = comparable_sql("bank_reference")
_PAYMENTS: Final = payments_by_reference_sql(
    "ARRAY(SELECT reference FROM scanned)",
    f"""coalesce(reference_key, {_REFERENCE}) AS reference, shop_id, received_at, currency,
        CASE WHEN provider IS NOT NULL OR {lacks_timely_credit_sql("payments")} THEN 0
             WHEN coalesce(funded_at, cancelled_at) IS NULL THEN amount_minor ELSE missing_minor END
            AS expected_minor""",
)


def next_suspense_window(connection: Connection, *, rows: int) -> Window:
    """Return the next range of arrival times in which the overdue scan checks credits in suspense."""
    arrivals = f"SELECT received_at AS moment FROM bank_credits WHERE {_IN_SUSPENSE}"
    return next_window(connection, "suspense", arrivals, rows=rows)


@dataclass(frozen=True, slots=True)
class StandingRules:
    """The standing rules that at least one shop has set."""

    accepts_overpayments: bool
    returns_credits: bool
    expires_orders: bool


def find_standing_rules(connection: Connection) -> StandingRules:
    row = connection.execute(
        text("""
            SELECT coalesce(bool_or(accept_overpayments), false) AS accepts_overpayments,
                   coalesce(bool_or(return_after_days > 0), false) AS returns_credits,
                   coalesce(bool_or(unpaid_days > 0), false) AS expires_orders
            FROM shops
        """)
    ).one()
    return StandingRules(**row._asdict())


def take_open_credits(connection: Connection, *, rows: int) -> list[UUID]:
    """Return about the next `rows` credits and surpluses in suspense; start again after the last."""
    open_ = " UNION ALL ".join(
        f"SELECT credit_id, received_at AS moment FROM bank_credits WHERE {condition}"
        for condition in (_IN_SUSPENSE, "surplus_minor > 0")
    )
    arrived = next_window(connection, "standing rules", open_, rows=rows)
    query = text(f"SELECT credit_id FROM ({open_}) AS open_ WHERE moment > :after AND moment <= :until")
    return list(connection.scalars(query, {"after": arrived.after, "until": arrived.until}))


def find_matchable_credits(
    connection: Connection, *, grace_seconds: float, limit: int, arrived: Window = ALL_TIME
) -> list[UUID]:
    """Return credits in suspense for which a payment waits, as `decide_matches` pairs them."""
    return list(
        connection.scalars(
            text(f"""
                WITH scanned AS MATERIALIZED (
                    SELECT DISTINCT {_REFERENCE} AS reference FROM bank_credits
                    WHERE {_IN_SUSPENSE} AND bank_reference <> ''
                      AND received_at > :after AND received_at <= :until
                ),
                -- Per reference, amount and currency, the shops whose payments wait.
                waiting AS MATERIALIZED (
                    SELECT reference, expected_minor, currency, array_agg(p.shop_id) AS shops,
                           array_agg(p.shop_id) FILTER (
                               WHERE s.identified_since IS NULL
                                  OR p.received_at < greatest(s.identified_since, s.grace_until)
                           ) AS for_unassigned
                    FROM ({_PAYMENTS}) AS p JOIN shops AS s ON s.shop_id = p.shop_id
                    WHERE expected_minor > 0 GROUP BY reference, expected_minor, currency
                )
                SELECT c.credit_id FROM waiting AS w
                CROSS JOIN LATERAL (
                    SELECT c.credit_id, c.received_at, owner.shop_id,
                           count(*) OVER (PARTITION BY owner.shop_id) AS credits
                    FROM (SELECT * FROM bank_credits WHERE {_REFERENCE} = w.reference {FENCE}) AS c
                    CROSS JOIN LATERAL (
                        SELECT * FROM credit_owners WHERE credit_id = c.credit_id LIMIT 1
                    ) AS owner
                    WHERE (c.amount_minor, c.currency) = (w.expected_minor, w.currency)
                      AND {is_unmatched_credit_sql("c")}
                      AND c.taken_minor = 0 AND c.freed_from = '{{}}' AND NOT owner.at_wrong_bank
                      AND coalesce(c.kind, 'payment') = 'payment' AND c.part_of IS NULL
                      AND NOT {is_from_provider_sql("c")}
                ) AS c
                WHERE c.received_at < statement_timestamp() - make_interval(secs => :grace)
                  AND CASE WHEN c.shop_id IS NULL
                      -- An unassigned credit that fits several shops is left to operators.
                      THEN CASE WHEN w.for_unassigned[1] = ALL(w.for_unassigned)
                           THEN cardinality(w.for_unassigned) END
                      ELSE cardinality(array_positions(w.shops, c.shop_id)) END BETWEEN 1 AND c.credits
                ORDER BY c.credit_id LIMIT :limit
            """),
            {"grace": grace_seconds, "limit": limit, "after": arrived.after, "until": arrived.until},
        )
    )


def find_paid_by_other_references(connection: Connection, *, arrived: Window) -> list[UUID]:
    """Return the credits in suspense whose other references name an order that they pay."""
    scanned = f"""(
        SELECT * FROM bank_credits WHERE {_IN_SUSPENSE} AND received_at > :after AND received_at <= :until)"""
    window = {"after": arrived.after, "until": arrived.until}
    return list(connection.scalars(text(paid_orders_sql(scanned)), window))


def find_refunded_shortages(connection: Connection, *, limit: int) -> list[UUID]:
    """Return the credits in suspense that underpay an unfunded order by no more than its refunds."""
    query = text(f"""
        SELECT DISTINCT c.credit_id
        FROM (SELECT DISTINCT payment_id FROM refunds WHERE state = 'waiting') AS r
        JOIN payments AS p USING (payment_id)
        CROSS JOIN LATERAL (SELECT * FROM bank_credits WHERE {_REFERENCE} = p.reference_key {FENCE}) AS c
        WHERE {is_unfunded_sql("p")} AND p.provider IS NULL AND c.currency = p.currency
          AND {is_unmatched_credit_sql("c")} AND c.taken_minor = 0 AND p.payment_id <> ALL(c.freed_from)
          AND p.amount_minor - c.amount_minor BETWEEN 1 AND {unsent_refunds_sql("p")}
          AND NOT {lacks_timely_credit_sql("p")}
        LIMIT :limit
    """)
    return list(connection.scalars(query, {"limit": limit}))


def find_credits_of_open_debits(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """Return the credits that an earlier debit reverses, as `decide_reversals` pairs them."""
    return [
        row.credit_id
        for row in connection.execute(
            text(f"""
                SELECT credit_id FROM (
                    SELECT c.credit_id, c.payment_id, c.booked_as,
                           count(*) OVER (PARTITION BY d.debit_id) AS fitting
                    FROM bank_debits AS d
                    CROSS JOIN LATERAL (
                        SELECT * FROM bank_credits
                        WHERE d.takes_back IS NULL AND d.bank_reference <> ''
                          AND {comparable_sql("bank_reference")} = {comparable_sql("d.bank_reference")}
                        UNION ALL
                        SELECT * FROM bank_credits
                        WHERE (bank_id, statement_line) = (d.bank_id, d.takes_back)
                        {FENCE}
                    ) AS c
                    WHERE {is_open_reversal_sql("d")} AND c.taken_back_at IS NULL
                      AND {could_reverse_sql("d", "c")}
                      AND c.part_of IS NULL AND (c.booked_as IS NULL OR c.booked_as IN ('split', 'repayment'))
                      AND c.currency = d.currency
                      AND (d.amount_minor = {left_of_credit_sql("c")}
                           OR (d.takes_back IS NOT NULL AND d.amount_minor < {left_of_credit_sql("c")}))
                      AND d.received_at < statement_timestamp() - make_interval(secs => :grace)
                ) AS pairs
                WHERE booked_as IS NULL AND (payment_id IS NULL OR fitting = 1)
                ORDER BY credit_id LIMIT :limit
            """),
            {"grace": grace_seconds, "limit": limit},
        )
    ]


def find_unreconciled_lines(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return statement entries that are not yet reconciled with the bank instructions that they report.

    An entry that matched none is compared again once its instruction has ended: after a restore, a payout's
    debit can be booked before the payout.
    """
    return [
        row.line_id
        for row in connection.execute(
            text(f"""
                SELECT line_id FROM (
                    SELECT debit_id AS line_id, received_at, kind, end_to_end_id, judged_at FROM bank_debits
                    WHERE {is_unmatched_debit_sql("bank_debits")}
                    UNION ALL
                    SELECT credit_id, received_at, kind, end_to_end_id, judged_at FROM bank_credits
                    WHERE {_IN_SUSPENSE}
                ) AS e
                WHERE kind IN ('transfer', 'transfer_return')
                  AND (judged_at IS NULL OR judged_at < greatest(
                      (SELECT greatest(settled_at, ended_at) FROM transfers
                       WHERE end_to_end_id = e.end_to_end_id),
                      (SELECT ended_at FROM refunds WHERE end_to_end_id = e.end_to_end_id),
                      (SELECT ended_at FROM credit_returns WHERE end_to_end_id = e.end_to_end_id)))
                  AND received_at < statement_timestamp() - make_interval(secs => :grace)
                ORDER BY received_at LIMIT :limit
            """),
            {"grace": grace_seconds, "limit": limit},
        )
    ]
