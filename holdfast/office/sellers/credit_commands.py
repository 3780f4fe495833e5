"""The operator command that credits a shop's money to a seller."""

from typing import Annotated

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money, required_currency
from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from holdfast.office.sellers.actions import SELLER_CREDITED
from schemas.reasons import Reason
from workers.escrow.clawbacks.store import find_owed
from workers.escrow.credits import store
from workers.escrow.credits.booking import CreditBooking
from workers.escrow.credits.decisions import decide_credit
from workers.escrow.credits.store import SellerCredit


class CreditSeller(Command):
    """
    Give a seller money from the shop's platform balance.

    It repays the seller's debt first, and the rest is withdrawable at once. Only that rest must be payable.
    It comes from clawed-back money first, and then from the shop's fees and deposits.
    The shop's --credit-limit does not apply. Repeating a credit with the same --id moves no money.
    """

    policy = Policy("seller credit", Approval.TWO, "crediting a seller")
    example = "acme s-1 --id goodwill-7 --amount '10.50 EUR' --why 'ticket 4711'"
    button = "credit the seller"
    form = Form(
        "Credit a seller",
        "The amount comes from the shop's platform balance. It repays the seller's debt first, and the rest"
        " is withdrawable at once.",
        labels={"credit": "Id"},
    )

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    credit: Annotated[
        fields.ExternalId, Option("--id", help="The credit's id; it must differ from the shop's own credits.")
    ]
    amount: Annotated[fields.PositiveAmount, fields.amount_option("The amount to credit.")]
    currency: fields.AmountCurrencyOption = None
    why: fields.RequiredWhyOption

    def check(self) -> None:
        required_currency(self.currency, self.amount)

    def facts(self, connection: Connection) -> Facts:
        currency = required_currency(self.currency, self.amount)
        owed_minor = find_owed(connection, self.shop, self.seller).get(currency, 0)
        payable_minor = max(0, find_platform_balance(connection, self.shop, currency).left_minor)
        return [
            ("Debt now", money(owed_minor, currency)),
            ("Becomes available", money(max(0, self.amount.minor - owed_minor), currency)),
            ("Payable platform balance", money(payable_minor, currency)),
        ]

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        currency = required_currency(self.currency, self.amount)
        credit = SellerCredit(
            shop_id=self.shop,
            credit_id=self.credit,
            seller_id=self.seller,
            amount_minor=self.amount.minor,
            currency=currency,
            reason=self.why,
        )
        what = f"{money(credit.amount_minor, currency)} to seller {self.seller} of {self.shop}"
        booking = CreditBooking(context.work, [credit])
        known = store.find_credit(context.connection, self.shop, self.credit)
        details = {"id": self.credit, "amount": credit.amount_minor, "currency": currency}
        data = {"shop": self.shop, "seller": self.seller, **details, "again": known is not None}
        if known is not None and known.content != credit.content:
            raise CommandFailed(
                f"credit {self.credit} already exists with different details:"
                f" {money(known.amount_minor, known.currency)} to seller {known.seller_id}; use another --id"
            )
        if known is not None:
            return Result(data, f"credit {self.credit} of {what} is already booked; no money was moved")
        if refused := booking.book(credit):
            cause = refused.detail.partition(": ")[2]
            if refused.reason is Reason.INSUFFICIENT_FUNDS:
                cause += f": {self._describe_shortage(context.connection, currency)}"
            raise CommandFailed(f"cannot credit {what}: {cause}")
        context.record(SELLER_CREDITED, f"{self.shop}/{self.seller}", details)
        return Result(data, f"credited {what}")

    def _describe_shortage(self, connection: Connection, currency: str) -> str:
        """Say how the largest possible credit would be paid, and which deposit would cover this one."""
        balance = find_platform_balance(connection, self.shop, currency)
        owed_minor = find_owed(connection, self.shop, self.seller).get(currency, 0)
        most_minor = owed_minor + max(0, balance.left_minor)
        most = decide_credit(most_minor, balance, owed_minor=owed_minor, by_operators=True)
        if most is None:
            raise RuntimeError("the payable platform balance does not cover itself")
        missing_minor = self.amount.minor - owed_minor - balance.left_minor
        return (
            f"`recovered` can pay {money(most.recovered_minor, currency)} and `fees`"
            f" {money(most.fees_minor, currency)}, so `fees` needs {money(missing_minor, currency)} more:"
            f" book a deposit with `holdfast shop deposit`, or see `holdfast shop payout list {self.shop}`"
        )
