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
    """An account. `tools.accounts_page` copies each member's docstring into the manual."""

    # Shop accounts.
    INCOMING = "incoming"
    """Orders that the shop has reported and the bank has not confirmed, and reversed credits."""
    BANK_CASH = "bank_cash"
    """Cash at the bank."""
    CASH_TRANSIT = "cash_transit"
    """Cash on its way between two of your bank accounts, until both entries arrive."""
    SUSPENSE = "suspense"
    """Unmatched bank entries."""
    RECEIVED = "received"
    """Paid by a buyer and not yet held; also a card surplus, or opening balances on their way to sellers."""
    FEES = "fees"
    """The shop's commission and deposits, less its costs."""
    RECOVERED = "recovered"
    """Clawed back from sellers, mostly for the shop's buyers."""
    SHOP_IN_PAYOUT = "shop_in_payout"
    """Reserved for a payout to the shop."""
    CLEARING = "clearing"
    """Paid by a card provider, not yet applied to orders; negative while the shop covers a deduction."""
    PROVIDER_RESERVE = "provider_reserve"
    """Withheld by a card provider. It is an asset, but not cash."""

    # Operator accounts.
    COSTS = "costs"
    """The company's bank charges, interest paid and write-offs."""
    INCOME = "income"
    """The company's interest received and unclaimed money."""
    OWN_MONEY = "own_money"
    """Funds that the company has paid in."""

    # Seller accounts.
    HELD = "held"
    """In escrow."""
    AVAILABLE = "available"
    """Withdrawable."""
    IN_PAYOUT = "in_payout"
    """Reserved for a withdrawal."""
    REFUNDABLE = "refundable"
    """Due back to the buyer."""
    RECEIVABLE = "receivable"
    """The seller's debt."""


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
