"""Register a shop without a key or a standing rule, so that a test adds only what it is about."""

from holdfast.office.shops.onboarding.commands import CreateShop

# For `holdfast shop create`. An option that follows overrides these.
PLAIN = (
    "--terms-only",
    "--period-starts=payment",
    "--no-accept-overpayments",
    "--unpaid-days=0",
    "--postpone-days=0",
)


def create_plain_shop(shop, **terms):
    """Return the command that `holdfast shop create` submits for `PLAIN` and these terms."""
    plain = {"period_starts": "payment", "accept_overpayments": False, "unpaid_days": 0, "postpone_days": 0}
    return CreateShop(shop=shop, **plain | terms)
