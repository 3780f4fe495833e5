"""Operator commands for the accounts and reference prefixes that attribute credits to a shop."""

from datetime import timedelta
from typing import Annotated, Final

from pydantic import AfterValidator, Field
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result, Table
from accounting.actions.review import Review
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.account_numbers import check_new_account, check_payable_by_buyers, is_registry_iban
from holdfast.office.shops.actions import SHOP_COLLECTION_ADDED, SHOP_COLLECTION_ENDED
from ledger.ids import ShopId
from ledger.references import MAX_PREFIX_LENGTH, comparable, is_prefix
from workers.shops import collection_store as store
from workers.shops.store import find_bank_ids

_MAX_GRACE_DAYS: Final = 365
_DEFAULT_GRACE_DAYS: Final = 30


def _read_prefix(value: str) -> str:
    key = comparable(value)
    if not is_prefix(key):
        raise ValueError(
            f"must be 1 to {MAX_PREFIX_LENGTH} characters that are valid in a reference, without"
            " spaces, and not of the form RFnn"
        )
    return key


PrefixOption = Annotated[
    Annotated[str, AfterValidator(_read_prefix)] | None,
    Option("--reference-prefix", metavar="P", help="The prefix of the shop's payment references."),
]
AccountOption = Annotated[
    fields.ExternalId | None,
    Option(
        "--collection-account",
        metavar="ACCOUNT",
        help="An account that only this shop's buyers pay into, such as a virtual IBAN.",
    ),
]
BankOption = Annotated[
    fields.Bank | None, Option(help="The account's bank; required if several banks are registered.")
]
GraceOption = Annotated[
    int | None,
    Field(ge=0, le=_MAX_GRACE_DAYS),
    Option(
        help="When adding a shop's first prefix or account: days in which orders may still omit it.",
        show_default=str(_DEFAULT_GRACE_DAYS),
    ),
]


class _CollectionCommand(Command):
    shop: fields.ShopArgument

    review = Review(records=[read_shop])
    prefix: PrefixOption = None
    account: AccountOption = None
    bank: BankOption = None

    def _find_bank(self, context: Context) -> str:
        """Return the given bank, or the only one that is registered."""
        if self.bank is not None:
            context.require_bank(self.bank)
            return self.bank
        banks = find_bank_ids(context.connection)
        if len(banks) != 1:
            raise BadUsage(
                "give --bank: several banks are registered"
                if banks
                else "no bank is registered: run `holdfast bank key add`"
            )
        return banks[0]


class AddCollection(_CollectionCommand):
    """
    Register a payment reference prefix or a collection account, such as a virtual IBAN, for a shop.

    Incoming transfers with that prefix, or to that account, are matched only to this shop's orders.
    """

    policy = Policy("shop collection add", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS)
    example = "acme --reference-prefix ACME"
    button = "add the collection account or prefix"

    grace_days: GraceOption = None

    def check(self) -> None:
        if self.bank is not None and self.account is None:
            raise BadUsage("--bank needs --collection-account")
        if self.prefix is None and self.account is None and self.grace_days is None:
            raise BadUsage("give --reference-prefix, --collection-account or both")

    def execute(self, context: Context) -> Result:
        store.lock_ownership(context.connection)
        context.require_shop(self.shop)
        self.register(context, is_new_shop=False)
        return describe_ownership(context.connection, self.shop)

    def register(self, context: Context, *, is_new_shop: bool) -> None:
        """
        Register the prefix and the account. The caller holds `lock_ownership`.

        A shop that has one from the start has no earlier orders, so it gets no grace period.
        """
        connection = context.connection
        added: dict[str, object] = {}
        if self.prefix is not None and self._add_prefix(connection, self.prefix):
            added["reference_prefix"] = self.prefix
        if self.account is not None:
            bank = self._find_bank(context)
            if self._add_account(connection, self.account, bank):
                added |= {"collection_account": self.account, "bank": bank}
        if added:
            days = _DEFAULT_GRACE_DAYS if self.grace_days is None else self.grace_days
            store.mark_identified(connection, self.shop, grace=timedelta(days=0 if is_new_shop else days))
        if self.grace_days is not None:
            store.change_grace(connection, self.shop, grace=timedelta(days=self.grace_days))
            added["grace_days"] = self.grace_days
        if added:
            context.record(SHOP_COLLECTION_ADDED, self.shop, added)

    def _add_prefix(self, connection: Connection, prefix: str) -> bool:
        known = store.find_prefix(connection, prefix)
        if known is not None and known.shop_id == self.shop and not known.ended:
            return False
        other = store.find_overlapping_prefix(connection, prefix, but_of=self.shop)
        if other is not None:
            raise CommandFailed(
                f"prefix {prefix} overlaps with {other.prefix}, which is or was shop {other.shop_id}'s:"
                " choose one that neither starts with it nor is the start of it"
            )
        orders, example = store.find_open_orders_of_others(connection, prefix, but_of=self.shop)
        if orders:
            raise CommandFailed(
                f"{orders} open orders of other shops begin with {prefix}, such as {example}: their credits"
                f" would be shop {self.shop}'s"
            )
        store.put_prefix(connection, prefix, self.shop)
        return True

    def _add_account(self, connection: Connection, account: str, bank: str) -> bool:
        key = comparable(account)
        if not key:
            raise BadUsage("--collection-account: must not be blank")
        known = store.find_collection_account(connection, bank, key)
        if known is not None and known.shop_id != self.shop:
            raise CommandFailed(
                f"account {account} of bank {bank} is or was shop {known.shop_id}'s, and cannot be"
                " given to another shop"
            )
        if known is not None and not known.ended:
            return False
        check_new_account(connection, bank, account)
        check_payable_by_buyers(account)
        store.put_collection_account(
            connection, bank, key, account=account, is_iban=is_registry_iban(key), shop_id=self.shop
        )
        return True


