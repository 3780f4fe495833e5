"""
SQL for the registry of senders: which shops and banks exist, and a shop's state.

Nearly every command imports this module, so it avoids `infra.postgres.tables`, which is slow to import.
"""

from typing import Final, Literal

from sqlalchemy import Connection, text

from ledger.ids import SellerId, ShopId
lazy from accounting.actions.store import call

# For a row of `shops`: `active`, `suspended`, or `closing`, which is active but takes no new orders.
SHOP_STATE: Final = "CASE WHEN state = 'active' AND closing_since IS NOT NULL THEN 'closing' ELSE state END"


def find_state(connection: Connection, shop_id: ShopId, *, lock: bool = False) -> str | None:
    """Return a shop's state (`active`, `suspended` or `closing`); None if the shop is not registered."""
    query = f"SELECT {SHOP_STATE} FROM shops WHERE shop_id = :shop{' FOR UPDATE' if lock else ''}"
    return connection.execute(text(query), {"shop": shop_id}).scalar_one_or_none()


def change_state(connection: Connection, shop_id: ShopId, state: Literal["active", "closing"]) -> str | None:
    """
    Resume or close a shop; return its previous state, None if it is not registered.

    A closing shop that was suspended resumes as closing. Resuming from `closing` lets it take orders again.
    """
    before = find_state(connection, shop_id, lock=True)
    if before is not None and before != state:
        connection.execute(
            text("""
                UPDATE shops SET state = 'active',
                                 closing_since = CASE WHEN :close THEN clock_timestamp()
                                                      WHEN :reopen THEN NULL ELSE closing_since END
                WHERE shop_id = :shop
            """),
            {"shop": shop_id, "close": state == "closing", "reopen": before == "closing"},
        )
    return before


def suspend_shop(connection: Connection, shop_id: ShopId, *, by: str, why: str) -> bool:
    """Suspend a shop under the operator's own login, and log it; False if it is already suspended."""
    function = text("SELECT suspend_shop(:shop, :by, :why)")
    return bool(call(connection, function, {"shop": shop_id, "by": by, "why": why}))


def find_shop_ids(connection: Connection) -> list[ShopId]:
    return list(connection.scalars(text("SELECT shop_id FROM shops ORDER BY shop_id")))


def find_bank_ids(connection: Connection) -> list[str]:
    return list(connection.scalars(text("SELECT bank_id FROM banks ORDER BY bank_id")))


def is_shop(connection: Connection, shop_id: ShopId) -> bool:
    """Return whether a shop is registered."""
    return bool(
        connection.execute(
            text("SELECT EXISTS (SELECT FROM shops WHERE shop_id = :id)"), {"id": shop_id}
        ).scalar_one()
    )


def is_bank(connection: Connection, bank_id: str) -> bool:
    """Return whether a bank is registered."""
    return bool(
        connection.execute(
            text("SELECT EXISTS (SELECT FROM banks WHERE bank_id = :id)"), {"id": bank_id}
        ).scalar_one()
    )


def is_seller(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> bool:
    """Return whether a seller has enrolled with a shop."""
    return bool(
        connection.execute(
            text("SELECT EXISTS (SELECT FROM sellers WHERE shop_id = :shop AND seller_id = :seller)"),
            {"shop": shop_id, "seller": seller_id},
        ).scalar_one()
    )


def ensure_bank(connection: Connection, bank_id: str) -> bool:
    """Register a bank if it is new; return whether it was new."""
    return (
        connection.execute(
            text("INSERT INTO banks (bank_id) VALUES (:bank) ON CONFLICT (bank_id) DO NOTHING"),
            {"bank": bank_id},
        ).rowcount
        == 1
    )
