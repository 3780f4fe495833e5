"""The release conditions in SQL. Arguments are the aliases of a hold, its payment and its shop."""

from accounting.reconciliation.reversal_store import awaits_debit_sql


def funding_sql(hold: str, shop: str) -> str:
    """The hold's funding policy."""
    return f"coalesce({hold}.funding, {shop}.funding)"


def is_backed_sql(hold: str, payment: str, shop: str) -> str:
    """The rule of `ledger.release_conditions.is_backed`."""
    return f"""(
        ({funding_sql(hold, shop)} = 'announced' OR {payment}.funded_at IS NOT NULL)
        AND {payment}.charged_back_at IS NULL AND NOT {awaits_debit_sql(payment)}
    )"""


def is_releasable_sql(hold: str, payment: str, shop: str) -> str:
    """The hold is released once it is due: it is held, backed, and not waiting for its exposure limit."""
    return f"""(
        {hold}.state = 'held' AND {is_backed_sql(hold, payment, shop)}
        AND NOT ({hold}.awaits_room IS TRUE AND {payment}.funded_at IS NULL)
    )"""
