"""A summary of an order or payout: where its money is, and what it waits for."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from holdfast.console.formats import capitalized, grouped, moment, money
from holdfast.office.history.places import explain_place
from holdfast.office.history.reasons import explain
from holdfast.office.history.timeline import History, Row, explain_delay
from ledger.accounts import AccountKind
from ledger.postings import PostingKind
from ledger.states import HoldState, RefundState
from ledger.waiting import OrderState, Why
from workers.query.records.order_details import OrderDetails
from workers.query.records.status import OrderStatus, ShownOrder, WithdrawalStatus

# Where a withdrawal's money is, by its state, unless it has an open transfer.
_WITHDRAWN: Final[Mapping[str, str]] = {
    "checking": "is still in the balance of {seller} while the request is checked",
    **dict.fromkeys(("pending", "accepted", "unknown", "submitted"), "is reserved for {seller}"),
    "settled": "was paid to {seller}",
    "rejected": "stays in the balance of {seller}: the withdrawal was rejected",
    "failed": "is back in the balance of {seller}: the transfer failed",
    "returned": "was sent for {seller}, but the receiving bank returned the transfer",
}
# By the state of a shop's payout, or by the final state of its transfer.
_PAID_OUT: Final[Mapping[str, str]] = {
    "proposed": "awaits a second operator",
    "lapsed": "was not made: its proposal was rejected or has expired",
    "rejected": "was rejected",
    "approved": "is approved",
    "settled": "was paid",
    "failed": "failed",
    "returned": "was returned by the receiving bank",
}
# The postings by which money reaches the buyer (1) or comes back (-1).
_TO_THE_BUYER: Final[Mapping[str, int]] = {
    PostingKind.REFUND_SETTLED: 1,
    PostingKind.REFUND_RETURNED: -1,
    PostingKind.CARD_REFUND_SETTLED: 1,
    PostingKind.CARD_REFUND_REIMBURSED: 1,
    PostingKind.CARD_REFUND_OFFSET: 1,
    PostingKind.CARD_REFUND_REOPENED: -1,
}
# What comes off a hold; the commission only at its release.
_DEDUCTED: Final[Mapping[str, str]] = {
    "refunded_minor": "in refunds",
    "taken_back_minor": "deducted",
    "fee_minor": "commission",
}
# By a clawback's cause.
_CLAWBACKS: Final[Mapping[str, str]] = {
    "chargeback": "After the release, the {whose} part of the chargeback, {amount}, was clawed back",
    "refund": "After the release, the {whose} part of the refund, {amount}, was deducted",
    "operator": "Operators clawed back {amount}",
}


def payout_state(history: History) -> str | None:
    """Return the state of a shop's payout: its transfer's, once it has one."""
    rows = [*history.states["transfers"], *history.states["shop_payouts"]]
    return rows[0]["state"] if rows else None


def headline(history: History, state: str | None, details: OrderDetails | None) -> str:
    """Summarise a history; `state` is the one on its badge."""
    status = history.status
    if status is None:
        for payout in history.states.get("shop_payouts", ()):
            reason = next((transfer["reason"] for transfer in history.states["transfers"]), None)
            amount = money(payout["amount_minor"], payout["currency"])
            for whereabouts in history.payout_whereabouts:
                return f"The payout of {amount} to the shop {explain_place(whereabouts)}."
            return f"The payout of {amount} to the shop {_PAID_OUT[state or '']}{_because(reason)}."
        return "No money was booked: the message was rejected."
    if isinstance(status, WithdrawalStatus):
        return f"{_where_withdrawal(status, history)}."
    is_unpaid = state in {ShownOrder.UNPAID, ShownOrder.CHARGED_BACK}
    where = _where_order(status, history, details, is_unpaid=is_unpaid)
    frozen = history.explain_frozen()
    sentences = [capitalized(frozen)] if frozen else []
    sentences.append(f"{where}{_waits(status, history, state)}")
    sentences += map(capitalized, history.explain_proposals())
    sentences += map(grouped, history.explain_refunds())
    sentences += _describe_clawbacks(history)
    sentences += map(capitalized, history.explain_deliveries(moment))
    return f"{'. '.join(sentences)}."


def describe_share(hold: Row) -> tuple[str, str]:
    """Return a hold's amount as the headline counts it, and how that follows from the order's split."""
    currency = hold["currency"]
    split = money(hold["amount_minor"], currency)
    parts = [f"{money(hold[column], currency)} {what}" for column, what in _DEDUCTED.items() if hold[column]]
    if not parts or hold["state"] == HoldState.CANCELLED:
        return split, ""
    return money(_left_for_seller(hold), currency), f"{split}, less {' and '.join(parts)}"


def _left_for_seller(hold: Row) -> int:
    left_minor: int = hold["amount_minor"] - sum(hold[column] for column in _DEDUCTED)
    return left_minor


def _waits(status: OrderStatus | WithdrawalStatus, history: History, state: str | None) -> str:
    waits = history.deferred or history.explain_wait(status.why)
    if status.why in {Why.DELIVERY, Why.PERIOD} and isinstance(status, OrderStatus):
        return _waits_for_period(status)
    if waits is None or status.state == "rejected":
        return ""
    if status.why == Why.SELLER_FROZEN and not history.deferred:
        return ". A seller is frozen, and cannot be paid out"
    if state == ShownOrder.REFUND_FAILED and status.why == Why.PEOPLE:
        return ". An operator must retry the refund, or record it as paid"
    until = f" ({moment(status.until)} UTC)" if isinstance(status, WithdrawalStatus) and status.until else ""
    verb = "also waits" if history.frozen_holds else "waits"
    return f" and {verb} because {waits}{until}"


def _waits_for_period(status: OrderStatus) -> str:
    """A period that waits for its delivery has no end yet, and gets a sentence of its own."""
    if status.delay is not None:
        return f" and waits because {explain_delay(status.delay)}"
    ends = [hold.release_at for hold in status.holds if hold.why is Why.PERIOD and not hold.delivery]
    if not ends:
        return ""
    if any(hold.delivery for hold in status.holds):
        return f". The next protection period ends on {moment(min(ends))} UTC"
    return f" until the protection period ends on {moment(min(ends))} UTC"


def _because(reason: str | None) -> str:
    return f" ({explain(reason)})" if reason else ""


def _where_order(
    status: OrderStatus, history: History, details: OrderDetails | None, *, is_unpaid: bool
) -> str:
    total = money(status.amount_minor, status.currency)
    if status.state is OrderState.REJECTED:
        reason = history.states["payments"][0]["reason"]
        return f"Nothing is held: the order of {total} was rejected{_because(reason)}"
    if status.state is OrderState.CANCELLED:
        cause = "was charged back" if history.states["payments"][0]["charged_back_at"] else "was never paid"
        return f"Nothing is held: the order of {total} {cause}, and is cancelled"
    if status.state is OrderState.RECEIVED:
        return f"{total} is announced but not held yet"
    parts = [*_refunded(history), *_taken_back(details), *_for_sellers(history, is_unpaid=is_unpaid)]
    parts.insert(0, (status.surplus_minor, "of overpayment is owed to the buyer"))
    sentence = " and ".join(
        f"{money(part_minor, status.currency)} {what}" for part_minor, what in parts if part_minor > 0
    )
    return sentence or f"Nothing of {total} is held any longer"


def _refunded(history: History) -> Iterator[tuple[int, str]]:
    """Yield what the ledger says the buyer got, and is still owed."""
    entries = history.entries
    refundable = AccountKind.REFUNDABLE
    paid_minor = sum(entry["amount_minor"] * _TO_THE_BUYER.get(entry["kind"], 0) for entry in entries)
    owed_minor = sum(
        entry["amount_minor"] * ((entry["credit"] == refundable) - (entry["debit"] == refundable))
        for entry in entries
    )
    failures = [refund for refund in history.states["refunds"] if refund["state"] == RefundState.FAILED]
    failed_minor = min(owed_minor, sum(refund["open_minor"] or refund["amount_minor"] for refund in failures))
    yield paid_minor, "was refunded to the buyer"
    yield (
        failed_minor,
        f"could not be refunded to the buyer{_because(failures[0]['reason'] if failures else None)}",
    )
    yield owed_minor - failed_minor, "is to be refunded to the buyer"


def _taken_back(details: OrderDetails | None) -> Iterator[tuple[int, str]]:
    if details:
        yield details.provider_refunded, "was refunded by the provider"
        yield details.charged_back, "was charged back"


def _describe_clawbacks(history: History) -> Iterator[str]:
    """Describe each cause apart. A seller's part of a reversal is not an amount on top of it."""
    by_cause: dict[str, list[Row]] = defaultdict(list)
    for clawback in history.states.get("claims", ()):
        if clawback["amount_minor"] and not clawback["returned_at"]:
            by_cause["refund" if clawback.get("is_provider_refund") else clawback["cause"]].append(clawback)
    for cause, clawbacks in by_cause.items():
        amount = money(sum(clawback["amount_minor"] for clawback in clawbacks), clawbacks[0]["currency"])
        sellers = {clawback["seller_id"] for clawback in clawbacks}
        whose = "seller's" if len(sellers) == 1 else "sellers'"
        yield _CLAWBACKS[cause].format(amount=amount, whose=whose)


def _for_sellers(history: History, *, is_unpaid: bool) -> Iterator[tuple[int, str]]:
    for verb, states in (
        ("was released to", {HoldState.RELEASED}),
        ("is expected for" if is_unpaid else "is held for", {HoldState.HELD, HoldState.FROZEN}),
    ):
        if holds := [row for row in history.states["holds"] if row["state"] in states]:
            remaining_minor = sum(map(_left_for_seller, holds))
            yield (
                remaining_minor,
                f"{verb} {holds[0]['seller_id'] if len(holds) == 1 else f'{len(holds)} sellers'}",
            )


def _where_withdrawal(status: WithdrawalStatus, history: History) -> str:
    amount = money(status.amount_minor, status.currency)
    for whereabouts in history.payout_whereabouts:
        deferred = f". It also waits because {history.deferred}" if history.deferred else ""
        return f"{amount} for {status.seller_id} {explain_place(whereabouts)}{deferred}"
    where = _WITHDRAWN[status.state].format(seller=status.seller_id)
    reason = status.why if status.state == "rejected" else status.bank_reason
    return f"{amount} {where}{_because(reason)}{_waits(status, history, status.shown)}"
