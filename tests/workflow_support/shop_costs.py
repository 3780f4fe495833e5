"""Let a shop advance refunds and credit sellers."""

from holdfast.office.shops.terms.commands import UpdateShop
from tests.workflow_support.commands import execute


def allow_costs(harness, shop, *, currency="CNY", **limits):
    """Set `refund_advance` or `credit_limit`, in minor units. The database must be finalized."""
    amounts = {name: str(minor) for name, minor in limits.items()}
    execute(harness, UpdateShop(shop=shop, currency=currency, **amounts))
