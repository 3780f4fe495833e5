"""Operator action: erase a seller's password and bank accounts."""

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from accounting.journal.balances import read_seller_balances
from holdfast.office.payouts.facts import read_seller_facts
from holdfast.office.sellers.actions import DESTINATION_REMOVED, SELLER_ERASED
from holdfast.office.sellers.erasure import store
from holdfast.office.sellers.erasure.decisions import OpenBusiness, find_obstacles
from ledger.ids import new_id
from ledger.states import ScheduleEnd
from schemas.outgoing import SellerErased
from workers.payout.identity.destinations.store import (
    find_seller,
    list_destinations,
    mark_destinations_erased,
)
from workers.payout.identity.links.store import end_links
from workers.payout.identity.passwords.reset_store import cancel_resets
from workers.payout.identity.passwords.store import erase_password, lock_sellers
from workers.payout.pauses.store import find_frozen
from workers.payout.schedules.ending import end_schedules
from workers.payout.withdrawals.processing import remove_destination


class EraseSeller(Command):
    """
    Erase a seller's password, passkey and accounts, and end their schedules and links.

    It is refused while the seller has a balance, a debt, an open hold, an unfinished payout or a freeze.
    Accounts that no bank was asked to pay are overwritten at once. The others and the verified name are
    overwritten when their retention period ends. The seller can come back only through a password reset.
    """

    policy = Policy("seller erase", Approval.TWO, "erasing a seller", area=Area.SENDERS)
    example = "acme s-1 --why 'ticket 4711'"
    button = "erase the seller"
    form = Form("Erase a seller")

    shop: fields.ShopArgument
    seller: fields.SellerArgument
    why: fields.RequiredReasonOption

    def facts(self, connection: Connection) -> Facts:
        return read_seller_facts(connection, self.shop, self.seller)

    def execute(self, context: Context) -> Result:
        work = context.work
        key = (self.shop, self.seller)
        who = f"seller {self.seller} of {self.shop}"
        context.require_shop(self.shop)
        if find_seller(work.connection, *key) is None:
            raise CommandFailed(f"shop {self.shop} has no seller {self.seller}")
        before = lock_sellers(work.connection, [key]).get(key)
        is_erased = before is not None and before.is_erased and before.password_reset_until is None
        # Operators may have registered an account since, for money that came after the erasure.
        if is_erased and not list_destinations(work.connection, *key):
            return self._result({}, f"{who} is already erased; nothing is changed", changed=False)
        # This also locks a row that did not exist; a refusal rolls it back.
        erase_password(work.connection, *key, now=work.now)
        if obstacles := find_obstacles(self._read_open_business(work.connection)):
            raise CommandFailed(f"{who} cannot be erased yet: {'; '.join(obstacles)}")
        cancel_resets(work.connection, *key, now=work.now)
        end_links(work.connection, *key, now=work.now)
        # Before the destinations go, which would end them for another reason.
        end_schedules(work, key, ScheduleEnd.SELLER_ERASED)
        subject = f"{self.shop}/{self.seller}"
        for destination in list_destinations(work.connection, *key):
            remove_destination(work, (*key, destination.destination_id))
            context.record(DESTINATION_REMOVED, subject, {"destination_id": destination.destination_id})
        accounts = mark_destinations_erased(work.connection, *key, now=work.now)
        work.emit(new_id(), self.shop, SellerErased(seller_id=self.seller))
        context.record(SELLER_ERASED, subject, {"destinations": sorted(accounts)})
        overwritten = sum(accounts.values())
        text = (
            f"{who} is erased; accounts overwritten: {overwritten}; paid accounts kept until"
            f" HOLDFAST_RETAIN_PAYEES_DAYS after the last payout: {len(accounts) - overwritten}"
        )
        return self._result(accounts, text, changed=True)

    def _read_open_business(self, connection: Connection) -> OpenBusiness:
        return OpenBusiness(
            # Counted first: a payout that fails meanwhile then shows in the balances.
            unfinished_payouts=store.count_unfinished_payouts(connection, self.shop, self.seller),
            balances=read_seller_balances(connection, self.shop, {self.seller}),
            is_frozen=bool(find_frozen(connection, [(self.shop, self.seller)])),
            is_recovering=store.is_recovering(connection),
        )

    def _result(self, accounts: dict[str, bool], text: str, *, changed: bool) -> Result:
        data = {
            "shop": self.shop,
            "seller": self.seller,
            "changed": changed,
            "overwritten": sorted(id_ for id_, is_overwritten in accounts.items() if is_overwritten),
            "retained": sorted(id_ for id_, is_overwritten in accounts.items() if not is_overwritten),
        }
        return Result(data, text)
