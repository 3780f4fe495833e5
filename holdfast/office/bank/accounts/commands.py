"""Operator commands for the bank accounts that Holdfast's operator holds."""

import re
from enum import StrEnum
from typing import Annotated, Final

from pydantic import AfterValidator
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result
from accounting.amounts import Amount, money
from accounting.day_close.checks import OPENING_BALANCE_NOTE
from accounting.errors import BadUsage, CommandFailed
from banks.iso20022.calendar_store import find_calendar, find_days_by_hand
from holdfast.office.bank.accounts.forms import read_account_currency
from holdfast.office.bank.actions import (
    BANK_ACCOUNT_ADDED,
    BANK_ACCOUNT_ENDED,
    BANK_ACCOUNT_PAYS_OUT,
    BANK_ACCOUNT_RECEIVES,
    CASH_ASSIGNED,
    QUIET_DAYS_CONFIRMED,
)
from holdfast.office.shops.account_numbers import check_new_account, check_payable_by_buyers, is_registry_iban
from ledger.references import comparable
from schemas.bank_numbers import STRICT_BIC
from schemas.fields import MAX_AMOUNT_MINOR
from schemas.unicode_text import is_nameable
from workers.banking import account_store as store
from workers.payment.statement_entries.operating_accounts import (
    assign_cash,
    count_since_opening,
    explain_waiting,
)
from workers.shops.collection_store import find_collection_account, lock_ownership

# SEPA's limit.
_MAX_HOLDER_LENGTH: Final = 70


class AccountPurpose(StrEnum):
    """Whose money an account holds."""

    CLIENTS = "clients"
    OWN = "own"


def _check_not_blank(account: str) -> str:
    if not comparable(account):
        raise ValueError("must not be blank")
    return account


def _check_holder(holder: str) -> str:
    if not (len(holder) <= _MAX_HOLDER_LENGTH and holder.isprintable() and is_nameable(holder)):
        raise ValueError(f"must be a name of at most {_MAX_HOLDER_LENGTH} characters, on one line")
    return holder


def _read_bic(bic: str) -> str:
    if not STRICT_BIC.fullmatch(bic):
        raise ValueError("must be a BIC of 8 or 11 characters")
    return bic.upper()


def _check_bank_code(code: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9-]{0,34}", code):
        raise ValueError("must be at most 35 letters, digits and hyphens")
    return code


class _AccountCommand(Command):
    bank: fields.BankArgument
    account: Annotated[
        fields.ExternalId,
        AfterValidator(_check_not_blank),
        Argument("ACCOUNT", "The account number, such as an IBAN."),
    ]

    @property
    def key(self) -> str:
        return comparable(self.account)

    def _lock_registered(self, connection: Connection) -> store.RegisteredAccount:
        lock_ownership(connection)
        known = store.lock_bank_account(connection, self.bank, self.key)
        if known is None:
            raise CommandFailed(
                f"account {self.account} is not registered at bank {self.bank}: run `holdfast bank account"
                " add`"
            )
        return known

    def _describe(self, connection: Connection, *, warning: str | None = None) -> Result:
        row = self._lock_registered(connection)
        facts = [row["currency"], row["purpose"]]
        if row["opening"] is not None:
            facts.append(f"opening balance {money(row['opening'], row['currency'])} as of {row['as_of']}")
        if row["payouts"]:
            facts.append("used for payouts")
        if row["ended_at"] is not None:
            facts.append("ended")
        return Result(
            row, f"account {row['account']} of bank {row['bank']}: {', '.join(facts)}", warning=warning
        )


