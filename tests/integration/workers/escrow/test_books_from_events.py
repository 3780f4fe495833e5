"""A shop that follows the guide's table has Holdfast's balances and states, in any order of delivery."""

import re
from pathlib import Path

import pytest

from holdfast.gateway.feed import FeedQuery, read_page
from holdfast.office.sellers.clawback_commands import AddClawback, UndoClawback
from holdfast.office.suspense.commands import RepayDebt
from ledger.ids import new_id
from schemas.outgoing import SellerFrozen, SellerUnfrozen
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    credit_requested,
    debit_data,
    dispute_opened,
    dispute_resolved,
    order_cancelled,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.shop_books import (
    ACCOUNTS,
    EXAMPLE,
    assert_books_agree,
    balances_of,
    keep_books,
    read_events,
)
from tests.workflow_support.shop_costs import allow_costs

GUIDE = Path(__file__).parents[4] / "docs/shops/books.md"


@pytest.fixture
def shop(harness):
    shop = harness.a_shop(fee_bps=1_000)
    harness.execute("UPDATE shops SET refund_days = 30 WHERE shop_id = :shop", shop=shop)
    allow_costs(harness, shop, refund_advance=10_000, credit_limit=10_000)
    return shop


def balances(harness, shop, seller):
    """Return a seller's balances in the shop's books, once those agree with Holdfast."""
    assert_books_agree(harness.engine, shop)
    with harness.engine.connect() as connection:
        kept = balances_of(keep_books(read_events(connection, shop)))
    return {
        account: minor for (id_, _, account), minor in kept.items() if id_ == seller and account in ACCOUNTS
    }


def test_books_match_the_ledger_as_a_seller_incurs_and_repays_debt(harness, shop):
    platform = harness.platform(shop)
    seller = harness.a_seller(platform)
    harness.released_order(shop, splits={"other": 100_000})
    order = harness.released_order(shop, splits={seller: 10_000})
    harness.seller_withdraws(platform.withdraws(seller, 7_500))
    harness.send_buyer_requests(refund_requested(shop, order, {seller: 5_000}))
    assert balances(harness, shop, seller) == {"paid_out": 7_500, "owed": 3_000}

    harness.send_buyer_requests(credit_requested(shop, seller, 500))
    harness.released_order(shop, splits={seller: 1_000})
    harness.send_bank_events(bank_credited(repayment := credit_data(order_data(), amount=600)))
    execute(
        harness, RepayDebt(bank="sim", line=repayment["statement_line"], shop=shop, seller=seller, why="x")
    )
    assert balances(harness, shop, seller) == {"paid_out": 7_500, "owed": 1_000}

    harness.bank.sends_back(harness.bank.submitted[0].end_to_end_id, returned_minor=7_000)
    harness.collect_returns()
    assert balances(harness, shop, seller) == {"paid_out": 500, "available": 6_000}

    execute(harness, AddClawback(shop=shop, seller=seller, amount=6_400, currency="CNY", why="x", name="c"))
    execute(harness, UndoClawback(shop=shop, claim="c", why="x"))
    assert balances(harness, shop, seller) == {"paid_out": 500, "available": 6_000}


def test_events_track_repeated_chargebacks_and_repayments(harness, shop):
    order = harness.released_order(shop)
    for _ in range(2):
        harness.send_bank_events(bank_debited(debit_data(order)))
        assert balances(harness, shop, "s-1") == {}
        harness.send_bank_events(bank_credited(credit_data(order)))
        assert balances(harness, shop, "s-1") == {"available": 9_000}


def test_events_track_a_loss_that_is_assigned_and_withdrawn(harness):
    cards = CardShop(harness, fee_bps=1_000)
    cards.deposit(10_000)
    released, held = (cards.order(splits={"a": 6_000, "b": 4_000}) for _ in range(2))
    cards.settle(line("payment", released), line("payment", held))
    cards.release(released)
    cards.settle(*(line("chargeback", order, -2_000) for order in (released, held)))
    assert_books_agree(harness.engine, cards.id)
    for order in (released, held):
        cards.assign(order, "dp", {"b": 2_000})
    assert balances(harness, cards.id, "a") == {"held": 6_000, "available": 5_400}
    assert balances(harness, cards.id, "b") == {"held": 2_000, "available": 1_800}
    for order in (released, held):
        cards.withdraw(order, "dp")
    assert_books_agree(harness.engine, cards.id)
    changes = [event.data["change"] for event in harness.emitted if event.type == "loss.accepted"]
    assert changes == ["assigned", "assigned", "withdrawn", "withdrawn"]


