"""SQL for whether a row of `bank_credits` or `bank_debits` is in suspense. Arguments are table aliases."""

from typing import Final


def is_unmatched_or_booked_sql(credit: str) -> str:
    """
    The credit funds no order and is not reversed. It may have been booked as something else.

    No index has this predicate: to search by it, use `is_unmatched_credit_sql` and `is_booked_credit_sql`.
    """
    return f"({credit}.payment_id IS NULL AND {credit}.taken_back_at IS NULL)"


def is_unmatched_credit_sql(credit: str) -> str:
    """The credit funds no order, is not reversed, and is not booked as anything else."""
    return f"({is_unmatched_or_booked_sql(credit)} AND {credit}.booked_as IS NULL)"


def is_booked_credit_sql(credit: str) -> str:
    """The credit is not reversed, and is booked as something other than an order's payment."""
    # `IS NOT NULL` would also match `bank_credits_booked_as_idx`, which is not ordered by arrival.
    return f"({is_unmatched_or_booked_sql(credit)} AND coalesce({credit}.booked_as, '') <> '')"


def is_unmatched_debit_sql(debit: str) -> str:
    """The debit reverses no credit, and is not booked as anything else."""
    return f"({debit}.credit_id IS NULL AND {debit}.booked_as IS NULL)"


# The credit matches no payment, or exceeds the order that it funded.
IS_OPEN_CREDIT: Final = f"({is_unmatched_credit_sql('bank_credits')} OR surplus_minor > 0)"
IS_OPEN_DEBIT: Final = is_unmatched_debit_sql("bank_debits")
