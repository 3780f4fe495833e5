"""Overwrite erased sellers' retained data and old bank entries' texts, in short transactions."""

from datetime import datetime
from uuid import UUID

from sqlalchemy import Engine

from accounting.retention import personal_store as store


def overwrite_payees(engine: Engine, *, before: datetime) -> int:
    """Overwrite the data of erased sellers whose last payout ended before a time; return how many sellers."""
    with engine.begin() as connection:
        store.clear_expired_proposals(connection)
        payees = store.find_retained_payees(connection)
    count = 0
    for payee in payees:
        with engine.begin() as connection:
            count += store.overwrite_payee(connection, *payee, before=before)
    return count


def blank_bank_texts(engine: Engine, *, before: datetime, now: datetime) -> int:
    """Blank the settled bank entries that were received before a time; return how many."""
    count = 0
    for table in store.ENTRY_TABLES:
        after: UUID | None = UUID(int=0)
        while after is not None:
            with engine.begin() as connection:
                blanked, after = store.blank_entries(connection, table, after=after, before=before, now=now)
            count += blanked
    return count