class AddBankAccount(_AccountCommand):
    """
    Register one of your company's bank accounts, so that it can be reconciled with the ledger.

    A client account's opening balance counts as your company's money and covers shortfalls, so sellers' money
    must come by transfer.
    """

    policy = Policy(
        "bank account add",
        Approval.TWO_IN_PRODUCTION,
        area=Area.SETTINGS,
        remark=", with `--opening` everywhere",
    )
    example = "house DE89370400440532013000 --currency EUR --purpose clients"
    button = "register the bank account"

    currency: Annotated[fields.Currency, Option(help="The account's currency (ISO 4217).")]
    purpose: Annotated[
        AccountPurpose, Option(help="Whose money it holds. `safeguarding` counts only clients.")
    ]
    opening: Annotated[
        Annotated[Amount, fields.amount_from(-MAX_AMOUNT_MINOR)] | None,
        fields.amount_option("The opening balance, which counts as your company's money; needs --as-of."),
    ] = None
    as_of: Annotated[
        fields.Day | None, Option(metavar="DAY", help="The day at whose end the opening balance applies.")
    ] = None

    def check(self) -> None:
        if (self.opening is None) != (self.as_of is None):
            raise BadUsage("--opening and --as-of must be given together")
        if self.opening is not None:
            self.opening.minor_in(self.currency)

    def required_approval(self, context: Context) -> str | None:
        return "an opening balance" if self.opening is not None else super().required_approval(context)

    def execute(self, context: Context) -> Result:
        work = context.work
        connection = context.connection
        lock_ownership(connection)
        context.require_bank(self.bank)
        known = store.lock_bank_account(connection, self.bank, self.key)
        opening_minor = None if self.opening is None else self.opening.minor
        given = {
            "currency": self.currency,
            "purpose": self.purpose.value,
            "opening": opening_minor,
            "as_of": self.as_of,
        }
        if known is None:
            check_new_account(connection, self.bank, self.account)
            if self.purpose is AccountPurpose.CLIENTS:
                check_payable_by_buyers(self.account)
            store.insert_bank_account(
                connection,
                self.bank,
                self.account,
                currency=self.currency,
                purpose=self.purpose.value,
                is_iban=is_registry_iban(self.key),
                opening_minor=opening_minor,
                opening_day=self.as_of,
            )
            context.record(BANK_ACCOUNT_ADDED, self.bank, given | {"account": self.account})
            if self.as_of is not None:
                count_since_opening(
                    work, bank_id=self.bank, account_key=self.key, currency=self.currency, after=self.as_of
                )
            explain_waiting(work, self.key)
        elif known["ended_at"] is not None or not given.items() <= known.items():
            raise CommandFailed(
                f"account {self.account} of bank {self.bank} is already registered with different settings"
            )
        covers_shortfalls = self.purpose is AccountPurpose.CLIENTS and (opening_minor or 0) > 0
        return self._describe(connection, warning=OPENING_BALANCE_NOTE if covers_shortfalls else None)


class AssignCash(_AccountCommand):
    """
    Attribute ledger cash that has no bank account to this account.

    Use it for money that was booked before the account was registered; `bank account list` shows the amount.
    No money moves at the bank.
    """

    policy = Policy("bank account assign", Approval.TWO, "assigning cash")
    example = "house DE89370400440532013000 --amount '1250.00 EUR' --id opening --why 'ticket 4711'"
    button = "assign the cash"
    form = Form("Attribute cash to a bank account", figures=read_account_currency, page="/bank")

    amount: Annotated[fields.PositiveAmount, fields.amount_option("The amount, in the account's currency.")]
    id_: Annotated[fields.ExternalId, Option("--id", help="Your idempotency key for this assignment.")]
    why: fields.RequiredWhyOption

    def find_currency(self, connection: Connection) -> str | None:
        accounts = (
            account for account in store.find_bank_accounts(connection) if account["bank"] == self.bank
        )
        return next(
            (account["currency"] for account in accounts if comparable(account["account"]) == self.key), None
        )

    def execute(self, context: Context) -> Result:
        work = context.work
        currency = self._lock_registered(work.connection)["currency"]
        amount_minor = self.amount.minor_in(currency)
        is_new = assign_cash(
            work,
            cash_account=f"{self.bank}/{self.key}",
            currency=currency,
            amount_minor=amount_minor,
            name=self.id_,
        )
        details = {"account": self.account, "amount": amount_minor, "currency": currency, "id": self.id_}
        if is_new:
            context.record(CASH_ASSIGNED, self.bank, details)
        return Result(
            details | {"bank": self.bank, "again": not is_new},
            f"{money(amount_minor, currency)} is assigned to account {self.account} of bank {self.bank}",
        )


class ConfirmQuietDays(_AccountCommand):
    """
    Confirm that an account had no entries since its last statement, at a bank that exports no such days.

    This ends the to-do item for those days, and nothing else: if they had entries, a later export books them.
    """

    policy = Policy("bank account quiet", Approval.ONE)
    example = "house DE89370400440532013000 --through 2026-12-14"
    form = Form(
        "Confirm days without entries",
        "Check in your online banking that the account had no entries since its last statement. If it had"
        " any, a later export still books them.",
        labels={"through": "Up to and including"},
        page="/bank",
    )

    through: Annotated[fields.Day, Option(metavar="DAY", help="The last day without entries.")]

    def execute(self, context: Context) -> Result:
        connection = context.connection
        account = self._lock_registered(connection)["account"]
        days = find_days_by_hand(connection)
        calendar = find_calendar(connection, self.bank)
        if days is None or calendar is None:
            raise CommandFailed(f"operators add no statements of bank {self.bank}: see `bank.by_hand`")
        if calendar.every_business_day:
            raise CommandFailed(
                f"bank {self.bank} issues a statement for each business day, so add that. If it leaves out"
                " days without entries, set `statements.every_business_day = false` in its profile"
            )
        if days.end_of(self.through) > context.now:
            raise CommandFailed(f"--through: {self.through} has not ended at the bank: give an earlier day")
        details = {"account": account, "through": self.through}
        context.record(QUIET_DAYS_CONFIRMED, self.bank, details)
        return Result(
            details | {"bank": self.bank},
            f"account {account} had no entries up to and including {self.through}",
        )


