"""
examples/webshop passes card webhooks, complaints and refunds on to the engine's real handlers.

Each cart has an item of A for 60.00 and one of B for 40.00, and the commission is 10%. All carts of a story
advance together, so that the engine handles them in batches.
"""

import os
import time
from dataclasses import dataclass, replace
from itertools import permutations, product
from unittest.mock import patch

import pytest

from examples.webshop import database
from tests.integration.webshop.running_shop import Order, running_shop
from tests.integration.webshop.webhooks import Adyen, Stripe

A = {"A": 6_000}
B = {"B": 4_000}
CREATED = Stripe("charge.dispute.created", "needs_response")
LOST = Stripe("charge.dispute.closed", "lost")
WON = Stripe("charge.dispute.closed", "won")
INQUIRY = Stripe(CREATED.type, "warning_needs_response")
CLOSED = Stripe(WON.type, "warning_closed")
PREVENTED = Stripe("charge.dispute.updated", "prevented")
REFUNDED = Stripe("refund.created", "succeeded")
FAILED = Stripe("refund.failed", "failed")
NOTIFIED = Adyen("NOTIFICATION_OF_CHARGEBACK", "Undefended")
CHARGED_BACK = Adyen("CHARGEBACK", "Undefended")
REVERSED = Adyen("CHARGEBACK_REVERSED", "Pending")
TAKEN = ("chargeback", -6_000)
RETURNED = ("chargeback_reversal", 6_000)
REFUND = ("refund", -6_000)
REFUND_RETURNED = ("refund_reversal", 6_000)


@dataclass(frozen=True)
class Story:
    """The provider's webhooks and report lines, each in the order in which they happen."""

    webhooks: list
    lines: list
    a_keeps: int


STORIES = {
    "stripe lost": Story([CREATED, LOST], [TAKEN], 0),
    "stripe won": Story([CREATED, WON], [TAKEN, RETURNED], 5_400),
    "stripe inquiry": Story([INQUIRY, CLOSED], [], 5_400),
    "stripe inquiry becomes a dispute": Story([INQUIRY, CREATED, LOST], [TAKEN], 0),
    "stripe prevented with a deduction": Story([CREATED, PREVENTED], [TAKEN], 0),
    "stripe prevented without one": Story([CREATED, PREVENTED], [], 5_400),
    "stripe won on appeal": Story([LOST, WON], [TAKEN, RETURNED], 5_400),
    "stripe lost on appeal": Story([WON, LOST], [TAKEN, RETURNED, TAKEN], 0),
    "stripe refund": Story([REFUNDED], [REFUND], 0),
    "stripe refund made again": Story(
        [REFUNDED, FAILED, Stripe("refund.created", "succeeded", case="2")],
        [REFUND, REFUND_RETURNED, REFUND],
        0,
    ),
    "adyen accepted": Story([NOTIFIED, Adyen("CHARGEBACK", "Accepted")], [TAKEN], 0),
    "adyen undefended, without a notification": Story(
        [CHARGED_BACK, Adyen("DISPUTE_DEFENSE_PERIOD_ENDED", "Undefended")], [TAKEN], 0
    ),
    "adyen lost at once": Story([Adyen("CHARGEBACK", "Lost")], [TAKEN], 0),
    "adyen won": Story(
        [CHARGED_BACK, REVERSED, Adyen("ISSUER_RESPONSE_TIMEFRAME_EXPIRED", "Won")], [TAKEN, RETURNED], 5_400
    ),
    "adyen second chargeback of a part, without a status": Story(
        [Adyen("CHARGEBACK"), Adyen("CHARGEBACK_REVERSED"), Adyen("SECOND_CHARGEBACK", amount=2_000)],
        [TAKEN, RETURNED, ("chargeback", -2_000)],
        3_600,
    ),
    "adyen refund by reversal": Story([Adyen("CANCEL_OR_REFUND", action="refund")], [REFUND], 0),
    "adyen refund refused": Story([Adyen("REFUND", success="false")], [], 5_400),
    "adyen refund fails for good": Story(
        [Adyen("REFUND"), Adyen("REFUND_FAILED")], [REFUND, REFUND_RETURNED], 5_400
    ),
}


@pytest.fixture
def shop(harness, audit_at_the_end):
    with running_shop(harness) as shop:
        yield shop


@dataclass
class Run(Order):
    """One cart of a story, with one order of delivery."""

    delivery: tuple = ()
    is_released: bool = False
    # The report's first line arrives before any webhook.
    report_is_first: bool = False
    # All webhooks arrive before Holdfast answers the first.
    is_burst: bool = False


