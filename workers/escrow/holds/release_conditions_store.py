"""The release conditions in SQL. Arguments are the aliases of a hold, its payment and its shop."""

from accounting.facts import is_funded_sql, is_open_hold_sql, is_unfunded_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from infra.postgres.deployment import Gate
from infra.postgres.lookups import FENCE, filter_sql
from ledger.card_cases import NOTICE_EXPIRY_DAYS
from workers.escrow.interruptions.store import due_at_sql


def funding_sql(hold: str, shop: str) -> str:
    """The hold's funding policy."""
    return f"coalesce({hold}.funding, {shop}.funding)"


def must_start_period_sql(hold: str, funded_at: str) -> str:
    """The open hold's period starts at funding, and `release_at` does not count from `funded_at` yet."""
    return f"""CASE WHEN {hold}.starts_at_funding AND {is_open_hold_sql(hold)}
        THEN ({funded_at} > coalesce({hold}.period_started_at, {hold}.held_at)) IS TRUE ELSE false END"""


def is_early_notice_sql(notice: str) -> str:
    """The row of `card_notices` has not been given to an order yet, and has not expired."""
    return (
        f"{notice}.order_id IS NULL AND {notice}.received_at > now() - interval '{NOTICE_EXPIRY_DAYS} days'"
    )


def awaits_notice_sql(payment: str) -> str:
    """A notice has preceded the card order, and is about to take effect."""
    return f"""CASE WHEN {payment}.provider IS NULL THEN false ELSE EXISTS (
        SELECT FROM card_notices AS n
        WHERE (n.provider, n.provider_reference) = ({payment}.provider, {payment}.provider_reference)
          AND {filter_sql(is_early_notice_sql("n"))} {FENCE}
    ) AND {Gate.RELEASE_0_10.sql} END"""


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
