"""A card provider's refunds and disputes, and the shop that passes on each of their webhooks as a notice."""

import asyncio
import math
import time
from dataclasses import dataclass
from datetime import UTC, datetime

from tests.marketplace.books import Event
from tests.marketplace.clock import DAY_SECONDS
from tests.marketplace.promises import Promise, require

_LATEST_DAYS = 1.5
_TAKES_MONEY = {"lost", "refunded"}
_TAKES_NOTHING = {"won", "failed", "ended"}


@dataclass(frozen=True, eq=False)
class Webhook:
    kind: str
    outcome: str
    occurred_at: float
    names_seller: bool


@dataclass
class Notice:
    """One delivery of a webhook, as the shop has passed it on."""

    webhook: Webhook
    sent_at: float
    was_suspended: bool
    was_released: bool
    answered_at: float = math.inf
    answer: Event | None = None


class Case:
    """
    The true state of one refund or dispute. The shop sees only single webhooks, and stores none.

    It has no `item` if it costs no seller anything more: the shop's own refund, or the refund of a surplus.
    """

    def __init__(self, order, amount, item=None, *, reference=None):
        """`reference` is that of another payment of the order's buyer, which Holdfast has no order for."""
        self.order = order
        self.amount = amount
        self.item = item
        self.id = f"{order.id}-case{len(order.cases)}"
        self.webhooks = []
        self.notices = []
        self._shop = order.shop
        self.reference = reference or order.card_reference
        self._rng = order.shop.world.rng(self.id)
        self._deducted = 0
        # An order's only seller bears a case whether or not a notice says so.
        self._needs_name = item is not None and len(order.items) > 1
        order.cases.append(self)
        self._update_unnamed()

    def deduct(self, kind):
        """Put a `refund` or a `chargeback` into the provider's next report."""
        provider = self._shop.provider
        (provider.refund if kind == "refund" else provider.charge_back)(self.order, self.amount)
        self._deducted = self.amount
        self._update_unnamed()

    def reverse(self, kind):
        self._shop.provider.report(f"{kind}_reversal", self.amount, self.order)
        self._deducted = 0
        self._update_unnamed()

    def webhook(self, state, *, names_seller=True):
        """Return the provider's webhook about a new state, such as "dispute won"."""
        self.webhooks.append(Webhook(*state.split(), time.time(), names_seller and self.item is not None))
        return self.webhooks[-1]

    def announce(self, state, *, is_last=True):
        """Deliver a webhook at once or late, and perhaps twice. One that is not the last may be lost."""
        rng = self._rng
        webhook = self.webhook(state, names_seller=self._needs_name or rng.random() < 0.5)
        if is_last or rng.random() < 0.75:
            self._needs_name = False
            for _ in range(rng.choice((1, 1, 2))):
                delay_days = rng.choice((0, rng.uniform(0, _LATEST_DAYS)))
                self._shop.world.play(self.order, self._deliver(webhook, delay_days))

    async def _deliver(self, webhook, after_days):
        await asyncio.sleep(after_days * DAY_SECONDS)
        # A quiet moment checks the money without this notice. With two cases, no line would say whose it is.
        may_act = self._shop.world.quiet.buyers_may_act
        while not may_act.is_set() and self._is_only_case():  # noqa: ASYNC110 - either may change
            await asyncio.sleep(0.1)
        await self.pass_on(webhook)

    async def pass_on(self, webhook):
        """Do all that the shop does about a webhook."""
        shop = self._shop
        order = self.order
        data = {
            "provider": shop.provider.name,
            "provider_reference": self.reference,
            "case_id": self.id,
            "kind": webhook.kind,
            "outcome": webhook.outcome,
            "amount": self.amount,
            "currency": "EUR",
            "occurred_at": datetime.fromtimestamp(webhook.occurred_at, UTC).isoformat(),
            **({"shares": self.item.part(self.amount)} if webhook.names_seller else {}),
        }
        is_ours = self.reference == order.card_reference
        right_ids = ({order.id} if order.events("order.held") else {order.id, None}) if is_ours else {None}
        notice = Notice(webhook, time.time(), shop.is_suspended, bool(order.events("hold.released")))
        self.notices.append(notice)
        self._update_unnamed()
        order.changes += 1
        answer = await shop.send(order, "notice.reported", data)
        notice.answer = answer
        notice.answered_at = time.time()
        require(answer.data.get("order_id") in right_ids, Promise.SHOP, f"a notice got `{answer}`", order)

    async def let_all_share(self):
        """Answer the warning about a loss that names nobody, by resolving the case's freeze."""
        freeze = await self._shop.event("hold.frozen", order_id=self.order.id)
        await self._shop.send(
            self.order, "dispute.resolved", {"dispute_id": freeze["dispute_id"], "refunds": []}
        )

    def _is_only_case(self):
        """The refund of a second charge is a case of another payment, and does not count."""
        return [case for case in self.order.cases if case.reference == self.order.card_reference] == [self]

    def _update_unnamed(self):
        """Nobody bears an order's only case until notices report that it costs money, and whose."""
        if self.reference != self.order.card_reference:
            return
        sent = [notice.webhook for notice in self.notices]
        for item in self.order.items:
            item.unnamed = 0
        is_known = any(notice.names_seller for notice in sent) and any(
            notice.kind != "inquiry" for notice in sent
        )
        if self.item and self._is_only_case() and not is_known:
            self.item.unnamed = self._deducted

    def frozen_intervals(self, protected_until):
        """
        Yield the times in which the item's seller must get no release.

        That is from a notice that the buyer may get money, until one says otherwise or the report has settled
        it. A notice that arrived within the protection period counts however late Holdfast has read it.
        """
        deducted_at = self._shop.provider.first_deducted_at.get(self.reference, math.inf)
        end = min(self._first_sent(_TAKES_NOTHING), max(self._first_sent(_TAKES_MONEY), deducted_at))
        for notice in self.notices:
            webhook = notice.webhook
            may_be_own_refund = webhook.kind == "refund" and not webhook.names_seller
            if notice.answer and webhook.outcome not in _TAKES_NOTHING and not may_be_own_refund:
                is_in_time = self._shop.channel.arrived_by[notice.answer["event_id"]] < protected_until
                yield 0 if is_in_time else notice.answered_at, end

    def _first_sent(self, outcomes):
        return min(
            (notice.sent_at for notice in self.notices if notice.webhook.outcome in outcomes),
            default=math.inf,
        )
