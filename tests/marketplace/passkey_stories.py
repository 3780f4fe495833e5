"""
Sellers with passkeys, and a thief who has the shop's key and their passwords.

The thief uses whatever Holdfast accepts, and no operator notices him, except in the review of a withdrawal.
"""

import copy
from types import SimpleNamespace

from tests.marketplace.promises import Promise, money, require
from tests.marketplace.seller import Destination

_REFUSED = ["passkey_required"]
_PART = 15_00


class Thief:
    def __init__(self, seller):
        self.seller = seller
        self.as_seller = copy.copy(seller)
        self.as_seller.uses_page = False
        self.as_seller.device = None
        # It has the seller's name, but is not among the accounts whose payments count as theirs.
        self.account = seller.shop.world.bank.open_account(seller.name, seller, seller.shop)

    async def tries_everything(self, *stolen_devices):
        """Try each guarded change unsigned, with the seller's last signature, and with these devices."""
        thief = self.as_seller
        seller = self.seller
        copier = SimpleNamespace(sign=lambda _sealed: seller.last_signature)
        password = {"password": thief.password}
        own = {"destination_id": seller.destination.id}
        changes = (
            ("seller.schedule_set", own | {"currency": "EUR", "interval": "daily"}, password),
            ("seller.destination_removed", own, password),
            (
                "seller.password_changed",
                {},
                {"old_password": thief.password, "new_password": "his own choice"},
            ),
        )
        for device in (None, *([copier] if seller.last_signature else ()), *stolen_devices):
            thief.device = device
            await thief.set_passkey(may=_REFUSED)
            await self.pays_himself(may=_REFUSED)
            for change in changes:
                answer = await thief.request(*change, may=_REFUSED)
                require(answer.rejection, Promise.SELLER, f"a thief's {change[0]} was accepted")

    async def pays_himself(self, **options):
        thief = self.as_seller
        destination = await thief.add_account(self.account, is_own=False, **options)
        if isinstance(destination, Destination):
            await thief.outcome(await thief.withdraw(destination))
        loot = self.account.received
        require(not loot, Promise.SELLER, f"the bank has paid {money(loot)} to a thief")


async def _is_paid(seller):
    """Withdraw a part of the balance, which must reach the seller's current account."""
    account = seller.destination.account
    before = account.received
    await seller.outcome(await seller.withdraw(at_most=_PART))
    paid = account.received - before
    require(paid == _PART, Promise.SELLER, f"{money(paid)} of {money(_PART)} has reached the seller")


async def _open_a_reset(seller):
    pending = await seller.request("seller.reset_requested", {})
    await seller.shop.world.operators.reset_password(seller, pending["event_id"])


async def _reset_both_factors(seller):
    await _open_a_reset(seller)
    seller.password = "pass phrase after the reset"
    seller.device = None
    await seller.request("seller.password_changed", {}, {"new_password": seller.password}, registers=True)


async def replaces_the_passkey(seller):
    """The thief gets the old device too. All that he can do is pay the seller."""
    old = seller.device
    await seller.set_passkey()
    await seller.enrol()
    thief = Thief(seller)
    await thief.tries_everything(old)
    await _is_paid(thief.as_seller)


async def loses_the_device(seller):
    """The thief finds it after the reset, and has learnt the new password."""
    lost, seller.device = seller.device, None
    await _is_paid(seller)
    await _reset_both_factors(seller)
    await Thief(seller).tries_everything(lost)
    await seller.enrol()
    await _is_paid(seller)


async def has_a_thiefs_reset_cancelled(seller):
    thief = Thief(seller)
    await _open_a_reset(thief.as_seller)
    cancel = ("seller", "reset-password", seller.shop.id, seller.id, "--cancel")
    await seller.shop.world.operators.decide(seller, "forgotten or stolen password", *cancel)
    await thief.tries_everything()
    await seller.enrol()
    await _is_paid(seller)


async def has_a_thief_use_the_reset_first(seller):
    """He then has both factors, so only the review of his new account keeps the money."""
    thief = Thief(seller)
    await _open_a_reset(seller)
    thief.as_seller.password = "the thief's pass phrase"
    await thief.pays_himself(registers=True)
    await _reset_both_factors(seller)
    await _is_paid(seller)


PASSKEY_STORIES = (
    replaces_the_passkey,
    loses_the_device,
    has_a_thiefs_reset_cancelled,
    has_a_thief_use_the_reset_first,
)
