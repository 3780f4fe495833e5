"""Pure comparisons of actual and expected results, each with a message for any difference."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from holdfast.sandbox.demo.clients import Event, Inbox
from holdfast.sandbox.demo.scenario import (
    Balance,
    DemoShop,
    Withdrawal,
    WithdrawalOutcome,
    expected_accounts,
    expected_balances,
)
from ledger.accounts import AccountKind

_SHOWN = 3
_NEVER = datetime.max.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Expectation:
    """One expectation and the problems found with it, if any."""

    name: str
    problems: Sequence[str]

    @property
    def ok(self) -> bool:
        return not self.problems

    @property
    def detail(self) -> str:
        more = len(self.problems) - _SHOWN
        return "; ".join(self.problems[:_SHOWN]) + (f"; and {more} more" if more > 0 else "")


def check_holds(shop: DemoShop, inbox: Inbox) -> Expectation:
    """Check that every order was held exactly once, for its sellers and amounts."""
    answers: dict[str, list[Event]] = {}
    for event in inbox.of("order.held"):
        answers.setdefault(event.data["order_id"], []).append(event)
    problems = [f"{order_id} was never announced, yet held" for order_id in answers.keys() - _ids(shop)]
    for order in shop.orders:
        events = answers.get(order.order_id, [])
        if len(events) != 1:
            problems.append(f"{order.order_id} was held {len(events)} times")
            continue
        held = {hold["seller_id"]: hold["amount"] for hold in events[0].data["holds"]}
        if held != {split.seller_id: split.amount for split in order.splits}:
            problems.append(f"{order.order_id} was held as {held}")
    holds = sum(len(order.splits) for order in shop.orders)
    return Expectation(
        f"{shop.shop_id}: {len(shop.orders):,} orders held exactly once, as {holds:,} holds", problems
    )


def check_releases(shop: DemoShop, inbox: Inbox) -> Expectation:
    """Check that every releasable hold was released once and never early, and no other was released."""
    due = {
        hold["hold_id"]: (event.data["order_id"], _time(event.data["release_at"]))
        for event in inbox.of("order.held")
        for hold in event.data["holds"]
    }
    for event in inbox.of("hold.scheduled"):
        hold_id = event.data["hold_id"]
        later = (event.data["order_id"], _time(event.data["release_at"]))
        due[hold_id] = max(due.get(hold_id, later), later)
    may_go = {order.order_id for order in shop.orders if shop.is_released(order)}
    released: dict[str, int] = {}
    problems: list[str] = []
    for event in inbox.of("hold.released"):
        hold_id = event.data["hold_id"]
        released[hold_id] = released.get(hold_id, 0) + 1
        order_id, release_at = due.get(hold_id, ("an unknown order", _NEVER))
        if order_id not in may_go:
            problems.append(f"a hold of {order_id} was released without the bank's credit")
        elif _time(event.data["released_at"]) < release_at:
            problems.append(f"a hold of {order_id} was released before {release_at.isoformat()}")
    problems += [
        f"a hold of {order_id} was released {released.get(hold_id, 0)} times"
        for hold_id, (order_id, _) in due.items()
        if order_id in may_go and released.get(hold_id, 0) != 1
    ]
    kept = len(shop.orders) - len(may_go)
    but = f"; the {kept} without a bank credit stays held" if kept else ""
    return Expectation(f"{shop.shop_id}: {len(may_go):,} orders released, none early{but}", problems)


def check_repeats(shop: DemoShop, inbox: Inbox) -> Expectation:
    """Check that a duplicate order received the original reply, with the original id."""
    answers = {event.data["order_id"]: event.id for event in inbox.of("order.held")}
    repeated = [order.order_id for order in shop.repeated_orders]
    problems = [
        f"{order_id} was resent and received no second reply"
        for order_id in repeated
        if order_id not in answers or inbox.deliveries[answers[order_id]] <= 1
    ]
    return Expectation(f"{shop.shop_id}: {len(repeated)} exact duplicates changed nothing", problems)


def check_refusals(shop: DemoShop, inbox: Inbox, expected: Mapping[str, str]) -> Expectation:
    """Compare the rejections with `expected`, which maps each rejected event's id to its reason."""
    got = {event.data["event_id"]: event.data["reason"] for event in inbox.of("order.rejected")}
    problems = [] if got == dict(expected) else [f"rejections were {got}, expected {dict(expected)}"]
    return Expectation(f"{shop.shop_id}: rejected with a reply: {_listed(expected.values())}", problems)


def check_signatures(shop: DemoShop, inbox: Inbox) -> Expectation:
    count = sum(inbox.deliveries.values())
    problems = [f"{inbox.forged} events had no valid signature"] if inbox.forged else []
    return Expectation(f"{shop.shop_id}: Holdfast's signature is valid on all {count:,} events", problems)


