"""SQL for the bank's reversals that are not yet booked, and the credits and payments that they block."""

from typing import Final

from accounting.reconciliation.settlement_store import awaits_reversal_sql
from accounting.reconciliation.suspense import is_unmatched_debit_sql
from infra.postgres.lookups import filter_sql
from infra.postgres.references import comparable_sql

# For a debit `d`: a reversal that is not yet matched to a credit.
IS_OPEN_REVERSAL: Final = (
    f"({is_unmatched_debit_sql('d')} AND coalesce(d.kind, 'reversal') = 'reversal' AND NOT d.takes_nothing)"
)
# For a debit `d` and a credit `c`: `d` could reverse `c`, regardless of the amounts. An empty reference
# matches no buyer's payment.
COULD_TAKE: Final = f"""(
    d.bank_id = c.bank_id
    AND coalesce({comparable_sql("d.account")} = {comparable_sql("c.account")}, true)
    AND (d.takes_back = coalesce(c.part_of, c.statement_line)
         OR (d.bank_reference <> ''
             AND {comparable_sql("d.bank_reference")} = {comparable_sql("c.bank_reference")}))
)"""
_IS_OPEN: Final = filter_sql(IS_OPEN_REVERSAL)
_OF_DEBIT: Final = comparable_sql("d.bank_reference")


def awaits_debit_sql(p: str) -> str:
    """
    A partial chargeback of the payment `p` is not yet deducted, or an unmatched reversal could apply to it.

    Unmatched reversals are rare, so their existence is tested first, once. `OFFSET 0` keeps each lookup an
    index probe, however many of them there are. The subqueries use the aliases `c`, `d`, `l` and `s`.
    """
    return f"""(
        {p}.missing_minor <> {p}.shared_minor OR {awaits_reversal_sql(p)}
        OR CASE WHEN (SELECT EXISTS (SELECT FROM bank_debits AS d WHERE {IS_OPEN_REVERSAL})) THEN coalesce(
            (SELECT bool_or(
                EXISTS (SELECT FROM bank_debits AS d
                        WHERE d.takes_back = coalesce(c.part_of, c.statement_line)
                          AND {_IS_OPEN} AND {filter_sql(COULD_TAKE)} OFFSET 0)
                OR EXISTS (SELECT FROM bank_debits AS d
                           WHERE {_OF_DEBIT} = {comparable_sql("c.bank_reference")}
                             AND {_IS_OPEN} AND {filter_sql(COULD_TAKE)} OFFSET 0))
             FROM (SELECT * FROM bank_credits WHERE payment_id = {p}.payment_id
                   UNION ALL SELECT * FROM bank_credits WHERE credit_id = {p}.settled_by) AS c),
            -- The payment has no credit.
            EXISTS (SELECT FROM bank_debits AS d
                    WHERE {_OF_DEBIT} = coalesce({p}.reference_key, {comparable_sql(f"{p}.bank_reference")})
                      AND d.bank_reference <> '' AND {_IS_OPEN} OFFSET 0)
        ) ELSE false END
    )"""
