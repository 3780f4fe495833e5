"""
SQL that counts the transactions which may have made a shop's platform balance negative.

The gate holds an unsent payout of that balance until its last check has seen the present count.
"""

from collections.abc import Collection
from typing import Final

from sqlalchemy import Connection, select, text

from infra.postgres.deployment import Gate
from infra.postgres.tables import platform_losses
from ledger.ids import ShopId

# An older payout worker does not know the gate's reason for this wait.
_COUNT: Final = text(f"""
    INSERT INTO platform_losses AS old (shop_id, currency, bookings)
    SELECT *, 1 FROM unnest(CAST(:shops AS text[]), CAST(:currencies AS text[]))
    WHERE {Gate.RELEASE_0_14.sql} ORDER BY 1, 2
    ON CONFLICT (shop_id, currency) DO UPDATE SET bookings = old.bookings + 1
""")


def count_losses(connection: Connection, balances: Collection[tuple[ShopId, str]]) -> None:
    """Count a loss of each (shop, currency). It locks their rows, so call it after all other locks."""
    values = {"shops": [shop for shop, _ in balances], "currencies": [currency for _, currency in balances]}
    connection.execute(_COUNT, values)


def find_loss_count(connection: Connection, shop_id: ShopId, currency: str) -> int:
    """Return the count; read it before the balance, which then includes all those losses."""
    query = select(platform_losses.c.bookings).filter_by(shop_id=shop_id, currency=currency)
    return connection.scalar(query) or 0
