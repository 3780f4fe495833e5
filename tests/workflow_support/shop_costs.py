"""Let a shop advance refunds and credit sellers."""

from tests.workflow_support.commands import execute
from workers.shops.terms.commands import UpdateShop


def allow_costs(harness, shop, *, currency="CNY", **limits):
    """Set `refund_advance` or `credit_limit`, in minor units. The database must be finalized."""
    amounts = {name: str(minor) for name, minor in limits.items()}
    execute(harness, UpdateShop(shop=shop, currency=currency, **amounts))
