"""SQL for the name on a shop's seller page."""

from sqlalchemy import Connection, select, update

from infra.postgres.tables import shops
from ledger.ids import ShopId


def find_page_name(connection: Connection, shop_id: ShopId) -> str | None:
    """Return the name; it stays when the page is disabled."""
    name: str | None = connection.scalar(select(shops.c.page_name).filter_by(shop_id=shop_id))
    return name


def set_page_name(connection: Connection, shop_id: ShopId, name: str) -> None:
    connection.execute(update(shops).filter_by(shop_id=shop_id).values(page_name=name))
