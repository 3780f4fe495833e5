"""SQL for shops' passkey terms and operators' lost actions. A passkey is stored with the password."""

from typing import Final

from sqlalchemy import Connection, select, text

from infra.postgres.tables import shops
from ledger.ids import SellerId, ShopId
from workers.payout.identity.passkeys.decisions import Term

# The operator actions that turn the term on and off.
REQUIRED: Final = "passkeys_required"
ENDED: Final = "passkey_requirement_ended"
# The operator actions that a row of `forgotten` lists.
_LOST: Final = "jsonb_to_recordset(actions) AS lost(action text, subject text, at timestamptz)"


def requires_passkey(connection: Connection, shop_id: ShopId) -> bool:
    return bool(connection.scalar(select(shops.c.require_passkey).filter_by(shop_id=shop_id)))


def find_shops_with_passkeys(connection: Connection) -> set[ShopId]:
    """Return the shops that require passkeys, or once did, even if a restore has lost that."""
    query = text(f"""
        SELECT shop_id FROM shops
        WHERE require_passkey
           OR EXISTS (SELECT FROM operator_actions WHERE (subject, action) = (shop_id, :ended))
        UNION SELECT subject FROM forgotten, {_LOST} WHERE action = :required
    """)
    return set(connection.scalars(query, {"required": REQUIRED, "ended": ENDED}))


def find_term(connection: Connection, shop_id: ShopId, *, is_replayed: bool) -> Term:
    """Return the term by which to decide a request."""
    if is_replayed and not _is_unchanged_since_restore(connection, shop_id):
        return Term.UNKNOWN
    return Term.ON if requires_passkey(connection, shop_id) else Term.OFF


def _is_unchanged_since_restore(connection: Connection, shop_id: ShopId) -> bool:
    """Return whether operators' lost actions are known, and neither those nor later ones changed the term."""
    is_change = "action IN (:required, :ended) AND subject = :shop"
    query = text(f"""
        SELECT (SELECT bool_and(actions IS NOT NULL AND NOT EXISTS (SELECT FROM {_LOST} WHERE {is_change}))
                FROM forgotten WHERE forgotten_until >= since)
               AND NOT EXISTS (SELECT FROM operator_actions WHERE {is_change} AND acted_at >= since)
        FROM replays ORDER BY replay_id DESC LIMIT 1
    """)
    return bool(connection.scalar(query, {"shop": shop_id, "required": REQUIRED, "ended": ENDED}))


def is_reset_cancellation_lost(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> bool:
    """Return whether operators cancelled the seller's latest reset in a period that a restore has lost."""
    query = text(f"""
        SELECT EXISTS (
            SELECT FROM forgotten, {_LOST}
            WHERE (action, subject) = ('password_reset_cancelled', :subject) AND at > (
                SELECT max(decided_at) FROM password_resets WHERE (shop_id, seller_id) = (:shop, :seller)))
    """)
    names = {"shop": shop_id, "seller": seller_id, "subject": f"{shop_id}/{seller_id}"}
    return bool(connection.scalar(query, names))
