"""Ledger invariants: postings are valid, balanced, immutable and in the hash chain."""

from typing import Final

from accounting.audit.invariants.check import Check, listed
from accounting.derived_ids import derived_id
from accounting.journal.chain import (
    CHAINED_POSTINGS_ARE_UNCHANGED,
    LINKS_FOLLOW_EACH_OTHER,
    PAST_POSTINGS_ARE_CHAINED,
)
from accounting.journal.chain_records import CHAINED_RECORDS_ARE_UNCHANGED, PAST_RECORDS_ARE_CHAINED
from accounting.journal.day_subtotals import GROUP_COLUMNS
from infra.postgres.days import utc_day_sql
from ledger.accounts import ASSET_KINDS, SELLER_KINDS, AccountKind
from ledger.postings import ACCOUNTS_OF, MAX_AMOUNT_MINOR, PostingKind

_KINDS: Final = ", ".join(
    f"('{kind}', '{debit}', '{credit}')" for kind, (debit, credit) in sorted(ACCOUNTS_OF.items())
)

_POSTINGS_ARE_SOUND = f"""
    SELECT p.posting_id::text AS example,
           NOT (k.kind IS NOT NULL AND p.debit <> p.credit
                AND p.amount_minor BETWEEN 1 AND {MAX_AMOUNT_MINOR}
                AND (p.account IS NULL OR '{AccountKind.BANK_CASH}' IN (p.debit, p.credit))
                AND p.currency ~ '^[A-Z]{{3}}$') AS broken
    FROM postings AS p
    LEFT JOIN (VALUES {_KINDS}) AS k(kind, debit, credit)
        ON (k.kind, k.debit, k.credit) = (p.kind, p.debit, p.credit)
"""

_LEDGER_SUMS_TO_ZERO = """
    SELECT currency AS example, sum(debit_minor) - sum(credit_minor) <> 0 AS broken
    FROM entries GROUP BY currency
"""

_POSTED_ROWS_ARE_GUARDED = """
    -- In tgtype, 8 is DELETE, 16 UPDATE and 32 TRUNCATE. O and A mean that the trigger is enabled.
    SELECT guarded AS example, NOT EXISTS (
        SELECT FROM pg_trigger
        WHERE tgrelid = to_regclass(guarded) AND tgfoid = to_regproc('refuse_change')
          AND tgenabled IN ('O', 'A') AND tgtype & 56 = 56
    ) AS broken
    FROM unnest(ARRAY['postings', 'chain_links', 'chain_heads']) AS guarded
"""

_SUBTOTALS_EQUAL_POSTINGS = f"""
    SELECT concat_ws('/', shop_id, nullif(seller_id, ''), currency, kind) AS example,
           stored.total_minor IS DISTINCT FROM summed.total_minor AS broken
    FROM subtotals AS stored
    FULL JOIN (
        SELECT shop_id, seller_id, currency, kind, debit, credit, sum(amount_minor) AS total_minor
        FROM postings WHERE xact < (SELECT horizon FROM seal)
        GROUP BY shop_id, seller_id, currency, kind, debit, credit
    ) AS summed USING (shop_id, seller_id, currency, kind, debit, credit)
    UNION ALL
    SELECT concat_ws('/', day, shop_id, currency, kind),
           (stored.postings, stored.total_minor) IS DISTINCT FROM (summed.postings, summed.total_minor)
    FROM day_subtotals AS stored
    FULL JOIN (
        SELECT {utc_day_sql("booked_at")} AS day, {GROUP_COLUMNS}, count(*) AS postings,
               sum(amount_minor) AS total_minor
        FROM postings WHERE xact < (SELECT day_horizon FROM seal) GROUP BY day, {GROUP_COLUMNS}
    ) AS summed USING (day, {GROUP_COLUMNS})
    UNION ALL
    -- Later postings below this horizon would be in no report.
    SELECT 'the horizon of the days', true FROM seal WHERE day_horizon > horizon
"""


