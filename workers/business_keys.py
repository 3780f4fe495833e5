"""The keys by which the pools group and lock their rows. Swapping two parts of a key is a type error."""

from ledger.ids import OrderId, SellerId, ShopId

SellerKey = tuple[ShopId, SellerId]
OrderKey = tuple[ShopId, OrderId]
# The second part is an ISO 4217 code.
ShopCurrency = tuple[ShopId, str]
