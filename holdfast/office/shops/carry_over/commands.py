"""The operator command that gives one bank credit to the sellers of a marketplace that moves in."""

from typing import Annotated

from accounting.actions import fields
from accounting.actions.command import WARNING, Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.shared_records import read_shop
from holdfast.office.shops.actions import BALANCES_CARRIED_OVER
from holdfast.office.shops.carry_over import store
from holdfast.office.shops.carry_over.balance_files import BadBalanceFile, BalanceList, read_balances
from holdfast.office.shops.carry_over.decisions import is_total_label
from holdfast.office.shops.carry_over.records import find_carry_over_list, read_carried_balances
from holdfast.office.shops.carry_over.review import (
    describe_doubts,
    describe_erased,
    review_sellers,
    summarize,
)
from ledger.ids import SellerId, key_id
from workers.escrow.credits.booking import book_carried_balances
from workers.escrow.credits.store import SellerCredit, lock_credit_ids
from workers.payment.statement_entries.splitting import claim_for_sellers, lock_credit, require_in_suspense
from workers.payment.statement_entries.store import CARRY_OVER
from workers.payment.statement_entries.suspense_store import StoredCredit
from workers.payout.identity.passwords.store import mark_money_waited
from workers.payout.withdrawals.limit_store import LimitKey, find_limits


