"""Executes the stored proposals of `shop add` and `shop onboard`. No command line or form offers them."""

from dataclasses import replace
from typing import ClassVar

from accounting.actions.command import Content
from holdfast.office.shops.onboarding.commands import CreateShop
from holdfast.office.shops.terms.commands import SetTerms, UpdateShop
from ledger.protection_period import PeriodStart


class StoredShopAdd(SetTerms):
    """Register a shop, or change its terms if it exists."""

    policy = replace(UpdateShop.policy, name="shop add")
    has_subcommand = False
    button = "set the shop's terms"


class StoredShopOnboard(CreateShop):
    """Register a shop with its key, and without the recommended terms."""

    policy = replace(CreateShop.policy, name="shop onboard")
    has_subcommand = False
    stored_defaults: ClassVar[Content] = {
        "period_starts": PeriodStart.PAYMENT,
        "accept_overpayments": False,
        "unpaid_days": 0,
    }
