"""
Pure rules for which of a card order's open settlement lines can be applied, and what they change together.

The amounts follow from `ledger.cards.totals`. Release 0.3.1 paired each line with a request instead. That
rule is kept for the orders that it booked differently, until operators correct them.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final
from uuid import UUID

from msgspec import Struct

from accounting.cards.orders import CardOrder, LineIdentity, add_lines, find_chargeback
from ledger.cards.division import decide_position
from ledger.cards.totals import Totals
from schemas.provider_settled import SIGN_OF_KIND, LineKind
from workers.payment.settlements.records import StoredLine

_K = LineKind
_REVERSES: Final = {
    _K.CAPTURE_REVERSAL: _K.PAYMENT,
    _K.CHARGEBACK_REVERSAL: _K.CHARGEBACK,
    _K.REFUND_REVERSAL: _K.REFUND,
}
_REVERSED_BY: Final = {kind: reversal for reversal, kind in _REVERSES.items()}
_TRIED: Final = {kind: at for at, kind in enumerate(SIGN_OF_KIND)}


class Effect(Struct, frozen=True, gc=False):
    """A line that is applied. Under pairing it settles refunds, or sets the order's credited amount."""

    line: StoredLine
    credited_minor: int = 0
    refund_keys: tuple[UUID, ...] = ()


class OrderChange(Struct, frozen=True, gc=False):
    """An order's unbooked settlement lines, applied together so that funding never skips a chargeback."""

    order: CardOrder
    effects: tuple[Effect, ...]
    # With these lines; None under pairing.
    totals: Totals | None
    # It takes money out of `clearing` or from the platform balance, so it must be covered.
    funds: bool
    # What it costs the shop: the open fees of its positive lines, and deductions beyond the order's amount.
    fee_minor: int
    # What it takes out of `clearing`.
    net_minor: int

    def find_unrequested_refunds(self) -> list[StoredLine]:
        """Return its refund lines if they are charged to sellers for lack of a request."""
        lines = [
            effect.line for effect in self.effects if effect.line.kind is _K.REFUND and not effect.refund_keys
        ]
        if lines and self.totals is not None:
            chargeback_minor = find_chargeback(self.totals, decide_position(self.totals))
            return lines if chargeback_minor > self.order.chargeback_minor else []
        return lines


def change_order(
    order: CardOrder, lines: Sequence[StoredLine]
) -> tuple[OrderChange, list[tuple[StoredLine, str]]]:
    """Return the combined change of an order's open lines, and those left for review with the reason."""
    ordered = sorted(lines, key=lambda line: _TRIED[line.kind])
    totals = None
    excess_minor = 0
    if order.follows_totals:
        fitting, to_review = _choose_lines(order, ordered)
        effects = [Effect(line) for line in fitting]
        totals = _with(order.totals, fitting)
        excess_minor = decide_position(totals).excess_minor - order.position.excess_minor
    else:
        effects, unpaired = _pair_lines(order, ordered)
        to_review = [(line, _why_unpaired(order)) for line in unpaired]
    funding = [effect.line for effect in effects if effect.line.gross_minor > 0]
    fee_minor = sum(line.open_fee_minor for line in funding)
    net_minor = sum(effect.line.gross_minor for effect in effects) - fee_minor
    funds = bool(funding) or excess_minor > 0
    change = OrderChange(
        order=order,
        effects=tuple(effects),
        totals=totals,
        funds=funds,
        fee_minor=fee_minor + excess_minor,
        net_minor=net_minor,
    )
    return change, to_review


def _with(totals: Totals, lines: Iterable[StoredLine]) -> Totals:
    return add_lines(totals, ((line.kind, line.gross_minor) for line in lines))


class _Entered:
    """The lines that have entered an order's totals; sums are positive minor units, by kind."""

    def __init__(self, order: CardOrder) -> None:
        self.totals = order.totals
        self._sums: dict[str, int] = defaultdict(int)
        self._known: set[LineIdentity] = set()
        self._repeated: dict[str, int] = defaultdict(int)
        for key in order.applied:
            self._count(key)

    def enter(self, line: StoredLine) -> str | None:
        """Add a line to the totals, or return why it cannot enter them."""
        kind = line.kind
        line_minor = abs(line.gross_minor)
        key = (line.line_id, kind, line.gross_minor)
        after = _with(self.totals, [line])
        reverses = _REVERSES.get(kind)
        # A provider may use an id again for what it has reversed.
        may_repeat_minor = self._repeated[reverses] if reverses else self._sums[_REVERSED_BY[kind]]
        if key in self._known and self._repeated[kind] + line_minor > may_repeat_minor:
            return "a line with the same id and amount is already applied to the order"
        if reverses and self._sums[kind] + line_minor > self._sums[reverses]:
            return f"it reverses more than the order's {reverses} lines add up to"
        if kind is _K.REFUND and _may_repeat_reimbursement(after, line_minor):
            return "the shop has paid a refund of at least this amount another way"
        self._count(key)
        self.totals = after
        return None

    def _count(self, key: LineIdentity) -> None:
        _, kind, gross_minor = key
        self._sums[kind] += abs(gross_minor)
        if key in self._known:
            self._repeated[kind] += abs(gross_minor)
        self._known.add(key)


