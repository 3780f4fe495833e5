"""Pure rules for the refunds and resolutions that operators decide for a shop."""

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import count
from typing import Final, NamedTuple

from accounting.actions.result import command_line
from accounting.amounts import money
from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.ids import SellerId, ShopId
from workers.ordering.lost_decision_store import OperatorDecision, Origin, RefundCorrection

# The action log's name for each kind of decision.
ACTIONS: Final[Mapping[Origin, str]] = {"refund": "refund_requested", "dispute": "dispute_resolved"}
# No shop can request a refund under an id that begins so.
OPERATORS_PREFIX: Final = "operators~"
# An id has at most 64 characters.
_LONGEST_ORDER_ID: Final = 48
_AT_PROVIDER: Final = "made at the provider"
_FOR_OTHERS: Final = "made at the provider for other sellers"


class DividedRefunds(NamedTuple):
    own_minor: dict[str, int]
    others_minor: dict[str, int]


@dataclass(frozen=True, slots=True)
class OrderRefunds:
    """An order's accepted refunds, by names such as `refund r-1`, and its provider's total; minor units."""

    currency: str
    is_card: bool
    parts_minor: dict[str, dict[SellerId, int]]
    provider_minor: int

    @property
    def accepted_minor(self) -> dict[str, int]:
        return {name: sum(parts_minor.values()) for name, parts_minor in self.parts_minor.items()}

    @property
    def listed_minor(self) -> dict[str, int]:
        """All that the buyer gets back, including what the provider has refunded without a request."""
        undeclared_minor = self.provider_minor - sum(self.accepted_minor.values())
        return self.accepted_minor | ({_AT_PROVIDER: undeclared_minor} if undeclared_minor > 0 else {})

    def divide(self, seller_ids: Collection[SellerId], cases: Sequence[Case]) -> DividedRefunds:
        """
        Divide `listed_minor` into the refunds that may concern these sellers, and those that do not.

        The provider refunds 30.00 without a request, and a notice names seller B for 20.00 of it. Only the
        other 10.00 may concern seller A.
        """
        own_minor: dict[str, int] = {}
        others_minor: dict[str, int] = {}
        requested_for_others_minor = 0
        for name, parts_minor in self.parts_minor.items():
            side = others_minor if parts_minor.keys().isdisjoint(seller_ids) else own_minor
            side[name] = sum(parts_minor.values())
            requested_for_others_minor += _sum_others(parts_minor.items(), seller_ids)
        made = [case for case in cases if case.outcome is CaseOutcome.REFUNDED and not case.is_estimate]
        named_for_others_minor = sum(_sum_others(case.shares, seller_ids) for case in made)
        undeclared_minor = self.listed_minor.get(_AT_PROVIDER, 0)
        # A notice may also name the seller of a requested refund.
        unrequested_minor = max(0, named_for_others_minor - requested_for_others_minor)
        for_others_minor = min(undeclared_minor, unrequested_minor)
        if for_others_minor:
            others_minor[_FOR_OTHERS] = for_others_minor
        if undeclared_minor > for_others_minor:
            own_minor[_AT_PROVIDER] = undeclared_minor - for_others_minor
        return DividedRefunds(own_minor, others_minor)


def _sum_others(shares: Iterable[tuple[SellerId, int]], seller_ids: Collection[SellerId]) -> int:
    return sum(share_minor for seller_id, share_minor in shares if seller_id not in seller_ids)


def next_refund_id(order_id: str, used_ids: Collection[str]) -> str:
    """
    Return the id for operators' next refund of an order, such as `operators~o-1~2`.

    It is not random. If a restore loses the refund and support enters it again, it gets the same id, under
    which neither the bank nor the shop pays it twice.
    """
    if len(order_id) > _LONGEST_ORDER_ID:
        order_id = sha256(order_id.encode()).hexdigest()[:32]
    candidates = (f"{OPERATORS_PREFIX}{order_id}~{number}" for number in count(1))
    return next(refund_id for refund_id in candidates if refund_id not in used_ids)


