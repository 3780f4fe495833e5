"""The same refunds and settlement lines, in any order and any parts, end as plain arithmetic says."""

import itertools
import random
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from fractions import Fraction

import pytest

from accounting.journal.platform_balance import find_platform_balance
from tests.integration.workers.payment.settlements.card_support import SIGNS, let_all_share, sellers_of
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.events import an_event, fresh, order_paid, refund_requested

ONE = {"a": 10_000}
THREE = {"a": 5_000, "b": 3_333, "c": 1_667}
RELEASE = ("release", None)
PAID = ("payment", 10_000)

# Each story is a set of facts about an order of 100.00: lines by kind, and the shop's refunds by seller.
STORIES = {
    "dashboard refund, recorded": [PAID, ("refund", 3_000), ("request", {"a": 3_000})],
    "lost dispute": [PAID, ("chargeback", 4_000), ("dispute", {"a": 4_000})],
    "one request, two lines": [PAID, ("request", {"a": 5_000}), ("refund", 3_000), ("refund", 2_000)],
    "two requests, one line": [PAID, ("request", {"a": 3_000}), ("request", {"a": 1_000}), ("refund", 5_000)],
    "failed and made again": [
        PAID,
        ("request", {"a": 3_000}),
        *[("refund", 3_000)] * 2,
        ("refund_reversal", 3_000),
    ],
    "won dispute": [PAID, ("refund", 2_000), ("chargeback", 8_000), ("chargeback_reversal", 8_000)],
    "two captures": [("payment", 6_000), ("payment", 4_000), ("refund", 1_001)],
    "a capture is made again": [PAID, ("capture_reversal", 4_000), ("payment", 4_000), ("chargeback", 999)],
    "not yet deducted": [PAID, ("request", {"a": 5_000}), ("refund", 1_500)],
    "two different losses": [PAID, ("request", {"a": 3_000}), ("refund", 3_000), ("chargeback", 4_001)],
    "overpaid": [("payment", 12_000), ("refund", 1_500), ("refund", 2_000), ("request", {"a": 1_000})],
    "charged twice": [PAID, PAID, ("refund", 10_000)],
    "more than the order": [PAID, ("request", {"a": 3_000}), ("refund", 3_000), ("chargeback", 10_000)],
    "all of it": [PAID, ("chargeback", 10_000), ("dispute", "all")],
}


def expected(splits, facts):
    """Return what each seller keeps before commission, the reserve, the surplus and the shop's cost."""
    amount = sum(splits.values())
    sums = Counter()
    declared = Counter()
    for kind, value in facts:
        if kind in SIGNS:
            sums[kind] += value
        elif value:
            declared.update(value)
    surplus = sums["payment"] - sums["capture_reversal"] - amount
    deducted = sums["refund"] + sums["chargeback"] - sums["refund_reversal"] - sums["chargeback_reversal"]
    back = max(0, deducted - surplus)
    asked = declared.total()
    kept = amount - min(amount, max(asked, back))
    sellers = {
        name: Fraction((minor - declared[name]) * kept, amount - asked or 1) for name, minor in splits.items()
    }
    return sellers, max(0, asked - back), max(0, surplus - deducted), max(0, back - amount)


@dataclass
class Run:
    """One order, and the sequence in which its events arrive."""

    story: str
    splits: dict
    facts: list
    id: str = field(default_factory=lambda: fresh("s"))
    order: dict | None = None

    def named(self, parts):
        return {f"{self.id}-{name}": minor for name, minor in parts.items()}


def in_parts(facts, chance):
    """Split some of the lines and requests in two."""
    for kind, value in facts:
        if kind in SIGNS and value > 1 and chance.random() < 0.5:
            yield from ((kind, first := chance.randrange(1, value)), (kind, value - first))
        elif kind == "request" and min(value.values()) > 1 and chance.random() < 0.5:
            first = {name: chance.randrange(1, minor) for name, minor in value.items()}
            yield from ((kind, first), (kind, {name: value[name] - first[name] for name in value}))
        else:
            yield kind, value


def requests_first(story, sequence):
    """A request is refused once a chargeback has left its sellers nothing for it."""
    if story != "more than the order":
        return list(sequence)
    return sorted(sequence, key=lambda fact: fact[0] != "request")


