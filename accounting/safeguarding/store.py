"""
The safeguarding requirement: the money of buyers, sellers and shops due in client accounts at day's end.

Days are the bank's, as in reconciliation: a cash posting counts on the day of its matching line, or else on
its booking day. docs/finance/safeguarding.md defines each figure.

A balance at the end of a day is the sum of all postings, minus those that count on a later day. To save
time, postings are summed per order only for orders whose credit may be missing.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit.invariants.check import derived_id, has_prefix, prefix_of
from accounting.facts import lacks_money_sql
from accounting.reconciliation.store import (
    BOOKED_CASH,
    CASH_CAUSES,
    POSTED_LINES,
    REFUND_PART,
    RETURN_PART,
    Item,
    lines_sql,
)
from infra.postgres.lookups import FENCE


@dataclass(frozen=True, slots=True)
class Requirement:
    """The client money that must be in the bank accounts, in one currency; minor units."""

    # By owner: ledger accounts, and `shops` for platform balances.
    by: dict[str, int]
    # Cash attributed to no operating account, so its location is unknown.
    unnamed_minor: int

    @property
    def minor(self) -> int:
        return sum(self.by.values())


def find_currencies(connection: Connection) -> list[str]:
    """Return the currencies in which client money is, or should be, held."""
    return list(
        connection.execute(
            text("""
                SELECT currency FROM bank_accounts WHERE purpose = 'clients'
                UNION SELECT currency FROM balance_lines ORDER BY currency
            """)
        ).scalars()
    )


def read_requirement(connection: Connection, currency: str, day: date) -> Requirement:
    """Compute the client money owed at the end of a day, in one statement and so from one snapshot."""
    row = connection.execute(text(_REQUIREMENT), {"currency": currency, "day": day}).one()
    found = {name: int(minor) for name, minor in row._mapping.items()}  # noqa: SLF001 - a public name
    if not found["clearing"]:
        del found["clearing"]
    return Requirement(unnamed_minor=found.pop("unnamed"), by=found)


def find_operator_funds_booked(
    connection: Connection, currency: str, day: date, *, since: date | None = None
) -> Sequence[Item]:
    """Return the operator's funds paid in or withdrawn (negative) on a day, or since another day."""
    return [
        Item(*row)
        for row in connection.execute(
            text("""
                SELECT p.kind, coalesce(c.statement_line, d.statement_line),
                       CASE p.kind WHEN 'own_money_in' THEN p.amount_minor ELSE -p.amount_minor END
                FROM postings AS p
                LEFT JOIN bank_credits AS c ON c.credit_id = p.cause_id
                LEFT JOIN bank_debits AS d ON d.debit_id = p.cause_id
                WHERE p.kind IN ('own_money_in', 'own_money_out') AND p.currency = :currency
                  AND p.booked_at >= CAST(CAST(:since AS date) AS timestamp) AT TIME ZONE 'UTC'
                  AND p.booked_at < CAST(CAST(:day AS date) + 1 AS timestamp) AT TIME ZONE 'UTC'
                ORDER BY p.booked_at, p.posting_id
            """),
            {"currency": currency, "day": day, "since": since or day},
        )
    ]


def _postings_near(causes: str) -> str:
    """
    SQL for the postings whose ids share a prefix with a `cause_id` in `causes`.

    This uses the primary key, and may include postings of other causes.
    """
    return f"""
        SELECT near.* FROM (SELECT DISTINCT {prefix_of("cause_id")} AS prefix FROM {causes}) AS prefixes
        CROSS JOIN LATERAL (
            SELECT {_COLUMNS} FROM postings WHERE {has_prefix("posting_id")} AND currency = :currency {FENCE}
        ) AS near
    """


