"""
examples/webshop passes card webhooks on to the engine's real handlers, in every order of delivery.

Each cart has an item of A for 60.00 and one of B for 40.00, and the commission is 10%. All carts of a story
advance together, so that the engine handles them in batches.
"""

import time
from dataclasses import dataclass, field, replace
from itertools import permutations, product

import pytest
from sqlalchemy import create_engine, func, select

from accounting.journal.balances import read_seller_balances
from examples.webshop import cards, consumer, database, outbox
from examples.webshop.checkout import Cart, place_order
from holdfast_client import Event
from tests.integration.webshop.webhooks import Adyen, Stripe
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import an_event, fresh
from workers.escrow.card_orders.commands import CancelRefund

CREATED = Stripe("charge.dispute.created", "needs_response")
LOST, WON = Stripe("charge.dispute.closed", "lost"), Stripe("charge.dispute.closed", "won")
INQUIRY, CLOSED = Stripe(CREATED.type, "warning_needs_response"), Stripe(WON.type, "warning_closed")
PREVENTED = Stripe("charge.dispute.updated", "prevented")
REFUNDED, FAILED = Stripe("refund.created", "succeeded"), Stripe("refund.failed", "failed")
NOTIFIED, CHARGED_BACK = Adyen("NOTIFICATION_OF_CHARGEBACK", "Undefended"), Adyen("CHARGEBACK", "Undefended")
REVERSED = Adyen("CHARGEBACK_REVERSED", "Pending")
TAKEN, RETURNED = ("chargeback", -6_000), ("chargeback_reversal", 6_000)
REFUND, REFUND_RETURNED = ("refund", -6_000), ("refund_reversal", 6_000)


@dataclass(frozen=True)
class Story:
    """The provider's webhooks and report lines, each in the order in which they happen."""

    webhooks: list
    lines: list
    a_keeps: int
    # Some orders of delivery leave a declared refund that the provider never pays.
    needs_operators: bool = False


STORIES = {
    "stripe lost": Story([CREATED, LOST], [TAKEN], 0),
    "stripe won": Story([CREATED, WON], [TAKEN, RETURNED], 5_400),
    "stripe inquiry": Story([INQUIRY, CLOSED], [], 5_400),
    "stripe inquiry becomes a dispute": Story([INQUIRY, CREATED, LOST], [TAKEN], 0),
    "stripe prevented with a deduction": Story([CREATED, PREVENTED], [TAKEN], 0),
    "stripe prevented without one": Story([CREATED, PREVENTED], [], 5_400),
    "stripe won on appeal": Story([LOST, WON], [TAKEN, RETURNED], 5_400, needs_operators=True),
    "stripe lost on appeal": Story([WON, LOST], [TAKEN, RETURNED, TAKEN], 0),
    "stripe refund": Story([REFUNDED], [REFUND], 0),
    "stripe refund made again": Story(
        [REFUNDED, FAILED, Stripe("refund.created", "succeeded", case="2")],
        [REFUND, REFUND_RETURNED, REFUND],
        0,
        needs_operators=True,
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
        [Adyen("REFUND"), Adyen("REFUND_FAILED")], [REFUND, REFUND_RETURNED], 5_400, needs_operators=True
    ),
}


@dataclass
class Order:
    id: str = field(default_factory=lambda: fresh("o"))

    def seller(self, name):
        return f"{self.id}.{name}"

    @property
    def data(self):
        return {"order_id": self.id, "provider_reference": self.id, "amount": 10_000}