def runs_of(splits, chance, *, per_story):
    for story, story_facts in STORIES.items():
        facts = [(kind, splits if value == "all" else value) for kind, value in story_facts]
        orders = list(itertools.permutations([*facts, RELEASE]))
        for sequence in chance.sample(orders, min(per_story, len(orders))):
            yield Run(story, splits, requests_first(story, sequence))
        for _ in range(per_story // 3):
            pieces = [*in_parts(facts, chance), RELEASE]
            yield Run(story, splits, requests_first(story, chance.sample(pieces, len(pieces))))


def play(shop, runs):
    """Send every order its next event in one batch, until none is left; return the settlements' credits."""
    harness = shop.harness
    source = f"/shops/{shop.id}"
    for run in runs:
        run.order = shop.order_data(splits=run.named(run.splits))
    harness.send_orders(*(order_paid(shop.id, run.order) for run in runs))
    disputed = [run for run in runs if any(kind == "dispute" for kind, _ in run.facts)]
    opened = [{"dispute_id": run.id, "order_id": run.order["order_id"], "reason": "x"} for run in disputed]
    harness.send_buyer_requests(*(an_event(source, "dispute.opened", data) for data in opened))
    credits_ = []
    for step in range(max(len(run.facts) for run in runs)):
        lines = []
        events = []
        due = []
        for run, (kind, value) in ((run, run.facts[step]) for run in runs if step < len(run.facts)):
            if kind in SIGNS:
                lines.append(line(kind, run.order, SIGNS[kind] * value))
            elif kind == "request":
                events.append(refund_requested(shop.id, run.order, run.named(value)))
            elif kind == "dispute":
                refunds = [{"seller_id": id_, "amount": minor} for id_, minor in run.named(value).items()]
                events.append(
                    an_event(source, "dispute.resolved", {"dispute_id": run.id, "refunds": refunds})
                )
            else:
                due.append(run.order)
        if lines:
            net = sum(provider_line["net"] for provider_line in lines)
            settlement_id = shop.report(*lines)
            entry = shop.entry(net, settlement_id) if net else None
            credits_ += [(net, settlement_id, entry)] if net > 0 else []
        if events:
            harness.send_buyer_requests(*events)
        shop.release(*due)
        assert shop.surplus() == 0
    shop.scan()
    let_all_share(shop)
    return credits_


@pytest.mark.matrix(keep=1)
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("currency", "splits", "fee_bps", "per_story"),
    [("EUR", ONE, 0, 12), ("USD", THREE, 0, 9), ("GBP", THREE, 750, 3)],
    ids=["one seller", "three sellers", "with commission"],
)
def test_sellers_bear_each_refund_and_chargeback_once(harness, currency, splits, fee_bps, per_story):
    shop = CardShop(harness, currency=currency, fee_bps=fee_bps, refund_days=30)
    deposit = 10_000_000
    shop.deposit(deposit)
    runs = list(runs_of(splits, random.Random(currency), per_story=per_story))  # noqa: S311
    play(shop, runs)

    assert [
        event.data for event in harness.emitted if event.shop == shop.id and "rejected" in event.type
    ] == []
    found = sellers_of(shop)
    outcomes = defaultdict(set)
    totals = Counter()
    for run in runs:
        sellers, reserved, surplus, cost = expected(splits, run.facts)
        accounts = [found[seller_id] for seller_id in run.named(splits)]
        for has, share in zip(accounts, sellers.values(), strict=True):
            assert abs(has["available"] - share * (10_000 - fee_bps) / 10_000) < (2.5 if fee_bps else 1), run
            assert (has["held"], has["receivable"]) == (0, 0), run
        assert sum(has["refundable"] for has in accounts) == reserved, run
        outcomes[run.story].add(tuple(has["available"] for has in accounts))
        totals.update(kept=int(sum(sellers.values())), surplus=surplus, cost=cost)
    if not fee_bps:
        assert {story: seen for story, seen in outcomes.items() if len(seen) > 1} == {}
    balances = Counter(shop.balances())
    assert balances["available"] + balances["fees"] == deposit + totals["kept"] - totals["cost"]
    assert balances["clearing"] == 0
    assert balances["suspense"] == 0
    assert shop.surplus() == 0
    assert balances["received"] + balances["recovered"] + balances["incoming"] == totals["surplus"]
    assert audit_findings(harness.engine) == {}
    assert find_violations(harness.engine) == {}


@pytest.mark.release
@pytest.mark.timeout(900)
def test_reversing_a_settlements_credit_and_paying_it_again_changes_nothing(harness):
    shop = CardShop(harness, currency="CHF", refund_days=30)
    shop.deposit(1_000_000)
    credits_ = play(shop, list(runs_of(THREE, random.Random(1), per_story=2)))  # noqa: S311

    def standing():
        owned = {}
        for id_, has in sellers_of(shop).items():
            # A chargeback that reduced a hold is a clawback when it is booked again after the release.
            has["received"] += has.pop("recovered", 0)
            owned[id_] = {account: minor for account, minor in has.items() if minor}
        with harness.engine.connect() as connection:
            platform = find_platform_balance(connection, shop.id, shop.currency)
        payable = [platform.payable_minor(source) for source in ("fees", "recovered")]
        return (
            owned,
            payable,
            [event.type for event in harness.emitted].count("refund.failed"),
            shop.surplus(),
        )

    before = standing()
    assert len(credits_) > 1
    for net, settlement_id, entry in credits_:
        shop.entry(-net, takes_back=entry)
        assert standing() != before
        assert audit_findings(harness.engine) == {}
        assert find_violations(harness.engine) == {}
        shop.entry(net, settlement_id)
        # A loss that is booked again waits again.
        let_all_share(shop)
        assert standing() == before
    assert audit_findings(harness.engine) == {}
