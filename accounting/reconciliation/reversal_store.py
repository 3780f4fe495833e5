"""SQL for the bank's reversals that are not yet booked, and the credits and payments that they block."""

from accounting.reconciliation.settlement_store import awaits_reversal_sql
from accounting.reconciliation.suspense import is_unmatched_debit_sql
from infra.postgres.lookups import FENCE, filter_sql
from infra.postgres.references import comparable_sql


def is_open_reversal_sql(d: str) -> str:
    """The debit `d` is a reversal that is not yet matched to a credit."""
    return f"""({is_unmatched_debit_sql(d)} AND coalesce({d}.kind, 'reversal') = 'reversal'
                AND NOT {d}.takes_nothing)"""


def could_reverse_sql(d: str, c: str) -> str:
    """The debit `d` could reverse the credit `c`, whatever their amounts; an empty reference matches none."""
    return f"""(
        {d}.bank_id = {c}.bank_id
        AND coalesce({comparable_sql(f"{d}.account")} = {comparable_sql(f"{c}.account")}, true)
        AND ({d}.takes_back = coalesce({c}.part_of, {c}.statement_line)
             OR ({d}.bank_reference <> ''
                 AND {comparable_sql(f"{d}.bank_reference")} = {comparable_sql(f"{c}.bank_reference")}))
    )"""


def awaits_debit_sql(p: str) -> str:
    """
    A partial chargeback of the payment `p` is not yet deducted, or an unmatched reversal could apply to it.

    Unmatched reversals are rare, so their existence is tested first, once. Each lookup stays an index probe,
    however many of them there are. The subqueries use the aliases `c`, `d`, `l` and `s`.
    """
    is_open = filter_sql(is_open_reversal_sql("d"))
    could_reverse = filter_sql(could_reverse_sql("d", "c"))
    reference = comparable_sql("d.bank_reference")
    return f"""(
        {p}.missing_minor <> {p}.shared_minor OR {awaits_reversal_sql(p)}
        OR CASE WHEN (SELECT EXISTS (SELECT FROM bank_debits AS d WHERE {is_open_reversal_sql("d")}))
        THEN coalesce(
            (SELECT bool_or(
                EXISTS (SELECT FROM bank_debits AS d
                        WHERE d.takes_back = coalesce(c.part_of, c.statement_line)
                          AND {is_open} AND {could_reverse} {FENCE})
                OR EXISTS (SELECT FROM bank_debits AS d
                           WHERE {reference} = {comparable_sql("c.bank_reference")}
                             AND {is_open} AND {could_reverse} {FENCE}))
             FROM (SELECT * FROM bank_credits WHERE payment_id = {p}.payment_id
                   UNION ALL SELECT * FROM bank_credits WHERE credit_id = {p}.settled_by) AS c),
            -- The payment has no credit.
            EXISTS (SELECT FROM bank_debits AS d
                    WHERE {reference} = coalesce({p}.reference_key, {comparable_sql(f"{p}.bank_reference")})
                      AND d.bank_reference <> '' AND {is_open} {FENCE})
        ) ELSE false END
    )"""