def _choose_lines(
    order: CardOrder, lines: Sequence[StoredLine]
) -> tuple[list[StoredLine], list[tuple[StoredLine, str]]]:
    """Divide an order's sorted lines into those that enter its totals now, and those that need review."""
    entered = _Entered(order)
    fitting: list[StoredLine] = []
    while True:
        tried = [(line, entered.enter(line)) for line in lines]
        fitting += (line for line, reason in tried if reason is None)
        to_review = [(line, reason) for line, reason in tried if reason is not None]
        if len(to_review) in {0, len(lines)}:
            break
        lines = [line for line, _ in to_review]
    totals = entered.totals
    rest_minor = decide_position(totals).rest_minor
    if not (totals.is_paid or order.is_paid or abs(rest_minor) <= abs(order.position.rest_minor)):
        # Nothing can be funded, and the lines do not cancel out. They may belong to another order.
        cause = (
            "the order is cancelled" if totals.is_cancelled else "the order's payments are below its amount"
        )
        return [], to_review + [(line, f"{cause}, and its lines do not add up to 0") for line in fitting]
    # Operators should see a second charge, and it may belong to another order.
    spare_minor = min(rest_minor, totals.paid_minor - totals.amount_minor) if totals.is_paid else 0
    for line in fitting[::-1]:
        if line.kind is _K.PAYMENT and line.gross_minor <= spare_minor:
            fitting.remove(line)
            to_review.append((line, "the order is paid without this payment"))
            spare_minor -= line.gross_minor
    return fitting, to_review


def _may_repeat_reimbursement(totals: Totals, refund_minor: int) -> bool:
    """Return whether a refund line, which `totals` include, may be one that the shop has also paid itself."""
    surplus_minor = totals.paid_minor - totals.amount_minor if totals.is_paid else 0
    expected_minor = totals.declared_minor + surplus_minor
    return refund_minor <= totals.reimbursed_minor and totals.deducted_minor > expected_minor


# --- pairing, the rule of 0.3.1 ---------------------------------------------------------------------


def _why_unpaired(order: CardOrder) -> str:
    if order.totals.is_cancelled:
        return "the order is cancelled"
    return (
        "its amount does not fit the order, which keeps an earlier release's rule while `holdfast provider"
        " overcharges` lists it"
    )


def _pair_lines(order: CardOrder, lines: Sequence[StoredLine]) -> tuple[list[Effect], list[StoredLine]]:
    """Apply an order's sorted lines one by one, in a valid sequence; also return the lines left over."""
    unpaired = list(lines)
    credited_minor = order.position.credited_minor
    refunds = dict(order.refunds)
    applied = set(order.applied)
    effects: list[Effect] = []
    while effect := next(
        filter(None, (_pair(line, order.totals, credited_minor, refunds, applied) for line in unpaired)), None
    ):
        effects.append(effect)
        unpaired.remove(effect.line)
        applied.add((effect.line.line_id, effect.line.kind, effect.line.gross_minor))
        credited_minor = effect.credited_minor
        for refund_key in effect.refund_keys:
            del refunds[refund_key]
    return effects, unpaired


def _pair(
    line: StoredLine,
    totals: Totals,
    credited_minor: int,
    refunds: Mapping[UUID, int],
    applied: Collection[LineIdentity],
) -> Effect | None:
    """Return a settlement line's effect on an order in the given state; None if it cannot apply."""
    amount_minor = totals.amount_minor
    after_minor = credited_minor + line.gross_minor
    is_new_kind = line.kind in {_K.CAPTURE_REVERSAL, _K.REFUND_REVERSAL}
    if totals.is_cancelled or is_new_kind or (line.line_id, line.kind, line.gross_minor) in applied:
        return None
    if line.kind is _K.PAYMENT:
        return Effect(line, after_minor) if credited_minor == 0 and after_minor == amount_minor else None
    if line.kind is _K.CHARGEBACK_REVERSAL:
        was_charged_back = any(kind == _K.CHARGEBACK for _, kind, _ in applied)
        return Effect(line, after_minor) if was_charged_back and after_minor == amount_minor else None
    if line.kind is _K.REFUND and credited_minor:
        equal_refunds = [key for key, open_minor in refunds.items() if open_minor == -line.gross_minor]
        if equal_refunds or sum(refunds.values()) == -line.gross_minor:
            return Effect(line, credited_minor, tuple(equal_refunds[:1] or refunds))
    if line.kind is _K.REFUND and -line.gross_minor <= totals.reimbursed_minor:
        return None
    return Effect(line, after_minor) if after_minor >= 0 else None
