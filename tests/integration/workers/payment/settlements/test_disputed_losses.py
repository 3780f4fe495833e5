"""
Once the shop has named the seller that a deduction concerns, no other seller bears any of it.

The cart has A 60.00 and B 40.00, and the commission is 10 %.
"""

import itertools
from collections import Counter
from typing import NamedTuple

import pytest
from msgspec import structs
from sqlalchemy import text

from accounting.audit.run import CHECKS
from holdfast.office.cards.overcharges import find_overcharges
from tests.integration.workers.payment.settlements.card_support import let_all_share
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import CardShop, audit_findings, line, loss_assigned
from tests.workflow_support.events import (
    dispute_opened,
    dispute_resolved,
    fresh,
    order_paid,
    refund_requested,
)
from workers.relay.reconciler import sweep

REPLAY = "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (:at, :at, 'ada', 'restore')"
SPLITS = {"a": 6_000, "b": 4_000}
SIGNS = {"refund": -1, "chargeback": -1, "chargeback_reversal": 1}


class Fact(NamedTuple):
    """An event about one seller's item. A provider's line does not name the seller."""

    kind: str
    seller: str = "a"
    minor: int = 0


OPEN = Fact("open")
WON = Fact("won")
RELEASE = Fact("release")
BACK, REVERSED, LOST = (Fact(kind, "a", 6_000) for kind in ("chargeback", "chargeback_reversal", "lost"))
REQUEST = Fact("request", "a", 3_000)
REFUND = Fact("refund", "a", 3_000)
B_BACK = Fact("chargeback", "b", 4_000)
B_OPEN = Fact("open", "b")
# Each list of a story happens in that order, and the lists interleave in every way.
STORIES = {
    "lost": [[OPEN, LOST], [OPEN, RELEASE], [BACK]],
    "lost after a refund": [[REQUEST, OPEN, LOST], [OPEN, RELEASE], [REFUND, BACK]],
    "refunded in full while open": [
        [OPEN, Fact("request", "a", 6_000), LOST],
        [Fact("refund", "a", 6_000), BACK],
    ],
    "won": [[OPEN, WON], [OPEN, RELEASE], [BACK, WON], [BACK, REVERSED]],
    "a mere inquiry": [[OPEN, WON], [B_BACK], [Fact("assign", "b", 4_000)]],
    "won beside an inquiry": [[OPEN, BACK, WON, B_OPEN], [WON, REVERSED]],
    "won, and then another": [[OPEN, BACK, WON, B_OPEN], [BACK, REVERSED, B_BACK], [WON, B_BACK]],
}


def sequences(chains):
    for sequence in itertools.permutations(sorted({*itertools.chain(*chains)})):
        if all([fact for fact in sequence if fact in chain] == chain for chain in chains):
            yield sequence


def should_keep(facts):
    """Return the price of what the buyer has kept, by seller; None while a deduction's seller is unknown."""
    deducted = Counter()
    declared = Counter()
    for kind, seller, minor in facts:
        deducted[seller] -= SIGNS.get(kind, 0) * minor
        declared[seller] += minor if kind in {"request", "lost"} else 0
    named = {fact.seller for fact in facts if fact.kind == "assign"}
    # A rejected complaint names nobody.
    named |= {fact.seller for fact in facts if fact.kind == "open" and Fact("won", fact.seller) not in facts}
    # Nobody can dispute more than an item's price, so any more is a refund that the shop has not sent yet.
    if any(deducted[id_] > declared[id_] + (split if id_ in named else 0) for id_, split in SPLITS.items()):
        return None
    return {
        seller: max(0, split - max(deducted[seller], declared[seller])) for seller, split in SPLITS.items()
    }


def kept(shop):
    """Return what each seller has, before commission."""
    query = """
        SELECT seller_id, round(sum(CASE account WHEN 'held' THEN net_minor ELSE net_minor / 0.9 END))
        FROM balance_lines WHERE shop_id = :shop AND account IN ('held', 'available', 'receivable') GROUP BY 1
    """
    return {seller: int(minor) for seller, minor in shop.harness.execute(query, shop=shop.id)}


def event_of(shop, order, fact):
    id_ = f"{order['order_id']}-{fact.seller}"
    if fact.kind == "open":
        return dispute_opened(shop.id, order, dispute_id=id_, seller_ids=[id_])
    if fact.kind == "request":
        return refund_requested(shop.id, order, {id_: fact.minor})
    if fact.kind == "assign":
        return loss_assigned(shop.id, order, id_, {id_: fact.minor})
    return dispute_resolved(shop.id, id_, {id_: fact.minor} if fact.minor else {})


