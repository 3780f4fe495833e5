"""The release conditions in SQL. Arguments are the aliases of a hold, its payment and its shop."""

from accounting.facts import awaits_delivery_sql, is_funded_sql, is_open_hold_sql, is_unfunded_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from infra.postgres.lookups import FENCE, filter_sql
from ledger.cards.cases import NOTICE_EXPIRY_DAYS
from workers.escrow.interruptions.store import due_at_sql


def funding_sql(hold: str, shop: str) -> str:
    """The hold's funding policy."""
    return f"coalesce({hold}.funding, {shop}.funding)"


def period_start_sql(hold: str, release_at: str) -> str:
    """The start of a protection period of this hold that ends at `release_at`."""
    return f"({release_at} - make_interval(secs => {hold}.protection_days * {hold}.day_seconds))"


def is_newly_overdue_sql(hold: str, now: str) -> str:
    """The deadline of the hold's required delivery has passed, which has not been reported yet."""
    return f"""{hold}.state = 'held' AND {awaits_delivery_sql(hold)} AND {hold}.missed_deadline IS NULL
        AND {period_start_sql(hold, f"{hold}.release_at")} <= {now}"""


def must_start_period_sql(hold: str, funded_at: str) -> str:
    """
    The open hold's period starts again at funding, and `release_at` counts from before `funded_at`.

    A required delivery that is still to come starts a later period anyway.
    """
    return f"""CASE
        WHEN {hold}.starts_at_funding AND {is_open_hold_sql(hold)} AND NOT {awaits_delivery_sql(hold)}
        THEN ({funded_at} > {period_start_sql(hold, f"{hold}.release_at")}) IS TRUE ELSE false END"""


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
    ) END"""


def is_backed_sql(hold: str, payment: str, shop: str) -> str:
    """The rule of `ledger.release_conditions.is_backed`."""
    return f"""(
        ({funding_sql(hold, shop)} = 'announced' OR {is_funded_sql(payment)})
        AND {payment}.charged_back_at IS NULL AND NOT {awaits_debit_sql(payment)}
    )"""


def is_releasable_sql(hold: str, payment: str, shop: str) -> str:
    """The hold is released once its period is over: it is held and backed, and waits for nothing else."""
    return f"""(
        {hold}.state = 'held' AND NOT {awaits_delivery_sql(hold)} AND {is_backed_sql(hold, payment, shop)}
        AND NOT ({hold}.awaits_room IS TRUE AND {is_unfunded_sql(payment)})
        AND {due_at_sql(hold)} <= greatest({hold}.release_at, statement_timestamp())
    )"""