class Webshop:
    """The example on SQLite. This stands in for its publisher, and hands its consumer the engine's events."""

    def __init__(self, harness):
        self.harness, self.holdfast = harness, CardShop(harness, currency="EUR", fee_bps=1_000)
        self.engine = create_engine("sqlite://")
        database.metadata.create_all(self.engine)
        self._published, self._consumed = [], 0

    def publish(self, type_, data, *, event_id):
        state = self.harness.value("SELECT state FROM shops WHERE shop_id = :id", id=self.holdfast.id)
        source = f"/shops/{self.holdfast.id}"
        self._published.append(an_event(source, type_, data, event_id=event_id, active=state == "active"))

    def exchange(self):
        """Deliver each side's events, the latest first, until neither has any."""
        while True:
            emitted, self._consumed = self.harness.emitted[self._consumed :], len(self.harness.emitted)
            for one in reversed(emitted):
                consumer.handle(
                    self.engine, Event({"id": str(one.event_id), "type": one.type, "data": one.data})
                )
            while outbox.publish_due(self.engine, self):
                pass
            published, self._published = self._published[::-1], []
            if not published:
                return
            orders = [one for one in published if one.envelope.type == "order.paid"]
            self.harness.send_buyer_requests(*(one for one in published if one not in orders))
            if orders:
                self.harness.send_orders(*orders)

    def check_out(self, *orders, complaint="A"):
        with self.engine.begin() as db:
            for order in orders:
                cart = Cart(
                    order_id=order.id,
                    buyer_id="b-1",
                    splits={order.seller("A"): 6_000, order.seller("B"): 4_000},
                    card={"provider": self.holdfast.provider, "provider_reference": order.id},
                )
                place_order(db, cart, order.id)
        for order in orders:
            self.complain(order, complaint)

    def complain(self, order, names):
        sellers = [order.seller(name) for name in names]
        with self.engine.begin() as db:
            db.execute(database.orders.update().filter_by(order_id=order.id).values(complaint=sellers))

    def ships(self, order):
        return "".join(row.seller_id[-1] for row in self.rows(database.shipments) if row.order_id == order.id)

    def sell(self, *orders, **more):
        self.check_out(*orders, **more)
        self.exchange()
        self.report(orders, "payment", 10_000)

    def report(self, orders, kind, gross):
        self.holdfast.settle(*(line(kind, order.data, gross) for order in orders))
        self.exchange()

    def release(self, *orders):
        self.holdfast.release(*(order.data for order in orders))
        self.exchange()

    def deliver(self, order, webhook, day=1):
        if notice := webhook.notice(order.id, day):
            with self.engine.begin() as db:
                cards.receive(db, notice)

    def rows(self, table):
        with self.engine.connect() as db:
            return db.execute(table.select().order_by(*table.primary_key)).all()

    def balances(self):
        """Return each seller's held money, and the released less their debt. The shop's books must agree."""
        with self.harness.engine.connect() as connection:
            true = read_seller_balances(connection, self.holdfast.id)
        entries = database.entries.c
        sums = select(entries.seller_id, *map(func.sum, entries["held", "available", "owed"]))
        with self.engine.connect() as db:
            books = {seller: tuple(cents) for seller, *cents in db.execute(sums.group_by(entries.seller_id))}
        assert books == {one.seller_id: (one.held, one.available, one.owed) for one in true}
        return {one.seller_id: (one.held, one.available - one.owed) for one in true}

    def of(self, order):
        balances = self.balances()
        return balances[order.seller("A")], balances[order.seller("B")]

    def reserved_refunds(self):
        return self.harness.execute(
            "SELECT origin, refund_id FROM refunds"
            " WHERE shop_id = :id AND state NOT IN ('settled', 'rejected')",
            id=self.holdfast.id,
        )


@pytest.fixture
def shop(harness, audit_at_the_end):
    shop = Webshop(harness)
    yield shop
    shop.engine.dispose()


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
        Run(delivery=one, is_released=is_released, report_is_first=is_first)
        for one, is_released, is_first in product(deliveries, (False, True), reports)
    ]
    return runs + [Run(delivery=one, is_burst=True) for one in deliveries if len(one) > 1]