@pytest.mark.timeout(600)
def test_sellers_balances_are_right_after_every_step_in_every_event_order(harness):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    runs = []
    shop.deposit(10_000_000)
    for facts in itertools.chain(*map(sequences, STORIES.values())):
        id_ = fresh("o")
        splits = {f"{id_}-{seller}": minor for seller, minor in SPLITS.items()}
        runs.append((shop.order_data(order_id=id_, splits=splits), facts))
    harness.send_orders(*(order_paid(shop.id, order) for order, _ in runs))
    shop.settle(*(line("payment", order) for order, _ in runs))
    for step in range(max(len(facts) for _, facts in runs)):
        now = [(order, facts[step]) for order, facts in runs if step < len(facts)]
        shop.settle(
            *(line(it.kind, order, SIGNS[it.kind] * it.minor) for order, it in now if it.kind in SIGNS)
        )
        sent = [event_of(shop, order, it) for order, it in now if it.kind not in {*SIGNS, "release"}]
        harness.send_buyer_requests(*sent)
        shop.release(*(order for order, it in now if it == RELEASE))
        found = kept(shop)
        for order, facts in runs:
            has = {seller: found[f"{order['order_id']}-{seller}"] for seller in SPLITS}
            assert should_keep(facts[: step + 1]) in (has, None), facts[: step + 1]
        assert shop.surplus() == 0
        assert broken(harness) == []
    assert [event.data for event in harness.emitted if "rejected" in event.type] == []
    assert audit_findings(harness.engine) == {}
    assert find_violations(harness.engine) == {}


def broken(harness, change="SELECT"):
    """Return what the audit's check of card losses finds after a change, which is rolled back."""
    [check] = (check for check in CHECKS if check.name == "card_losses_count_once")
    with harness.engine.connect() as connection:
        connection.execute(text(change))
        return [row.example for row in connection.execute(text(check.statement)) if row.broken is not False]


class Cart:
    """A paid cart in a new shop without a deposit."""

    def __init__(self, harness, splits=SPLITS):
        self.harness = harness
        self.shop = CardShop(harness, fee_bps=1_000)
        self.order = self.shop.order(splits=splits)
        self.shop.settle(line("payment", self.order))

    def open(self, *seller_ids, id_="dp", is_replayed=False):
        event = dispute_opened(self.shop.id, self.order, dispute_id=id_, seller_ids=[*seller_ids] or None)
        self.harness.send_buyer_requests(structs.replace(event, is_replayed=is_replayed))

    def resolve(self, **refunds):
        """Return the reason if the resolution is rejected."""
        emitted = self.harness.send_buyer_requests(dispute_resolved(self.shop.id, "dp", refunds))
        return next((event.data["reason"] for event in emitted if event.type == "dispute.rejected"), None)

    def refund(self, minor):
        self.harness.send_buyer_requests(refund_requested(self.shop.id, self.order, {"a": minor}))
        self.report(refund=minor)

    def report(self, **lines):
        self.shop.settle(*(line(kind, self.order, SIGNS[kind] * minor) for kind, minor in lines.items()))

    def kept(self):
        sweep(self.harness.transactions, grace_seconds=3_600, queue_depth=lambda _: 0)
        self.harness.run()
        assert broken(self.harness) == []
        return tuple(minor for _, minor in sorted(kept(self.shop).items()))

    def listed(self):
        with self.harness.engine.connect() as connection:
            return [(row["dispute"], row["twice"]) for row in find_overcharges(connection, self.shop.id)]


@pytest.fixture
def cart(harness):
    return Cart(harness)


def test_loss_assignment_under_a_disputes_id_overrides_which_seller_bears_the_chargeback(cart):
    cart.open("a")
    cart.report(chargeback=6_000)
    assert cart.kept() == (0, 4_000)
    assert cart.listed() == []
    cart.shop.assign(cart.order, "dp", {"a": 2_000})
    assert cart.kept() == (4_000, 4_000)


def test_lost_dispute_charges_its_seller_only_the_resolved_amount(cart):
    cart.open("a")
    cart.report(chargeback=2_000, refund=1_000)
    cart.resolve(a=2_000)
    assert cart.kept() == (4_000, 4_000)


def test_won_dispute_leaves_its_chargeback_to_nobody(cart):
    cart.open("a")
    cart.report(chargeback=2_000, refund=1_000)
    cart.resolve()
    assert cart.kept() == (6_000, 4_000)


def test_chargeback_that_an_earlier_release_left_on_a_won_dispute_stays_until_its_reversal(cart):
    cart.open("a")
    cart.resolve()
    won = '[{"seller_id": "a", "kind": "won", "amount": 2000, "until": 2000}]'
    cart.harness.execute(
        "UPDATE losses SET dispute_shares = :won, booked_dispute_shares = :won WHERE shop_id = :shop",
        won=won,
        shop=cart.shop.id,
    )
    cart.report(chargeback=2_000)
    assert cart.kept() == (4_000, 4_000)
    cart.report(chargeback_reversal=2_000, chargeback=2_000)
    assert cart.kept() == (6_000, 4_000)