def check_quarantine(found: Mapping[str, str | None], expected: Mapping[str, str]) -> Expectation:
    """Compare the quarantine reason of each bad message with the expected one."""
    problems = [
        f"the {what} is quarantined as {found.get(what)}, not as {reason}"
        for what, reason in expected.items()
        if found.get(what) != reason
    ]
    return Expectation(f"quarantined without a reply: {_listed(expected)}", problems)


def check_withdrawals(shop: DemoShop, inbox: Inbox) -> Expectation:
    """Check that every withdrawal has exactly one outcome, the expected one."""
    problems = []
    for withdrawal in shop.withdrawals:
        ended = outcomes_of(withdrawal, inbox)
        if ended != [withdrawal.outcome.value]:
            problems.append(f"{withdrawal.withdrawal_id} ended as {ended}, not as {withdrawal.outcome.value}")
    expected = _listed(withdrawal.outcome.value for withdrawal in shop.withdrawals)
    return Expectation(f"{shop.shop_id}: withdrawals: {expected}", problems)


def check_bank(
    shops: Iterable[DemoShop],
    inboxes: Mapping[str, Inbox],
    journal: Sequence[Mapping[str, Any]],
    sent_back: Sequence[tuple[int, str]],
) -> Expectation:
    """Check that the bank made exactly one transfer per settled payout and refund, for its amount."""
    made: dict[str, list[tuple[int, str]]] = {}
    for entry in journal:
        if entry["kind"] == "transfer_settled":
            made.setdefault(entry["end_to_end_id"], []).append((entry["amount"], entry["currency"]))
    settled = {
        event.data["end_to_end_id"]: [(event.data["amount"], event.data["currency"])]
        for shop in shops
        for event in inboxes[shop.shop_id].of("payout.settled")
    }
    payouts = {id_: amounts for id_, amounts in made.items() if id_ in settled}
    others = sorted(amount for id_, amounts in made.items() if id_ not in settled for amount in amounts)
    problems = [f"the bank made {payouts}, Holdfast reports {settled}"] if payouts != settled else []
    if others != sorted(sent_back):
        problems.append(f"the bank also made {others}, refunds are {sorted(sent_back)}")
    name = f"the bank's journal: {len(settled)} payouts and {len(sent_back)} refunds, each made once"
    return Expectation(name, problems)


def check_balances(shop: DemoShop, found: Mapping[str, Balance]) -> Expectation:
    expected = expected_balances(shop)
    problems = [
        f"{seller_id} has {found.get(seller_id)}, not {expected.get(seller_id)}"
        for seller_id in sorted(expected.keys() | found.keys())
        if found.get(seller_id) != expected.get(seller_id)
    ]
    return Expectation(f"{shop.shop_id}: the balances of {len(expected)} sellers are as expected", problems)


def check_accounts(shop: DemoShop, found: Mapping[AccountKind, int]) -> Expectation:
    expected = expected_accounts(shop)
    problems = [
        f"{kind.value} is {found.get(kind, 0)}, not {expected.get(kind, 0)}"
        for kind in AccountKind
        if found.get(kind, 0) != expected.get(kind, 0)
    ]
    return Expectation(f"{shop.shop_id}: every ledger account has the expected balance", problems)


def check_audit(*, ok: bool, checks: Sequence[Mapping[str, Any]]) -> Expectation:
    problems = [
        f"{check['name']}: {check.get('violations', '?')} violations" for check in checks if not check["ok"]
    ]
    if not ok and not problems:
        problems = ["it failed without naming an invariant"]
    return Expectation(f"`holdfast audit`: {len(checks)} invariants hold", problems)


def outcomes_of(withdrawal: Withdrawal, inbox: Inbox) -> list[str]:
    """Return a withdrawal's outcomes from the events that its shop received; there should be exactly one."""
    ended = {
        "payout.settled": WithdrawalOutcome.SETTLED,
        "payout.failed": WithdrawalOutcome.REJECTED_BY_BANK,
    }
    return [
        ended[type_].value if type_ in ended else str(event.data["reason"])
        for type_ in ("withdrawal.rejected", *ended)
        for event in inbox.of(type_)
        if event.data["withdrawal_id"] == withdrawal.withdrawal_id
    ]


def _ids(shop: DemoShop) -> set[str]:
    return {order.order_id for order in shop.orders}


def _time(text: str) -> datetime:
    return datetime.fromisoformat(text)


def _listed(names: Iterable[str] | Collection[str]) -> str:
    return ", ".join(dict.fromkeys(names))
