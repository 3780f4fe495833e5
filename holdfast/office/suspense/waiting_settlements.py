"""The providers' settlements that an entry in suspense may belong to."""

from collections.abc import Collection
from typing import NamedTuple

from sqlalchemy import Connection, text

from accounting.reconciliation.settlement_store import awaits_bank_entry_sql


class WaitingSettlement(NamedTuple):
    provider: str
    settlement_id: str
    bank_id: str
    net_minor: int
    currency: str


def find_waiting_settlements(
    connection: Connection, amounts_minor: Collection[int]
) -> list[WaitingSettlement]:
    """Return the settlements that lack only a bank entry, a credit or debit of one of these amounts."""
    query = f"""
        SELECT s.provider, s.settlement_id, s.bank_id, s.net_minor, s.currency
        FROM settlements AS s JOIN providers AS v USING (provider)
        WHERE {awaits_bank_entry_sql("s", "v")} AND abs(s.net_minor) = ANY(CAST(:amounts AS bigint[]))
        ORDER BY s.received_at
    """
    rows = connection.execute(text(query), {"amounts": [*amounts_minor]})
    return [WaitingSettlement(**row._asdict()) for row in rows]