_COLUMNS: Final = "kind, cause_id, shop_id, seller_id, account, debit, credit, amount_minor, booked_at"
_END: Final = "CAST(CAST(:day AS date) + 1 AS timestamp) AT TIME ZONE 'UTC'"
_IS_LATE_LINE: Final = f"""currency = :currency AND (
    booked_at >= {_END} OR statement_id IN (SELECT statement_id FROM bank_statements WHERE first_day > :day)
)"""
# These postings' cause is a credit or its match, never an instruction or later information about a line.
_OF_CREDIT: Final = "kind IN ('payment_funded', 'credit_suspended', 'credit_claimed')"
# The postings that count after the day. `posted` has all cash that may: it was booked later, or its line was.
_LATE: Final = f"""
    booked_later AS MATERIALIZED (
        -- Hide the bounds from the planner. Its statistics lack the newest rows, so it would expect none.
        SELECT {_COLUMNS} FROM postings
        WHERE currency = :currency
          AND booked_at BETWEEN (SELECT {_END}) AND (SELECT CAST('infinity' AS timestamptz))
    ),
    late_lines AS MATERIALIZED (
        SELECT credit_id AS cause_id FROM bank_credits WHERE {_IS_LATE_LINE}
        UNION ALL SELECT debit_id FROM bank_debits WHERE {_IS_LATE_LINE}
    ),
    posted AS MATERIALIZED (
        SELECT *, CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END AS minor,
               CAST(booked_at AT TIME ZONE 'UTC' AS date) AS booked_on
        FROM (
            SELECT * FROM booked_later
            UNION ALL
            SELECT * FROM ({_postings_near("late_lines")}) AS of_lines
            WHERE {_OF_CREDIT} AND booked_at < {_END}
            UNION ALL
            SELECT {_COLUMNS} FROM postings
            WHERE currency = :currency AND NOT {_OF_CREDIT} AND booked_at < {_END}
              AND (SELECT EXISTS (SELECT FROM late_lines))
        ) AS found
        WHERE 'bank_cash' IN (debit, credit)
    ),
    wanted AS MATERIALIZED (
        {POSTED_LINES}
        UNION SELECT credit_id FROM bank_credits WHERE booked_as IN ('transfer', 'transfer_return')
        UNION SELECT debit_id FROM bank_debits WHERE booked_as IN ('transfer', 'transfer_return')
    ),
    {lines_sql("currency = :currency", among="SELECT id FROM wanted")}, {CASH_CAUSES}, {BOOKED_CASH},
    late AS MATERIALIZED (
        SELECT {_COLUMNS} FROM booked WHERE day > :day
        UNION ALL SELECT * FROM booked_later WHERE 'bank_cash' NOT IN (debit, credit)
    )
"""
# Orders that may lack a credit at the end of the day: all others are covered in full. A line may be reported,
# and matched, some days before or after the day on which the bank booked it. An order that has its credit now
# had it then, unless one of its postings counts later or some of its money was returned.
_ORDERS: Final = f"""
    changed_orders AS MATERIALIZED (
        SELECT cause_id AS payment_id FROM late WHERE kind = 'payment_received'
        UNION SELECT payment_id FROM holds WHERE hold_id IN (SELECT cause_id FROM late)
        UNION SELECT payment_id FROM bank_credits WHERE credit_id IN (SELECT cause_id FROM late)
        UNION SELECT unnest(freed_from || payment_id) FROM bank_credits WHERE freed_from <> '{{}}'
        UNION SELECT payment_id FROM bank_debits WHERE payment_id IS NOT NULL
        UNION SELECT payment_id FROM taken_parts
        UNION SELECT payment_id FROM refunds
    ),
    open_orders AS MATERIALIZED (
        SELECT payment_id FROM payments
        WHERE currency = :currency AND state = 'received' AND {lacks_money_sql("payments")}
        UNION
        SELECT payment_id FROM payments JOIN changed_orders USING (payment_id)
        WHERE currency = :currency AND state = 'received'
          AND greatest(received_at, funded_at) >= CAST(:day AS date) - 7
        UNION
        SELECT payment_id FROM card_movements WHERE movement_id IN (SELECT cause_id FROM late)
        UNION
        SELECT payment_id FROM card_adjustments WHERE adjustment_id IN (SELECT cause_id FROM late)
        UNION
        SELECT payment_id FROM bank_credits JOIN changed_orders USING (payment_id)
        WHERE currency = :currency AND matched_at >= CAST(:day AS date) - 7
    )
"""
# Each match of a credit has its own id, which its postings use. Undoing a match starts the next one.
_MATCH: Final = derived_id("'match_undone' || chr(58) || n - 1", "c.credit_id")
# The posting causes of those orders. `confirms` distinguishes a match from the undoing of the previous one.
_ORDER_CAUSES: Final = f"""
    matches AS (
        SELECT CASE n WHEN 0 THEN c.credit_id ELSE {_MATCH} END AS cause_id,
               (c.freed_from || coalesce(c.payment_id, d.payment_id))[n + 1] AS payment_id,
               (c.freed_from)[n] AS undone_id
        FROM bank_credits AS c
        LEFT JOIN LATERAL (
            SELECT payment_id FROM bank_debits AS taken
            WHERE c.payment_id IS NULL AND taken.credit_id = c.credit_id AND taken.payment_id IS NOT NULL
            LIMIT 1
        ) AS d ON true
        CROSS JOIN generate_series(0, cardinality(c.freed_from)) AS n
        WHERE c.currency = :currency
          AND c.credit_id IN (
              SELECT credit_id FROM bank_credits JOIN open_orders USING (payment_id)
              UNION ALL SELECT credit_id FROM bank_debits WHERE payment_id IS NOT NULL
              UNION ALL SELECT credit_id FROM bank_credits WHERE freed_from <> '{{}}'
          )
    ),
    order_causes AS MATERIALIZED (
        SELECT found.* FROM (
            SELECT payment_id AS cause_id, payment_id, CAST(NULL AS boolean) AS confirms FROM open_orders
            UNION ALL SELECT hold_id, payment_id, NULL FROM holds
            UNION ALL SELECT part_id, payment_id, NULL FROM taken_parts
            UNION ALL
            SELECT claim_id, payment_id, NULL FROM claims JOIN holds USING (hold_id) WHERE cause <> 'refund'
            UNION ALL SELECT movement_id, payment_id, NULL FROM card_movements
            UNION ALL SELECT adjustment_id, payment_id, NULL FROM card_adjustments
            UNION ALL SELECT debit_id, payment_id, false FROM bank_debits
            UNION ALL SELECT cause_id, payment_id, true FROM matches
            UNION ALL SELECT cause_id, undone_id, false FROM matches
            UNION ALL
            SELECT {REFUND_PART}, r.payment_id, NULL
            FROM refunds AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
            CROSS JOIN generate_series(0, r.attempt) AS tried(attempt)
            WHERE r.payment_id IN (SELECT payment_id FROM open_orders)
            UNION ALL
            SELECT {RETURN_PART}, whole.payment_id, NULL
            FROM credit_returns AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
            JOIN refunds AS whole ON whole.refund_key = r.refund_key
            WHERE whole.payment_id IN (SELECT payment_id FROM open_orders)
        ) AS found JOIN open_orders ON open_orders.payment_id = found.payment_id
    )
"""
# Maps each debit and each return to its credit.
_LINE_CAUSES: Final = """
    line_causes AS MATERIALIZED (
        SELECT match_id AS cause_id, credit_id FROM bank_credits
        WHERE match_id IS NOT NULL AND currency = :currency
        UNION ALL
        SELECT debit_id, credit_id FROM bank_debits WHERE credit_id IS NOT NULL AND currency = :currency
        UNION ALL
        SELECT return_id, credit_id FROM credit_returns WHERE refund_key IS NULL AND currency = :currency
    )
"""
_UNDONE: Final = "SELECT kind, cause_id, shop_id, debit, credit, -amount_minor FROM late"
_SIDES: Final = "LATERAL (VALUES (debit, -amount_minor), (credit, amount_minor)) AS side(account, minor)"
# Balances at the end of the day: of each shop, of each open order, and of each line in suspense.
_SUMS: Final = f"""
    -- Not from the rollup: the relay's login writes that, and could hide a shortfall from an auditor.
    totals AS MATERIALIZED (
        SELECT shop_id, account AS cash_account, debit, credit, sum(amount_minor) AS amount_minor
        FROM postings WHERE currency = :currency GROUP BY shop_id, account, debit, credit
    ),
    balances AS MATERIALIZED (
        SELECT shop_id, account, sum(minor) AS minor FROM (
            SELECT shop_id, side.account, side.minor FROM totals CROSS JOIN {_SIDES}
            UNION ALL SELECT shop_id, side.account, -side.minor FROM late CROSS JOIN {_SIDES}
        ) AS moved
        GROUP BY shop_id, account
    ),
    orders AS (
        SELECT shop_id, of_order.payment_id,
               -coalesce(sum(minor) FILTER (WHERE account = 'incoming'), 0) AS missing,
               -coalesce(sum(minor) FILTER (
                   WHERE account = 'incoming' AND kind IN ('payment_unfunded', 'card_unfunded')
               ), 0) AS reversed,
               coalesce(sum(minor) FILTER (WHERE account = 'received'), 0) AS received,
               coalesce(sum(minor) FILTER (
                   WHERE account = 'recovered' AND 'refundable' NOT IN (debit, credit)), 0) AS recovered,
               coalesce(sum(minor) FILTER (WHERE account = 'held'), 0) AS held,
               coalesce(sum(minor) FILTER (WHERE account = 'refundable'), 0) AS refundable
        FROM (
            SELECT kind, cause_id, shop_id, debit, credit, amount_minor
            FROM ({_postings_near("order_causes")}) AS of_orders
            UNION ALL {_UNDONE}
        ) AS p
        JOIN order_causes AS of_order ON of_order.cause_id = p.cause_id
         AND coalesce(of_order.confirms = (p.kind IN ('payment_funded', 'shortage_borne')), true)
        CROSS JOIN {_SIDES}
        GROUP BY shop_id, of_order.payment_id
    ),
    in_suspense AS (
        SELECT sum(CASE credit WHEN 'suspense' THEN amount_minor ELSE -amount_minor END) AS minor
        FROM (
            SELECT kind, cause_id, shop_id, debit, credit, amount_minor FROM postings
            WHERE currency = :currency
            UNION ALL {_UNDONE}
        ) AS p
        LEFT JOIN line_causes AS of_line ON of_line.cause_id = p.cause_id
        WHERE 'suspense' IN (debit, credit)
        GROUP BY coalesce(of_line.credit_id, p.cause_id)
    )
"""
# An order's unfunded amount is allocated to `received` first, then to its clawbacks, `held` and `refundable`.
# The shop, which has the clawbacks, is liable for their part and for the rest, which has left.
# A negative amount is a credit that arrived before its order.
# `advanced` has left too, but the provider's payment for it waits in `clearing`, and must not count twice.
_UNCOVERED: Final = f"""
    uncovered_orders AS MATERIALIZED (
        SELECT shop_id, payment_id, off.received, off_held.held, off_refundable.refundable,
               gone.minor AS lost, least(gone.minor, reversed) - greatest(0, recovered) AS to_claw_back,
               CASE WHEN gone.minor > 0 THEN CASE WHEN EXISTS (
                   SELECT FROM payments AS p
                   JOIN settlement_lines AS l
                       ON (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                   JOIN settlements AS s USING (settlement_key)
                   WHERE p.payment_id = orders.payment_id AND s.counted_at < {_END} AND NOT l.is_for_shop
                     AND l.kind = 'payment'
                     AND (l.state = 'waiting' OR l.state = 'applied' AND l.changed_at >= {_END})
                   HAVING sum(l.gross_minor) + orders.refundable >= max(p.amount_minor)
               ) THEN gone.minor ELSE least(gone.minor, (
                   -- A refund in a reversed settlement: `clearing` has it, although the provider paid it.
                   SELECT coalesce(-sum(l.gross_minor), 0) FROM payments AS p
                   JOIN settlement_lines AS l
                       ON (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                   JOIN settlements AS s USING (settlement_key)
                   WHERE p.payment_id = orders.payment_id AND l.settles_refund AND s.counted_at IS NULL
               )) END END AS advanced
        FROM orders
        CROSS JOIN LATERAL (SELECT least(orders.received, missing) AS received) AS off
        CROSS JOIN LATERAL (
            SELECT greatest(0, missing - off.received - greatest(0, orders.recovered)) AS minor
        ) AS unrecovered
        CROSS JOIN LATERAL (SELECT least(orders.held, unrecovered.minor) AS held) AS off_held
        CROSS JOIN LATERAL (
            SELECT least(orders.refundable, unrecovered.minor - off_held.held) AS refundable
        ) AS off_refundable
        CROSS JOIN LATERAL (
            SELECT missing - off.received - off_held.held - off_refundable.refundable AS minor
        ) AS gone
    ),
    uncovered AS (
        SELECT shop_id, sum(received) AS received, sum(held) AS held, sum(refundable) AS refundable,
               sum(lost) AS lost, sum(advanced) AS advanced
        FROM uncovered_orders GROUP BY shop_id
    )
"""
# A reversal counts on the bank's day, and its clawback is usually booked the next morning. These are the
# later clawbacks, of money released by the end of the day, that belong to the reversals up to that day.
_LATER_CLAWBACKS: Final = f"""
    later_clawbacks AS MATERIALIZED (
        SELECT c.claim_id, c.shop_id, c.seller_id, c.hold_id, h.payment_id, c.made_at, c.amount_minor,
               c.taken_minor, c.amount_minor + c.fee_minor AS gross_minor
        FROM claims AS c JOIN holds AS h USING (hold_id)
        WHERE c.currency = :currency AND c.cause = 'chargeback' AND c.made_at >= {_END}
          AND h.released_at < {_END}
    ),
    -- A provider's deduction leaves the bank on its settlement's day, before its line is booked.
    deductions AS MATERIALIZED (
        SELECT payment_id, deducted.minor FROM (SELECT DISTINCT payment_id FROM later_clawbacks) AS clawed
        CROSS JOIN LATERAL (
            SELECT coalesce(-sum(l.gross_minor), 0) AS minor FROM payments AS p
            JOIN settlement_lines AS l ON (l.provider, l.order_reference) = (p.provider, p.provider_reference)
            JOIN settlements AS s USING (settlement_key)
            WHERE p.payment_id = clawed.payment_id AND l.state = 'applied' AND NOT l.is_for_shop
              AND l.kind <> 'reserve' AND l.changed_at >= {_END} AND s.booked_at < {_END}
              AND s.entry_id NOT IN (SELECT cause_id FROM late_lines)
        ) AS deducted
        WHERE deducted.minor > 0
    ),
    due_clawbacks AS (
        (SELECT DISTINCT ON (hold_id) claim_id, shop_id, seller_id, payment_id, made_at, gross_minor,
                taken_minor
         FROM later_clawbacks JOIN deductions USING (payment_id) ORDER BY hold_id, made_at, claim_id)
        UNION ALL
        -- An order's clawbacks count in the order of their booking, and those of one moment in proportion:
        -- if 50 of a clawback's 200 were reversed by this day, a quarter of the seller's part counts.
        SELECT claim_id, shop_id, seller_id, payment_id, made_at, gross_minor,
               least(taken_minor, div(amount_minor * least(left_minor, together_minor), together_minor))
        FROM (
            SELECT c.*, sum(gross_minor) OVER (PARTITION BY payment_id, made_at) AS together_minor,
                   to_claw_back - coalesce(sum(gross_minor) OVER (
                       PARTITION BY payment_id ORDER BY made_at RANGE UNBOUNDED PRECEDING EXCLUDE GROUP
                   ), 0) AS left_minor
            FROM later_clawbacks AS c JOIN uncovered_orders USING (shop_id, payment_id)
            WHERE payment_id NOT IN (SELECT payment_id FROM deductions)
        ) AS of_reversals
        WHERE left_minor > 0
    )
"""
# A seller bears such a clawback on the day as far as it found money, and the seller had that money then. The
# shop bears the rest: the seller's debt, what was released only later, and the returned commission.
_BORNE_EARLIER: Final = f"""
    withdrawable AS MATERIALIZED (
        SELECT shop_id, seller_id, sum(side.minor) AS minor FROM (
            SELECT shop_id, seller_id, debit, credit, amount_minor
            FROM (SELECT DISTINCT shop_id, seller_id FROM later_clawbacks) AS s CROSS JOIN LATERAL (
                SELECT debit, credit, amount_minor FROM postings
                WHERE (shop_id, seller_id, currency) = (s.shop_id, s.seller_id, :currency)
                  AND (debit = 'available' OR credit = 'available') {FENCE}
            ) AS of_seller
            UNION ALL SELECT shop_id, seller_id, debit, credit, -amount_minor FROM late
        ) AS p CROSS JOIN {_SIDES}
        WHERE side.account = 'available' GROUP BY shop_id, seller_id
    ),
    borne_earlier AS MATERIALIZED (
        -- `clawed` moves from sellers to the shop. A deduction is in `clearing`, which offsets the sellers'
        -- part already, so there the shop's part is `borne`.
        SELECT shop_id, sum(taken_minor) FILTER (WHERE deductions.minor IS NULL) AS clawed,
               sum(least(gross_minor - taken_minor, coalesce(deductions.minor, 0))) AS borne
        FROM (
            SELECT shop_id, payment_id, sum(gross_minor) AS gross_minor, sum(taken_minor) AS taken_minor
            FROM (
                SELECT shop_id, payment_id, gross_minor, greatest(0, least(
                    taken_minor, coalesce(had.minor, 0) + taken_minor - sum(taken_minor) OVER (
                        PARTITION BY shop_id, seller_id ORDER BY made_at, claim_id)
                )) AS taken_minor
                FROM due_clawbacks LEFT JOIN withdrawable AS had USING (shop_id, seller_id)
            ) AS of_sellers
            GROUP BY shop_id, payment_id
        ) AS of_orders LEFT JOIN deductions USING (payment_id)
        GROUP BY shop_id
    )
"""
_REQUIREMENT: Final = f"""
    WITH {_LATE}, {_ORDERS}, {_ORDER_CAUSES}, {_LINE_CAUSES}, {_SUMS}, {_UNCOVERED},
    {_LATER_CLAWBACKS}, {_BORNE_EARLIER},
    -- A settlement's cash counts on the bank's day, and its lines when they are booked. If the two fall on
    -- different days, `clearing` is negative in between, and offsets what the other accounts show too much.
    in_transit AS (
        SELECT shop_id, sum(amount_minor) AS minor FROM late
        WHERE kind IN ('card_unfunded', 'card_refund_settled', 'card_surplus_returned', 'line_claimed')
           OR kind = 'settlement_received' AND booked_at < {_END}
        GROUP BY shop_id
    ),
    of_shops AS (
        SELECT shop_id,
               coalesce(sum(minor) FILTER (WHERE account <> 'clearing'), 0) - coalesce(max(lost), 0)
                   + coalesce(max(advanced), 0) AS platform,
               coalesce(sum(minor) FILTER (WHERE account = 'clearing'), 0)
                   - coalesce(max(advanced), 0) AS clearing
        FROM balances LEFT JOIN uncovered USING (shop_id)
        WHERE account IN ('fees', 'recovered', 'receivable', 'provider_reserve', 'clearing') GROUP BY shop_id
    ),
    -- Computed per shop, because one shop's surplus may not cover another's shortfall.
    own AS (
        SELECT greatest(0, platform + moved.clawed - moved.borne
                           + least(0, clearing + coalesce(in_transit.minor, 0))) AS minor,
               greatest(clearing, -coalesce(in_transit.minor, 0)) + moved.borne AS clearing
        FROM of_shops LEFT JOIN in_transit USING (shop_id) LEFT JOIN borne_earlier USING (shop_id)
        CROSS JOIN LATERAL (SELECT coalesce(clawed, 0) AS clawed, coalesce(borne, 0) AS borne) AS moved
    )
    SELECT coalesce(sum(minor) FILTER (WHERE account = 'available'), 0)
               - (SELECT coalesce(sum(clawed), 0) FROM borne_earlier) AS available,
           coalesce(sum(minor) FILTER (WHERE account = 'in_payout'), 0) AS in_payout,
           coalesce(sum(minor) FILTER (WHERE account = 'shop_in_payout'), 0) AS shop_in_payout,
           (SELECT coalesce(sum(minor), 0) FROM in_suspense WHERE minor > 0) AS suspense,
           coalesce(sum(minor) FILTER (WHERE account = 'received'), 0)
               - (SELECT coalesce(sum(received), 0) FROM uncovered) AS received,
           coalesce(sum(minor) FILTER (WHERE account = 'held'), 0)
               - (SELECT coalesce(sum(held), 0) FROM uncovered) AS held,
           coalesce(sum(minor) FILTER (WHERE account = 'refundable'), 0)
               - (SELECT coalesce(sum(refundable), 0) FROM uncovered) AS refundable,
           (SELECT coalesce(sum(minor), 0) FROM own) AS shops,
           (SELECT coalesce(sum(clearing), 0) FROM own) AS clearing,
           (SELECT coalesce(-sum(side.minor), 0) FROM totals CROSS JOIN {_SIDES}
            WHERE side.account = 'bank_cash' AND cash_account IS NULL)
               - (SELECT coalesce(sum(minor), 0) FROM booked WHERE account IS NULL AND day > :day) AS unnamed
    FROM balances
"""
