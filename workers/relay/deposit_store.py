"""SQL for the deposits that shops lacked at the last overdue scan; minor units."""

from sqlalchemy import Connection, select
from sqlalchemy.dialects.postgresql import insert

from infra.postgres.tables import needed_deposits
from ledger.ids import ShopId


def find_needed(connection: Connection) -> dict[tuple[ShopId, str], int]:
    rows = connection.execute(select(needed_deposits).where(needed_deposits.c.amount_minor > 0))
    return {(row.shop_id, row.currency): int(row.amount_minor) for row in rows}


def write_needed(connection: Connection, shop_id: ShopId, currency: str, amount_minor: int) -> None:
    new = insert(needed_deposits).values(shop_id=shop_id, currency=currency, amount_minor=amount_minor)
    changes = {"amount_minor": new.excluded.amount_minor}
    connection.execute(new.on_conflict_do_update(index_elements=["shop_id", "currency"], set_=changes))
