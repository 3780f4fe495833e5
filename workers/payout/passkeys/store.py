"""SQL that reads a shop's passkey term. A seller's passkey is stored with the password."""

from typing import Final

from sqlalchemy import Connection, select, text

from infra.postgres.tables import shops
from ledger.ids import ShopId
from workers.payout.passkeys.decisions import Term

# The operator actions that turn the term on and off.
REQUIRED: Final = "passkeys_required"
ENDED: Final = "passkey_requirement_ended"


def requires_passkey(connection: Connection, shop_id: ShopId) -> bool:
    return bool(connection.scalar(select(shops.c.require_passkey).filter_by(shop_id=shop_id)))


def find_shops_with_passkeys(connection: Connection) -> set[ShopId]:
    """Return the shops that require passkeys, or once did."""
    query = text("""
        SELECT shop_id FROM shops
        WHERE require_passkey
           OR EXISTS (SELECT FROM operator_actions WHERE (subject, action) = (shop_id, :ended))
    """)
    return set(connection.scalars(query, {"ended": ENDED}))


def find_term(connection: Connection, shop_id: ShopId, *, is_replayed: bool) -> Term:
    """Return the term by which to decide a request."""
    if is_replayed and not _is_unchanged_since_restore(connection, shop_id):
        return Term.UNKNOWN
    return Term.ON if requires_passkey(connection, shop_id) else Term.OFF


def _is_unchanged_since_restore(connection: Connection, shop_id: ShopId) -> bool:
    """Return whether operators' lost actions are known, and neither those nor later ones changed the term."""
    is_change = "action IN (:required, :ended) AND subject = :shop"
    query = text(f"""
        SELECT (SELECT bool_and(actions IS NOT NULL AND NOT EXISTS (
                    SELECT FROM jsonb_to_recordset(actions) AS lost(action text, subject text)
                    WHERE {is_change}))
                FROM forgotten WHERE forgotten_until >= since)
               AND NOT EXISTS (SELECT FROM operator_actions WHERE {is_change} AND acted_at >= since)
        FROM replays ORDER BY replay_id DESC LIMIT 1
    """)
    return bool(connection.scalar(query, {"shop": shop_id, "required": REQUIRED, "ended": ENDED}))
