"""SQL for whether operators have assigned a debit to a payment file."""

from accounting.reconciliation.suspense import is_unmatched_credit_sql
from infra.postgres.lookups import FENCE
from schemas.bank_line import OFFSET_SUFFIX


def is_assigned_debit_sql(debit: str) -> str:
    """
    Operators have assigned the debit to a payment file, so it awaits the credit that will offset it.

    The connector replaces the decision with that credit in one transaction, or drops it if the payments have
    got another debit. Ask in a later statement than the one that locks the debit. Releases up to 0.13.0 may
    have booked the credit as something else, which frees the debit.
    """
    offset_line = f"{debit}.statement_line || '{OFFSET_SUFFIX}'"
    return f"""(
        EXISTS (SELECT FROM connector.payment_decisions WHERE statement_line = {debit}.statement_line {FENCE})
        OR EXISTS (SELECT FROM connector.lines WHERE statement_line = {offset_line} {FENCE})
        AND NOT EXISTS (
            SELECT FROM bank_credits AS offsetting
            WHERE (bank_id, statement_line) = ({debit}.bank_id, {offset_line})
              AND NOT {is_unmatched_credit_sql("offsetting")} {FENCE}))"""
