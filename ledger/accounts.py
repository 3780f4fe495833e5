"""
The chart of accounts.

Every account belongs to one shop and one currency; some also to one seller of that shop. A posting stays
within one shop and one currency and touches at most one seller. So (shop, seller, currency) and an
`AccountKind` for each side identify both of its accounts. See docs/reference/accounts.md.
"""

from enum import StrEnum

from ledger.ids import SellerId, ShopId

# Unmatched bank credits belong to no shop. Until a payment matches them they are booked to the operator,
# under an id that no shop can have (shop ids contain no underscore).
HOUSE = ShopId("_house")

# The seller part of an account that belongs to the shop as a whole. No seller id is empty.
NO_SELLER = SellerId("")


class AccountKind(StrEnum):
    # Shop accounts.
    INCOMING = "incoming"  # announced by the shop, not yet seen at the bank (asset)
    BANK_CASH = "bank_cash"  # at the bank (asset)
    CASH_TRANSIT = "cash_transit"  # between two operating accounts (asset)
    SUSPENSE = "suspense"  # at the bank, not yet matched (liability)
    RECEIVED = "received"  # taken from a buyer, not yet held for a seller (liability)
    FEES = "fees"  # earned at releases (income)
    RECOVERED = "recovered"  # clawed back from sellers for the shop's buyers (liability)
    SHOP_IN_PAYOUT = "shop_in_payout"  # fees or recovered money on its way to the shop's bank (liability)
    CLEARING = "clearing"  # paid by a payment provider, not yet applied to orders (liability)
    PROVIDER_RESERVE = "provider_reserve"  # withheld by a payment provider (asset, but not cash)
    # Operator accounts.
    COSTS = "costs"  # charges, interest paid and write-offs (asset, as a loss still to be covered)
    INCOME = "income"  # interest received and unclaimed money (liability)
    OWN_MONEY = "own_money"  # paid in by the operator (liability)
    # Seller accounts.
    HELD = "held"  # protected (liability)
    AVAILABLE = "available"  # withdrawable (liability)
    IN_PAYOUT = "in_payout"  # on its way to the seller's bank (liability)
    REFUNDABLE = "refundable"  # on its way back to the buyer (liability)
    RECEIVABLE = "receivable"  # owed by the seller after a clawback (asset)


SELLER_KINDS = frozenset(
    {
        AccountKind.HELD,
        AccountKind.AVAILABLE,
        AccountKind.IN_PAYOUT,
        AccountKind.REFUNDABLE,
        AccountKind.RECEIVABLE,
    }
)

# Debit-normal accounts: their balance is debits minus credits, that of all others credits minus debits.
ASSET_KINDS = frozenset(
    {
        AccountKind.INCOMING,
        AccountKind.BANK_CASH,
        AccountKind.CASH_TRANSIT,
        AccountKind.COSTS,
        AccountKind.PROVIDER_RESERVE,
        AccountKind.RECEIVABLE,
    }
)