def test_events_track_a_chargeback_that_notices_move_between_sellers(harness):
    cards = CardShop(harness, fee_bps=1_000)
    cards.deposit(10_000)
    orders = released, _held = [cards.order(splits={"a": 6_000, "b": 4_000}) for _ in range(2)]
    cards.settle(*(line("payment", order) for order in orders))
    cards.release(released)
    cards.settle(*(line("chargeback", order, -2_000) for order in orders))
    for minute, (state, shares, of_a, of_b) in enumerate(
        (
            ("dispute open", None, (6_000, 5_400), (4_000, 3_600)),
            ("dispute open", {"b": 2_000}, (6_000, 5_400), (2_000, 1_800)),
            ("dispute lost", {"a": 2_000}, (4_000, 3_600), (4_000, 3_600)),
        )
    ):
        for order in orders:
            cards.notify(order, "dp", state, 2_000, shares=shares, minute=minute)
        for seller, (held, available) in {"a": of_a, "b": of_b}.items():
            assert balances(harness, cards.id, seller) == {"held": held, "available": available}


def test_rejections_of_early_dispute_and_excessive_resolution_are_marked_reply_only(harness, shop):
    order = order_data()
    [refused] = harness.send_buyer_requests(early := dispute_opened(shop, order, dispute_id="d"))
    harness.send_orders(order_paid(shop, order))
    assert harness.send_buyer_requests(early) == [refused]
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id="d"))
    harness.send_buyer_requests(dispute_resolved(shop, "d", {"s-1": 10_001}))
    assert balances(harness, shop, "s-1") == {"held": 10_000}
    harness.send_buyer_requests(dispute_resolved(shop, "d", {"s-1": 4_000}))
    assert balances(harness, shop, "s-1") == {"held": 6_000}
    answers = dict.fromkeys(
        event.data.get("change") or (event.data["reason"], event.data["reply_only"])
        for event in harness.emitted
        if event.type.startswith("dispute.")
    )
    assert list(answers) == [("unknown_order", True), "opened", ("not_refundable", True), "resolved"]


def test_a_cancelled_order_holds_nothing_and_cannot_be_sent_again(harness, shop):
    order = order_data(splits={"s-1": 700, "s-2": 300})
    [held] = harness.send_orders(first := order_paid(shop, order))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 200, "s-2": 300}))
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id="d"))
    harness.send_buyer_requests(order_cancelled(shop, order))
    [refused] = harness.send_orders(again := order_paid(shop, order))
    assert (refused.type, refused.data["reason"]) == ("order.rejected", "already_resolved")
    assert refused.data["reply_only"]
    assert harness.send_orders(first) == [held]
    assert harness.send_orders(again) == [refused]
    assert balances(harness, shop, "s-1") == {}


def test_repeated_withdrawal_appears_once_in_the_facts_only_feed(harness, shop):
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=1_000)
    for amount in (600, 600, 600, 601, 0):
        harness.seller_withdraws(platform.withdraws(seller, amount, withdrawal_id="w"))
    assert balances(harness, shop, seller) == {"available": 300, "paid_out": 600}

    def feed(**query):
        types = []
        cursor = ""
        has_more = True
        while has_more:
            with harness.engine.begin() as connection:
                page = read_page(connection, shop, FeedQuery(cursor=cursor, limit=1, **query))
            types += [event.type for event in page.events if event.type.startswith("withdrawal.")]
            cursor = page.next
            has_more = page.has_more
        return sorted(types)

    everything = ["withdrawal.accepted"] * 3 + ["withdrawal.rejected"] * 2
    wait_until(lambda: feed() == everything, what="no running transaction delays the feed")
    assert feed(facts_only="true") == ["withdrawal.accepted"]


def test_event_sequence_follows_change_order_and_not_transaction_start(harness, shop):
    with harness.transactions.begin() as began_first:
        with harness.transactions.begin() as work:
            work.emit(new_id(), shop, SellerFrozen(seller_id="s", reason="review"))
        began_first.emit(new_id(), shop, SellerUnfrozen(seller_id="s", reason="review"))
    frozen, unfrozen = (event.data["sequence"] for event in harness.emitted[-2:])
    assert frozen < unfrozen < 2**53


def test_example_bookkeeping_code_applies_the_rules_in_the_guides_event_table():
    values = {"amount": 1, "fee": 10, "debt_paid": 100, "taken": 1_000, "sent": 10_000}
    values |= {"fee_returned": 100_000, "fee_restored": 1_000_000}
    section = GUIDE.read_text().partition("# Keep your own books")[2].partition("No other")[0]
    rows = [row.split("|")[1:-1] for row in section.splitlines() if row.startswith("| ")][2:]
    rules = {}
    for events, *cells in rows:
        for type_ in re.findall(r"`(\w+\.\w+)`", events):
            rules[type_.partition(".")[2] if "latest" in events else type_] = cells
    coded = EXAMPLE["ADDS"] | EXAMPLE["WITHDRAWAL_ADDS"]
    assert rules.keys() == coded.keys() | {"order.held", "order.closed"}
    for name, adds in coded.items():
        for is_set in (False, True):
            added = adds(values | {"after_release": is_set, "by_transfer": is_set})
            assert [added.get(account, 0) for account in (*ACCOUNTS, "commission")] == [
                0
                if is_set and "unless" in cell
                else sum(
                    values[field] * (1 if sign == "+" else -1)
                    for sign, field in re.findall(r"(\S)\b(\w+)", cell.partition(",")[0])
                )
                for cell in rules[name]
            ], name