_CASH_SUBTOTALS_EQUAL_POSTINGS = """
    SELECT concat_ws(' ', account, currency, shop_id) AS example,
           stored.total_minor IS DISTINCT FROM summed.total_minor AS broken
    FROM cash_subtotals AS stored
    FULL JOIN (
        SELECT shop_id, account, currency,
               sum(CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END) AS total_minor
        FROM postings WHERE xact < (SELECT horizon FROM seal) AND account IS NOT NULL
        GROUP BY shop_id, account, currency
    ) AS summed USING (shop_id, account, currency)
"""

# One row for each posting that names an account, and for each line whose postings do.
_CASH_LIES_ON_ACCOUNTS = """
    SELECT 'posting ' || p.posting_id AS example, a.bank_id IS NULL AS broken
    FROM postings AS p
    LEFT JOIN bank_accounts AS a
        ON a.bank_id || '/' || a.account_key = p.account AND a.currency = p.currency
    WHERE p.account IS NOT NULL
    UNION ALL
    SELECT 'posting ' || p.posting_id || ' of line ' || line.statement_line,
           p.account IS DISTINCT FROM line.cash_account
    FROM postings AS p
    JOIN (
        SELECT credit_id AS line_id, statement_line, cash_account FROM bank_credits
        UNION ALL
        SELECT debit_id, statement_line, cash_account FROM bank_debits
    ) AS line ON line.line_id = p.cause_id
    WHERE p.account IS NOT NULL
    UNION ALL
    SELECT 'cash on ' || s.account, a.bank_id IS NULL
    FROM cash_subtotals AS s
    LEFT JOIN bank_accounts AS a
        ON a.bank_id || '/' || a.account_key = s.account AND a.currency = s.currency
"""


def _stored_balance_equals_postings(table: str, column: str, account: AccountKind) -> str:
    sign = 1 if account in ASSET_KINDS else -1
    return f"""
        SELECT concat_ws('/', shop_id, seller_id, currency) AS example,
               coalesce(stored.{column}, 0) <> coalesce(summed.balance, 0) AS broken
        FROM {table} AS stored
        FULL JOIN (
            SELECT shop_id, seller_id, currency, {sign} * sum(debit_minor - credit_minor) AS balance
            FROM entries WHERE account = '{account}' GROUP BY shop_id, seller_id, currency
        ) AS summed USING (shop_id, seller_id, currency)
    """


# A posting on a shop-level account may still name the seller of its other side; on a seller account it always
# does. Bank cash is excluded: under `announced` funding, payouts may exceed receipts. Suspense has its own
# check: a debit may arrive before the credit that it reverses. In a transfer between bank accounts either
# line may arrive first, and the operator may withdraw more than it paid in. Fees paid out or covered
# a shortage count as still present: a later chargeback reverses a fee, which the shop then owes. A provider
# may debit more than it has paid, and carry a negative balance forward as a reserve.
_NO_BALANCE_IS_NEGATIVE = f"""
    SELECT concat_ws('/', shop_id, owner, currency, account) AS example,
           CASE WHEN account IN ({listed(list(ASSET_KINDS))}) THEN balance ELSE -balance END < 0 AS broken
    FROM (
        SELECT shop_id, CASE WHEN account IN ({listed(list(SELLER_KINDS))}) THEN seller_id END AS owner,
               currency, account, sum(debit_minor - credit_minor) AS balance
        FROM entries
        WHERE account NOT IN ('{AccountKind.BANK_CASH}', '{AccountKind.SUSPENSE}')
          AND account NOT IN ('{AccountKind.CASH_TRANSIT}', '{AccountKind.OWN_MONEY}')
          AND account NOT IN ('{AccountKind.CLEARING}', '{AccountKind.PROVIDER_RESERVE}')
          AND NOT (account = '{AccountKind.FEES}' AND kind IN (
              '{PostingKind.FEES_PAYOUT_RESERVED}', '{PostingKind.FEES_PAYOUT_FAILED}',
              '{PostingKind.FEES_PAYOUT_RETURNED}', '{PostingKind.SHORTAGE_BORNE}',
              '{PostingKind.SHORTAGE_RETURNED}', '{PostingKind.SHORTAGE_REFUNDED}',
              '{PostingKind.DIFFERENCE_BORNE}', '{PostingKind.PROVIDER_FEE}',
              '{PostingKind.PROVIDER_FEE_RETURNED}', '{PostingKind.DEPOSIT_RETURNED}',
              '{PostingKind.SHORTAGE_REPAID}', '{PostingKind.CARD_EXCESS_BORNE}',
              '{PostingKind.CARD_EXCESS_RETURNED}', '{PostingKind.SELLER_CREDITED}'))
        GROUP BY 1, 2, 3, 4
    ) AS balances
"""

