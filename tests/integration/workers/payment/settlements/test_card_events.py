"""
The steps of "Without notifications" in docs/reference/card-losses.md.

Each seller gets a dispute of their own, because one's money may be released while another's is held. A won
dispute is assigned, or its chargeback would keep the other sellers' money waiting until the reversal. An
inquiry is not, because its assignment would take the deduction of an unrelated refund.

Each case is about A's item in a cart of A 60.00 and B 40.00, and the commission is 10 %.
"""

import pytest

from tests.integration.workers.payment.settlements.card_support import SIGNS, scan, sellers_of
from tests.workflow_support.cards import audit_findings, line, loss_assigned, loss_withdrawn
from tests.workflow_support.events import dispute_opened, dispute_resolved, fresh, order_paid

OPEN = ("open",)
END = ("resolve", 0)
RELEASE = ("release",)
ASSIGN = ("assign", "x", 6_000)
WITHDRAW = ("withdraw", "x")
TAKEN = ("chargeback", 6_000)
RETURNED = ("chargeback_reversal", 6_000)
REDUCED = [TAKEN, RETURNED, ("chargeback", 2_000)]
# The shop's events, the report's lines, and what A ends with.
STORIES = {
    "ended with a deduction": ([OPEN, END, ASSIGN], [TAKEN], 0),
    "ended without one": ([OPEN, END, ASSIGN], [], 5_400),
    "won": ([OPEN, END, ASSIGN, WITHDRAW], [TAKEN, RETURNED], 5_400),
    "lost on appeal": ([OPEN, END, ASSIGN, WITHDRAW, ("assign", "y", 6_000)], [TAKEN, RETURNED, TAKEN], 0),
    "lost with less": ([OPEN, ASSIGN, WITHDRAW, ("resolve", 2_000)], REDUCED, 3_600),
    "lost with less after the release": ([RELEASE, ASSIGN, WITHDRAW, ("assign", "y", 2_000)], REDUCED, 3_600),
}


def event_of(shop, order, kind, *values):
    id_ = order["order_id"]
    seller = f"{order['order_id']}-a"
    if kind == "open":
        return dispute_opened(shop.id, order, dispute_id=id_, seller_ids=[seller])
    if kind == "resolve":
        return dispute_resolved(shop.id, id_, {seller: values[0]} if values[0] else {})
    if kind == "assign":
        return loss_assigned(shop.id, order, values[0], {seller: values[1]})
    return loss_withdrawn(shop.id, order, values[0])


@pytest.mark.release
def test_only_disputed_items_seller_bears_the_loss_whenever_provider_entries_arrive(new_shop):
    shop = new_shop(fee_bps=1_000)
    runs = []
    for story, (events, lines, _) in STORIES.items():
        for at in range(len(events) + 1):
            id_ = fresh("o")
            order = shop.order_data(order_id=id_, splits={f"{id_}-a": 6_000, f"{id_}-b": 4_000})
            runs.append((story, order, [*events[:at], *lines[:1], *events[at:], *lines[1:], RELEASE]))
    shop.harness.send_orders(*(order_paid(shop.id, order) for _, order, _ in runs))
    shop.settle(*(line("payment", order) for _, order, _ in runs))
    for step in range(max(len(facts) for *_, facts in runs)):
        now = [(order, *facts[step]) for _, order, facts in runs if step < len(facts)]
        lines = [line(kind, order, SIGNS[kind] * rest[0]) for order, kind, *rest in now if kind in SIGNS]
        if lines:
            shop.settle(*lines)
        events = [event_of(shop, *step) for step in now if step[1] not in {*SIGNS, "release"}]
        shop.harness.send_buyer_requests(*events)
        shop.release(*(order for order, kind, *_ in now if kind == "release"))
        scan(shop)

    found = sellers_of(shop)
    for story, order, facts in runs:
        for name, minor in {"a": STORIES[story][2], "b": 3_600}.items():
            accounts = found[f"{order['order_id']}-{name}"]
            has = [accounts[account] for account in ("available", "held", "receivable", "refundable")]
            assert has == [minor, 0, 0, 0], (story, facts)
    assert audit_findings(shop.harness.engine) == {}
