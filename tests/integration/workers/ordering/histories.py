"""
Random histories of one shop, with every inbound type. Like a real shop, each reacts to the state it sees.

A history is a few bursts of events, 20 days apart. Arrival is known only within bounds, so an event that
comes later may take effect first. A burst therefore has none that would change the outcome of an earlier one:

- Events that reduce money come before those that let it leave.
- A burst either trades (orders, disputes, releases) or spends (late refunds, withdrawals), so that nothing is
  spent which only a release in the same burst provides.
- Two requests never compete for the same money.
- No change follows the replacement of its seller's passkey, which it could overtake.
"""

import random
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from tests.workflow_support.cards import (
    line,
    loss_assigned,
    loss_withdrawn,
    notice_reported,
    parts_of,
    provider_settled,
)
from tests.workflow_support.events import (
    PASSWORD,
    SellersPlatform,
    an_event,
    bank_credited,
    bank_debited,
    credit_data,
    credit_requested,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_cancelled,
    order_data,
    order_delivered,
    order_paid,
    order_postponed,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.links import by_agent, link_requested
from tests.workflow_support.passkeys import Device

# Releases happen on days 0 to 12 of a burst, so each refund period ends between the next two bursts.
REFUND_DAYS = 21
DECIDED = datetime(2026, 1, 1, tzinfo=UTC)
SELLERS = ("s-1", "s-2")
# This seller uses the seller page, and gets a link before each visit.
ON_THE_PAGE = "s-2"


@dataclass
class Order:
    data: dict
    is_credited: bool = False
    is_debited: bool = False
    disputes: list = field(default_factory=list)

    @property
    def is_card(self):
        return "provider" in self.data


class History:
    def __init__(self, seed, public_jwk):
        self.random = random.Random(seed)  # noqa: S311 - repeatable
        # Drawn separately, so that a seed has the same orders and amounts with and without passkeys.
        self.passkey_random = random.Random(f"{seed} passkeys")  # noqa: S311 - repeatable
        self.postponement_random = random.Random(f"{seed} postponements")  # noqa: S311 - repeatable
        self.notice_random = random.Random(f"{seed} notices")  # noqa: S311 - repeatable
        self.shop = f"shop-{seed}"
        self.terms = {
            "shop": self.shop,
            "funding": self.random.choice(["confirmed", "confirmed", "announced"]),
            "fee": self.random.choice([0, 500]),
            "refund_days": self.random.choice([0, REFUND_DAYS, REFUND_DAYS, REFUND_DAYS]),
            "starts": self.random.choice(["payment", "payment", "delivery"]),
            "verification_since": self.random.choice([None, DECIDED]),
            "release_undelivered": random.Random(f"{seed} deliveries").random() < 0.5,  # noqa: S311
            "require_passkey": self.passkey_random.random() < 0.5,
        }
        self.platform = SellersPlatform(self.shop, public_jwk)
        self.orders = []
        self.passwords = {}
        self.bursts = []
        self.schedules = {}
        self.devices = {}
        self.old_devices = {}
        # The card orders whose dispute is open. Their sellers are not among `SELLERS`.
        self.open_cases = []
        # By event id: what the event is, for reports.
        self.labels = {}

    def chance(self, probability):
        return self.random.random() < probability

    def add(self, event, label=None):
        if event.data.AGENT and event.data.seller_id == ON_THE_PAGE:
            event = by_agent(event)
            if not any(earlier.is_agent for earlier in self.bursts[-1]):
                self.add(link_requested(self.shop, ON_THE_PAGE))
        self.bursts[-1].append(event)
        self.labels[event.envelope.id] = label or event.envelope.type

    def next_burst(self, holds, available, now):
        """Add a burst. `holds` has the rows of each order by seller, `available` each seller's balance."""
        self.bursts.append([])
        self.now = now
        if any(map(available.get, SELLERS)) and self.chance(0.6):
            self.spend(holds, available)
        else:
            self.trade(holds)
        if self.chance(0.4):
            self.ask()

    def trade(self, holds):
        for order in self.orders:
            own = holds[order.data["order_id"]]
            held = {seller: hold for seller, hold in own.items() if hold.state in {"held", "frozen"}}
            if order.is_credited and not order.is_debited and self.chance(0.15):
                self.debit(order, in_part=len(held) < 2 and self.chance(0.5))
            elif held and self.chance(0.7):
                self.refund_held(order, held)
            if not order.is_credited and held and self.chance(0.6):
                self.credit(order)
            while order.disputes and self.chance(0.8):
                self.add(dispute_resolved(self.shop, order.disputes.pop(), {}))
        for _ in range(self.random.randint(0 if self.orders else 1, 2)):
            self.new_order()
        if self.open_cases and self.notice_random.random() < 0.5:
            self.end_case(self.open_cases.pop())
        if self.notice_random.random() < 0.25:
            self.new_case()

    def refund_held(self, order, held):
        seller = self.random.choice(sorted(held))
        hold = held[seller]
        amount = hold.remaining if self.chance(0.6) else self.random.randint(1, hold.remaining)
        self.add(refund_requested(self.shop, order.data, {seller: amount}), f"refund of a {hold.state} hold")

    def deliver_or_postpone(self, order):
        if self.chance(0.4):
            self.add(order_delivered(self.shop, order.data))
        elif self.postponement_random.random() < 0.5:
            self.add(order_postponed(self.shop, order.data, self.now + timedelta(days=1, minutes=30)))

    def new_order(self):
        sellers = self.random.sample(SELLERS, self.random.randint(1, 2))
        card = {"provider": self.shop, "provider_reference": fresh("pi")} if self.chance(0.12) else {}
        order = Order(
            order_data(splits={seller: self.random.randint(400, 9_000) for seller in sellers}, **card)
        )
        self.orders.append(order)
        if self.chance(0.1) and not order.is_card:
            self.credit(order)
        self.add(order_paid(self.shop, order.data))
        if self.chance(0.7) and not order.is_credited:
            self.credit(order)
        if self.chance(0.1) and not order.is_card:
            self.add(order_cancelled(self.shop, order.data))
            return
        if order.is_credited and self.chance(0.1):
            self.debit(order, in_part=len(sellers) == 1 and self.chance(0.5))
        if order.is_card and not order.is_debited:
            self.add(loss_assigned(self.shop, order.data, "dp_1", {sellers[0]: 100}))
            self.add(loss_withdrawn(self.shop, order.data, "dp_1"))
        # No refund here exceeds what a partial debit and the other refund leave.
        part = {sellers[0]: self.random.randint(1, 100)}
        self.deliver_or_postpone(order)
        if self.chance(0.4):
            order.disputes.append(fresh("d"))
            named = sellers[:1] if self.chance(0.3) else None
            self.add(dispute_opened(self.shop, order.data, dispute_id=order.disputes[-1], seller_ids=named))
        if self.chance(0.2):
            self.add(refund_requested(self.shop, order.data, part), "refund of a new order")
        if order.disputes and self.chance(0.3):
            self.add(dispute_resolved(self.shop, order.disputes.pop(), part if self.chance(0.5) else {}))

    def new_case(self):
        """Add a card order and the notice of a dispute, in either order, and then its payment."""
        card = {"provider": self.shop, "provider_reference": fresh("pi")}
        order = order_data(splits={"c-1": 6_000, "c-2": 4_000}, **card)
        shares = self.notice_random.choice([None, {"c-1": 3_000}])
        notice = notice_reported(self.shop, order, "dp_1", "dispute open", 3_000, shares=shares)
        for event in self.notice_random.sample([order_paid(self.shop, order), notice], 2):
            self.add(event)
        self.settle(line("payment", order))
        self.open_cases.append(order)

    def end_case(self, order):
        """A lost dispute stays frozen if its line does not come."""
        outcome = self.notice_random.choice(["won", "lost", "lost"])
        self.add(notice_reported(self.shop, order, "dp_1", f"dispute {outcome}", 3_000, minute=1))
        if outcome == "lost" and self.notice_random.random() < 0.7:
            self.settle(line("chargeback", order, -3_000))

    def credit(self, order):
        order.is_credited = True
        if order.is_card:
            self.settle(line("payment", order.data))
        else:
            self.add(bank_credited(credit_data(order.data)))

    def debit(self, order, *, in_part):
        order.is_debited = True
        amount = self.random.randint(1, 100) if in_part else order.data["amount"]
        if order.is_card:
            self.settle(line("chargeback", order.data, -amount))
        else:
            self.add(bank_debited(debit_data(order.data, amount=amount)))

    def settle(self, one_line):
        """Add a provider's report, and the bank entry that pays it."""
        settlement_id = fresh("po") + "x"
        net = one_line["net"]
        [part] = parts_of(self.shop, settlement_id, [one_line])
        self.add(provider_settled(part))
        entry = {"bank_reference": f"PAYOUT {settlement_id}", "amount": abs(net), "currency": "CNY"}
        self.add(bank_credited(credit_data(entry)) if net > 0 else bank_debited(debit_data(entry)))

    def spend(self, holds, available):
        released = [
            (order, seller, hold)
            for order in self.orders
            for seller, hold in sorted(holds[order.data["order_id"]].items())
            if hold.state == "released"
        ]
        for order in self.orders:
            if order.is_credited and not order.is_debited and self.chance(0.15):
                self.debit(order, in_part=self.chance(0.5))
        if released and self.chance(0.7):
            order, seller, hold = self.random.choice(released)
            amount = self.random.randint(1, hold.remaining)
            self.add(refund_requested(self.shop, order.data, {seller: amount}), "refund after the release")
        if released and not self.bursts[-1]:
            self.add(credit_requested(self.shop, released[0][1], 5))
        for seller in SELLERS:
            before = self.passwords.get(seller, PASSWORD)
            if old := self.old_devices.get(seller):
                theft = self.platform.enrols(seller, password=before, destination_id="d-2", signed_by=old)
                self.add(theft, "use of the old passkey")
            self.change_seller(seller)
            self.send_verdict(seller)
            if available.get(seller) and self.chance(0.8):
                amount = available[seller] if self.chance(0.6) else self.random.randint(1, available[seller])
                password = self.random.choice([before, self.passwords.get(seller, PASSWORD)])
                self.add(self.platform.withdraws(seller, amount, password=password))

    def change_seller(self, seller):
        password = self.passwords.get(seller)
        signed = {"signed_by": self.devices.get(seller)}
        if password is None:
            if self.chance(0.9):
                self.passwords[seller] = PASSWORD
                if self.terms["require_passkey"]:
                    self.devices[seller] = Device()
                self.add(self.platform.enrols(seller, registers=self.devices.get(seller)))
                if seller in self.devices and self.passkey_random.random() < 0.7:
                    self.replace_passkey(seller)
        elif self.chance(0.3):
            self.passwords[seller] = password + "!"
            self.add(self.platform.changes_password(seller, old=password, new=password + "!", **signed))
            # A request waits for nothing, so only that of a seller who never enrols has one possible answer.
            self.add(self.platform.requests_reset("never-enrolled"))
        elif self.chance(0.3):
            self.add(self.platform.removes_destination(seller, "d-1", password=password, **signed))
        elif seller in self.schedules:
            self.add(self.platform.cancels_schedule(seller, self.schedules.pop(seller)))
        else:
            # Few histories last long enough to cancel a real one.
            self.add(self.platform.cancels_schedule(seller, fresh("unknown")))
            self.schedules[seller] = fresh("sch")
            self.add(self.platform.sets_schedule(seller, self.schedules[seller], password=password, **signed))

    def replace_passkey(self, seller):
        self.old_devices[seller], self.devices[seller] = self.devices[seller], Device()
        self.add(self.platform.sets_passkey(seller, self.devices[seller], signed_by=self.old_devices[seller]))

    def send_verdict(self, seller):
        """Add verdicts whose dates are in no order, and may be equal."""
        for _ in range(self.random.randint(1, 2) if self.terms["verification_since"] else 0):
            decided_at = DECIDED + timedelta(days=len(self.bursts) + self.random.randint(0, 2))
            status = "verified" if self.chance(0.65) else "unverified"
            self.add(self.platform.verdict(seller, status, decided_at=decided_at.isoformat()))

    def ask(self):
        """Add a query or a statement. Neither moves money, whenever it is processed."""
        day = {"from": "2030-01-01T00:00:00Z", "to": "2030-01-01T01:00:00Z"}
        questions = {
            "balance.requested": {},
            "statement.requested": {"seller_id": "nobody", **day},
            "order.status_requested": {"order_id": "none"},
            "withdrawal.status_requested": {"withdrawal_id": "none"},
            "events.requested": {"since": day["from"], "until": day["to"]},
        }
        type_ = self.random.choice([*questions, None])
        if type_ is None:
            self.add(statement_closed(statement_data(fresh("account"), "2030-01-01", 0)))
        else:
            self.add(an_event(f"/shops/{self.shop}", type_, {"request_id": fresh("q"), **questions[type_]}))