_ONE_POSTING_PER_EFFECT = f"""
    SELECT posting_id::text AS example,
           posting_id <> {derived_id("kind", "cause_id")} AS broken
    FROM postings
"""

CHECKS: Final = (
    Check(
        1,
        "postings_are_sound",
        "every posting has an amount above 0 and the two accounts of its kind",
        _POSTINGS_ARE_SOUND,
    ),
    Check(1, "ledger_sums_to_zero", "debits equal credits in each currency", _LEDGER_SUMS_TO_ZERO),
    Check(
        2,
        "posted_rows_are_guarded",
        "the database refuses to change, delete or truncate postings",
        _POSTED_ROWS_ARE_GUARDED,
    ),
    Check(
        2,
        "chain_links_follow_each_other",
        "every link of the hash chain covers the previous link and matches its signature",
        LINKS_FOLLOW_EACH_OTHER,
    ),
    Check(
        2,
        "chained_postings_are_unchanged",
        "no posting in the hash chain was changed or deleted",
        CHAINED_POSTINGS_ARE_UNCHANGED,
    ),
    Check(
        2,
        "past_postings_are_chained",
        "no backdated posting was inserted outside the hash chain",
        PAST_POSTINGS_ARE_CHAINED,
    ),
    Check(
        2,
        "chained_records_are_unchanged",
        "no operator action, bank line or event in the hash chain was changed or deleted",
        CHAINED_RECORDS_ARE_UNCHANGED,
    ),
    Check(
        2,
        "past_records_are_chained",
        "no backdated operator action, bank line or event was inserted outside the hash chain",
        PAST_RECORDS_ARE_CHAINED,
    ),
    Check(
        3,
        "sealed_subtotals_equal_postings",
        "every rolled-up subtotal equals the sum of its postings",
        _SUBTOTALS_EQUAL_POSTINGS,
    ),
    Check(
        3,
        "cash_subtotals_equal_postings",
        "the cash subtotal of every operating account equals the sum of its postings",
        _CASH_SUBTOTALS_EQUAL_POSTINGS,
    ),
    Check(
        3,
        "cash_lies_on_accounts",
        "cash is booked to a registered account of its currency, and a bank line to the account it names",
        _CASH_LIES_ON_ACCOUNTS,
    ),
    Check(
        3,
        "available_balances_equal_postings",
        "every withdrawable balance equals the sum of its postings",
        _stored_balance_equals_postings("available_balances", "available_minor", AccountKind.AVAILABLE),
    ),
    Check(
        3,
        "receivables_equal_postings",
        "every seller's debt equals the sum of its postings",
        _stored_balance_equals_postings("receivables", "owed_minor", AccountKind.RECEIVABLE),
    ),
    Check(3, "no_balance_is_negative", "no account is overdrawn", _NO_BALANCE_IS_NEGATIVE),
    Check(
        6,
        "one_posting_per_effect",
        "every posting's id is derived from its cause, so it cannot be booked twice",
        _ONE_POSTING_PER_EFFECT,
    ),
)
