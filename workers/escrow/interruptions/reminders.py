"""What other commands print about a pause of releases, which only `releases resume` ends."""

from sqlalchemy import Connection

from accounting.actions.result import command_line
from ledger.ids import ShopId
from workers.escrow.interruptions.store import is_paused


def remind_of_pause(connection: Connection, shop_id: ShopId | None, *, until: str) -> list[str]:
    """Return a line if this shop, or for None all shops, has a pause; `until` says when to end it."""
    if not is_paused(connection, shop_id):
        return []
    if shop_id is None:
        return [f"releases are paused: once {until}, run `holdfast releases resume`"]
    return [f"its releases are paused: once {until}, run `{command_line('releases resume', shop=shop_id)}`"]
