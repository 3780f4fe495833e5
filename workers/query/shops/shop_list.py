"""The record of a shop, with its terms, and the list of shops."""

from collections.abc import Sequence
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Final, Literal

from sqlalchemy import Connection, text

from ledger.ids import ShopId
from workers.shops.store import SHOP_STATE
from workers.shops.terms_store import Terms

_IN_USE: Final = "shop_id = shops.shop_id AND ended_at IS NULL"
_SHOPS: Final = text(f"""
    SELECT shop_id, {SHOP_STATE} AS state, created_at, {", ".join(term.name for term in fields(Terms))},
           verification_since IS NOT NULL AS requires_verification, require_passkey,
           EXISTS (SELECT FROM stopped_payouts WHERE shop_id IN ('*', shops.shop_id)) AS payouts_paused,
           ARRAY(SELECT prefix FROM reference_prefixes WHERE {_IN_USE} ORDER BY 1) AS reference_prefixes,
           (SELECT count(*) FROM collection_accounts WHERE {_IN_USE}) AS collection_accounts
    FROM shops WHERE shop_id = coalesce(:shop, shop_id) ORDER BY shop_id
""")


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedShop(Terms):
    shop_id: ShopId
    state: Literal["active", "suspended", "closing"]
    created_at: datetime
    requires_verification: bool
    require_passkey: bool
    payouts_paused: bool
    reference_prefixes: Sequence[str]
    collection_accounts: int

    def reported(self) -> dict[str, object]:
        """Return the terms as commands print them, with what the shop requires of its sellers."""
        verification = {"verification": "required"} if self.requires_verification else {}
        passkey = {"require_passkey": True} if self.require_passkey else {}
        return Terms.reported(self) | verification | passkey


def find_shops(connection: Connection, shop_id: ShopId | None = None) -> list[ListedShop]:
    """Return all shops by id, or only this one."""
    return [ListedShop(**row) for row in connection.execute(_SHOPS, {"shop": shop_id}).mappings()]
