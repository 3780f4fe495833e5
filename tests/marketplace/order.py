"""The truth about one order: what its buyer paid and kept, and until when they could object."""

import math
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from fractions import Fraction

from tests.marketplace.clock import DAY_SECONDS, days, until
from tests.marketplace.promises import Promise, Subject, money, require
from tests.marketplace.references import as_typed, new_reference


@dataclass(frozen=True)
class Article:
    """A row of the buyer's invoice, and what the shop earns of its price: all of it, for postage."""

    name: str
    price: int
    commission: int


@dataclass(eq=False)
class Item:
    """
    One seller's part of an order. `fee` replaces the shop's rate of commission.

    If it lists its `articles`, the seller is due the price of each that the buyer keeps, less its commission.
    Money that goes back for no particular article lowers all their prices alike.
    """

    seller: Subject
    price: int
    fee: int | None = None
    articles: tuple[Article, ...] = ()

    @classmethod
    def of(cls, seller, *articles):
        price = sum(article.price for article in articles)
        fee = sum(article.commission for article in articles)
        return cls(seller, price, fee, articles)

    def __post_init__(self):
        self.kept = self.price
        self.returned = []
        """The articles whose price the shop has refunded by name."""
        self.unpaid = 0
        """What the shop took off the price before the buyer paid."""
        self.deducted_for_now = 0
        """The chargeback of an open dispute; negative while the provider has returned an assigned refund."""
        self.unnamed = 0
        """What the provider has deducted before the shop has said for which item."""
        self.refunded_late = 0
        """What the shop refunded at its provider when Holdfast no longer accepted a request."""

    @property
    def due(self):
        """The price of what the buyer kept, less commission."""
        return self.less_commission(self.kept)

    def less_commission(self, amount):
        if left := [article for article in self.articles if article not in self.returned]:
            earnings = sum(article.price - article.commission for article in left)
            return amount * Fraction(earnings, sum(article.price for article in left))
        bps = self.seller.shop.terms.fee_bps
        rate = Fraction(bps, 10_000) if self.fee is None else Fraction(self.fee, self.price)
        return amount * (1 - rate)

    def part(self, amount, article=None):
        named = {"fee": article.commission} if article else {}
        return [{"seller_id": self.seller.id, "amount": amount, **named}]


