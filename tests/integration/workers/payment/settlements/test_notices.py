"""Notices of card refunds and disputes: who ends with the money, in any order. Commission is 10 %."""

import random
from collections import Counter

import pytest

from tests.integration.workers.payment.settlements.card_support import (
    SIGNS,
    let_all_share,
    payable,
    scan,
    sellers_of,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line, loss_assigned, notice_reported
from tests.workflow_support.events import dispute_resolved, fresh, order_paid, refund_requested

ONE = {"a": 10_000}
SMALL = {"a": 4_000}
CART = {"a": 6_000, "b": 4_000}
A = {"a": 6_000}
B = {"b": 4_000}
PAID = ("payment", 10_000)


def case(case_id, *notices):
    """Return a case's notices, each given as state, amount and shares, by the provider's clock."""
    return [
        ("notice", case_id, state, amount, shares, minute, minute == len(notices) - 1)
        for minute, (state, amount, shares) in enumerate(notices)
    ]


def refund(case_id, amount, shares=None):
    return [("refund", amount), *case(case_id, ("refund refunded", amount, shares))]


def lost(case_id, amount, shares=None):
    return [
        ("chargeback", amount),
        *case(case_id, ("dispute open", amount, shares), ("dispute lost", amount, shares)),
    ]


def ended(case_id, amount, shares):
    return [("chargeback", amount), *case(case_id, ("dispute ended", amount, shares))]


def won(case_id, amount, shares=None):
    notices = case(case_id, ("dispute open", amount, shares), ("dispute won", amount, shares))
    return [("chargeback", amount), ("chargeback_reversal", amount), *notices]


def failed(case_id, amount, shares=None):
    notices = case(case_id, ("refund refunded", amount, shares), ("refund failed", amount, shares))
    return [("refund", amount), ("refund_reversal", amount), *notices]


REDUCED = [
    ("chargeback", 6_000),
    ("chargeback_reversal", 4_000),
    *case("x", ("dispute open", 6_000, A), ("dispute lost", 2_000, {"a": 2_000})),
]
# The splits and the facts; then what each seller ends with, and the shop's cost.
STORIES = {
    "a dashboard refund that fails": (ONE, [PAID, *failed("r", 3_000)], {"a": 9_000}, 0),
    "the shop's own refund": (ONE, [PAID, ("request", {"a": 3_000}), *refund("r", 3_000)], {"a": 6_300}, 0),
    "a surplus is refunded": (SMALL, [("payment", 4_350), *refund("r", 350)], {"a": 3_600}, 0),
    "a surplus's refund names the seller": (
        SMALL,
        [("payment", 4_350), *refund("r", 350, {"a": 350})],
        {"a": 3_600},
        0,
    ),
    "a later notice names nobody": (
        CART,
        [PAID, ("chargeback", 4_000), *case("x", ("dispute open", 4_000, B), ("dispute lost", 4_000, None))],
        {"a": 5_400, "b": 0},
        0,
    ),
    "refunded, then charged back too": (
        CART,
        [PAID, *refund("r", 6_000, A), *lost("x", 6_000, A)],
        {"a": 0, "b": 3_600},
        6_000,
    ),
    "declared, then charged back too": (
        CART,
        [PAID, ("request", A), *refund("r", 6_000), *lost("x", 6_000, A)],
        {"a": 0, "b": 3_600},
        6_000,
    ),
    "nobody is named": (CART, [PAID, *lost("x", 5_000)], {"a": 2_700, "b": 1_800}, 0),
    "one is won and one lost": (
        CART,
        [PAID, *won("x", 6_000, A), *lost("y", 4_000, B)],
        {"a": 5_400, "b": 0},
        0,
    ),
    "a won dispute attracts no refund": (
        CART,
        [PAID, *won("x", 6_000, A), *refund("r", 3_000)],
        {"a": 3_780, "b": 2_520},
        0,
    ),
    "a failed refund attracts no dispute": (
        CART,
        [PAID, *failed("r", 4_000, B), *lost("x", 3_000)],
        {"a": 3_780, "b": 2_520},
        0,
    ),
    "lost with less": (CART, [PAID, *REDUCED], {"a": 3_600, "b": 3_600}, 0),
    "lost with less, and a refund without a notice": (
        CART,
        [PAID, *REDUCED, ("refund", 2_000)],
        {"a": 2_700, "b": 2_700},
        0,
    ),
    "an inquiry beside a refund": (
        CART,
        [
            PAID,
            *refund("r", 6_000, A),
            *case("x", ("inquiry open", 10_000, CART), ("inquiry ended", 10_000, CART)),
        ],
        {"a": 0, "b": 3_600},
        0,
    ),
    "ended without a deduction": (
        CART,
        [PAID, *refund("r", 4_000, B), *case("x", ("dispute open", 6_000, A), ("dispute ended", 6_000, A))],
        {"a": 5_400, "b": 0},
        0,
    ),
    "an own refund names its seller": (
        CART,
        [PAID, ("request", {"b": 2_000}), *refund("r", 2_000, {"b": 2_000}), *lost("x", 4_000)],
        {"a": 2_700, "b": 900},
        0,
    ),
    "a refund is reported as a chargeback": (
        CART,
        [PAID, ("chargeback", 4_000), *case("r", ("refund refunded", 4_000, B))],
        {"a": 5_400, "b": 0},
        0,
    ),
    "captured in part, and a dashboard refund": (
        CART,
        [
            ("payment", 8_000),
            ("request", {"b": 2_000}),
            *case("q", ("refund refunded", 2_000, None)),
            *refund("r", 2_000, {"a": 2_000}),
        ],
        {"a": 3_600, "b": 1_800},
        0,
    ),
    "a reversed dispute attracts no line": (
        CART,
        [PAID, *won("x", 6_000, A), ("chargeback", 4_000), *case("r", ("refund refunded", 4_000, B))],
        {"a": 5_400, "b": 0},
        0,
    ),
    "beside an assigned loss": (
        CART,
        [
            PAID,
            ("assign", B),
            ("chargeback", 4_000),
            *lost("x", 1_000, {"a": 1_000}),
            *lost("y", 2_000, {"b": 2_000}),
        ],
        {"a": 4_500, "b": 0},
        2_000,
    ),
    **{
        f"dispute {id_} is assigned, beside a refund": (
            CART,
            [PAID, *lost(id_, 2_000), ("assign", {"a": 2_000}), *refund("r", 4_000, B)],
            {"a": 3_600, "b": 0},
            0,
        )
        # The first has the assignment's id.
        for id_ in ("loss", "x")
    },
    "an assigned dispute beside an ended one": (
        CART,
        [PAID, *lost("loss", 2_000), ("assign", {"a": 2_000}), *ended("y", 4_000, B)],
        {"a": 3_600, "b": 0},
        0,
    ),
    "an assigned dispute beside a won one without its reversal": (
        CART,
        [
            PAID,
            *lost("loss", 2_000),
            ("assign", {"a": 2_000}),
            ("chargeback", 4_000),
            *case("y", ("dispute won", 4_000, B)),
        ],
        {"a": 3_600, "b": 0},
        0,
    ),
    "out of stock, and captured in part": (
        CART,
        [("payment", 6_000), ("request", B), *case("r", ("refund refunded", 4_000, None))],
        {"a": 5_400, "b": 0},
        0,
    ),
}


# The stories with a loss that names nobody. Their shop lets all sellers share it.
SHARED = [
    STORIES["nobody is named"],
    STORIES["a won dispute attracts no refund"],
    STORIES["a failed refund attracts no dispute"],
    STORIES["an own refund names its seller"],
]


def draw_story(chance):
    """Return a story of the cart with random cases, and its end by plain arithmetic."""
    facts = [PAID]
    left = dict(CART)
    kinds = chance.sample(
        ("own", "assigned", "less", *2 * ("refund", "lost", "won", "failed")), chance.randint(2, 4)
    )
    for id_, kind in zip("wxyz", kinds, strict=False):
        seller = chance.choice("ab")
        minor = chance.choice((1_000, 2_000) if kind == "own" else (1_000, 2_000, CART[seller]))
        shares = {seller: minor}
        half = minor // 2
        facts += {
            "own": [("request", shares), *refund(id_, minor, shares)],
            # With or without its notices.
            "assigned": [
                ("assign", shares),
                *chance.choice((refund, lost))(id_, minor)[: chance.choice((1, 3))],
            ],
            "less": [
                ("chargeback", minor),
                ("chargeback_reversal", half),
                *case(id_, ("dispute open", minor, shares), ("dispute lost", half, None)),
            ],
            **{build.__name__: build(id_, minor, shares) for build in (refund, lost, won, failed)},
        }[kind]
        left[seller] -= {"won": 0, "failed": 0, "less": half}.get(kind, minor)
    kept = {seller: max(0, minor) * 9 // 10 for seller, minor in left.items()}
    return CART, facts, kept, -sum(min(0, minor) for minor in left.values())


def named(order, parts):
    return parts and {f"{order['order_id']}-{name}": minor for name, minor in parts.items()}


def draw_history(facts, chance):
    """Shuffle the facts, the order and a release; repeat some notices, and lose some that add nothing."""
    history = [("order",), ("release",)]
    for fact in facts:
        if fact[0] != "notice":
            history.append(fact)
            continue
        is_needed = fact[6] or not any(other[:2] == fact[:2] and other[6] and other[4] for other in facts)
        history += [fact] * chance.choice((1, 1, 2) if is_needed else (0, 1, 2))
    chance.shuffle(history)
    # Only a notice or a line may precede its order.
    first = min(at for at, fact in enumerate(history) if fact[0] in {"order", "request", "assign", "release"})
    history.insert(first, history.pop(history.index(("order",))))
    return history


def event_of(shop, order, kind, values):
    if kind == "request":
        return refund_requested(shop.id, order, named(order, values[0]))
    if kind == "assign":
        return loss_assigned(shop.id, order, "loss", named(order, values[0]))
    return notice_reported(shop.id, order, *values[:3], shares=named(order, values[3]), minute=values[4])


def play(shop, runs):
    """Give every order its next fact at once; each has sellers of its own. Return what the shop has sent."""
    sent = {}
    for step in range(max(len(history) for _, _, history in runs)):
        lines = []
        orders = []
        events = []
        due = []
        for _, order, history in runs:
            kind, *values = history[step] if step < len(history) else ("nothing",)
            if kind in SIGNS:
                lines.append(line(kind, order, SIGNS[kind] * values[0]))
            elif kind == "order":
                orders.append(order_paid(shop.id, order))
            elif kind in {"request", "assign", "notice"}:
                events.append(event_of(shop, order, kind, values))
            elif kind == "release":
                due.append(order)
        shop.harness.send_orders(*orders)
        if lines:
            shop.settle(*lines)
        shop.harness.send_buyer_requests(*events)
        sent |= {event.envelope.id: event.data for event in events}
        shop.release(*due)
        scan(shop)
    return sent


def list_rejections(shop):
    return [
        event.data for event in shop.harness.emitted if event.shop == shop.id and "rejected" in event.type
    ]


def repeat_refused_refunds(shop, runs, requests):
    """Request again what was refused while a dispute was open, and assign what is refused for good."""
    orders = {order["order_id"]: order for _, order, _ in runs}
    refused = [answer for answer in list_rejections(shop) if answer["reason"] == "card_dispute_open"]
    for answer in refused:
        request = requests[answer["event_id"]]
        parts = {part.seller_id: part.amount for part in request.refunds}
        again = refund_requested(shop.id, orders[request.order_id], parts)
        requests[again.envelope.id] = request
        shop.harness.send_buyer_requests(again)
    for answer in list_rejections(shop):
        if answer["reason"] == "not_refundable":
            request = requests[answer["event_id"]]
            parts = {part.seller_id: part.amount for part in request.refunds}
            shop.assign(orders[request.order_id], answer["event_id"], parts)
    scan(shop)


def resolve_freezes(shop, orders):
    query = (
        "SELECT dispute_id FROM disputes WHERE shop_id = :shop AND state = 'open' AND order_id = ANY(:ids)"
    )
    freezes = shop.harness.execute(query, shop=shop.id, ids=[order["order_id"] for order in orders])
    shop.harness.send_buyer_requests(*(dispute_resolved(shop.id, freeze.dispute_id) for freeze in freezes))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("histories", [2, pytest.param(20, marks=pytest.mark.release)])
def test_sellers_final_balances_do_not_depend_on_the_order_of_notices(new_shop, histories):
    shop = new_shop(fee_bps=1_000, refund_days=30)
    deposit = 100_000_000
    shop.deposit(deposit)
    runs = []
    chance = random.Random(histories)  # noqa: S311
    for story in [*[*STORIES.values()] * histories, *(draw_story(chance) for _ in range(5 * histories))]:
        id_ = {"order_id": fresh("o")}
        (splits, facts, *_) = story
        order = shop.order_data(sum(splits.values()), splits=named(id_, splits), **id_)
        runs.append((story, order, draw_history(facts, chance)))
    sent = play(shop, runs)
    repeat_refused_refunds(shop, runs, sent)
    resolve_freezes(shop, [order for story, order, _ in runs if story in SHARED])
    # For the stories whose loss has no notice.
    let_all_share(shop)

    assert {answer["reason"] for answer in list_rejections(shop)} <= {"card_dispute_open", "not_refundable"}
    found = sellers_of(shop)
    fees = deposit
    for story, order, history in runs:
        *_, kept, cost = story
        for seller_id, minor in named(order, kept).items():
            has = [found[seller_id][account] for account in ("available", "held", "receivable", "refundable")]
            assert has == [minor, 0, 0, 0], history
        fees += sum(kept.values()) // 9 - cost
    balances = Counter(shop.balances())
    assert balances["fees"] == fees
    assert payable(shop) == fees
    assert balances["clearing"] == 0
    assert balances["suspense"] == 0
    assert (
        shop.harness.execute("SELECT 1 FROM disputes WHERE shop_id = :id AND state = 'open'", id=shop.id)
        == []
    )
    assert audit_findings(shop.harness.engine) == {}
    assert find_violations(shop.harness.engine) == {}
