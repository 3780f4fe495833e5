"""The release conditions in SQL. Arguments are the aliases of a hold, its payment and its shop."""

from accounting.facts import is_funded_sql, is_open_hold_sql, is_unfunded_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from workers.escrow.interruptions.store import due_at_sql


def funding_sql(hold: str, shop: str) -> str:
    """The hold's funding policy."""
    return f"coalesce({hold}.funding, {shop}.funding)"


def must_start_period_sql(hold: str, funded_at: str) -> str:
    """The open hold's period starts at funding, and `release_at` does not count from `funded_at` yet."""
    return f"""CASE WHEN {hold}.starts_at_funding AND {is_open_hold_sql(hold)}
        THEN ({funded_at} > coalesce({hold}.period_started_at, {hold}.held_at)) IS TRUE ELSE false END"""


def is_backed_sql(hold: str, payment: str, shop: str) -> str:
    """The rule of `ledger.release_conditions.is_backed`."""
    return f"""(
        ({funding_sql(hold, shop)} = 'announced' OR {is_funded_sql(payment)})
        AND {payment}.charged_back_at IS NULL AND NOT {awaits_debit_sql(payment)}
    )"""


def is_releasable_sql(hold: str, payment: str, shop: str) -> str:
    """The hold is released once its period is over: it is held and backed, and no limit or delay applies."""
    return f"""(
        {hold}.state = 'held' AND {is_backed_sql(hold, payment, shop)}
        AND NOT ({hold}.awaits_room IS TRUE AND {is_unfunded_sql(payment)})
        AND {due_at_sql(hold)} <= greatest({hold}.release_at, statement_timestamp())
    )"""
