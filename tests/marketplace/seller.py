"""A seller: what they can do through the shop's screens or on the seller page, and what they are owed."""

import hashlib
import itertools
import math
import secrets
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import httpx

from tests.marketplace.bank import Account
from tests.marketplace.clock import days, until
from tests.marketplace.order import Item, Order
from tests.marketplace.promises import Promise, Subject, money, require
from tests.workflow_support.passkeys import Device

# The field of each request that the seller page fills with the event's id. The shop does the same.
_ID_FIELDS = {
    "seller.enrolled": "destination_id",
    "withdrawal.requested": "withdrawal_id",
    "seller.schedule_set": "schedule_id",
}


@dataclass(frozen=True)
class Destination:
    id: str
    account: Account
    is_own: bool = True


class Seller(Subject):
    def __init__(self, shop, id_, story=None):
        super().__init__(id_, story or id_, shop.world.rng(id_))
        self.shop = shop
        self.name = f"Seller {id_}"
        self.password = "first pass phrase"
        self.device = None
        """The device that has their passkey."""
        self.last_signature = None
        self.uses_page = self.rng.random() < 0.3
        self.items = []
        self.accounts = []
        self.destination = None
        self.destinations = {}
        """The destination of each withdrawal and schedule, by its id."""
        self.extra = 0
        """The shop's credits, less operators' clawbacks."""
        self.carried_over = 0
        """What the shop's previous system owed."""
        self.repaid = 0
        self.has_left = False
        self._numbers = itertools.count(1)
        shop.sellers[id_] = self

    async def request(self, type_, fields, secrets_=None, *, may=(), registers=False):
        """Send a request, and return its answer. With `registers`, it has a new device's passkey."""
        event_id = f"page-{secrets.token_hex(16)}" if self.uses_page else self.shop.new_id("e")
        data = {"seller_id": self.id, **fields}
        if type_ in _ID_FIELDS:
            data[_ID_FIELDS[type_]] = event_id
        if type_ != "seller.enrolled" and type_ in _ID_FIELDS:
            self.destinations[event_id] = self.destinations[fields["destination_id"]]
        if registers:
            new_device = Device(origin=self.shop.world.holdfast.sellers_url)
            secrets_ = secrets_ | {"new_passkey": new_device.register(event_id)}
        sealed = {} if secrets_ is None else {"sealed": self.shop.seal(event_id, data, secrets_)}
        if sealed and self.device and type_ != "withdrawal.requested":
            sealed["passkey_signature"] = self.last_signature = self.device.sign(sealed["sealed"])
        if self.uses_page:
            token = await self._follow_link()
            async with self.shop.sending(self, type_, data):
                await self._post(token, {"type": type_, "id": event_id, "data": fields | sealed})
            answer = await until(lambda: self.shop.books.answer_to(event_id), f"the answer to {type_}")
            self.shop.expect(self, answer, may)
        else:
            answer = await self.shop.send(self, type_, data | sealed, may=may, event_id=event_id)
        if registers and not answer.rejection:
            require(answer.data.get("has_new_passkey"), Promise.SHOP, f"`{answer}` omits the new passkey")
            self.device = new_device
        return answer

    async def _follow_link(self):
        token = secrets.token_urlsafe(32)
        link = {"link_id": hashlib.sha256(token.encode()).hexdigest(), "return_url": "https://shop.example/"}
        await self.shop.send(self, "seller.link_requested", {"seller_id": self.id, **link})
        return token

    async def download_statement(self, query):
        world = self.shop.world
        headers = {"Authorization": f"Bearer {await self._follow_link()}"}
        url = f"{world.holdfast.sellers_url}/api/statement.csv"

        async def answered():
            response = await world.http.get(url, params=query, headers=headers)
            return response.status_code != 503 and response.raise_for_status()

        return (await until(answered, "the page's statement", Promise.ACCOUNTANT)).text

    async def _post(self, token, body):
        async def is_answered():
            url = f"{world.holdfast.sellers_url}/api/requests"
            headers = {"Authorization": f"Bearer {token}"}
            # A seller sends the same request again after a broken connection, as a shop does.
            with suppress(httpx.TransportError):
                response = await world.http.post(url, json=body, headers=headers)
                return response.status_code not in {202, 503} and response.raise_for_status()
            return False

        world = self.shop.world
        try:
            await until(is_answered, f"the page's answer to {body['type']}", Promise.SHOP)
        except httpx.HTTPStatusError as error:
            require(False, Promise.SHOP, f"the seller page refuses {body['type']}: {error.response.text}")

    def open_account(self, holder=None):
        self.accounts.append(self.shop.world.bank.open_account(holder or self.name, self, self.shop))
        return self.accounts[-1]

    async def join(self):
        await self.enrol()
        if self.shop.terms.verification == "required":
            await self.verify()

    async def add_account(self, account, *, holder=None, is_own=True, **options):
        """Enrol an account; return its destination, or the rejection."""
        number = {"type": "iban", "iban": account.iban, "holder_name": holder or account.holder}
        content = {"password": self.password, "destination": number}
        answer = await self.request("seller.enrolled", {}, content, **options)
        if answer.rejection:
            return answer
        destination = self.destinations[answer["event_id"]] = Destination(answer["event_id"], account, is_own)
        return destination

    async def enrol(self):
        """Enrol a new account, and use it from now on."""
        registers = self.shop.terms.require_passkey and self.device is None
        self.destination = await self.add_account(self.open_account(), registers=registers)

    async def set_passkey(self, *, may=()):
        return await self.request(
            "seller.passkey_set", {}, {"password": self.password}, may=may, registers=True
        )

    async def remove_account(self, destination):
        fields = {"destination_id": destination.id}
        await self.request("seller.destination_removed", fields, {"password": self.password})

    async def verify(self, status="verified"):
        """Send the verdict of the shop's identity check."""
        data = {"seller_id": self.id, "status": status, "reference": "case-1"}
        data["decided_at"] = datetime.now(UTC).isoformat()
        event_id = self.shop.new_id("e")
        data["sealed"] = self.shop.seal(event_id, data, {"holder_name": self.name})
        await self.shop.send(self, "seller.verification_changed", data, event_id=event_id)

    async def set_schedule(self, destination):
        fields = {"destination_id": destination.id, "currency": "EUR", "interval": "daily"}
        answer = await self.request("seller.schedule_set", fields, {"password": self.password})
        return answer["event_id"]

    async def balance(self):
        answer = await self.shop.ask("balance.requested", seller_id=self.id, may=["unknown_seller"])
        empty = dict.fromkeys(("held", "available", "in_payout", "paid_out", "owed", "held_back"), 0)
        return empty | next(iter(answer.data.get("balances", ())), {})

    async def withdraw(self, destination=None, *, minimum=None, at_most=math.inf, may=()):
        """Withdraw all that can be withdrawn; return the answer, or None if there is too little."""
        balance = await self.balance()
        amount = min(at_most, balance["available"] - balance["held_back"])
        if amount < (minimum or self.shop.terms.minimum or 1):
            return None
        fields = {"amount": amount, "currency": "EUR", "destination_id": (destination or self.destination).id}
        answer = await self.request(
            "withdrawal.requested", fields, {"password": self.password}, may=["insufficient_funds", *may]
        )
        if answer.rejection != "insufficient_funds":
            return answer
        await until(self._has_lost_money, f"a debit, case or payout that explains `{answer}`", Promise.SHOP)
        return None

    def _has_lost_money(self):
        runs = self.shop.books.find("withdrawal.accepted", "withdrawal.pending", seller_id=self.id)
        debits = self.shop.books.find("seller.debited", seller_id=self.id)
        is_held_back = any(
            order.events("loss.unassigned") or any(case.notices for case in order.cases)
            for order, _ in self.items
        )
        return debits or is_held_back or any("schedule_id" in run.data for run in runs)

    def new_order(self, price, *, is_card=False):
        """Return an order that belongs to this seller's story."""
        return Order(self, f"{self.id}-o{next(self._numbers)}", [Item(self, price)], is_card=is_card)

    async def sell(self, price=None):
        order = self.new_order(price or self.rng.randint(100_00, 300_00))
        await order.sell()
        return order

    async def sell_and_withdraw(self, destination=None, **options):
        """Sell until a withdrawal has money; other buyers' chargebacks may take it first."""
        while not (answer := await self.withdraw(destination, **options)):
            await self.sell()
        return answer

    async def outcome(self, withdrawal):
        id_ = withdrawal["withdrawal_id"]
        return await until(lambda: self.shop.books.outcome(id_), f"the end of withdrawal {id_}")

    async def keep_withdrawing(self):
        while not self.has_left:
            await days(self.rng.uniform(1, 3))
            if not self.shop.world.is_trading:
                return
            if self.rng.random() < 0.3 and (withdrawal := await self.withdraw()):
                await self.outcome(withdrawal)

    def check_payments(self):
        """Compare the bank's payments to the seller with what their buyers kept."""
        paid = sum(account.received for account in self.accounts)
        due = self.carried_over + self.extra + sum(item.due for _, item in self.items)
        is_right = abs(paid - due) <= sum(order.roundings for order, _ in self.items)
        require(is_right, Promise.SELLER, f"the bank has paid {money(paid)}; {money(due)} is due", self)
