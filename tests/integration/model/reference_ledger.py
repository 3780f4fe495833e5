"""
Reference model in plain integers: the balances that the contract requires, without implementation.

No postings, no locks, no commands, no database. Time is seconds; amounts are minor units.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any

from workers.payout.instructions import BankStatus

OPEN_AT_BANK = {"submitted", "unknown"}
DAY = 86_400


@dataclass
class Hold:
    amount: int
    rate: Fraction
    release_at: int
    refund_seconds: int
    starts_at_delivery: bool
    needs_delivery: bool
    released_at: int = 0
    delivered: bool = False
    # What the answer to its first delivery said.
    reported_release_at: int = 0
    state: str = "held"
    refunded: int = 0
    fee: int = 0
    disputes: set[str] = field(default_factory=set)
    # What the bank has taken off it; what was claimed of the seller after the release, and of the fee.
    taken: int = 0
    claimed: int = 0
    fee_back: int = 0
    # What was refunded after the release, of the seller's money and of the fee.
    given: int = 0
    fee_given: int = 0

    @property
    def fee_left(self) -> int:
        return self.fee - self.fee_back - self.fee_given

    @property
    def unclaimed(self) -> int:
        return self.left - self.claimed - self.fee_back - self.given - self.fee_given

    def fee_in(self, share: int) -> int:
        """Return the fee in `share`. The shop keeps the remainder's fee, within what each side has."""
        fee = self.fee_left - round((self.unclaimed - share) * self.rate)
        return min(share, self.fee_left, max(0, fee, share - (self.unclaimed - self.fee_left)))

    @property
    def left(self) -> int:
        return self.amount - self.refunded

    @property
    def is_open(self) -> bool:
        return self.state in {"held", "frozen"}


@dataclass
class Order:
    """`holds` by seller, in the order in which the shop named them; `credits` is what is left of each."""

    data: dict[str, Any]
    holds: dict[str, Hold]
    held_at: int
    credits: list[int] = field(default_factory=list)
    charged_back: bool = False
    cancelled: bool = False
    # What its cancellation ended: of holds and unsent refunds, and of refunds that had failed.
    ended: int = 0
    ended_failed: int = 0
    # The credit that pays it together with another order.
    shared_credit: dict[str, Any] | None = None

    @property
    def funded(self) -> bool:
        return bool(self.credits)

    @property
    def missing(self) -> int:
        return int(self.data["amount"]) - sum(self.credits) - self.ended


@dataclass
class AtBank:
    """A refund or a payout: `parts` is how much of whose money is on its way."""

    parts: dict[str, int]
    end_to_end_id: str = ""
    state: str = "waiting"
    order: Order | None = None


