"""SQL for the amounts of one part of a card refund, in minor units; the arguments are table aliases."""


def open_sql(refund: str, part: str) -> str:
    """What is reserved until the provider deducts it."""
    return (
        f"CASE WHEN {refund}.state IN ('waiting', 'ready')"
        f" THEN coalesce({part}.open_minor, {part}.amount_minor) ELSE 0 END"
    )


def reimbursed_sql(refund: str, part: str) -> str:
    """What the shop paid another way. Release 0.3.1 recorded that only as a further attempt."""
    return (
        f"coalesce({part}.reimbursed_minor, CASE WHEN {refund}.attempt > 0"
        f" THEN coalesce({part}.open_minor, {part}.amount_minor) ELSE 0 END)"
    )
