"""A shop's own books, kept from Holdfast's events alone. No sum depends on the order of their arrival."""

import runpy
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

# The books that the shop guide gives shops to copy.
_EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "books.py"))
_ACCOUNTS = ("held", "available", "in_payout", "paid_out", "owed")
_KEYS = ("order_id", "seller_id", "withdrawal_id", "event_id")
_ANSWERS_TO_QUERIES = (".reported", "_reported", "events.repeated", "question.rejected")


@dataclass(frozen=True)
class Event:
    id: str
    type: str
    data: dict

    @classmethod
    def read(cls, document):
        return cls(document["id"], document["type"], document["data"])

    def __getitem__(self, field):
        return self.data[field]

    @property
    def rejection(self):
        """The reason, if this event rejects a request."""
        return self["reason"] if self.type.endswith(".rejected") else None

    @property
    def answers_query(self):
        return self.type.endswith(_ANSWERS_TO_QUERIES)

    def __str__(self):
        hidden = ("event_id", "hold_id", "holds", "currency", "position")
        shown = ", ".join(f"{name} {value}" for name, value in self.data.items() if name not in hidden)
        return f"{self.type}: {shown}"


class Books:
    def __init__(self, events=()):
        self.events = {}
        self.by_the_guide = _EXAMPLE["Books"]()
        self._by_key = defaultdict(list)
        for event in events:
            self.add(event)

    def add(self, event):
        """Store an event, and return whether it is new."""
        self.by_the_guide.add(vars(event))
        if event.id in self.events or "asked_again_by" in event.data:
            return False
        self.events[event.id] = event
        for key in _KEYS:
            if key in event.data:
                self._by_key[key, event[key]].append(event)
        return True

    def find(self, *types, **fields):
        """Return the events of these types that have these values; the first field must be indexed."""
        candidates = self._by_key[next(iter(fields.items()))] if fields else self.events.values()
        return [
            event
            for event in candidates
            if event.type in types and all(event.data.get(name) == value for name, value in fields.items())
        ]

    def answer_to(self, event_id):
        return next(iter(self._by_key["event_id", event_id]), None)

    def _sum(self, type_, field="amount", **fields):
        return sum(event.data.get(field, 0) for event in self.find(type_, **fields))

    def held(self, order_id, seller_id):
        hold = {"order_id": order_id, "seller_id": seller_id}
        # A refund after the release is a `hold.refunded` too, but takes nothing from the hold.
        if self.find("hold.released", **hold) or self.find("order.closed", order_id=order_id):
            return 0
        holds = [hold for event in self.find("order.held", order_id=order_id) for hold in event["holds"]]
        return (
            sum(hold["amount"] for hold in holds if hold["seller_id"] == seller_id)
            - self._sum("hold.refunded", **hold)
            - self._sum("hold.reduced", **hold)
            + self._sum("hold.restored", **hold)
        )

    def earned(self, **fields):
        """Return what was released to a seller, less what was taken back; of one order, if that is given."""
        return (
            self._sum("hold.released", **fields)
            + self._sum("hold.released", "debt_paid", **fields)
            - self._sum("seller.debited", **fields)
            + self._sum("seller.debit_reversed", **fields)
        )

    def balance(self, seller_id):
        """Return a seller's balances by the shop guide's table."""
        amounts = self.by_the_guide.balances()[seller_id, "EUR"]
        return {account: amounts[account] for account in _ACCOUNTS}

    def outcome(self, withdrawal_id):
        """Return the type of the event that ended a withdrawal, if one has."""
        ends = ("payout.returned", "payout.settled", "payout.failed", "withdrawal.rejected")
        return next((end for end in ends if self.find(end, withdrawal_id=withdrawal_id)), None)