def runs_of(story):
    deliveries = list(permutations(enumerate(story.webhooks, 1)))
    reports = (False, True) if story.lines else (False,)
    runs = [
        Run(delivery=delivery, is_released=is_released, report_is_first=is_first)
        for delivery, is_released, is_first in product(deliveries, (False, True), reports)
    ]
    return runs + [Run(delivery=delivery, is_burst=True) for delivery in deliveries if len(delivery) > 1]


def deliver_webhooks(shop, runs):
    """
    Staff assign each case to seller A as soon as they can. At the end, the provider repeats its first
    webhook.
    """
    for step in range(len(runs[0].delivery)):
        for run in runs:
            for day, webhook in (run.delivery * (step == 0)) if run.is_burst else [run.delivery[step]]:
                shop.deliver(run, webhook, day, sellers={"A": webhook.amount})
        shop.exchange()
    for run in runs:
        day, webhook = run.delivery[0]
        shop.deliver(run, webhook, day)
    shop.exchange()


def assert_b_has_lost_nothing(shop, runs):
    balances = shop.balances()
    assert [run for run in runs if balances[run.seller("B")] not in {(4_000, 0), (0, 3_600)}] == []


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
def test_only_the_items_seller_bears_a_card_refund_or_chargeback(shop, story):
    runs = runs_of(story)
    shop.sell(*runs)
    shop.release(*(run for run in runs if run.is_released))
    if story.lines:
        shop.report([run for run in runs if run.report_is_first], *story.lines[0])
    deliver_webhooks(shop, runs)
    assert_b_has_lost_nothing(shop, runs)
    for number, reported in enumerate(story.lines):
        shop.report([run for run in runs if number or not run.report_is_first], *reported)
        assert_b_has_lost_nothing(shop, runs)
    shop.release(*(run for run in runs if not run.is_released))

    balances = shop.balances()
    due = [(0, story.a_keeps), (0, 3_600)]
    ends = [(run, [balances[run.seller(name)] for name in "AB"]) for run in runs]
    assert [(run, end) for run, end in ends if end != due] == []
    # The shop has its commission and has borne nothing, and no money waits anywhere.
    kept = len(runs) * (story.a_keeps + 3_600)
    # The other three accounts record chargebacks, and cancel each other out.
    money = shop.holdfast.balances()
    money = {name: money[name] for name in money.keys() - {"incoming", "received", "recovered"}}
    assert money == {"available": kept, "fees": kept // 9, "bank_cash": -kept - kept // 9}
    assert shop.harness.execute("SELECT FROM disputes WHERE state = 'open'") == []
    assert {row.answer for row in shop.rows(database.outbox)} == {"accepted"}
    # Nothing shows that an ended dispute's line will never come, so its part does not ship.
    a_ships = story.a_keeps and PREVENTED not in story.webhooks
    assert {shop.ships(run) for run in runs} == {"AB" if a_ships else "B"}


@dataclass(frozen=True)
class TwoCases:
    """Each webhook has the sellers to whom staff assign it. `keep` is what A, B and the shop end with."""

    webhooks: list
    deducted: dict
    keep: tuple


def first(webhook, amount=6_000, sellers=None):
    return replace(webhook, amount=amount), {"A": amount} if sellers is None else sellers


def second(webhook, amount, sellers=None):
    return replace(webhook, amount=amount, case="2"), sellers


TWO_CASES = {
    "the refunded item is charged back too": TwoCases(
        [first(REFUNDED), second(LOST, 6_000, A)], {"refund": 6_000, "chargeback": 6_000}, (0, 3_600, -5_600)
    ),
    "the rest is refunded, and names nobody": TwoCases(
        [first(REFUNDED), second(REFUNDED, 4_000)], {"refund": 10_000}, (0, 0, 0)
    ),
    "two refunds exceed the item": TwoCases(
        [first(REFUNDED, 5_000), second(REFUNDED, 3_000, {"A": 1_000, "B": 2_000})],
        {"refund": 8_000},
        (0, 1_800, 200),
    ),
    "two lost disputes": TwoCases([first(LOST), second(LOST, 4_000)], {"chargeback": 10_000}, (0, 0, 0)),
    "a refund, and a lost dispute of the other item": TwoCases(
        [first(REFUNDED, 2_000), second(CREATED, 4_000, B), second(LOST, 4_000)],
        {"refund": 2_000, "chargeback": 4_000},
        (3_600, 0, 400),
    ),
    "a refund, and a won dispute of the other item": TwoCases(
        [first(REFUNDED), second(CREATED, 4_000, B), second(WON, 4_000)],
        {"refund": 6_000, "chargeback": 4_000, "chargeback_reversal": -4_000},
        (0, 3_600, 400),
    ),
    "the partly refunded item is charged back": TwoCases(
        [first(REFUNDED, 3_000), second(LOST, 6_000, A)],
        {"refund": 3_000, "chargeback": 6_000},
        (0, 3_600, -2_600),
    ),
    "a refund, and a chargeback of the whole cart": TwoCases(
        [first(REFUNDED), second(LOST, 10_000)], {"refund": 6_000, "chargeback": 10_000}, (0, 0, -6_000)
    ),
    "a refund, and an inquiry that is closed": TwoCases(
        [first(REFUNDED), second(INQUIRY, 10_000), second(CLOSED, 10_000)], {"refund": 6_000}, (0, 3_600, 400)
    ),
    "a refund, and an inquiry that is lost for the other item": TwoCases(
        [first(REFUNDED), second(INQUIRY, 10_000), second(LOST, 4_000, B)],
        {"refund": 6_000, "chargeback": 4_000},
        (0, 0, 0),
    ),
    "a lost dispute, and a won one": TwoCases(
        [first(LOST), second(WON, 4_000, B)],
        {"chargeback": 10_000, "chargeback_reversal": -4_000},
        (0, 3_600, 400),
    ),
}


def play_in_every_sequence(shop, story):
    """Return the shop's deposit, and by sequence each seller's held and available money and what ships."""
    steps = [*range(len(story.webhooks)), "release", "report"]
    runs = [Run(delivery=delivery) for delivery in permutations(steps)]
    shop.holdfast.deposit(deposit := 10_000 * len(runs))
    shop.sell(*runs)
    for turn in range(len(steps)):
        due = {step: [run for run in runs if run.delivery[turn] == step] for step in steps}
        for number, (webhook, sellers) in enumerate(story.webhooks):
            for run in due[number]:
                shop.deliver(run, webhook, day=number + 1, sellers=sellers)
        shop.exchange()
        shop.release(*due["release"])
        for kind, minor in story.deducted.items():
            shop.report(due["report"], kind, -minor)
    shop.release(*runs)

    balances = shop.balances()
    ends = {run.delivery: (*(balances[run.seller(name)] for name in "AB"), shop.ships(run)) for run in runs}
    return deposit, ends


@pytest.mark.release
@pytest.mark.parametrize("story", TWO_CASES.values(), ids=TWO_CASES)
def test_two_refunds_or_disputes_give_the_same_balances_in_any_sequence(shop, story):
    deposit, ends = play_in_every_sequence(shop, story)
    a, b, own = story.keep
    ships = ("A" if a else "") + ("B" if b else "")
    assert {steps: end for steps, end in ends.items() if end != ((0, a), (0, b), ships)} == {}
    money = shop.holdfast.balances()
    assert -money["bank_cash"] - money.get("available", 0) - deposit == own * len(ends)


@pytest.mark.release
def test_two_refunds_that_name_nobody_are_shared_and_stay_frozen_unless_released_before(shop):
    webhooks = [first(REFUNDED, 2_000, {}), second(REFUNDED, 3_000)]
    _, ends = play_in_every_sequence(shop, TwoCases(webhooks, {"refund": 5_000}, (2_700, 1_800, 500)))
    released = ((0, 2_700), (0, 1_800), "AB")
    frozen = ((3_000, 0), (2_000, 0), "AB")
    for steps, end in ends.items():
        is_released = steps.index("release") < min(steps.index(0), steps.index(1))
        assert end == (released if is_released else frozen), steps
    assert {row.answer for row in shop.rows(database.outbox)} == {"accepted"}


def test_only_items_that_remain_paid_for_are_shipped(shop):
    due = {
        (): "AB",
        (replace(REFUNDED, amount=10_000),): "",
        (REFUNDED,): "B",
        (replace(REFUNDED, amount=5_999),): "AB",
        (replace(REFUNDED, case="x" * 200), replace(FAILED, case="x" * 200)): "AB",
        (LOST,): "B",
        (CREATED,): "B",
        (CREATED, WON): "AB",
        (INQUIRY,): "AB",
        (Adyen("EXPIRE", amount=4_000),): "AB",
    }
    runs = [Run(delivery=webhooks) for webhooks in due]
    shop.check_out(*runs)
    shop.exchange()
    for run in runs:
        for day, webhook in enumerate(run.delivery, 1):
            is_named = webhook.amount <= A["A"] and len(run.delivery) == 1
            shop.deliver(run, webhook, day, sellers=is_named and {"A": webhook.amount})
    assert shop.ships(runs[1]) is None
    shop.exchange()
    assert {run.delivery: shop.ships(run) for run in runs} == due
    shop.report(runs, "payment", 10_000)
    shop.release(*runs)
    assert {run.delivery: shop.ships(run) for run in runs} == due
    assert len(shop.rows(database.shipments)) == 2 * len(runs)


def test_earlier_complaint_does_not_assign_a_later_chargeback_to_that_seller(shop):
    shop.sell(order := Order())
    shop.complain(order, "A")
    shop.exchange()
    shop.put(order, "complaints/A/resolution", {})
    shop.deliver(order, replace(LOST, amount=4_000))
    shop.exchange()
    shop.report([order], "chargeback", -4_000)
    assert shop.balances_of(order) == ((6_000, 0), (4_000, 0))
    shop.put(order, f"cases/{order.id}-1", B)
    shop.exchange()
    shop.release(order)
    assert shop.balances_of(order) == ((0, 5_400), (0, 0))
    assert shop.ships(order) == "A"


def test_refund_stops_shipping_even_if_the_provider_name_is_mistyped(shop):
    early = Order()
    late = Order()
    shop.sell(late)
    with patch.dict(os.environ, STRIPE_PROVIDER="mistyped"):
        for order in (early, late):
            shop.deliver(order, replace(REFUNDED, amount=10_000))
        shop.exchange()
        # A payment that may never get an order is not retried.
        assert {row.send_at for row in shop.rows(database.outbox)} == {None}
        shop.sell(early)
    shop.release(early, late)
    assert [(shop.ships(order), shop.balances_of(order)) for order in (early, late)] == [
        ("", ((6_000, 0), (4_000, 0)))
    ] * 2


def test_shipping_is_undecided_while_holdfast_rejects_the_orders_refund_notice(shop):
    shop.sell(order := Order())
    shop.deliver(order, replace(REFUNDED, amount=10_000))
    publish = shop.publish

    def publish_from_the_future(type_, data, **more):
        publish(type_, data | {"occurred_at": "2099-01-01T00:00:00Z"}, **more)

    with patch.object(shop, "publish", publish_from_the_future):
        shop.exchange()
    assert shop.ships(order) is None
    with shop.engine.begin() as db:
        db.execute(database.outbox.update().filter_by(answer=None).values(send_at=0))
    shop.exchange()
    assert shop.ships(order) == ""


def test_refund_notice_stops_shipping_even_if_its_order_is_published_first(shop):
    shop.deliver(order := Order(), replace(REFUNDED, amount=10_000))
    # Its publication has failed, and its lease has yet to end.
    with shop.engine.begin() as db:
        db.execute(database.outbox.update().values(send_at=time.time() + 3_600))
    shop.check_out(order)
    shop.exchange()
    assert shop.ships(order) == ""


def test_order_with_a_failed_capture_ships_only_once_funded(shop):
    early, refused, captured = orders = [Order() for _ in range(3)]
    shop.deliver(early, Adyen("CAPTURE_FAILED"))
    shop.check_out(*orders)
    shop.exchange()
    shop.deliver(refused, Adyen("CAPTURE", success="false"))
    shop.deliver(captured, Adyen("CAPTURE"))
    assert [shop.ships(order) for order in orders] == ["", "", "AB"]
    shop.report(orders, "payment", 10_000)
    assert [shop.ships(order) for order in orders] == ["AB"] * 3


def test_staff_can_assign_and_reassign_which_seller_bears_a_card_refund(shop):
    order = Order()
    for _ in range(2):
        shop.deliver(order, replace(REFUNDED, amount=2_000))
    shop.exchange()
    shop.sell(order)
    shop.report([order], "refund", -2_000)
    assert shop.balances_of(order) == ((6_000, 0), (4_000, 0))
    for name, held in [("A", (4_000, 4_000)), ("B", (6_000, 2_000)), ("A", (4_000, 4_000))]:
        shop.put(order, f"cases/{order.id}-1", {name: 2_000})
        shop.exchange()
        assert shop.balances_of(order) == tuple((minor, 0) for minor in held)


def test_staff_can_correct_how_a_chargeback_is_split_between_two_sellers(shop):
    shop.sell(order := Order())
    shop.deliver(order, replace(LOST, amount=5_000))
    for cents in ({"A": 4_000, "B": 1_000}, {"A": 1_000, "B": 4_000}):
        shop.put(order, f"cases/{order.id}-1", cents)
        shop.exchange()
    shop.report([order], "chargeback", -5_000)
    shop.release(order)
    assert shop.balances_of(order) == ((0, 4_500), (0, 0))
    assert shop.ships(order) == "A"


def test_a_reversal_before_the_capture_cancels_the_order(shop):
    webhooks = [
        Adyen("CANCEL_OR_REFUND", amount=10_000, action="cancel"),
        Adyen("CANCELLATION", amount=10_000),
        Adyen("TECHNICAL_CANCEL", amount=10_000),
        Stripe("payment_intent.canceled", "canceled", 10_000),
    ]
    early, late = ([Run(delivery=(webhook,)) for webhook in webhooks] for _ in range(2))
    for run in early:
        shop.deliver(run, *run.delivery)
    shop.check_out(*early, *late)
    shop.exchange()
    for run in late:
        shop.deliver(run, *run.delivery)
    shop.exchange()
    assert set(shop.balances().values()) == {(0, 0)}
    assert shop.holdfast.balances() == {}
    assert shop.ships(early[0]) == shop.ships(late[0]) == ""


def test_shops_refund_request_and_its_webhook_debit_the_seller_only_once(shop):
    shop.check_out(order := Order())
    shop.exchange()
    shop.put(order, "refunds/r-1", B)
    shop.deliver(order, replace(REFUNDED, amount=4_000))
    shop.exchange()
    assert shop.put(order, "refunds/r-1", B) == "accepted"
    assert shop.ships(order) == "A"
    shop.report([order], "payment", 10_000)
    shop.report([order], "refund", -4_000)
    shop.release(order)
    assert shop.balances_of(order) == ((0, 5_400), (0, 0))
    assert shop.ships(order) == "A"


def test_complaint_freezes_the_sellers_money_until_staff_resolve_it(shop):
    shop.check_out(order := Order(), by_card=False)
    shop.exchange()
    shop.holdfast.entry(10_000, order.id)
    shop.complain(order, "A")
    shop.exchange()
    shop.release(order)
    assert shop.balances_of(order) == ((6_000, 0), (0, 3_600))
    assert shop.ships(order) == "B"
    shop.put(order, "complaints/A/resolution", {"A": 6_001})
    shop.exchange()
    assert shop.put(order, "complaints/A/resolution", {"A": 6_001}) == "not_refundable"

    shop.harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :id", id=shop.holdfast.id)
    shop.put(order, "complaints/A/resolution", {"A": 2_000})
    shop.exchange()
    shop.harness.execute("UPDATE shops SET state = 'active' WHERE shop_id = :id", id=shop.holdfast.id)
    assert shop.put(order, "complaints/A/resolution", {"A": 2_000}) == "pending"
    with shop.engine.begin() as db:
        db.execute(database.outbox.update().filter_by(answer=None).values(send_at=0))
    shop.exchange()
    shop.release(order)
    assert shop.balances_of(order) == ((0, 3_600), (0, 3_600))
    assert shop.ships(order) == "AB"


def test_transfer_order_ships_only_while_funded_and_is_listed_once(shop):
    shop.check_out(order := Order(), by_card=False)
    shop.exchange()
    assert shop.ships(order) == ""
    assert shop.rows(database.shipments) == []
    shop.holdfast.entry(10_000, order.id)
    shop.exchange()
    with shop.engine.begin() as db:
        db.execute(database.shipments.update().filter_by(seller_id=order.seller("A")).values(is_sent=True))
    shop.holdfast.entry(-10_000, order.id)
    assert shop.ships(order) == ""
    shop.holdfast.entry(10_000, order.id)
    shop.exchange()
    assert shop.ships(order) == "AB"
    assert [row.is_sent for row in shop.rows(database.shipments)] == [True, False]


def test_shops_books_count_a_withdrawal_once_despite_reordered_events(shop):
    shop.sell(order := Order())
    shop.holdfast.enrol(order.seller("A"))
    shop.release(order)
    shop.holdfast.pay_out(order.seller("A"), 5_000)
    shop.exchange()
    assert shop.balances_of(order) == ((0, 400), (0, 3_600))