class EndBankAccount(_AccountCommand):
    """Stop using a bank account for payouts and payment instructions. What still arrives is booked."""

    policy = Policy("bank account end", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS)
    example = "house DE89370400440532013000 --why 'ticket 4711'"
    button = "end the bank account"

    def execute(self, context: Context) -> Result:
        if self._lock_registered(context.connection)["ended_at"] is None:
            store.end_bank_account(context.connection, self.bank, self.key)
            context.record(BANK_ACCOUNT_ENDED, self.bank, {"account": self.account})
        return self._describe(context.connection)


class ChooseReceivingAccount(_AccountCommand):
    """
    Make this the account that payment instructions name to buyers.

    A bank account serves all shops in its currency. A shop's collection account replaces it for that shop.
    """

    policy = Policy(
        "bank account instructions", Approval.TWO, "changing where buyers pay", area=Area.SETTINGS
    )
    example = "house DE89370400440532013000 --currency EUR --holder 'Acme GmbH' --why 'ticket 4711'"
    button = "ask buyers to pay into this account"

    holder: Annotated[
        str,
        AfterValidator(_check_holder),
        Option(help="The account's holder, spelled exactly as at the bank."),
    ]
    currency: Annotated[fields.Currency, Option(help="The currency of the orders (ISO 4217).")]
    why: fields.RequiredWhyOption
    bic: Annotated[Annotated[str, AfterValidator(_read_bic)] | None, Option(help="The bank's BIC.")] = None
    bank_code: Annotated[
        Annotated[str, AfterValidator(_check_bank_code)] | None,
        Option(help="The bank's national code, such as a sort code or routing number."),
    ] = None

    def check(self) -> None:
        if not (self.bic or self.bank_code or is_registry_iban(self.key.removesuffix(f"/{self.currency}"))):
            raise BadUsage("an account without an IBAN needs --bank-code or --bic")

    def execute(self, context: Context) -> Result:
        connection = context.connection
        check_payable_by_buyers(self.account)
        lock_ownership(connection)
        owned = find_collection_account(connection, self.bank, self.key)
        if owned is None or store.lock_bank_account(connection, self.bank, self.key) is not None:
            self._check_bank_account(self._lock_registered(connection))
        if owned is not None and owned.ended:
            raise CommandFailed(f"account {self.account} of bank {self.bank} has ended")
        shop = None if owned is None else owned.shop_id
        details = {"holder": self.holder, "bic": self.bic, "bank_code": self.bank_code}
        before = store.receive_into(
            connection, self.bank, self.key, shop_id=shop, currency=self.currency, details=details
        )
        changed = {
            "account": self.account,
            "currency": self.currency,
            "shop": shop,
            "before": before,
            **details,
        }
        context.record(BANK_ACCOUNT_RECEIVES, self.bank, changed)
        buyers = "buyers" if shop is None else f"buyers of shop {shop}"
        return Result(
            changed | {"bank": self.bank},
            f"{buyers} are asked to pay {self.currency} to {self.holder}, account {self.account}",
        )

    def _check_bank_account(self, known: store.RegisteredAccount) -> None:
        label = f"account {self.account} of bank {self.bank}"
        if known["ended_at"] is not None:
            raise CommandFailed(f"{label} has ended")
        if known["purpose"] != AccountPurpose.CLIENTS:
            raise CommandFailed(f"{label} holds the company's money: buyers must pay into a clients' account")
        if known["currency"] != self.currency:
            raise CommandFailed(f"{label} is in {known['currency']}, not in {self.currency}")


class ChoosePayoutAccount(_AccountCommand):
    """Make this the account from which all payouts in its currency are sent."""

    policy = Policy("bank account payouts", Approval.TWO_IN_PRODUCTION, area=Area.SETTINGS)
    example = "house DE89370400440532013000 --why 'ticket 4711'"
    button = "pay out from this account"

    def execute(self, context: Context) -> Result:
        known = self._lock_registered(context.connection)
        if known["ended_at"] is not None:
            raise CommandFailed(f"account {self.account} of bank {self.bank} has ended")
        if not known["payouts"]:
            store.pay_out_from(context.connection, self.bank, self.key, currency=known["currency"])
            details = {"account": self.account, "currency": known["currency"]}
            context.record(BANK_ACCOUNT_PAYS_OUT, self.bank, details)
        return self._describe(context.connection)
