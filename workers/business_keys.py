"""The keys by which the pools group, lock and deduplicate rows. Swapping a key's parts is a type error."""

from collections.abc import Mapping
from typing import NamedTuple

from ledger.ids import OrderId, SellerId, ShopId

SellerKey = tuple[ShopId, SellerId]
OrderKey = tuple[ShopId, OrderId]
# The second part is an ISO 4217 code.
ShopCurrency = tuple[ShopId, str]


class StoredRequest(NamedTuple):
    """The event that has used a business key. `content` has the event's own field names, in their order."""

    event_id: str
    content: Mapping[str, object]