class ReferenceLedger:
    """One shop's money."""

    def __init__(self, sellers: list[str], *, announced: bool, period_seconds: int) -> None:
        self.sellers = sellers
        self.announced = announced
        self.period_seconds = period_seconds
        self.now = 0
        self.terms = {"fee_bps": 0, "period_starts": "payment", "delivery_days": 30, "refund_days": 0}
        self.orders: list[Order] = []
        self.refunds: list[AtBank] = []
        self.payouts: list[AtBank] = []
        self.disputes: dict[str, tuple[Order, list[str]]] = {}
        self.available: Counter[str] = Counter()
        self.owed: Counter[str] = Counter()
        self.wrong_passwords: Counter[str] = Counter()
        # By bank reference: unmatched credits, and debits whose credit has not come.
        self.spare_credits: Counter[str] = Counter()
        self.early_debits: Counter[str] = Counter()
        self.amount_of: dict[str, int] = {}

    # Orders and their bank entries.

    def announce(self, data: dict[str, Any]) -> Order:
        terms = self.terms
        starts_at_delivery = terms["period_starts"] == "delivery"
        latest_start = self.now + DAY * terms["delivery_days"] * starts_at_delivery
        holds = {
            part["seller_id"]: Hold(
                part["amount"],
                Fraction(part["fee"], part["amount"])
                if "fee" in part
                else Fraction(terms["fee_bps"], 10_000),
                latest_start + self.period_seconds,
                DAY * terms["refund_days"],
                starts_at_delivery=starts_at_delivery,
                needs_delivery=starts_at_delivery and not terms.get("release_undelivered"),
            )
            for part in data["splits"]
        }
        order = Order(data, holds, self.now)
        self.orders.append(order)
        if self.spare_credits[data["bank_reference"]]:
            self.spare_credits[data["bank_reference"]] -= 1
            order.credits = [data["amount"]]
        return order

    def credit(self, data: dict[str, Any]) -> list[AtBank]:
        """Return the refunds that waited for this money and now go to the bank."""
        reference = data["bank_reference"]
        self.amount_of[reference] = data["amount"]
        order = self._order_of(data)
        if self.early_debits[reference]:
            self.early_debits[reference] -= 1
            if order is None:
                return []
        elif order is None or order.funded or order.cancelled:
            self.spare_credits[reference] += 1
            return []
        else:
            order.credits = [data["amount"]]
            order.charged_back = False
            self._restore(order)
            self._start_periods_at_funding(order)
        return self._continue_after_credit(order)

    def debit(self, data: dict[str, Any]) -> None:
        """A debit that names no credit reverses one that is still whole."""
        reference = data["bank_reference"]
        self.amount_of[reference] = data["amount"]
        order = self._order_of(data)
        if self.spare_credits[reference]:
            self.spare_credits[reference] -= 1
        elif order is not None and order.credits == [data["amount"]]:
            self._lose_all(order)
        else:
            self.early_debits[reference] += 1

    def split(self, credit: dict[str, Any], orders: list[Order]) -> None:
        for order in orders:
            order.credits = [order.data["amount"]]
            order.shared_credit = credit
            self._start_periods_at_funding(order)

    def reverse_split(self, credit: dict[str, Any]) -> None:
        for order in self.orders:
            if order.shared_credit is credit:
                order.shared_credit = None
                self._lose_all(order)

    def repay(self, seller: str, credit: dict[str, Any]) -> None:
        """What exceeds the debt stays in suspense."""
        paid = min(credit["amount"], self.owed[seller])
        self.owed[seller] -= paid
        self.amount_of[credit["bank_reference"]] = credit["amount"] - paid
        self.spare_credits[credit["bank_reference"]] = 1

    def take_part(self, order: Order, credit: int, part: int) -> list[AtBank]:
        """Take a part off what is left of one of the order's credits; return refunds that waited."""
        order.credits.remove(credit)
        order.credits += [credit - part] if part < credit else []
        if not order.credits:
            self._lose_all(order)
            return []
        open_ = {seller: hold for seller, hold in sorted(order.holds.items()) if hold.is_open}
        for seller, share in _shares(part, {seller: hold.left for seller, hold in open_.items()}).items():
            hold = open_[seller]
            hold.refunded = hold.refunded + share
            hold.taken = hold.taken + share
            hold.state = hold.state if hold.left else "refunded"
            part -= share
        released = {seller: hold for seller, hold in sorted(order.holds.items()) if hold.state == "released"}
        for seller, share in _shares(
            part, {seller: hold.unclaimed for seller, hold in released.items()}
        ).items():
            self._take(seller, released[seller], share, released[seller].fee_in(share))
        return self._continue_after_credit(order)

    def part_comes_again(self, order: Order) -> list[AtBank]:
        order.credits.append(order.missing)
        self._restore(order)
        return self._continue_after_credit(order)

    def deliver(self, order: Order, named: list[str]) -> list[str]:
        """Return the sellers whose holds are scheduled."""
        scheduled = [
            seller
            for seller in named
            if not order.cancelled and (order.holds[seller].state != "refunded" or order.holds[seller].taken)
        ]
        for seller in scheduled:
            hold = order.holds[seller]
            if not hold.delivered:
                if hold.starts_at_delivery and hold.state != "released":
                    hold.release_at = self.now + self.period_seconds
                hold.reported_release_at = hold.release_at
                hold.delivered = True
        return scheduled

    def cancel(self, order: Order) -> bool:
        in_suspense = self.spare_credits[order.data["bank_reference"]] and not order.cancelled
        refunds = [refund for refund in self.refunds if refund.order is order]
        if (
            order.funded
            or any(refund.state in OPEN_AT_BANK for refund in refunds)
            or in_suspense
            or any(h.state == "released" for h in order.holds.values())
        ):
            return False
        order.cancelled = True
        for hold in order.holds.values():
            order.ended += hold.left if hold.is_open else 0
            hold.state = "cancelled"
        for refund in refunds:
            if refund.state == "waiting":
                order.ended += sum(refund.parts.values())
                refund.state = "cancelled"
            elif refund.state in {"failed", "returned"}:
                order.ended_failed += sum(refund.parts.values())
                refund.parts = dict.fromkeys(refund.parts, 0)
        self.disputes = {id_: dispute for id_, dispute in self.disputes.items() if dispute[0] is not order}
        return True

    # Time.

    def release_due(
        self, orders: Iterable[Order], sellers: Iterable[str] | None = None, *, overdue_by: int = 0
    ) -> None:
        for order in orders:
            may = not order.charged_back and (order.funded or self.announced)
            # An unmatched debit could be the reversal of its credit.
            may = may and not self.early_debits[order.data["bank_reference"]]
            for seller, hold in order.holds.items():
                is_undelivered = hold.needs_delivery and not hold.delivered
                due = hold.release_at <= self.now - overdue_by and not is_undelivered
                if may and due and hold.state == "held" and (sellers is None or seller in sellers):
                    hold.state = "released"
                    hold.released_at = self.now
                    # Python's round() of a fraction is half to even.
                    hold.fee = round(hold.left * hold.rate)
                    self._earn(seller, hold.left - hold.fee)

    # Recourse.

    def freeze(self, order: Order, named: list[str], dispute_id: str) -> list[str]:
        frozen = [seller for seller in named if order.holds[seller].is_open]
        for seller in frozen:
            order.holds[seller].state = "frozen"
            order.holds[seller].disputes.add(dispute_id)
        if frozen:
            self.disputes[dispute_id] = (order, frozen)
        return frozen

    def fits(self, order: Order, refunds: dict[str, int]) -> bool:
        return all(
            order.holds[seller].is_open and amount <= order.holds[seller].left
            for seller, amount in refunds.items()
        )

    def refusal(self, order: Order, refunds: dict[str, int]) -> str | None:
        """Return why a refund request is refused; unlike a resolution, it may take released money."""
        late = {
            seller: amount for seller, amount in refunds.items() if order.holds[seller].state == "released"
        }
        if not self.fits(order, {seller: refunds[seller] for seller in refunds.keys() - late.keys()}):
            return "not_refundable"
        fees = {}
        for seller, amount in late.items():
            hold = order.holds[seller]
            in_time = hold.refund_seconds and self.now < hold.released_at + hold.refund_seconds
            if not (in_time and order.funded and amount <= hold.unclaimed):
                return "not_refundable"
            fees[seller] = hold.fee_in(amount)
        covered = all(late[seller] - fee <= self.available[seller] for seller, fee in fees.items())
        return None if covered and sum(fees.values()) <= self._payable_fees() else "insufficient_funds"

    def _payable_fees(self) -> int:
        """The shop's fees, less its sellers' debts and the money that left without a credit."""
        accounts = self.accounts()
        lost = 0
        for order in self.orders:
            lost += order.missing - order.ended_failed - sum(hold.taken for hold in order.holds.values())
            if not order.funded:
                lost -= sum(hold.left for hold in order.holds.values() if hold.is_open)
                unpaid = [
                    refund
                    for refund in self.refunds
                    if refund.order is order and refund.state not in {"settled", "cancelled"}
                ]
                lost -= sum(sum(refund.parts.values()) for refund in unpaid)
        fees = accounts.get(("", "fees"), 0)
        recovered = accounts.get(("", "recovered"), 0)
        return max(0, min(fees, fees + recovered - self.owed.total() - lost))

    def give_back(self, order: Order, refunds: dict[str, int], end_to_end_id: str) -> AtBank:
        for seller, amount in refunds.items():
            hold = order.holds[seller]
            if hold.state == "released":
                fee = hold.fee_in(amount)
                hold.given = hold.given + amount - fee
                hold.fee_given = hold.fee_given + fee
                self.available[seller] -= amount - fee
                continue
            hold.refunded += amount
            if hold.left == 0:
                hold.state = "refunded"
        refund = AtBank(refunds, end_to_end_id, order=order)
        self.refunds.append(refund)
        return refund

    def unfreeze(self, dispute_id: str) -> None:
        order, sellers = self.disputes.pop(dispute_id)
        for seller in sellers:
            hold = order.holds[seller]
            hold.disputes.discard(dispute_id)
            if hold.state == "frozen" and not hold.disputes:
                hold.state = "held"
        self.release_due([order], sellers)

    # Payouts.

    def reserve(self, seller: str, amount: int, end_to_end_id: str) -> AtBank:
        self.available[seller] -= amount
        payout = AtBank({seller: amount}, end_to_end_id)
        self.payouts.append(payout)
        return payout

    @property
    def at_bank(self) -> list[AtBank]:
        return [*self.refunds, *self.payouts]

    def apply_bank_status(self, at_bank: AtBank, bank_status: BankStatus) -> None:
        at_bank.state = {
            BankStatus.SETTLED: "settled",
            BankStatus.REJECTED: "failed",
            BankStatus.PENDING: "submitted",
        }[bank_status]
        if at_bank.order is None and bank_status is BankStatus.REJECTED:
            self._earn_all(at_bank.parts)

    def book_return(self, settled: AtBank) -> None:
        settled.state = "returned"
        if settled.order is None:
            self._earn_all(settled.parts)

    # What every account must hold: all but cash and received, which are what all others leave over.

    def accounts(self) -> dict[tuple[str, str], int]:
        expected: Counter[tuple[str, str]] = Counter()
        for order in self.orders:
            expected["", "incoming"] -= order.missing
            for seller, hold in order.holds.items():
                expected[seller, "held"] += hold.left if hold.is_open else 0
                expected["", "fees"] += hold.fee_left
                expected["", "recovered"] += hold.claimed + hold.fee_back
        for refund in self.refunds:
            for seller, amount in refund.parts.items():
                expected[seller, "refundable"] += 0 if refund.state in {"settled", "cancelled"} else amount
        for payout in self.payouts:
            for seller, amount in payout.parts.items():
                in_payout = payout.state in {"waiting", *OPEN_AT_BANK}
                expected[seller, "in_payout"] += amount if in_payout else 0
        for seller in self.sellers:
            expected[seller, "available"] += self.available[seller]
            expected[seller, "receivable"] -= self.owed[seller]
        expected["", "suspense"] += sum(
            (self.spare_credits[reference] - self.early_debits[reference]) * amount
            for reference, amount in self.amount_of.items()
        )
        return {key: value for key, value in expected.items() if value}

    def _order_of(self, data: dict[str, Any]) -> Order | None:
        return next((order for order in self.orders if order.data is data), None)

    def _earn(self, seller: str, amount: int) -> None:
        paid = min(amount, self.owed[seller])
        self.owed[seller] -= paid
        self.available[seller] += amount - paid

    def _earn_all(self, parts: dict[str, int]) -> None:
        for seller, amount in parts.items():
            self._earn(seller, amount)

    def _lose_all(self, order: Order) -> None:
        order.credits = []
        order.charged_back = True
        for seller, hold in order.holds.items():
            if hold.state == "released":
                self._take(seller, hold, hold.unclaimed, hold.fee_left)

    def _take(self, seller: str, hold: Hold, share: int, fee: int) -> None:
        hold.claimed = hold.claimed + share - fee
        hold.fee_back = hold.fee_back + fee
        taken = min(share - fee, self.available[seller])
        self.available[seller] -= taken
        self.owed[seller] += share - fee - taken

    def _restore(self, order: Order) -> None:
        """The order is fully funded again: its holds are whole, and sellers get their clawbacks back."""
        for seller, hold in order.holds.items():
            self._earn(seller, hold.claimed)
            hold.claimed = hold.fee_back = 0
            hold.refunded, taken, hold.taken = hold.refunded - hold.taken, hold.taken, 0
            if hold.state == "released":
                fee = round(hold.left * hold.rate)
                self._earn(seller, taken - (fee - hold.fee))
                hold.fee = fee
            elif taken:
                hold.state = "frozen" if hold.disputes else "held"

    def _start_periods_at_funding(self, order: Order) -> None:
        """Unless the shop needs no credit, a period from delivery starts no earlier than the money comes."""
        for hold in order.holds.values():
            if hold.starts_at_delivery and hold.state != "released" and not self.announced:
                hold.release_at = max(hold.release_at, self.now + self.period_seconds)

    def _continue_after_credit(self, order: Order) -> list[AtBank]:
        """Release holds that waited only for the bank's credit; return the refunds that waited for it."""
        self.release_due([order])
        if not order.funded or self.early_debits[order.data["bank_reference"]]:
            return []
        return [refund for refund in self.refunds if refund.order is order and refund.state == "waiting"]


def _shares(total: int, parts: dict[str, int]) -> dict[str, int]:
    """By largest remainder; the first of equal ones."""
    whole = sum(parts.values())
    total = min(total, whole)
    exact = {name: Fraction(total * part, whole or 1) for name, part in parts.items()}
    shares = {name: int(share) for name, share in exact.items()}
    by_remainder = sorted(parts, key=lambda name: shares[name] - exact[name])
    for name in by_remainder[: total - sum(shares.values())]:
        shares[name] += 1
    return shares