def repeat_command(decision: OperatorDecision) -> str:
    """Return the command line that repeats a lost decision under its id."""
    if decision.origin == "dispute":
        words = ["holdfast", "dispute", "resolve", decision.shop_id, decision.subject_id]
    else:
        words = ["holdfast", "refund", "request", decision.shop_id, decision.subject_id]
        words += ["--order", decision.order_id]
    for option, amounts_minor in (("--part", decision.amounts_minor), ("--fee", decision.fees_minor)):
        for seller_id, amount_minor in amounts_minor.items():
            words += [option, f"{seller_id}={money(amount_minor, decision.currency)}"]
    if decision.new_period:
        words.append("--new-period")
    return shlex.join([*words, "--why", "lost in the restore"])


def repeat_correction_command(correction: RefundCorrection) -> str:
    """Return the command line that repeats a lost correction of a refund."""
    words = ["holdfast", "refund", "correct", "--shop", correction.shop_id]
    words += [f"--{correction.origin}", correction.refund_id]
    for seller_id, amount_minor in correction.amounts_minor.items():
        if amount_minor:
            words += ["--part", f"{seller_id}={money(amount_minor, correction.currency)}"]
    return shlex.join([*words, "--why", "lost in the restore"])


def refuse_refunds_since(
    shown_minor: Mapping[str, int], listed_minor: Mapping[str, int], currency: str
) -> str | None:
    """Refuse an approval if its sellers have a refund that its proposal did not list: they would add up."""
    newer = [
        f"{name}, {money(amount_minor, currency)}"
        for name, amount_minor in listed_minor.items()
        if amount_minor > shown_minor.get(name, 0)
    ]
    if not newer:
        return None
    return (
        f"the order was refunded since this was proposed ({'; '.join(newer)}), and refunds add up. If the"
        " buyer should get both, propose it again"
    )


def refuse_changed_shares(
    shown_minor: Mapping[str, int], kept_minor: Mapping[SellerId, int], currency: str
) -> str | None:
    """
    Refuse an approval after which a seller would keep another amount than its proposal showed.

    A refund of 40.00 of 100.00 shows "keeps 60.00". After a recall of 40.00 the seller would keep 20.00, and
    the buyer would have 80.00. Proposals of releases before 0.13.0 showed no such amounts.
    """
    changed = [
        f"{seller_id} would keep {money(amount_minor, currency)},"
        f" not {money(shown_minor[seller_id], currency)}"
        for seller_id, amount_minor in kept_minor.items()
        if amount_minor != shown_minor.get(seller_id, amount_minor)
    ]
    if not changed:
        return None
    return (
        f"the order has changed since this was proposed: {'; '.join(changed)}. Look for a recall or a"
        " chargeback on the order's page, and propose it again if the buyer should still get this refund"
    )


def refuse_disputed_refund(
    shop_id: ShopId, disputed_sellers: Mapping[str, set[SellerId]], refunded_sellers: Collection[SellerId]
) -> str | None:
    """
    Refuse a refund that should be the resolution of one of the shop's open disputes.

    If support refunds 20.00 and the shop then resolves the dispute with 20.00, the buyer gets 40.00. Of two
    resolutions only the first counts. A dispute that covers another seller too may have to stay open.
    """
    for dispute_id, seller_ids in disputed_sellers.items():
        if seller_ids.issubset(refunded_sellers):
            resolve = command_line("dispute resolve", shop_id, dispute_id)
            return (
                f"dispute {dispute_id} of {', '.join(sorted(seller_ids))} is open, and the shop's resolution"
                " could refund the buyer again. Resolve the dispute with this refund instead: choose Resolve"
                f" on the order's page, or run `{resolve}` with --part"
            )
    return None


def refuse_card_refund(cases: Sequence[Case], *, is_charged_back: bool, is_shop_closing: bool) -> str | None:
    """
    Return why operators cannot refund a card order.

    After a chargeback, Holdfast would count the refund as paid by it, and the shop would pay it again. A
    closed shop pays nothing, and its money needs this way out.
    """
    disputes = [case for case in cases if case.kind is CaseKind.DISPUTE and case.stands]
    for case in disputes:
        if case.outcome is CaseOutcome.OPEN:
            return (
                f"card dispute {case.case_id} of this order is open, so a refund would fail at the provider"
                " or repay the buyer twice: wait for its outcome"
            )
    if (disputes or is_charged_back) and not is_shop_closing:
        return (
            "a chargeback has repaid this order's buyer, so a refund could repay them twice: leave any"
            " further refund to the shop. To name the chargeback's seller, use `holdfast loss assign`"
        )
    return None