class CarryOverBalances(Command):
    """
    Give an incoming transfer to sellers, as their balances from your previous system.

    The file is a CSV file with the columns seller_id, amount and currency, in major units, for up to 10,000
    sellers. Its sum must equal the transfer. Each amount repays the seller's debt first, and the rest is
    withdrawable. Sellers need not be enrolled yet. Repeating the command moves no money.

    Run `shop check-carry-over` before you make the transfer. In production the shop needs a daily withdrawal
    limit: see `shop limits`.

    It refuses an erased seller, and a transfer that is in another currency, is another shop's or a
    provider's, or names an order. A seller's cooling-off period runs from their enrolment, even if that came
    first. If the command stops waiting for a long list, the request goes on: see `holdfast proposal show`.
    """

    policy = Policy("shop carry-over", Approval.TWO, "carrying over balances")
    example = "acme mybank 2026-11-23/7 --file balances.csv --why 'ticket 4711'"
    button = "carry the balances over"
    review = Review(records=[read_shop, read_carried_balances], find_list=find_carry_over_list)
    # The approver sees these as of now.
    may_change = frozenset({"known", "enrolled", WARNING})

    shop: fields.ShopArgument
    bank: fields.BankArgument
    line: fields.LineArgument
    file: Annotated[fields.UnchangedFile, Option(metavar="FILE", help="The list; - reads standard input.")]
    why: fields.RequiredWhyOption

    def check(self) -> None:
        self._read_file()

    def _read_file(self) -> BalanceList:
        try:
            return read_balances(self.file.content)
        except BadBalanceFile as error:
            raise BadUsage(f"{self.file.name}: {error}") from None

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        balances = self._read_file()
        entry = lock_credit(context.work, self.bank, self.line, self.shop)
        lock_credit_ids(context.connection, [self.shop])
        listed = review_sellers(context.connection, self.shop, balances.amounts_minor)
        details = {"shop": self.shop, **summarize(self.file, balances, listed, entry_id=entry.credit_id)}
        noun = "sellers" if len(balances.lines) > 1 else "seller"
        sellers = f"{len(balances.lines):,} {noun} of {self.shop}"
        amount = f"{money(balances.total_minor, balances.currency)} of {self.line}"
        if entry.booked_as == CARRY_OVER:
            carried = store.find_carried_balances(context.connection, self.shop)
            self._require_same(
                balances, [balance for balance in carried if balance.entry_id == entry.credit_id]
            )
            text = f"{amount} is already carried over to {sellers}; no money was moved"
            return Result(details | {"repaid": 0, "again": True}, text)
        self._require_fitting_entry(context, entry, balances)
        if erased := describe_erased(self.file, balances, listed):
            raise CommandFailed(erased)
        self._require_daily_limit(context, balances.currency)
        repaid_minor = self._book(context, entry, balances)
        # The approver's page and the audit read `balances`.
        approved = {"credit_id": entry.credit_id, "balances": balances.amounts_minor}
        context.record(BALANCES_CARRIED_OVER, f"{self.bank}/{self.line}", details | approved)
        repays = f"; {money(repaid_minor, balances.currency)} of it repays debts" if repaid_minor else ""
        skipped = f"; balances of 0, skipped: {balances.skipped:,}" if balances.skipped else ""
        return Result(
            details | {"repaid": repaid_minor, "again": False},
            f"{amount} is carried over to {sellers}{repays}; {len(listed.known):,} had an order or enrolled"
            f" before{skipped}",
            warning=describe_doubts(self.file, balances, listed),
        )

    def _book(self, context: Context, entry: StoredCredit, balances: BalanceList) -> int:
        credits_ = [
            SellerCredit(
                shop_id=self.shop,
                credit_id=self._credit_id(seller_id),
                seller_id=seller_id,
                amount_minor=balance_minor,
                currency=balances.currency,
                reason=self.why,
            )
            for seller_id, balance_minor in balances.amounts_minor.items()
        ]
        if used := store.find_used_credit_id(context.connection, [credit.credit_key for credit in credits_]):
            raise CommandFailed(
                f"shop {self.shop} has used the id {used} for another credit: send this transfer back with"
                " `holdfast suspense return`, and make a new one"
            )
        # An enrolment just before this, or one replayed after a restore, must not skip the cooling-off.
        mark_money_waited(context.connection, [(self.shop, seller_id) for seller_id in balances.lines])
        claim_for_sellers(context.work, entry, self.shop)
        return book_carried_balances(context.work, credits_, entry_id=entry.credit_id)

    def _credit_id(self, seller_id: SellerId) -> str:
        """It depends on nothing that a restore changes, so that the shop recognizes a repeated event."""
        return f"carry-over-{key_id('carry_over', self.bank, self.line, seller_id).hex}"

    def _require_same(self, balances: BalanceList, booked: list[store.CarriedBalance]) -> None:
        listed = {
            (seller, balance_minor, balances.currency)
            for seller, balance_minor in balances.amounts_minor.items()
        }
        if not booked:
            raise CommandFailed(f"credit {self.line} is already carried over to another shop")
        if differing := listed ^ {
            (balance.seller_id, balance.amount_minor, balance.currency) for balance in booked
        }:
            raise CommandFailed(
                f"credit {self.line} is already carried over with another list, which differs for seller"
                f" {min(differing)[0]}: correct an amount with `holdfast clawback add` and"
                " `holdfast seller credit`"
            )

    def _require_fitting_entry(self, context: Context, entry: StoredCredit, balances: BalanceList) -> None:
        require_in_suspense(context.work, entry)
        if entry.part_of is not None:
            raise CommandFailed(
                f"{self.line} is only a part of a transfer: give the balances one of their own"
            )
        if order := store.find_named_order(context.connection, entry.credit_id):
            shop_id, order_id = order
            raise CommandFailed(
                f"credit {self.line} names order {order_id} of shop {shop_id}, so it may be a buyer's money:"
                " use a transfer whose reference and text name no order"
            )
        if entry.currency != balances.currency:
            raise CommandFailed(
                f"credit {self.line} is in {entry.currency}, but {self.file.name} is in {balances.currency}"
            )
        if excess_minor := balances.total_minor - entry.amount_minor:
            totals = (
                f": line {balances.lines[seller_id]} looks like a total row"
                for seller_id, balance_minor in reversed(balances.amounts_minor.items())
                if is_total_label(seller_id) or balance_minor == excess_minor == entry.amount_minor
            )
            raise CommandFailed(
                f"{self.file.name} adds up to {money(balances.total_minor, entry.currency)}, which is"
                f" {money(abs(excess_minor), entry.currency)} {'more' if excess_minor > 0 else 'less'}"
                f" than the {money(entry.amount_minor, entry.currency)} of credit {self.line}"
                + next(totals, "")
            )

    def _require_daily_limit(self, context: Context, currency: str) -> None:
        limits = find_limits(context.connection, LimitKey(self.shop, "shop")).get(currency)
        if context.is_production and (limits is None or limits.per_day_minor is None):
            raise CommandFailed(
                f"shop {self.shop} has no daily withdrawal limit in {currency}, and whoever steals its key"
                " can enrol as any seller who has not enrolled yet: set one with"
                " `holdfast shop limits` and its --per-day"
            )