def test_closing_one_sellers_dispute_leaves_the_chargeback_with_the_other_disputed_seller(cart):
    cart.open("a")
    cart.open("b", id_="other")
    cart.report(chargeback=4_000)
    cart.resolve()
    assert cart.kept() == (6_000, 0)


def test_chargeback_uses_up_disputed_sellers_holds_and_spares_the_other_seller(harness):
    cart = Cart(harness, SPLITS | {"c": 5_000})
    cart.refund(3_000)
    cart.open("b", "a")
    cart.report(chargeback=7_000)
    assert cart.kept() == (0, 0, 5_000)


@pytest.mark.parametrize(("refunded", "lost"), [(3_000, 6_000), (6_000, 3_000)])
def test_loss_beyond_sellers_hold_waits_until_the_shop_deposits(cart, refunded, lost):
    cart.refund(refunded)
    cart.open()
    cart.report(chargeback=lost)
    assert cart.resolve(a=6_001) is not None
    assert cart.resolve(a=lost) is None
    cart.shop.deposit(2_999)
    assert cart.kept() == (0, 4_000)
    assert cart.shop.balances()["fees"] == 2_999
    cart.shop.deposit(1)
    assert cart.kept() == (0, 4_000)
    assert "fees" not in cart.shop.balances()


def test_dispute_resolution_charging_an_undisputed_released_seller_is_rejected(cart):
    cart.open("a")
    cart.shop.release(cart.order)
    assert cart.resolve(b=4_000) == "unknown_seller"
    assert cart.kept() == (6_000, 4_000)


@pytest.mark.parametrize("is_replayed", [False, True])
def test_dispute_predating_upgrade_also_charges_other_sellers_until_loss_is_assigned(cart, is_replayed):
    harness = cart.harness
    cart.shop.deposit(10_000)
    cart.refund(3_000)
    before = harness.value("SELECT clock_timestamp()")
    if not is_replayed:
        cart.open("a")
        # Releases before 0.6 recorded no sellers.
        harness.execute("DELETE FROM losses WHERE shop_id = :shop", shop=cart.shop.id)
    harness.execute("UPDATE deployment SET disputes_direct_since = clock_timestamp()")
    if is_replayed:
        later = Cart(harness)
        harness.execute(REPLAY, at=before)
        cart.open("a", is_replayed=True)
        harness.execute("UPDATE replays SET reached_at = clock_timestamp()")
        later.open("a", is_replayed=True)
        harness.execute("DELETE FROM replays")
        later.report(chargeback=6_000)
        assert later.kept() == (0, 4_000)
    assert cart.listed() == [("dp", 0)]
    cart.report(chargeback=6_000)
    assert cart.resolve(a=6_000) == "not_refundable"
    assert cart.resolve(a=3_000) is None
    let_all_share(cart.shop)
    assert cart.kept() == (0, 1_000)
    assert cart.listed() == [("dp", 3_000)]
    cart.shop.assign(cart.order, "dp", {"a": 3_000})
    assert cart.kept() == (0, 4_000)
    assert cart.listed() == []


def test_the_audit_finds_a_seller_who_bears_what_does_not_name_them(cart):
    cart.report(chargeback=4_000)
    let_all_share(cart.shop)
    assert broken(cart.harness, "UPDATE unnamed_losses SET dismissed_minor = 0")
    cart.shop.assign(cart.order, "x", {"b": 4_000})
    assert cart.kept() == (6_000, 0)
    shares = '[{"seller_id": "a", "amount": 4000}]'
    assert broken(cart.harness, f"UPDATE losses SET shares = '{shares}' WHERE shop_id = '{cart.shop.id}'")


def test_the_audit_finds_shares_that_the_shop_did_not_sign(cart):
    def finds(shares):
        columns = f"dispute_shares = '{shares}', booked_dispute_shares = '{shares}'"
        return broken(cart.harness, f"UPDATE losses SET {columns} WHERE shop_id = '{cart.shop.id}'")

    cart.open("a")
    assert finds("[]")
    assert finds('[{"seller_id": "b", "kind": "open", "amount": 4000}]')
    assert finds('[{"seller_id": "a", "kind": "open", "amount": 1}]')
    cart.resolve(a=1_000)
    assert finds('[{"seller_id": "a", "kind": "lost", "amount": 1}]')
    assert not finds('[{"seller_id": "a", "kind": "lost", "amount": 0}]')
