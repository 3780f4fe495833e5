"""SQL for the amounts of one part of a card refund, in minor units; the arguments are table aliases."""

from accounting.facts import is_unsent_refund_sql, left_of_refund_sql


def open_sql(refund: str, part: str) -> str:
    """What is reserved until the provider deducts it."""
    return f"CASE WHEN {is_unsent_refund_sql(refund)} THEN {left_of_refund_sql(part)} ELSE 0 END"


def reimbursed_sql(refund: str, part: str) -> str:
    """What the shop paid another way. Release 0.3.1 recorded that only as a further attempt."""
    return (
        f"coalesce({part}.reimbursed_minor, CASE WHEN {refund}.attempt > 0"
        f" THEN {left_of_refund_sql(part)} ELSE 0 END)"
    )
