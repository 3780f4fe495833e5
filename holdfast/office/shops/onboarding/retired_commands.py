"""Executes the stored proposals of `shop add` and `shop onboard`. No command line or form offers them."""

from dataclasses import replace
from typing import ClassVar

from accounting.actions.command import Content
from accounting.actions.context import Effect
from holdfast.office.shops.actions import SHOP_ADDED
from holdfast.office.shops.onboarding.commands import CreateShop
from holdfast.office.shops.terms.commands import SetTerms, UpdateShop
from ledger.protection_period import PeriodStart


def _title_of_shop_add(effect: Effect) -> str:
    is_new = any(action["action"] == SHOP_ADDED.name for action in effect)
    return "register the shop" if is_new else "change the shop's terms"


class StoredShopAdd(SetTerms):
    """Register a shop, or change its terms if it exists."""

    policy = replace(UpdateShop.policy, name="shop add")
    has_subcommand = False
    button = "set the shop's terms"
    review = replace(SetTerms.review, title=_title_of_shop_add)


class StoredShopOnboard(CreateShop):
    """Register a shop with its key, and without the recommended terms."""

    policy = replace(CreateShop.policy, name="shop onboard")
    has_subcommand = False
    stored_defaults: ClassVar[Content] = {
        "period_starts": PeriodStart.PAYMENT,
        "accept_overpayments": False,
        "unpaid_days": 0,
    }
