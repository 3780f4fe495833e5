"""
Pure rules for providers' settlements: which bank entry pays one, and which of its lines can be applied.

A matched settlement's cash is in the shop's `clearing` account, and each applied line moves its amount out.
`cover.py` limits how much they may take.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final
from uuid import UUID

from accounting.cards.orders import CardOrder
from ledger.cards.division import decide_position
from ledger.cards.totals import Position
from ledger.states import LineState
from schemas.provider_settled import SIGN_OF_KIND, LineKind
from workers.payment.settlements.cover import Cover
from workers.payment.settlements.order_decisions import OrderChange, change_order
from workers.payment.settlements.records import BankEntry, Provider, Settlement, StoredLine, UnnamedCredit

# How far a credit's booking may be from its report's arrival, if only a text connects them.
_TEXT_WINDOW: Final = timedelta(days=14)


@dataclass(frozen=True, slots=True)
class SettlementMatch:
    """A settlement, the negative ones carried into it, and its bank entry; a sum of 0 needs none."""

    settlements: tuple[Settlement, ...]
    entry: BankEntry | None


def ways_to_pay(settlement: Settlement, waiting: Iterable[Settlement]) -> dict[int, tuple[Settlement, ...]]:
    """
    Return each bank amount that could pay a settlement, with the settlements that the amount would cover.

    A provider may carry a negative balance forward. So the candidates are the settlement alone, its sum with
    the provider's negative settlements, and its sum with all earlier ones from the first negative one on.
    Settlements of -100.00, 60.00 and 200.00 are thus all paid by a credit of 160.00.

    `waiting` includes `settlement` and is in order of arrival.
    """
    ways: dict[int, tuple[Settlement, ...]] = {settlement.net_minor: (settlement,)}
    of_provider = [
        other
        for other in waiting
        if (other.provider, other.bank_id) == (settlement.provider, settlement.bank_id)
    ]
    negative = [other for other in of_provider if other.net_minor < 0]
    if negative and settlement.net_minor > 0:
        for carried in (
            negative,
            of_provider[of_provider.index(negative[0]) : of_provider.index(settlement)],
        ):
            ways.setdefault(
                settlement.net_minor + sum(other.net_minor for other in carried), (settlement, *carried)
            )
    return ways


@dataclass(frozen=True, slots=True)
class _Fit:
    """An entry that may pay a group of settlements. One that is not proven only makes others ambiguous."""

    group: tuple[Settlement, ...]
    entry: BankEntry
    is_named: bool
    is_proven: bool

    @property
    def ends(self) -> tuple[UUID, UUID]:
        return self.group[0].settlement_key, self.entry.entry_id

    @property
    def ids(self) -> tuple[UUID, ...]:
        return (*(settlement.settlement_key for settlement in self.group), self.entry.entry_id)


def decide_matches(
    waiting: Sequence[Settlement],
    entries: Iterable[BankEntry],
    with_text: Sequence[Provider],
    unnamed: Mapping[UUID, UnnamedCredit],
) -> list[SettlementMatch]:
    """
    Pair settlements of one currency with bank entries, where no other pairing would move other money.

    An entry fits if it has the amount, and the settlement's id or the provider's account or statement text.
    The id is the strongest evidence, because a provider pays all its customers alike.

    Anybody can write the statement text, whose case and punctuation are ignored. So it counts only if:

    - the credit is booked within 14 days of the report's arrival;
    - it quotes no order, and no order of the shop from the last 30 days awaits a transfer of its amount; and
    - no other shop has registered the text, or the credit is on the shop's own collection account.

    Once a later report repeats a settlement's sum as a line, that settlement is taken to have failed, and
    only an entry with its id pays it. A credit that came before that report has paid it already.
    """
    by_amount: dict[tuple[str, int], list[BankEntry]] = defaultdict(list)
    for entry in entries:
        by_amount[entry.bank_id, entry.amount_minor].append(entry)
    fits: list[_Fit] = []
    for settlement in waiting:
        if not settlement.net_minor:
            continue
        for amount_minor, group in ways_to_pay(settlement, waiting).items():
            for entry in by_amount[settlement.bank_id, amount_minor]:
                fit = _find_fit(group, entry, with_text, unnamed.get(entry.entry_id))
                if fit is not None:
                    fits.append(fit)
    named_ids = {id_ for fit in fits if fit.is_named for id_ in fit.ends}
    fits = [fit for fit in fits if fit.is_named or named_ids.isdisjoint(fit.ends)]
    uses = Counter(id_ for fit in fits for id_ in fit.ids)
    alike: dict[object, list[_Fit]] = defaultdict(list)
    for fit in fits:
        alike[fit.ids if fit.is_named else (fit.group[0].provider, fit.entry.amount_minor)].append(fit)
    matches = [SettlementMatch((settlement,), None) for settlement in waiting if not settlement.net_minor]
    for alike_fits in alike.values():
        matches += [SettlementMatch(fit.group, fit.entry) for fit in _pair(alike_fits, uses)]
    return matches


def _find_fit(
    group: tuple[Settlement, ...],
    entry: BankEntry,
    with_text: Sequence[Provider],
    credit: UnnamedCredit | None,
) -> _Fit | None:
    settlement = group[0]
    shop_id = settlement.shop_id
    if entry.shop_id not in {None, shop_id}:
        return None
    is_named = _carries(entry.wording, settlement.settlement_id)
    if is_named or (settlement.payer_account and entry.counter_account == settlement.payer_account):
        return _Fit(group, entry, is_named, is_proven=True)
    is_from_elsewhere = entry.counter_account and settlement.payer_account
    if credit is None or is_from_elsewhere or abs(entry.booked_at - settlement.received_at) > _TEXT_WINDOW:
        return None
    recognized = [
        provider
        for provider in with_text
        if _carries(_words(entry.wording), _words(provider.statement_text or ""))
    ]
    if any(provider.provider == settlement.provider for provider in recognized):
        # The connector publishes a payer's account only if some provider is registered with it.
        is_shared = entry.counter_account or any(provider.shop_id != shop_id for provider in recognized)
        is_for_this_shop = credit.account_shop_id == shop_id or not is_shared
        return _Fit(group, entry, is_named, is_proven=is_for_this_shop and shop_id not in credit.expected_by)
    # A provider without a registered text may use the same one.
    is_rival = recognized and all(provider.provider != settlement.provider for provider in with_text)
    return _Fit(group, entry, is_named, is_proven=False) if is_rival else None


def _pair(alike: Sequence[_Fit], uses: Mapping[UUID, int]) -> list[_Fit]:
    """Pair one provider's equal payouts with their entries by age, if equally many and uncontested."""
    uses_among_alike = Counter(id_ for fit in alike for id_ in fit.ids)
    if any(count != uses[id_] for id_, count in uses_among_alike.items()):
        return []
    fits = {(fit.group, fit.entry): fit for fit in alike if fit.is_named or not fit.group[0].is_returned}
    groups = list(dict.fromkeys(group for group, _ in fits))
    entries = sorted({entry for _, entry in fits}, key=lambda entry: (entry.booked_at, entry.entry_id))
    paid = [settlement for group in groups for settlement in group]
    if len(groups) != len(entries) or len(paid) != len(set(paid)):
        return []
    pairs: list[_Fit] = []
    for group, entry in zip(groups, entries, strict=True):
        fit = fits.get((group, entry))
        if fit is None or not fit.is_proven:
            return []
        pairs.append(fit)
    return pairs


