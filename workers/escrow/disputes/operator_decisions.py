"""Pure rules for the refunds and resolutions that operators decide for a shop."""

import shlex
from collections.abc import Collection, Mapping, Sequence
from hashlib import sha256
from itertools import count
from typing import Final

from accounting.amounts import money
from ledger.cards.cases import Case, CaseKind, CaseOutcome
from workers.ordering.lost_decision_store import OperatorDecision, Origin

# The action log's name for each kind of decision.
ACTIONS: Final[Mapping[Origin, str]] = {"refund": "refund_requested", "dispute": "dispute_resolved"}
# No shop can request a refund under an id that begins so.
OPERATORS_PREFIX: Final = "operators~"
# An id has at most 64 characters.
_LONGEST_ORDER_ID: Final = 48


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
    return shlex.join([*words, "--why", "lost in the restore"])


def refuse_refunds_since(
    shown_minor: Mapping[str, int], listed_minor: Mapping[str, int], currency: str
) -> str | None:
    """Refuse an approval if the order has a refund that its proposal did not list: the two would add up."""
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
