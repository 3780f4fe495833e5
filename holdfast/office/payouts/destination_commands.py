"""Registers the bank accounts to which operators pay shops, and sellers who have none."""

from dataclasses import replace
from typing import Annotated

from pydantic import TypeAdapter, ValidationError

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.policy import Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.payouts.actions import SHOP_DESTINATION_ADDED
from holdfast.office.payouts.records import ACCOUNT_REVIEW, read_shop_accounts
from holdfast.office.shared_records import read_shop
from infra.crypto.destinations import destination_context, mask_destination
from ledger.accounts import NO_SELLER
from ledger.ids import SellerId, ShopId
from schemas.seller_enrolled import BankAccountDestination, Destination, IbanDestination
from workers.payout.identity.destinations import store
from workers.payout.identity.destinations.validation import check_new_destination

NewDestinationArgument = Annotated[fields.ExternalId, Argument("DESTINATION", "Your id for the account.")]
AccountFileOption = Annotated[
    fields.File,
    Option(
        metavar="FILE",
        help="A JSON file with the account, such as {type, iban, holder_name}, or - for stdin.",
    ),
]
_DESTINATION: TypeAdapter[IbanDestination | BankAccountDestination] = TypeAdapter(Destination)


def read_account(file: fields.InputFile) -> IbanDestination | BankAccountDestination:
    try:
        return _DESTINATION.validate_json(file.text)
    except ValidationError as error:
        first = error.errors(include_input=False, include_url=False, include_context=False)[0]
        where = ".".join(map(str, first["loc"])) or "content"
        raise BadUsage(f"--file: {where}: {first['msg']}") from None


def register_account(
    context: Context,
    shop_id: ShopId,
    seller_id: SellerId,
    destination_id: str,
    account: IbanDestination | BankAccountDestination,
) -> bool:
    """Store an account that operators give; return False if it is stored under that id already."""
    vault = context.session.vault
    key = (shop_id, seller_id, destination_id)
    if problem := check_new_destination(context.connection, key, account, requested_at=context.now):
        raise CommandFailed(f"--file: {problem}")
    details = account.model_dump_json().encode()
    if store.insert_destination(
        context.connection,
        key,
        details_encrypted=vault.encrypt(details, destination_context(*key)),
        masked=mask_destination(account.model_dump()),
        now=context.now,
        is_by_operators=seller_id != NO_SELLER,
    ):
        return True
    known = store.find_destinations(context.connection, [key])[key]
    owner = f"shop {shop_id}" if seller_id == NO_SELLER else f"seller {seller_id}"
    if known.is_removed:
        raise CommandFailed(f"destination {destination_id} of {owner} was removed: choose a new id")
    if vault.decrypt(known.details_encrypted, destination_context(*key)) != details:
        raise CommandFailed(
            f"destination {destination_id} of {owner} already names a different account: choose a new id"
        )
    return False


class AddShopDestination(Command):
    """Register a bank account to which a shop's fees can be paid out. It cannot be edited later."""

    policy = Policy(
        "shop destination add",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        uses=Resource.DATABASE | Resource.VAULT,
    )
    example = "acme main --file account.json --why 'ticket 4711'"
    button = "add the shop's account"
    review = replace(ACCOUNT_REVIEW, records=[read_shop, read_shop_accounts])

    shop: fields.ShopArgument
    destination: NewDestinationArgument
    file: AccountFileOption
    why: fields.RequiredReasonOption

    def check(self) -> None:
        read_account(self.file)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        account = read_account(self.file)
        masked = mask_destination(account.model_dump())
        if register_account(context, self.shop, NO_SELLER, self.destination, account):
            context.record(
                SHOP_DESTINATION_ADDED, self.shop, {"destination_id": self.destination, "account": masked}
            )
        return Result(
            {"shop": self.shop, "destination": self.destination, "account": masked},
            f"shop {self.shop} has the destination {self.destination}: {masked}",
        )