def _words(text: str) -> str:
    return " ".join(re.findall(r"[^\W_]+", text))


def _carries(wording: str, words: str) -> bool:
    # As whole words: batch 12 is not batch 123.
    pattern = rf"(?<![A-Za-z0-9]){re.escape(words)}(?![A-Za-z0-9])"
    return re.search(pattern, wording, re.IGNORECASE) is not None


@dataclass(slots=True)
class Plan:
    """The changes to settlement lines, fees and orders that one transaction books."""

    # Lines whose state changes without a posting, or with one out of suspense.
    to_review: list[StoredLine] = field(default_factory=list)
    to_waiting: list[StoredLine] = field(default_factory=list)
    to_suspense: list[StoredLine] = field(default_factory=list)
    cancelling: list[StoredLine] = field(default_factory=list)
    # Reserves, and lines that operators gave to the shop.
    of_shop: list[StoredLine] = field(default_factory=list)
    fees: list[StoredLine] = field(default_factory=list)
    orders: list[OrderChange] = field(default_factory=list)
    # Why lines of known orders cannot be applied, by line key.
    reasons: dict[UUID, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        moved = (self.to_review, self.to_waiting, self.to_suspense, self.cancelling)
        return any((*moved, self.of_shop, self.fees, self.orders))


_MIN_ORDERS_AT_ONCE: Final = 20_000


def decide_lines(
    lines: Sequence[StoredLine],
    orders: Mapping[UUID, CardOrder],
    cover: Cover,
    *,
    only: Collection[UUID] | None = None,
) -> Plan:
    """
    Decide the next step for a shop's open lines in one currency; repeat until the plan is empty.

    Negative lines come first and in a step of their own, because they change the platform balance. A step
    takes at least a third of the orders, so all steps together take linear time. `only` limits the orders.
    """
    plan, changes, for_shop, unexplained = _classify(lines, orders)
    unpaid = _separate_fees(lines, changes)
    at_once = max(_MIN_ORDERS_AT_ONCE, len(changes) // 3)
    changes = [change for change in changes if only is None or change.order.payment_id in only]
    plan.orders = [change for change in changes if not change.funds][:at_once]
    if plan.orders or plan.to_waiting or plan.cancelling:
        return plan
    # The shop's gains come before its costs, which they may cover.
    for line in sorted(for_shop, key=lambda line: -line.gross_minor):
        is_reserve = line.kind is LineKind.RESERVE
        if cover.take_reserve(-line.gross_minor) if is_reserve else cover.take_fee(-line.open_net_minor):
            plan.of_shop.append(line)
    plan.fees = [line for line in unpaid if cover.take_fee(line.fee_minor)]
    for line in unexplained:
        if line.open_net_minor > 0 and not line.is_suspended and cover.set_aside(line.open_net_minor):
            plan.to_suspense.append(line)
    for change in sorted(changes, key=lambda change: min(0, change.net_minor)):
        if len(plan.orders) < at_once and cover.take_order(change):
            plan.orders.append(change)
    return plan


def decide_by_commission(
    lines: Sequence[StoredLine],
    orders: Mapping[UUID, CardOrder],
    cover: Cover,
    commissions: Mapping[UUID, int],
) -> list[OrderChange]:
    """
    Return the orders that their own commission lets be funded; `commissions` has minor units by payment.

    Lines that belong to no order go first, because they decide how much of `clearing` is left for orders.
    """
    if decide_lines(lines, orders, cover, only=()):
        return []
    _, changes, _, _ = _classify(lines, orders)
    return [
        change
        for change in changes
        if change.order.payment_id in commissions
        and _funds_in_full(change)
        and cover.take_order_from_commission(change, commissions[change.order.payment_id])
    ]


def _funds_in_full(change: OrderChange) -> bool:
    """Return whether the lines are an order's first funding, and leave its holds as they are."""
    order = change.order
    if change.totals is None or order.was_reversed or order.position != Position():
        return False
    after = decide_position(change.totals)
    return after.credited_minor == change.totals.amount_minor and not after.excess_minor


def sum_excess(lines: Sequence[StoredLine], orders: Mapping[UUID, CardOrder]) -> int:
    """Return what these open lines of orders will cost the shop beyond their fees; minor units."""
    _, changes, _, _ = _classify(lines, orders)
    excess_minor = 0
    for change in changes:
        open_fees_minor = sum(
            effect.line.open_fee_minor for effect in change.effects if effect.line.gross_minor > 0
        )
        excess_minor += max(0, change.fee_minor - open_fees_minor)
    return excess_minor


def _separate_fees(lines: Sequence[StoredLine], changes: Iterable[OrderChange]) -> list[StoredLine]:
    """
    Return the lines whose open fee is booked apart from their amount, returned fees first.

    Such a fee must not wait for its line: it is missing from `clearing`, so the line may be waiting for it.
    """
    negative = {
        effect.line.line_key for change in changes for effect in change.effects if effect.line.gross_minor < 0
    }
    unpaid = [
        line
        for line in lines
        if line.is_fee_open
        and (line.state is LineState.APPLIED or line.kind is LineKind.RESERVE or line.line_key in negative)
    ]
    return sorted(unpaid, key=lambda line: line.fee_minor)


def _classify(
    lines: Sequence[StoredLine], orders: Mapping[UUID, CardOrder]
) -> tuple[Plan, list[OrderChange], list[StoredLine], list[StoredLine]]:
    """Sort open lines: return state changes, changes to orders, the shop's lines and unexplained lines."""
    of_order: dict[UUID, list[StoredLine]] = defaultdict(list)
    for_shop: list[StoredLine] = []
    unexplained: list[StoredLine] = []
    for line in lines:
        if line.state is LineState.APPLIED:
            continue
        if line.is_for_shop or line.kind is LineKind.RESERVE:
            for_shop.append(line)
        elif line.payment_id is not None and line.payment_id in orders and line.kind in SIGN_OF_KIND:
            of_order[line.payment_id].append(line)
        else:
            unexplained.append(line)
    cancelling = _find_cancelling(unexplained)
    unexplained = [line for line in unexplained if line.line_key not in cancelling]
    changes: list[OrderChange] = []
    reasons: dict[UUID, str] = {}
    for payment_id, order_lines in of_order.items():
        change, to_review = change_order(orders[payment_id], order_lines)
        unexplained += (line for line, _ in to_review)
        reasons |= {line.line_key: reason for line, reason in to_review}
        if change.effects:
            changes.append(change)
    explained = [*for_shop, *(effect.line for change in changes for effect in change.effects)]
    plan = Plan(
        to_review=[line for line in unexplained if line.state is LineState.WAITING],
        to_waiting=[line for line in explained if line.state is LineState.REVIEW],
        cancelling=list(cancelling.values()),
        reasons=reasons,
    )
    return plan, changes, for_shop, unexplained


def _find_cancelling(lines: Iterable[StoredLine]) -> dict[UUID, StoredLine]:
    """Return the lines without an order whose reference adds up to 0, such as a refunded second charge."""
    of_reference: dict[str, list[StoredLine]] = defaultdict(list)
    for line in lines:
        if line.reference is not None and line.payment_id is None and line.kind in SIGN_OF_KIND:
            of_reference[line.reference].append(line)
    cancelling: dict[UUID, StoredLine] = {}
    for group in of_reference.values():
        if not sum(line.gross_minor for line in group):
            cancelling |= {line.line_key: line for line in group}
    return cancelling
