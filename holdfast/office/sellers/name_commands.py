"""Operator action: see the names that a review is about."""

from collections.abc import Mapping

from accounting.actions import fields
from accounting.actions.context import Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.policy import Approval, Policy, Resource
from accounting.errors import CommandFailed
from holdfast.office.sellers.actions import NAMES_COMPARED
from workers.payout.identity.destinations.store import list_destinations
from workers.payout.identity.verification.names import read_mismatches


class CompareNames(Disclosure):
    """Decrypt a seller's verified name, and the holders of those accounts that need review because of it."""

    policy = Policy("seller names", Approval.ONE, uses=Resource.DATABASE | Resource.VAULT)

    shop: fields.ShopArgument
    seller: fields.SellerArgument

    def disclose(self, context: Context) -> Mapping[str, object]:
        context.require_shop(self.shop)
        masks = {
            (self.shop, self.seller, account.destination_id): account.destination
            for account in list_destinations(context.connection, self.shop, self.seller)
        }
        found = read_mismatches(context.connection, context.session.vault, masks)
        if not found:
            raise CommandFailed(
                f"no account of seller {self.seller} needs a name review: each has the verified name or was"
                " approved, or the seller is not verified"
            )
        accounts = []
        for key, masked in masks.items():
            if key in found:
                _, _, destination_id = key
                holder_name = found[key].holder_name
                accounts.append(
                    {"destination_id": destination_id, "account": masked, "holder_name": holder_name}
                )
        details = {"destinations": [account["destination_id"] for account in accounts]}
        context.record(NAMES_COMPARED, f"{self.shop}/{self.seller}", details)
        return {"verified_name": next(iter(found.values())).verified_name or None, "accounts": accounts}
