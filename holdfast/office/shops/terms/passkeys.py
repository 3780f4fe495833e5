"""The part of `holdfast shop update` that requires a passkey for new accounts, or stops doing so."""

from accounting.actions.context import Context
from holdfast.office.shops.actions import PASSKEY_REQUIREMENT_ENDED, PASSKEYS_REQUIRED
from ledger.ids import ShopId
from workers.shops import terms_store as store


def set_passkey_term(context: Context, shop_id: ShopId, *, is_required: bool) -> str:
    """Apply the option to a locked shop, and describe the result."""
    if is_required != store.lock_requires_passkey(context.connection, shop_id):
        store.write_requires_passkey(context.connection, shop_id, is_required=is_required)
        context.record(PASSKEYS_REQUIRED if is_required else PASSKEY_REQUIREMENT_ENDED, shop_id)
    return "passkeys required" if is_required else "passkeys not required (registered ones stay in force)"