class EndCollection(_CollectionCommand):
    """
    Retire one of a shop's payment reference prefixes or collection accounts.

    New orders no longer need it. Incoming transfers that still use it belong to this shop, and no other shop
    can ever register it.
    """

    policy = Policy("shop collection end", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS)
    example = "acme --reference-prefix ACME --why 'ticket 4711'"
    button = "end the collection account or prefix"

    def check(self) -> None:
        if (self.prefix is None) == (self.account is None):
            raise BadUsage("give either --reference-prefix or --collection-account")

    def execute(self, context: Context) -> Result:
        connection = context.connection
        store.lock_ownership(connection)
        context.require_shop(self.shop)
        ended = (
            self._end_prefix(connection, self.prefix)
            if self.prefix is not None
            else self._end_account(connection, self.account or "", self._find_bank(context))
        )
        if ended is not None:
            if not store.has_prefix_or_account(connection, self.shop):
                refuse_second_with_neither(connection, self.shop)
                store.mark_unidentified(connection, self.shop)
            context.record(SHOP_COLLECTION_ENDED, self.shop, ended)
        return describe_ownership(connection, self.shop)

    def _end_prefix(self, connection: Connection, prefix: str) -> dict[str, object] | None:
        known = store.find_prefix(connection, prefix)
        if known is None or known.shop_id != self.shop:
            raise CommandFailed(f"shop {self.shop} has no prefix {prefix}")
        if known.ended:
            return None
        store.end_prefix(connection, prefix)
        return {"reference_prefix": prefix}

    def _end_account(self, connection: Connection, account: str, bank: str) -> dict[str, object] | None:
        known = store.find_collection_account(connection, bank, comparable(account))
        if known is None or known.shop_id != self.shop:
            raise CommandFailed(f"shop {self.shop} has no account {account} at bank {bank}")
        if known.ended:
            return None
        store.end_collection_account(connection, bank, comparable(account))
        return {"collection_account": account, "bank": bank}


def refuse_second_with_neither(connection: Connection, shop: ShopId) -> None:
    """Allow only one shop without an account or prefix; with more, a credit's owner would be ambiguous."""
    others = [other for other in store.find_shops_with_neither(connection) if other != shop]
    if others:
        raise CommandFailed(
            f"shop {others[0]} has neither a reference prefix nor a collection account, and only one can:"
            f" give {shop} one with --reference-prefix or --collection-account, or first give"
            f" {others[0]} one with `holdfast shop collection add {others[0]}`"
        )


def describe_ownership(connection: Connection, shop: ShopId) -> Result:
    """List a shop's prefixes and accounts, including ended ones."""
    owned = store.find_ownership(connection, shop)
    rows = [
        ("prefix", "", row["prefix"], row["since"], row["ended_at"]) for row in owned["reference_prefixes"]
    ]
    rows += [
        ("account", row["bank"], row["account"], row["since"], row["ended_at"])
        for row in owned["collection_accounts"]
    ]
    text: list[str | Table] = [Table(("kind", "bank", "what", "since (UTC)", "ended (UTC)"), rows)]
    if all(ended_at is not None for *_, ended_at in rows):
        text.append(
            f"shop {shop} has neither a prefix nor an account: any credit that no other"
            " shop's prefix or account identifies can match its orders"
        )
    return Result(owned, text)
