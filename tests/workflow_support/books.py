"""An independent ledger check that reads the tables in plain SQL and lists inconsistencies."""

from itertools import compress
from typing import Any

from sqlalchemy import Engine, text

# Each returns the rows that break a promise; written without looking at the code that keeps it.
_CHECKS = {
    "the ledger sums to zero in each currency": """
        SELECT currency FROM entries GROUP BY currency HAVING sum(debit_minor) <> sum(credit_minor)
    """,
    "a stored withdrawable balance equals its postings": """
        SELECT * FROM available_balances AS b FULL JOIN (
            SELECT shop_id, seller_id, currency, sum(credit_minor) - sum(debit_minor) AS minor
            FROM entries WHERE account = 'available' GROUP BY shop_id, seller_id, currency
        ) AS p USING (shop_id, seller_id, currency)
        WHERE coalesce(b.available_minor, 0) <> coalesce(p.minor, 0)
    """,
    "no seller's account is negative": """
        SELECT shop_id, seller_id, currency, account FROM entries
        WHERE account IN ('held', 'available', 'in_payout', 'refundable')
        GROUP BY shop_id, seller_id, currency, account HAVING sum(credit_minor) < sum(debit_minor)
    """,
    "no shop has held more than it received": """
        SELECT shop_id, currency, account FROM entries WHERE account IN ('received', 'recovered', 'fees')
          -- What is paid out, or bore a shortage, may be taken back by a chargeback.
          AND kind NOT LIKE 'fees_payout_%' AND kind NOT LIKE 'shortage_%' AND kind <> 'difference_borne'
          AND kind NOT LIKE 'provider_fee%' AND kind <> 'deposit_returned' AND kind NOT LIKE 'card_excess%'
        GROUP BY shop_id, currency, account HAVING sum(credit_minor) < sum(debit_minor)
    """,
    "suspense is the credits that nobody claims, less the debits whose credit has not come": """
        SELECT * FROM (
            SELECT currency, sum(credit_minor) - sum(debit_minor) AS booked
            FROM entries WHERE account = 'suspense' GROUP BY currency
        ) AS e FULL JOIN (
            SELECT currency, sum(minor) AS open FROM (
                SELECT currency, amount_minor - taken_minor AS minor FROM bank_credits
                WHERE payment_id IS NULL AND taken_back_at IS NULL AND booked_as IS NULL
                UNION ALL
                SELECT currency, surplus_minor FROM bank_credits WHERE surplus_minor > 0
                UNION ALL
                SELECT currency, gross_minor - CASE WHEN is_fee_open THEN fee_minor ELSE 0 END
                FROM settlement_lines JOIN settlements USING (settlement_key) WHERE is_suspended
                UNION ALL
                SELECT currency, -amount_minor FROM bank_debits WHERE credit_id IS NULL AND booked_as IS NULL
                UNION ALL
                SELECT currency, amount_minor FROM credit_returns
                WHERE refund_key IS NULL AND state NOT IN ('settled', 'failed', 'returned')
            ) AS lines GROUP BY currency
        ) AS l USING (currency)
        WHERE coalesce(booked, 0) <> coalesce(open, 0)
    """,
    "incoming is what shops announced and banks have not confirmed": """
        SELECT * FROM (
            SELECT shop_id, currency, sum(debit_minor) - sum(credit_minor) AS booked
            FROM entries WHERE account = 'incoming' GROUP BY shop_id, currency
        ) AS e FULL JOIN (
            SELECT shop_id, currency, sum(CASE
                WHEN funded_at IS NOT NULL THEN missing_minor
                WHEN cancelled_at IS NULL THEN amount_minor
                -- What had left or was deducted before the cancellation stays.
                ELSE amount_minor
                     - (SELECT coalesce(sum(h.amount_minor - h.refunded_minor), 0) FROM holds AS h
                        WHERE h.payment_id = p.payment_id AND h.state = 'cancelled')
                     - (SELECT coalesce(sum(part.amount_minor - part.cancelled_minor), 0)
                        FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
                        WHERE r.payment_id = p.payment_id AND r.state = 'cancelled')
                     + (SELECT coalesce(sum(t.amount_minor), 0)
                        FROM taken_parts AS t JOIN refunds AS r USING (refund_key)
                        WHERE r.payment_id = p.payment_id AND r.state = 'cancelled' AND t.returned_at IS NULL)
                END) AS open
            FROM payments AS p WHERE state = 'received' GROUP BY shop_id, currency
        ) AS p USING (shop_id, currency)
        WHERE coalesce(booked, 0) <> coalesce(open, 0)
    """,
    "refundable is what accepted refunds took and the bank has not paid out": """
        SELECT * FROM (
            SELECT shop_id, seller_id, currency, sum(credit_minor) - sum(debit_minor) AS booked
            FROM entries WHERE account = 'refundable' GROUP BY shop_id, seller_id, currency
        ) AS e FULL JOIN (
            SELECT shop_id, seller_id, currency, sum(coalesce(part.open_minor, part.amount_minor)) AS open
            FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
            WHERE state NOT IN ('settled', 'rejected') GROUP BY shop_id, seller_id, currency
        ) AS r USING (shop_id, seller_id, currency)
        WHERE coalesce(booked, 0) <> coalesce(open, 0)
    """,
    "what sellers owe is kept as it is booked": """
        SELECT * FROM receivables AS b FULL JOIN (
            SELECT shop_id, seller_id, currency, sum(debit_minor) - sum(credit_minor) AS minor
            FROM entries WHERE account = 'receivable' GROUP BY shop_id, seller_id, currency
        ) AS p USING (shop_id, seller_id, currency)
        WHERE coalesce(b.owed_minor, 0) <> coalesce(p.minor, 0)
    """,
    "what was recovered is what is claimed": """
        SELECT * FROM (
            SELECT shop_id, currency, sum(credit_minor) - sum(debit_minor) AS booked
            FROM entries WHERE account = 'recovered' AND kind NOT LIKE 'recovered_payout_%'
              AND kind <> 'seller_credited_recovered'
            GROUP BY shop_id, currency
        ) AS e FULL JOIN (
            SELECT shop_id, currency, sum(amount_minor + fee_minor) AS claimed FROM claims
            WHERE returned_at IS NULL AND cause <> 'refund' GROUP BY shop_id, currency
        ) AS c USING (shop_id, currency)
        WHERE coalesce(booked, 0) <> coalesce(claimed, 0)
    """,
    "every cent of a hold has one fate": """
        SELECT h.hold_id FROM holds AS h
        LEFT JOIN (
            SELECT hold_id, sum(amount_minor) AS minor FROM (
                SELECT hold_id, amount_minor - cancelled_minor AS amount_minor FROM refund_parts
                UNION ALL
                SELECT hold_id, amount_minor FROM taken_parts WHERE returned_at IS NULL AND refund_key IS NULL
                UNION ALL
                SELECT hold_id, -amount_minor - fee_minor FROM claims
                WHERE cause = 'refund' AND returned_at IS NULL
            ) AS off GROUP BY hold_id
        ) AS refunded USING (hold_id)
        LEFT JOIN (
            SELECT coalesce(t.hold_id, cause_id) AS hold_id, sum(p.amount_minor) AS minor
            FROM postings AS p LEFT JOIN taken_parts AS t ON t.part_id = p.cause_id
            WHERE kind IN ('released', 'fee_taken', 'part_released', 'part_fee_taken') GROUP BY 1
        ) AS released USING (hold_id)
        WHERE refunded_minor <> coalesce(refunded.minor, 0)
            OR CASE state WHEN 'released' THEN amount_minor - refunded_minor ELSE 0 END
               <> coalesce(released.minor, 0)
            OR (state <> 'cancelled' AND (state = 'refunded') <> (refunded_minor = amount_minor))
    """,
    "a hold is frozen while a dispute has it, and only then": """
        SELECT h.hold_id FROM holds AS h WHERE state IN ('held', 'frozen') AND (state = 'frozen') <> EXISTS (
            SELECT FROM dispute_holds AS f JOIN disputes AS d USING (dispute_key)
            WHERE f.hold_id = h.hold_id AND d.state = 'open'
        )
    """,
    "held in the ledger equals the open holds": """
        SELECT * FROM (
            SELECT shop_id, seller_id, currency, sum(credit_minor) - sum(debit_minor) AS booked
            FROM entries WHERE account = 'held' GROUP BY shop_id, seller_id, currency
        ) AS e FULL JOIN (
            SELECT shop_id, seller_id, currency, sum(amount_minor - refunded_minor) AS open
            FROM holds WHERE state IN ('held', 'frozen') GROUP BY shop_id, seller_id, currency
        ) AS h USING (shop_id, seller_id, currency)
        WHERE coalesce(booked, 0) <> coalesce(open, 0)
    """,
    "the bank's own lines say what lies on each account": """
        SELECT * FROM (
            SELECT account, sum(net_minor) AS booked FROM cash_lines WHERE account IS NOT NULL GROUP BY
                account
        ) AS e FULL JOIN (
            SELECT cash_account AS account, sum(minor) AS told FROM (
                SELECT cash_account, amount_minor AS minor FROM bank_credits WHERE part_of IS NULL
                UNION ALL
                SELECT cash_account, -amount_minor FROM bank_debits WHERE part_of IS NULL
                UNION ALL
                -- Instructions that no line has proved yet.
                SELECT t.cash_account, -p.amount_minor FROM transfers AS t JOIN payouts AS p USING (payout_id)
                WHERE t.state IN ('settled', 'returned') AND NOT EXISTS (
                    SELECT FROM bank_debits AS d
                    WHERE d.booked_as = 'transfer' AND d.end_to_end_id = t.end_to_end_id)
                UNION ALL
                SELECT t.cash_account, coalesce(t.returned_minor, p.amount_minor)
                FROM transfers AS t JOIN payouts AS p USING (payout_id)
                WHERE t.state = 'returned' AND NOT EXISTS (
                    SELECT FROM bank_credits AS c
                    WHERE c.booked_as = 'transfer_return' AND c.end_to_end_id = t.end_to_end_id)
            ) AS lines WHERE cash_account IS NOT NULL GROUP BY cash_account
        ) AS l USING (account)
        WHERE coalesce(booked, 0) <> coalesce(told, 0)
          -- Refunds leave accounts too, and operators say where cash of before lies.
          AND NOT EXISTS (SELECT FROM operator_actions WHERE action = 'cash_assigned')
          AND NOT EXISTS (SELECT FROM refunds AS r WHERE r.cash_account = account)
          AND NOT EXISTS (SELECT FROM credit_returns AS r WHERE r.cash_account = account)
    """,
    "no hold was released early": "SELECT hold_id FROM holds WHERE released_at < release_at",
    "no unconfirmed payment was released, unless the shop's word is enough": """
        -- Asked of the ledger: the bank may have taken the credit back since. A step takes its time when
        -- it begins, so of two side by side the one that waits may have the earlier time.
        WITH credited AS (
            SELECT c.credit_id, c.payment_id, f.shop_id, f.booked_at
            FROM postings AS f JOIN bank_credits AS c ON coalesce(c.match_id, c.credit_id) = f.cause_id
            WHERE f.kind = 'payment_funded'
        ),
        funded AS MATERIALIZED (
            SELECT payment_id, shop_id, min(booked_at) AS at FROM (
                SELECT payment_id, shop_id, booked_at FROM credited
                UNION ALL
                SELECT m.payment_id, f.shop_id, f.booked_at
                FROM postings AS f JOIN card_movements AS m ON m.movement_id = f.cause_id
                WHERE f.kind = 'card_funded'
                UNION ALL
                SELECT d.payment_id, c.shop_id, c.booked_at
                FROM credited AS c JOIN bank_debits AS d ON d.credit_id = c.credit_id
            ) AS each GROUP BY payment_id, shop_id
        )
        SELECT h.hold_id FROM holds AS h JOIN shops AS s ON s.shop_id = h.shop_id
        LEFT JOIN funded AS f ON (f.payment_id, f.shop_id) = (h.payment_id, h.shop_id)
        WHERE h.state = 'released' AND coalesce(h.funding, s.funding) = 'confirmed'
          AND coalesce(f.at > h.released_at + interval '1 minute', true)
    """,
    "each payment is received once, for its amount": """
        SELECT payment_id FROM payments AS p LEFT JOIN (
            SELECT cause_id AS payment_id, array_agg(amount_minor) AS amounts FROM postings
            WHERE kind = 'payment_received' GROUP BY cause_id
        ) AS received USING (payment_id)
        WHERE state = 'received' AND amounts IS DISTINCT FROM ARRAY[p.amount_minor]
    """,
    "money is reserved only for what an accepted password asked for": """
        SELECT p.posting_id FROM postings AS p WHERE p.kind = 'payout_reserved' AND 1 <> (
            SELECT count(*) FROM withdrawals AS w LEFT JOIN password_attempts AS a USING (payout_id)
            WHERE w.payout_id = p.cause_id
              AND (a.state = 'accepted' OR w.adopted_at IS NOT NULL
                   OR EXISTS (
                       SELECT FROM payout_schedules AS s JOIN password_attempts AS given USING (attempt_id)
                       WHERE (s.shop_id, s.seller_id, s.schedule_id, s.destination_id, given.state)
                           = (w.shop_id, w.seller_id, w.schedule_id, w.destination_id, 'accepted'))
                   -- Two operators paid it for a shop that is gone.
                   OR EXISTS (SELECT FROM seller_payouts AS s WHERE s.payout_id = w.payout_id))
              AND (w.state IN ('accepted', 'pending') OR w.pending_reason IS NOT NULL)
              AND (w.shop_id, w.seller_id, w.currency, w.amount_minor)
                = (p.shop_id, p.seller_id, p.currency, p.amount_minor)
        )
    """,
    "each accepted withdrawal has one instruction to the bank": """
        SELECT payout_id FROM withdrawals AS w LEFT JOIN transfers AS t USING (payout_id)
        WHERE (w.state = 'accepted') <> (t.payout_id IS NOT NULL)
    """,
    "money that was set aside comes back exactly where a waiting withdrawal was rejected": """
        SELECT w.payout_id FROM withdrawals AS w
        LEFT JOIN postings AS p ON p.cause_id = w.payout_id AND p.kind = 'payout_cancelled'
        WHERE (w.state = 'rejected' AND w.pending_reason IS NOT NULL) <> (p.posting_id IS NOT NULL)
           OR p.amount_minor <> w.amount_minor
    """,
    "what is in payout belongs to open transfers and to what waits": """
        SELECT * FROM (
            SELECT shop_id, seller_id, currency, sum(credit_minor) - sum(debit_minor) AS booked
            FROM entries WHERE account = 'in_payout' GROUP BY shop_id, seller_id, currency
        ) AS e FULL JOIN (
            SELECT shop_id, seller_id, currency, sum(amount_minor) AS open
            FROM withdrawals AS w LEFT JOIN transfers AS t USING (payout_id)
            WHERE t.state IN ('ready', 'sending', 'unknown', 'submitted') OR w.state = 'pending'
            GROUP BY shop_id, seller_id, currency
        ) AS t USING (shop_id, seller_id, currency)
        WHERE coalesce(booked, 0) <> coalesce(open, 0)
    """,
}
# Counted, because for EXISTS the planner expects an early row and picks nested loops. Correct books have no
# such row, so those loops take quadratic time.
ARE_BROKEN = "SELECT " + ", ".join(
    f"(SELECT count(*) > 0 FROM ({query}) AS found)" for query in _CHECKS.values()
)


def find_violations(engine: Engine) -> dict[str, list[Any]]:
    """Return the violated invariants with their rows; empty when the ledger is correct."""
    with engine.connect() as connection:
        # Prepared once for a session: planning takes far longer than reading a test's rows.
        are_broken = connection.connection.driver_connection.execute(ARE_BROKEN, prepare=True).fetchone()
        return {name: list(connection.execute(text(_CHECKS[name]))) for name in compress(_CHECKS, are_broken)}


def balance(engine: Engine, shop: str, seller: str = "", *, currency: str = "CNY") -> dict[str, int]:
    """Return an owner's accounts that are not zero, credits less debits, by a full scan of the entries."""
    with engine.connect() as connection:
        rows = connection.execute(
            text("""
                SELECT account, sum(credit_minor) - sum(debit_minor) AS minor FROM entries
                WHERE (shop_id, seller_id, currency) = (:shop, :seller, :currency)
                GROUP BY account HAVING sum(credit_minor) <> sum(debit_minor)
            """),
            {"shop": shop, "seller": seller, "currency": currency},
        )
        return {row.account: int(row.minor) for row in rows}
