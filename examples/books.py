# noqa: INP001 - a file to copy, not part of a package
"""
A shop's own books, kept from Holdfast's events alone: they may come twice, and in any order.

It follows the table in docs/shops/books.md, and needs only the standard library.
"""

from collections import Counter, defaultdict
from typing import Any

Data = dict[str, Any]

# What one event adds to its seller's balances. Absent fields count as 0.
ADDS = {
    "hold.released": lambda e: {
        "held": -e["amount"] - e["fee"] - e["debt_paid"],
        "available": e["amount"] + e["debt_paid"],
        "commission": e["fee"],
    },
    "hold.refunded": lambda e: {"held": 0 if e["after_release"] else -e["amount"]},
    "hold.reduced": lambda e: {"held": -e["amount"]},
    "hold.restored": lambda e: {"held": e["amount"]},
    "seller.debited": lambda e: {
        "available": -e["taken"],
        "owed": e["amount"] - e["taken"],
        "commission": -e["fee_returned"],
    },
    "seller.debit_reversed": lambda e: {
        "available": e["amount"] - e["debt_paid"],
        "owed": -e["debt_paid"],
        "commission": e["fee_restored"],
    },
    "seller.debt_paid": lambda e: {
        "available": 0 if e["by_transfer"] else -e["amount"],
        "owed": -e["amount"],
    },
    "seller.debt_incurred": lambda e: {
        "available": 0 if e["by_transfer"] else e["amount"],
        "owed": e["amount"],
    },
    "seller.credited": lambda e: {"available": e["amount"], "paid_out": -e["amount"]},
    "credit.accepted": lambda e: {"available": e["amount"]},
}
# The same for a withdrawal, of whose events only the latest counts.
WITHDRAWAL_ADDS = {
    "pending": lambda e: {"available": -e["amount"], "in_payout": e["amount"]},
    "accepted": lambda e: {"available": -e["amount"], "in_payout": e["amount"]},
    "submitted": lambda e: {"available": -e["amount"], "in_payout": e["amount"]},
    "settled": lambda e: {"available": -e["amount"], "paid_out": e["amount"]},
    "returned": lambda e: {
        "available": min(0, e["amount"] - e["sent"]),
        "paid_out": max(0, e["sent"] - e["amount"]),
    },
    "rejected": lambda _: {},
    "failed": lambda _: {},
}


class Books:
    def __init__(self) -> None:
        self._seen: set[str] = set()
        self._sums: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
        self._latest: dict[tuple[str, str], tuple[str, Data]] = {}
        self._held: Counter[str] = Counter()
        self._ended: dict[str, str] = {}
        self._disputes_of: dict[str, set[str]] = defaultdict(set)
        self._closed_orders: set[str] = set()

    def add(self, event: Data) -> None:
        """Apply a CloudEvent. In a database, do all of this in one transaction."""
        type_ = event["type"]
        data = defaultdict(int, event["data"])
        if data["reply_only"] or event["id"] in self._seen:
            return
        self._seen.add(event["id"])
        if type_ in ADDS:
            self._book(data, ADDS[type_](data))
        self._follow_holds(type_, data)
        match type_.split("."):
            case ["order", "funded" | "unfunded" as state]:
                self._keep_latest("funding", data["order_id"], "funded" if data["remaining"] else state, data)
            case ["dispute", state]:
                self._keep_latest("dispute", data["dispute_id"], data["change"] or state, data)
            case ["withdrawal" | "payout", state] if state in WITHDRAWAL_ADDS:
                self._keep_latest("withdrawal", data["withdrawal_id"], state, data)

    def _follow_holds(self, type_: str, data: Data) -> None:
        match type_.split("."):
            case ["order", "held"]:
                for hold in data["holds"]:
                    self._book(hold, {"held": hold["amount"]})
            case ["order", "closed"]:
                self._closed_orders.add(data["order_id"])
                for hold in data["holds"]:
                    self._book(hold, {"held": -hold["amount"]})
                    self._ended[hold["hold_id"]] = "cancelled"
            case ["hold", "released"]:
                self._ended[data["hold_id"]] = "released"
            case ["hold", "frozen"]:
                self._disputes_of[data["hold_id"]].add(data["dispute_id"])

    def _book(self, data: Data, amounts: dict[str, int]) -> None:
        self._sums[data["seller_id"], data["currency"]].update(amounts)
        if "held" in amounts:
            self._held[data["hold_id"]] += amounts["held"]

    def _keep_latest(self, kind: str, id_: str, state: str, data: Data) -> None:
        if (kind, id_) not in self._latest or data["sequence"] > self._latest[kind, id_][1]["sequence"]:
            self._latest[kind, id_] = state, data

    def balances(self) -> dict[tuple[str, str], Counter[str]]:
        """Return `held`, `available`, `in_payout`, `paid_out`, `owed` and `commission` of each seller."""
        balances = defaultdict(Counter, {key: sums.copy() for key, sums in self._sums.items()})
        for (kind, _), (state, data) in self._latest.items():
            if kind == "withdrawal":
                balances[data["seller_id"], data["currency"]].update(WITHDRAWAL_ADDS[state](data))
        return balances

    def states(self) -> dict[tuple[str, str], str]:
        """Return the state of each withdrawal, dispute and hold, and of each order's funding."""
        states = {
            key: "cancelled" if state == "opened" and data["order_id"] in self._closed_orders else state
            for key, (state, data) in self._latest.items()
        }
        for hold_id, held in self._held.items():
            is_frozen = any(states.get(("dispute", id_)) == "opened" for id_ in self._disputes_of[hold_id])
            state = "refunded" if not held else "frozen" if is_frozen else "held"
            states["hold", hold_id] = self._ended.get(hold_id, state)
        return states
