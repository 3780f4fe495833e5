"""
Pure rules for which of a card order's open settlement lines can be applied, and what they change together.

The amounts follow from `ledger.cards.totals`. Release 0.3.1 paired each line with a request instead. That
rule is kept for the orders that it booked differently, until operators correct them.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final
from uuid import UUID

from msgspec import Struct, structs

from ledger.cards.cases import Case, deduct_assignments
from ledger.cards.totals import Position, Share, Totals, decide_position
from ledger.ids import OrderId, SellerId, ShopId
from schemas.provider_settled import SIGN_OF_KIND, LineKind
from workers.payment.settlements.records import StoredLine

_K = LineKind
_PAYS: Final = (_K.PAYMENT, _K.CAPTURE_REVERSAL)
_REVERSES: Final = {
    _K.CAPTURE_REVERSAL: _K.PAYMENT,
    _K.CHARGEBACK_REVERSAL: _K.CHARGEBACK,
    _K.REFUND_REVERSAL: _K.REFUND,
}
_REVERSED_BY: Final = {kind: reversal for reversal, kind in _REVERSES.items()}
_TRIED: Final = {kind: at for at, kind in enumerate(SIGN_OF_KIND)}

# A line's id, kind and gross amount. If all three recur, the provider has repeated the line.
_LineIdentity = tuple[str, str, int]


class CardOrder(Struct, frozen=True, gc=False):
    """An order that is paid through a provider; minor units."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    currency: str
    # Of the lines that are applied, and what is booked for them.
    totals: Totals
    position: Position
    # False while the order is booked by pairing.
    follows_totals: bool
    was_reversed: bool
    # Released without funding and not clawed back: the shop's risk, which funding the order ends.
    exposed_minor: int
    # The refunds that wait for their line, oldest first, each with its open amount.
    refunds: tuple[tuple[UUID, int], ...]
    # The part of a chargeback that pairing took from open refunds.
    taken_from_refunds_minor: int
    # The lines that were applied to it.
    applied: tuple[_LineIdentity, ...]
    # The shares of `totals` once the assignments, withdrawals and disputes that wait for cover are booked.
    requested_shares: tuple[Share, ...] = ()
    requested_cases: tuple[Case, ...] = ()
    # What is assigned under each case's id, and not withdrawn. The cases of `totals` are booked without it.
    assignments: Mapping[str, Mapping[SellerId, int]] = {}

    @property
    def assigned_minor(self) -> dict[str, int]:
        return {case_id: sum(shares.values()) for case_id, shares in self.assignments.items()}

    @property
    def requested_totals(self) -> Totals:
        """The totals to book, whose cases are reduced by their assignments."""
        return self.with_cases(deduct_assignments(self.requested_cases, self.assigned_minor))

    def with_cases(self, cases: Iterable[Case]) -> Totals:
        """Return its totals with the requested shares, and with these cases as they are."""
        return structs.replace(self.totals, shares=self.requested_shares, cases=tuple(cases))

    @property
    def is_paid(self) -> bool:
        """Whether it is booked as paid. A refund that completes a short payment precedes that booking."""
        totals = self.totals
        return totals.is_paid and (
            totals.paid_minor >= totals.amount_minor or self.position.credited_minor > 0
        )

    @property
    def chargeback_minor(self) -> int:
        return _chargeback_minor(self.totals, self.position) if self.is_paid else 0

    def with_refund(self, parts_minor: Mapping[SellerId, int]) -> CardOrder:
        """Return the order after a refund has taken over its chargeback; the shop's cost is unchanged."""
        totals = self.totals
        position = self.position
        refund_minor = sum(parts_minor.values())
        shares = tuple(
            structs.replace(share, room_minor=share.room_minor - parts_minor.get(share.seller_id, 0))
            for share in totals.shares
        )
        offset_minor = min(refund_minor, self.chargeback_minor)
        return structs.replace(
            self,
            totals=structs.replace(
                totals, declared_minor=totals.declared_minor + refund_minor, shares=shares
            ),
            position=Position(
                credited_minor=position.credited_minor + offset_minor,
                settled_minor=position.settled_minor + offset_minor,
                rest_minor=position.rest_minor,
            ),
        )

    @property
    def overcharged_minor(self) -> int:
        """What pairing has cost the sellers beyond what the totals would."""
        totals = self.totals
        undeclared_minor = totals.amount_minor - totals.declared_minor - totals.reimbursed_minor
        borne_minor = min(self.chargeback_minor - self.taken_from_refunds_minor, undeclared_minor)
        return max(0, borne_minor - _chargeback_minor(totals, decide_position(totals)))


def _chargeback_minor(totals: Totals, position: Position) -> int:
    return totals.amount_minor - position.credited_minor if totals.is_paid else 0


def add_lines(totals: Totals, lines: Iterable[tuple[str, int]]) -> Totals:
    """Return the totals with these further lines, each given as its kind and gross amount."""
    gross: dict[str, int] = defaultdict(int)
    for kind, gross_minor in lines:
        gross[kind] += gross_minor
    paid_minor = sum(gross[kind] for kind in _PAYS)
    return structs.replace(
        totals,
        paid_minor=totals.paid_minor + paid_minor,
        deducted_minor=totals.deducted_minor + paid_minor - sum(gross.values()),
        reversed_minor=totals.reversed_minor + gross[_K.CHARGEBACK_REVERSAL],
        charged_back_minor=totals.charged_back_minor - gross[_K.CHARGEBACK] - gross[_K.CHARGEBACK_REVERSAL],
        refund_reversed_minor=totals.refund_reversed_minor + gross[_K.REFUND_REVERSAL],
    )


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
            chargeback_minor = _chargeback_minor(self.totals, decide_position(self.totals))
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
        self._known: set[_LineIdentity] = set()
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

    def _count(self, key: _LineIdentity) -> None:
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
    applied: Collection[_LineIdentity],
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