def deliver_webhooks(shop, runs):
    for step in range(len(runs[0].delivery)):
        for run in runs:
            for day, webhook in run.delivery if run.is_burst else run.delivery[step : step + 1]:
                shop.deliver(run, webhook, day)
        shop.exchange()
        # Repeating any earlier webhook changes nothing, so neither does any number of repeats at any time.
        before = shop.rows(database.cases), shop.rows(database.outbox)
        for earlier in range(step + 1):
            for run in runs:
                day, webhook = run.delivery[earlier]
                shop.deliver(run, webhook, day)
            assert (shop.rows(database.cases), shop.rows(database.outbox)) == before


def assert_b_has_lost_nothing(shop, runs):
    balances = shop.balances()
    assert [run for run in runs if balances[run.seller("B")] not in {(4_000, 0), (0, 3_600)}] == []


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
def test_only_the_seller_of_the_item_bears_what_its_buyer_gets_back(shop, story):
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
    for origin, id_ in shop.reserved_refunds() if story.needs_operators else ():
        shop.holdfast.command(CancelRefund(shop=shop.holdfast.id, why="never paid", **{origin: id_}))
    shop.release(*(run for run in runs if not run.is_released))

    balances, due = shop.balances(), [(0, story.a_keeps), (0, 3_600)]
    ends = [(run, [balances[run.seller(name)] for name in "AB"]) for run in runs]
    assert [(run, end) for run, end in ends if end != due] == []
    # The shop has its commission and has borne nothing, and no money waits anywhere.
    kept = len(runs) * (story.a_keeps + 3_600)
    # The other three accounts record chargebacks, and cancel each other out.
    money = shop.holdfast.balances()
    money = {name: money[name] for name in money.keys() - {"incoming", "received", "recovered"}}
    assert money == {"available": kept, "fees": kept // 9, "bank_cash": -kept - kept // 9}
    assert shop.harness.execute("SELECT FROM disputes WHERE state = 'open'") == []
    assert [row for row in shop.rows(database.outbox) if row.answer is None] == []
    assert {row.order_id for row in shop.rows(database.shipments)} == {run.id for run in runs}


@dataclass(frozen=True)
class TwoCases:
    """Each webhook has the complaint that the shop knows when it comes. `keep` is A's, B's and the shop's."""

    webhooks: list
    deducted: dict
    keep: tuple


def first(webhook, complaint="A", amount=6_000):
    return replace(webhook, amount=amount), complaint


def second(webhook, complaint, amount):
    return replace(webhook, amount=amount, case="2"), complaint


TWO_CASES = {
    "the rest is refunded without a new complaint": TwoCases(
        [first(REFUNDED), second(REFUNDED, "A", 4_000)], {"refund": 10_000}, (0, 0, 0)
    ),
    "two refunds exceed the item": TwoCases(
        [first(REFUNDED, "A", 5_000), second(REFUNDED, "A", 3_000)], {"refund": 8_000}, (0, 1_800, 200)
    ),
    "two refunds without a complaint": TwoCases(
        [first(REFUNDED, "", 2_000), second(REFUNDED, "", 3_000)], {"refund": 5_000}, (2_700, 1_800, 500)
    ),
    "two lost disputes": TwoCases([first(LOST), second(LOST, "A", 4_000)], {"chargeback": 10_000}, (0, 0, 0)),
    "a refund, and a lost dispute of the other item": TwoCases(
        [first(REFUNDED, "A", 2_000), second(CREATED, "B", 4_000), second(LOST, "B", 4_000)],
        {"refund": 2_000, "chargeback": 4_000},
        (3_600, 0, 400),
    ),
    "a refund, and a won dispute of the other item": TwoCases(
        [first(REFUNDED), second(CREATED, "B", 4_000), second(WON, "B", 4_000)],
        {"refund": 6_000, "chargeback": 4_000, "chargeback_reversal": -4_000},
        (0, 3_600, 400),
    ),
    "the refunded item is charged back too": TwoCases(
        [first(REFUNDED), second(LOST, "A", 6_000)],
        {"refund": 6_000, "chargeback": 6_000},
        (0, 3_600, -5_600),
    ),
    "the partly refunded item is charged back": TwoCases(
        [first(REFUNDED, "A", 3_000), second(LOST, "A", 6_000)],
        {"refund": 3_000, "chargeback": 6_000},
        (0, 3_600, -2_600),
    ),
    "a refund, and a chargeback of the whole cart": TwoCases(
        [first(REFUNDED), second(LOST, "", 10_000)], {"refund": 6_000, "chargeback": 10_000}, (0, 0, -6_000)
    ),
    "a refund, and an inquiry that is closed": TwoCases(
        [first(REFUNDED), second(INQUIRY, "", 10_000), second(CLOSED, "", 10_000)],
        {"refund": 6_000},
        (0, 3_600, 400),
    ),
    "a refund, and an inquiry that is lost for the other item": TwoCases(
        [first(REFUNDED), second(INQUIRY, "", 10_000), second(LOST, "B", 4_000)],
        {"refund": 6_000, "chargeback": 4_000},
        (0, 0, 0),
    ),
    "a lost dispute, and a won one": TwoCases(
        [first(LOST), second(WON, "B", 4_000)],
        {"chargeback": 10_000, "chargeback_reversal": -4_000},
        (0, 3_600, 400),
    ),
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("story", TWO_CASES.values(), ids=TWO_CASES)
def test_two_cases_on_one_payment_end_alike_in_every_order(shop, story):
    steps = [*range(len(story.webhooks)), "release", "report"]
    runs = [Run(delivery=one) for one in permutations(steps)]
    shop.holdfast.deposit(deposit := 10_000 * len(runs))
    shop.sell(*runs)
    for turn in range(len(steps)):
        due = {step: [run for run in runs if run.delivery[turn] == step] for step in steps}
        for number, (webhook, complaint) in enumerate(story.webhooks):
            for run in due[number]:
                shop.complain(run, complaint)
                shop.deliver(run, webhook, day=number + 1)
        shop.release(*due["release"])
        for kind, minor in story.deducted.items():
            shop.report(due["report"], kind, -minor)
    shop.release(*runs)

    a, b, own = story.keep
    balances, ships = shop.balances(), "A" * bool(a) + "B" * bool(b)
    ends = {run.delivery: (*(balances[run.seller(name)] for name in "AB"), shop.ships(run)) for run in runs}
    assert {steps: end for steps, end in ends.items() if end != ((0, a), (0, b), ships)} == {}
    money = shop.holdfast.balances()
    assert -money["bank_cash"] - money.get("available", 0) - deposit == own * len(runs)
    assert shop.reserved_refunds() == []
    assert [row for row in shop.rows(database.outbox) if row.answer is None] == []


def test_an_inquiry_assigns_no_loss_until_it_becomes_a_dispute(shop):
    shop.sell(order := Order())
    shop.release(order)
    shop.deliver(order, replace(INQUIRY, amount=10_000, case="2"))
    shop.deliver(order, REFUNDED)
    shop.report([order], *REFUND)
    assert shop.of(order) == ((0, 0), (0, 3_600))
    shop.deliver(order, replace(CREATED, amount=4_000, case="2"), day=2)
    shop.exchange()
    shop.report([order], "chargeback", -4_000)
    assert shop.of(order) == ((0, 0), (0, 0))


def test_a_closed_inquiry_that_becomes_a_dispute_costs_only_its_seller(shop):
    shop.sell(order := Order())
    for day, webhook in enumerate([CLOSED, CREATED], 1):
        shop.deliver(order, webhook, day)
        shop.exchange()
    shop.report([order], *TAKEN)
    assert shop.of(order) == ((0, 0), (4_000, 0))


def test_a_dispute_of_the_rest_needs_no_new_complaint(shop):
    shop.sell(order := Order())
    shop.deliver(order, REFUNDED)
    shop.deliver(order, replace(LOST, amount=4_000, case="2"))
    shop.exchange()
    assert shop.of(order) == ((0, 0), (0, 0))


@pytest.mark.parametrize("is_funded_first", [False, True])
def test_only_the_parts_that_the_buyer_still_pays_for_ship(shop, is_funded_first):
    due = {
        (replace(REFUNDED, amount=10_000),): "",
        (REFUNDED,): "B",
        (replace(REFUNDED, amount=5_999),): "AB",
        (LOST,): "B",
        (CREATED,): "B",
        (CREATED, WON): "AB",
        (INQUIRY,): "AB",
        (Adyen("CANCELLATION"),): "",
    }
    runs = [Run(delivery=webhooks) for webhooks in due]
    (shop.sell if is_funded_first else shop.check_out)(*runs)
    for run in runs:
        for day, webhook in enumerate(run.delivery, 1):
            shop.deliver(run, webhook, day)
    if not is_funded_first:
        shop.exchange()
        assert shop.rows(database.shipments) == []
        shop.report(runs, "payment", 10_000)
    assert {run.delivery: shop.ships(run) for run in runs} == due
    shop.release(*runs)
    assert {run.delivery: shop.ships(run) for run in runs} == due


def test_a_refund_without_a_webhook_stops_its_part(shop):
    shop.check_out(order := Order())
    shop.exchange()
    refunds = [{"seller_id": order.seller("A"), "amount": 6_000}]
    shop.publish(
        "refund.requested", {"refund_id": "r", "order_id": order.id, "refunds": refunds}, event_id="r"
    )
    shop.report([order], "payment", 10_000)
    assert shop.ships(order) == "B"


def test_a_transfer_that_the_bank_recalls_does_not_ship(shop):
    order = Order()
    with shop.engine.begin() as db:
        place_order(db, Cart(order_id=order.id, buyer_id="b-1", splits={"A": 6_000}), order.id)
    shop.exchange()
    shop.holdfast.entry(6_000, order.id)
    shop.holdfast.entry(-6_000, order.id)
    shop.exchange()
    assert shop.ships(order) == ""
    shop.holdfast.entry(6_000, order.id)
    shop.exchange()
    assert shop.ships(order) == "A"


def test_a_webhook_that_comes_before_its_order_is_applied_once(shop):
    order = Order()
    for _ in range(2):
        shop.deliver(order, replace(REFUNDED, amount=5_000))
    shop.sell(order)
    assert shop.of(order) == ((3_000, 0), (2_000, 0))


def test_a_providers_long_id_still_reaches_holdfast(shop):
    shop.sell(order := Order())
    shop.deliver(order, replace(REFUNDED, case="x" * 200))
    shop.exchange()
    assert shop.of(order) == ((0, 0), (4_000, 0))


def test_an_open_dispute_and_a_lost_one_keep_the_money_from_the_seller_until_the_report(shop):
    shop.sell(order := Order())
    shop.deliver(order, CREATED)
    shop.exchange()
    shop.release(order)
    assert shop.of(order) == ((6_000, 0), (0, 3_600))
    shop.deliver(order, LOST, day=2)
    shop.exchange()
    shop.release(order)
    assert shop.of(order) == ((0, 0), (0, 3_600))


def test_a_dispute_of_the_whole_cart_reaches_a_released_seller_and_a_held_one(shop):
    shop.sell(order := Order(), complaint="")
    shop.harness.pass_protection(shop.holdfast.id, order.id)
    shop.harness.release(
        shop.harness.value("SELECT hold_id FROM holds WHERE seller_id = :a", a=order.seller("A"))
    )
    shop.deliver(order, Stripe(LOST.type, "lost", 5_000))
    shop.exchange()
    assert shop.of(order) == ((0, 5_400), (0, 1_800))
    shop.report([order], "chargeback", -5_000)
    assert shop.of(order) == ((0, 2_700), (0, 1_800))


def test_a_dispute_that_is_lost_in_part_leaves_no_share_for_another_sellers_chargeback(shop):
    shop.sell(order := Order())
    shop.release(order)
    shop.deliver(order, CREATED)
    shop.exchange()
    shop.deliver(order, Stripe(LOST.type, "lost", 2_000), day=2)
    with shop.engine.begin() as db:
        db.execute(database.orders.update().values(complaint=[order.seller("B")]))
    shop.deliver(order, Stripe(LOST.type, "lost", 4_000, case="2"))
    shop.exchange()
    shop.report([order], "chargeback", -6_000)
    assert shop.of(order) == ((0, 3_600), (0, 0))


def test_a_refund_that_fails_and_is_made_again_needs_no_operator(shop):
    shop.sell(order := Order())
    for day, webhook in enumerate(
        [Stripe("refund.created", "succeeded", 2_000), Stripe(FAILED.type, "failed", 2_000)]
    ):
        shop.deliver(order, webhook, day + 1)
    shop.deliver(order, Stripe("refund.created", "succeeded", 2_000, case="2"), day=3)
    shop.exchange()
    assert shop.of(order) == ((4_000, 0), (4_000, 0))


def test_a_second_refund_takes_what_the_first_has_left(shop):
    shop.sell(order := Order(), complaint="B")
    shop.deliver(order, Stripe("refund.created", "succeeded", 4_000))
    shop.deliver(order, Stripe("refund.created", "succeeded", 5_000, case="2"))
    shop.report([order], "refund", -9_000)
    assert shop.of(order) == ((1_000, 0), (0, 0))


def test_a_webhook_waits_for_its_order_to_be_held(shop):
    shop.check_out(order := Order())
    shop.deliver(order, REFUNDED)
    shop.exchange()
    assert shop.of(order) == ((0, 0), (4_000, 0))


@pytest.mark.parametrize(
    "webhook",
    [
        Adyen("CANCEL_OR_REFUND", amount=10_000, action="cancel"),
        Adyen("TECHNICAL_CANCEL", amount=10_000),
        Stripe("payment_intent.canceled", "canceled", 10_000),
    ],
)
def test_a_reversal_before_the_capture_cancels_the_order(shop, webhook):
    shop.deliver(early := Order(), webhook)
    shop.check_out(early, order := Order())
    shop.exchange()
    shop.deliver(order, webhook)
    shop.exchange()
    assert shop.of(order) == shop.of(early) == ((0, 0), (0, 0))
    assert shop.holdfast.balances() == {}


def test_a_resolution_that_a_suspension_rejected_is_sent_again(shop):
    shop.sell(order := Order())
    shop.harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :id", id=shop.holdfast.id)
    shop.deliver(order, WON)
    shop.exchange()
    shop.harness.execute("UPDATE shops SET state = 'active' WHERE shop_id = :id", id=shop.holdfast.id)
    shop.release(order)
    assert shop.of(order) == ((6_000, 0), (0, 3_600))
    with shop.engine.begin() as db:
        db.execute(database.outbox.update().filter_by(answer=None).values(send_at=time.time()))
    shop.exchange()
    shop.release(order)
    assert shop.of(order) == ((0, 5_400), (0, 3_600))


def test_an_order_that_is_funded_again_ships_once(shop):
    shop.sell(order := Order())
    with shop.engine.begin() as db:
        db.execute(database.shipments.update().filter_by(seller_id=order.seller("A")).values(is_sent=True))
    shop.report([order], "chargeback", -10_000)
    assert shop.ships(order) == "A"
    shop.report([order], "chargeback_reversal", 10_000)
    assert len({one.event_id for one in shop.harness.emitted if one.type == "order.funded"}) == 2
    assert [row.is_sent for row in shop.rows(database.shipments)] == [True, False]


def test_the_books_count_a_withdrawal_once_whatever_the_order_of_its_events(shop):
    shop.sell(order := Order())
    shop.holdfast.enrol(order.seller("A"))
    shop.release(order)
    shop.holdfast.pay_out(order.seller("A"), 5_000)
    shop.exchange()
    assert shop.of(order) == ((0, 400), (0, 3_600))