class Order(Subject):
    def __init__(self, parent, id_, items, *, is_card, is_pre_order=False):
        """`parent` is the shop, or the subject whose story includes this order."""
        self.shop = shop = items[0].seller.shop
        super().__init__(id_, parent.story if parent else id_, shop.world.rng(id_))
        self.items = items
        self.is_card = is_card
        self.is_pre_order = is_pre_order
        self.amount = sum(item.price for item in items)
        self.reference = new_reference(shop, len(shop.orders) + 1)
        self.typed_reference = as_typed(self.reference, shop.world.rng(f"{id_} typing"))
        self.card_reference = f"pi_{self.reference}"
        self.has_notices = is_card and shop.world.rng(f"{id_} notices").random() < shop.terms.notice_share
        self.cases = []
        """Its refunds and disputes at the provider, if the shop passes them on as notices."""
        self.buyer = shop.world.bank.open_account("Buyer", self, shop)
        self.payer = self.buyer
        """The account from which it is paid; that of another order if one buyer pays both at once."""
        self.protection_days = self.rng.choice((shop.terms.protection_days,) * 4 + (3, 5))
        self.credit = None
        """The one bank entry that pays the order, if a single one does."""
        self.is_recalled = False
        self.was_charged_back = False
        """Whether the provider has reported a chargeback, even one that it has reversed since."""
        self.discount = 0
        """What the buyer gained at the shop's cost."""
        self.possible_gain = 0
        """What else they gained at its cost, if they won a race."""
        self.nettable = 0
        """What was missing from the first payment, and may be netted against any seller's refund."""
        self.changes = 0
        """How often money moved; each time can round the commission."""
        self.fundings = []
        """Functions that return the earliest time at which Holdfast can have had the buyer's money."""
        self._reported_at = self._delivered_at = math.inf
        self._promised_at = 0
        """The date by which a postponed order will be delivered."""
        shop.orders[id_] = self
        for item in items:
            item.seller.items.append((self, item))

    async def send(self, type_, *, may=(), **fields):
        return await self.shop.send(self, type_, {"order_id": self.id, **fields}, may=may)

    async def report(self, *, reports_delivery=True):
        """Report the order to Holdfast, and later its delivery, unless the story does that."""
        splits = [
            item.part(item.price)[0] | ({} if item.fee is None else {"fee": item.fee}) for item in self.items
        ]
        card = {"provider": self.shop.provider.name, "provider_reference": self.card_reference}
        self._reported_at = time.time()
        await self.send(
            "order.paid",
            buyer_id=f"b-{self.payer.iban[-10:]}",
            amount=self.amount,
            currency="EUR",
            paid_at=datetime.now(UTC).isoformat(),
            bank_reference=self.reference,
            splits=splits,
            protection_days=self.protection_days,
            **(card if self.is_card else {}),
        )
        if self.is_pre_order:
            # It arrives when an ordinary order's money would have been released.
            late_days = self.shop.terms.delivery_days + self.protection_days + 0.5
            asked_at = time.time()
            await self.postpone(late_days + 2)
            # The promised date does not move while the shop waits for the answer, so neither do the goods.
            waited_days = (time.time() - asked_at) / DAY_SECONDS
            self.shop.world.play(self, self.deliver(late_days - waited_days))
        elif reports_delivery and self.shop.terms.period_starts == "delivery":
            self.shop.world.play(self, self.deliver(self._draw_days_to_delivery()))

    def _draw_days_to_delivery(self):
        """Three in ten parcels miss their deadline, some by more than a protection period."""
        if self.rng.random() < 0.7:
            return self.rng.random()
        late_days = self.shop.world.rng(f"{self.id} parcel").uniform(0, self.protection_days + 1)
        return self.shop.terms.delivery_days + late_days

    async def postpone(self, for_days):
        """Promise the goods for a later date, and return whether Holdfast has accepted that."""
        promised_at = time.time() + for_days * DAY_SECONDS
        deliver_by = datetime.fromtimestamp(promised_at, UTC).isoformat()
        answer = await self.send("order.postponed", deliver_by=deliver_by, may=["already_resolved"])
        if answer.rejection:
            await self.was_too_late(self.items[0], answer)
        else:
            self._promised_at = max(self._promised_at, promised_at)
        return not answer.rejection

    async def arrived(self):
        """Wait for the goods of a pre-order."""
        await until(lambda: not self.is_pre_order or self._delivered_at < math.inf, f"{self.id} to arrive")

    async def deliver(self, after_days=0):
        await days(after_days)
        self._delivered_at = time.time()
        await self.send("order.delivered", may=["already_resolved"])

    def transfer(self, amount, purpose=None, *related, text=None):
        """Without a `purpose`, operators leave the credit alone, so Holdfast must handle it."""
        text = text or self.typed_reference
        return self.shop.world.bank.credit(self.buyer, amount, text, purpose, *related)

    def pay(self):
        """Pay the whole amount."""
        if self.is_card:
            self.shop.provider.charge(self, self.amount)
        else:
            self.is_recalled = False
            credit = self.credit = self.transfer(self.amount)
            self.fundings.append(lambda: credit.reported_at)

    async def sell(self):
        """Go through the usual life of an order."""
        await self.report()
        self.pay()
        await self.released()

    def events(self, type_, **fields):
        return self.shop.books.find(type_, order_id=self.id, **fields)

    async def funded(self, times=1):
        def is_funded():
            early = any(event["funded"] for event in self.events("order.held"))
            return max(early, len(self.events("order.funded"))) >= times

        await until(is_funded, f"{self.id} to be funded")

    async def released(self):
        """Wait for the release of every hold that has money left."""
        await self.shop.event("order.held", order_id=self.id)
        for item in self.items:
            if item.kept:
                await self.shop.event("hold.released", order_id=self.id, seller_id=item.seller.id)

    async def was_too_late(self, item, answer):
        """Check a rejection of the buyer's request, which is right only after a timely release."""
        await until(
            lambda: self.events("hold.released", seller_id=item.seller.id),
            f"the release that would explain `{answer}`",
            Promise.BUYER,
        )
        self.check_protection()
        arrived_by = self.shop.channel.arrived_by[answer["event_id"]]
        is_late = arrived_by >= self._protected_intervals()[0][1]
        require(is_late, Promise.BUYER, f"the request arrived in time, and got `{answer}`", self)

    async def ends(self):
        """Wait until nothing is held, and the buyer and the sellers have what they should."""

        async def has_ended():
            status = await self.shop.ask("order.status_requested", order_id=self.id)
            return status["state"] in {"released", "refunded", "cancelled"} and "why" not in status.data

        books = self.shop.books
        await self.shop.event("order.held", order_id=self.id)
        await until(
            lambda: not any(books.held(self.id, item.seller.id) for item in self.items),
            f"the end of {self.id}",
        )
        self.check_protection()
        await until(lambda: not self.sellers_error(), self.sellers_error, Promise.SELLER)
        await until(lambda: not self.buyers_error(), self.buyers_error)
        await until(has_ended, f"{self.id} to wait for nothing")

    def check_funding(self):
        """Check that only the buyer's own transfers have funded the order, apart from operators' mistakes."""
        funded = self.events("order.funded")
        if self.is_card or not funded or self.events("order.unfunded", reason="match_undone"):
            return
        entries = self.shop.world.bank.entries.values()
        paid = sum(entry.amount for entry in entries if entry.account is self.payer and entry.amount > 0)
        credited = sum(event.data.get("credited", event["amount"]) for event in funded)
        message = f"{money(credited)} have funded the order, and its buyer has sent {money(paid)}"
        require(credited <= paid, Promise.EVERYONE, message, self)

    def check(self):
        self.check_funding()
        self.check_protection()
        require(not self.sellers_error(), Promise.SELLER, self.sellers_error(), self)
        require(not self.buyers_error(), Promise.EVERYONE, self.buyers_error(), self)

    @property
    def roundings(self):
        return 1 + self.changes

    def sellers_error(self):
        errors = []
        for item in self.items:
            earned = self.shop.books.earned(order_id=self.id, seller_id=item.seller.id)
            if abs(earned - item.due) > self.roundings:
                errors.append(
                    f"{item.seller.id} has {money(earned)} of {self.id}, and should have {money(item.due)}"
                )
        return "; ".join(errors)

    def buyers_error(self):
        paid = -self.buyer.received
        kept = sum(item.kept for item in self.items)
        if kept - self.discount - paid in {0, self.possible_gain}:
            return ""
        return f"the buyer has paid {money(paid)}, and should have paid {money(kept - self.discount)}"

    def _protected_intervals(self):
        """Return the times in which the buyer could object, the protection period first."""
        terms = self.shop.terms
        period = self.protection_days * DAY_SECONDS
        expected_at = max(self._promised_at, self._reported_at + terms.delivery_days * DAY_SECONDS)
        is_from_delivery = terms.period_starts == "delivery"
        needs_delivery = is_from_delivery and not terms.release_undelivered
        start = self._delivered_at if needs_delivery else min(self._delivered_at, expected_at)
        follows_funding = terms.period_starts != "payment" and terms.funding == "confirmed"
        fundings = [funded_at() for funded_at in self.fundings] if follows_funding else []
        first = (0, max([start, *fundings[:1]]) + period)
        # A pause may miss the release of a hold that was already due.
        pauses = [(since, end) for since, end in self.shop.release_pauses if since < first[1]]
        return [first, *((at, at + period) for at in fundings[1:]), *pauses]

    def check_protection(self):
        """Check that no hold was released while the buyer could still object, or a card case was open."""
        protected = self._protected_intervals()
        for event in self.events("hold.released"):
            released_at = datetime.fromisoformat(event["released_at"]).timestamp()
            for case in self.cases:
                if case.item and case.item.seller.id == event["seller_id"]:
                    is_frozen = any(a < released_at < b for a, b in case.frozen_intervals(protected[0][1]))
                    message = f"{event['seller_id']}'s hold was released while {case.id} was unsettled"
                    require(not is_frozen, Promise.BUYER, message, self)
            for since, end in protected:
                # `released_at` is cut off at the millisecond.
                early = end - released_at - 0.001
                message = f"{event['seller_id']}'s hold was released {early / DAY_SECONDS:.2f} days early"
                require(released_at < since or early <= 0, Promise.BUYER, message, self)
