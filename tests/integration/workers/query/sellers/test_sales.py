"""A seller's totals and statement are correct, and a closed period keeps its figures."""

from collections import Counter
from contextlib import contextmanager
from itertools import permutations

import pytest
from sqlalchemy import text

from accounting.actions.fields import RawFile
from holdfast.gateway.problems import Problem
from holdfast.gateway.seller_totals import SellerTotalsQuery, read_seller_totals
from holdfast.office.books.journal import report_journal
from holdfast.office.cards.commands import ResolveLine
from holdfast.office.cards.loss_commands import DismissLoss
from holdfast.office.payouts.pause_commands import PausePayouts
from holdfast.office.refunds.card_commands import CancelRefund
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.credit_commands import CreditSeller
from holdfast.office.shops.carry_over.commands import CarryOverBalances
from holdfast.office.suspense.commands import CombineCredits, UndoMatch
from infra.postgres.roles import role_name
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.events import fresh, refund_requested
from tests.workflow_support.shop_books import assert_books_agree, read_events
from tests.workflow_support.shops import HandlerShop
from workers.query.sellers.seller_profile import read_statement_page
from workers.query.service.decisions import write_cursor
from workers.query.service.snapshots import Snapshots

IN_STATEMENT = {"gross": "price", "refunds": "refunds", "clawbacks": "clawbacks", "fees": "commission"}
SALE = {"orders": 1, "gross": 100_00}


class Periods:
    """Consecutive periods of one shop, read with the API's rights."""

    def __init__(self, shop):
        self.shop = shop
        self._filed = {}
        self._snapshots = Snapshots(shop.harness.engine, shop.harness.engine, max_age_seconds=30)
        self.start = self.now()

    def now(self):
        return self.shop.harness.value("SELECT clock_timestamp()")

    def close(self, seller="s-1"):
        """End a period and return a seller's figures that are not 0. Earlier periods must be as they were."""
        assert {period: self._read(*period) for period in self._filed} == self._filed
        period = (self.start, self.now())
        self._filed[period] = self._read(*period)
        self.start = period[1]
        assert_books_agree(self.shop.harness.engine, self.shop.id)
        return self._filed[period].get(seller, {})

    @contextmanager
    def _snapshot(self):
        with self._snapshots.open() as snapshot:
            snapshot.connection.execute(text(f"SET LOCAL ROLE {role_name('api')}"))
            yield snapshot

    def totals(self, start, end, cursor=None):
        query = {"from": start.isoformat(), "to": end.isoformat(), "limit": 1, "cursor": cursor}
        with self._snapshot() as snapshot:
            page = read_seller_totals(snapshot, self.shop.id, SellerTotalsQuery.model_validate(query))
        return [*page.items, *(self.totals(start, end, page.next) if page.next else ())]

    def _statement(self, seller, start, end, after=None):
        with self._snapshot() as snapshot:
            whose = (self.shop.id, seller, self.shop.currency)
            page = read_statement_page(snapshot.connection, *whose, start=start, end=end, after=after, size=1)
        return [*page.lines, *(self._statement(seller, start, end, page.next) if page.next else ())]

    def _read(self, start, end):
        found = {}
        for total in self.totals(start, end):
            figures = total.model_dump(exclude={"seller_id", "currency"})
            sums = Counter()
            for movement, _ in self._statement(total.seller_id, start, end):
                sums.update(movement.breakdown(), amount=movement.amount_minor)
            assert [sums[name] for name in IN_STATEMENT.values()] == [figures[name] for name in IN_STATEMENT]
            assert sums["amount"] == total.net + total.credits + total.carried_over
            found[total.seller_id] = {name: value for name, value in figures.items() if value}
        return found


@pytest.fixture
def harness(make_harness):
    return make_harness(ScriptedBank(submit=[SETTLED]))


@pytest.fixture
def cards(harness):
    shop = CardShop(harness, fee_bps=1_000, refund_days=14)
    shop.deposit(200_00)
    return shop


@pytest.fixture
def transfers(harness):
    return HandlerShop(harness, fee_bps=1_000)


def refund(shop, order, amount, seller="s-1"):
    refund_id = fresh("r")
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {seller: amount}, refund_id=refund_id))
    return refund_id


def paid(cards):
    order = cards.order(100_00)
    cards.settle(line("payment", order))
    return order


def test_refunds_before_and_after_the_release_lower_the_commission(cards):
    periods = Periods(cards)
    order = paid(cards)
    refund(cards, order, 40_00)
    assert periods.close() == {}
    cards.release(order)
    assert periods.close() == SALE | {"refunds": 40_00, "fees": 6_00, "net": 54_00}
    refund(cards, order, 30_00)
    assert periods.close() == {"refunds": 30_00, "fees": -3_00, "net": -27_00}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("amount", [100_00, 40_00])
@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("column", ["clawbacks", "refunds"])
def test_won_chargeback_or_cancelled_refund_is_reversed_in_the_later_period(
    cards, column, is_released, amount
):
    periods = Periods(cards)
    order = paid(cards)
    if is_released:
        cards.release(order)
    if column == "refunds":
        refund_id = refund(cards, order, amount)
    else:
        cards.settle(line("chargeback", order, -amount))
    cards.release(order)
    assert periods.close() == SALE | {column: amount} | (
        {"fees": 6_00, "net": 54_00} if amount == 40_00 else {}
    )
    if column == "refunds":
        cards.command(CancelRefund(shop=cards.id, refund=refund_id, why="never made"))
    else:
        cards.settle(line("chargeback_reversal", order, amount))
    cards.release(order)
    assert periods.close() == {column: -amount, "fees": amount // 10, "net": amount * 9 // 10}


def test_an_item_is_no_sale_until_it_is_captured(cards):
    periods = Periods(cards)
    order = cards.order(splits={"a": 60_00, "s-1": 100_00})
    refund(cards, order, 10_00, "a")
    refund(cards, order, 100_00)
    cards.settle(line("payment", order, 60_00), line("refund", order, -10_00))
    assert periods.close() == {}
    cards.release(order)
    assert periods.close("a") == {"orders": 1, "gross": 60_00, "refunds": 10_00, "fees": 5_00, "net": 45_00}
    cards.settle(line("payment", order, 100_00))
    assert periods.close() == SALE | {"refunds": 100_00}


# What happens to a sale of 100.00, and what its seller then has under `refunds` and `clawbacks`.
RETURNS = {
    "refund assign": (30_00, 0),
    "refund request": (30_00, 0),
    "refund refund_reversal": (0, 0),
    "refund chargeback chargeback_reversal": (30_00, 0),
    "chargeback assign": (0, 40_00),
    "chargeback refund": (30_00, 40_00),
}
LINES = {"refund": -30_00, "refund_reversal": 30_00, "chargeback": -40_00, "chargeback_reversal": 40_00}


def provider_refunds(shop, seller):
    """Add up a seller's `provider_refund` events, as the shop's own books would."""
    signs = {"hold.reduced": 1, "seller.debited": 1, "hold.restored": -1, "seller.debit_reversed": -1}
    with shop.harness.engine.connect() as connection:
        events = [(event["type"], event["data"]) for event in read_events(connection, shop.id)]
    return sum(
        signs[type_] * (data["amount"] + data.get("fee_returned", 0) + data.get("fee_restored", 0))
        for type_, data in events
        if data.get("provider_refund") and data["seller_id"] == seller
    )


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("story", RETURNS)
def test_provider_refunds_count_as_refunds_and_chargebacks_as_clawbacks(cards, story):
    """The totals are the same in whatever sequence the release, refunds and chargebacks arrive."""
    periods = Periods(cards)
    sellers = []
    for steps in permutations([*story.split(), "release"]):
        if any(f"{kind}_reversal" in steps[:at] for at, kind in enumerate(steps)):
            continue
        sellers.append(seller := "-".join(steps))
        order = cards.order(splits={seller: 100_00})
        cards.settle(line("payment", order))
        for step in steps:
            if step == "release":
                cards.release(order)
            elif step == "assign":
                cards.assign(order, "l-1", {seller: 30_00})
            elif step == "request":
                refund(cards, order, 30_00, seller)
            else:
                cards.settle(line(step, order, LINES[step]))
    refunds, clawbacks = RETURNS[story]
    found = {
        total.seller_id: (
            total.gross,
            total.refunds,
            total.clawbacks,
            total.net,
            provider_refunds(cards, total.seller_id),
        )
        for total in periods.totals(periods.start, periods.now())
    }
    undeclared = 0 if "request" in story else refunds
    net = (100_00 - refunds - clawbacks) * 9 // 10
    assert found == dict.fromkeys(sellers, (100_00, refunds, clawbacks, net, undeclared))


def test_assigning_a_refund_to_one_seller_removes_it_from_the_other(cards):
    periods = Periods(cards)
    order = cards.order(splits={"a": 100_00, "s-1": 100_00})
    cards.settle(line("payment", order))
    cards.release(order)
    cards.settle(line("refund", order, -30_00))
    cards.command(DismissLoss(shop=cards.id, order=order["order_id"], why="both items were faulty"))
    assert periods.close() == SALE | {"refunds": 15_00, "fees": 8_50, "net": 76_50}
    cards.assign(order, "re_1", {"a": 30_00})
    assert periods.close() == {"refunds": -15_00, "fees": 1_50, "net": 13_50}
    assert provider_refunds(cards, "a") == 30_00


def test_refunds_before_and_after_a_chargeback_count_as_refunds(cards):
    periods = Periods(cards)
    order = paid(cards)
    cards.release(order)
    cards.settle(line("refund", order, -30_00))
    assert periods.close() == SALE | {"refunds": 30_00, "fees": 7_00, "net": 63_00}
    cards.settle(line("chargeback", order, -40_00))
    cards.settle(line("refund", order, -10_00))
    assert periods.close() == {"refunds": 10_00, "clawbacks": 40_00, "fees": -5_00, "net": -45_00}
    cards.settle(line("chargeback_reversal", order, 40_00))
    assert periods.close() == {"clawbacks": -40_00, "fees": 4_00, "net": 36_00}


@pytest.mark.parametrize("is_released", [False, True])
def test_refund_and_chargeback_of_one_report_count_separately(cards, is_released):
    periods = Periods(cards)
    order = paid(cards)
    if is_released:
        cards.release(order)
    cards.settle(line("chargeback", order, -30_00), line("refund", order, -10_00))
    cards.release(order)
    assert periods.close() == SALE | {"refunds": 10_00, "clawbacks": 30_00, "fees": 6_00, "net": 54_00}
    assert provider_refunds(cards, "s-1") == 10_00


def test_refund_that_replaces_a_chargeback_is_corrected_in_its_own_period(cards):
    periods = Periods(cards)
    order = paid(cards)
    cards.release(order)
    cards.settle(line("chargeback", order, -30_00))
    assert periods.close() == SALE | {"clawbacks": 30_00, "fees": 7_00, "net": 63_00}
    cards.settle(line("chargeback_reversal", order, 30_00), line("refund", order, -30_00))
    assert periods.close() == {"refunds": 30_00, "clawbacks": -30_00}


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("naming", ["shares", "assignment"])
def test_each_seller_of_a_cart_has_their_own_refund_or_chargeback_in_any_order(cards, naming):
    def name(order, case_id, state, shares):
        cards.notify(order, case_id, state, sum(shares.values()), shares=naming == "shares" and shares)
        if naming == "assignment":
            cards.assign(order, case_id, shares)

    periods = Periods(cards)
    expected = {}
    for number, steps in enumerate(permutations(["refund", "chargeback", "name a", "name b"])):
        a = f"a-{number}"
        b = f"b-{number}"
        order = cards.order(splits={a: 60_00, b: 40_00})
        cards.settle(line("payment", order))
        cards.release(order)
        for step in steps:
            if step == "name a":
                name(order, "re_1", "refund refunded", {a: 30_00})
            elif step == "name b":
                name(order, "dp_1", "dispute lost", {b: 40_00})
            else:
                cards.settle(line(step, order, LINES[step]))
        expected |= {a: (30_00, 0, 27_00), b: (0, 40_00, 0)}
    totals = periods.totals(periods.start, periods.now())
    assert {total.seller_id: (total.refunds, total.clawbacks, total.net) for total in totals} == expected


@pytest.mark.parametrize("is_released", [False, True])
def test_provider_refund_that_was_booked_before_0_8_counts_as_a_clawback(harness, cards, is_released):
    periods = Periods(cards)
    order = paid(cards)
    if is_released:
        cards.release(order)
    # Those releases booked a refund line as they booked a chargeback.
    cards.settle(refund := line("chargeback", order, -100_00))
    harness.execute("UPDATE settlement_lines SET kind = 'refund' WHERE line_id = :id", id=refund["line_id"])
    assert periods.close() == SALE | {"clawbacks": 100_00}
    cards.settle(line("refund_reversal", order, 100_00))
    cards.release(order)
    assert periods.close() == {"clawbacks": -100_00, "fees": 10_00, "net": 90_00}


def test_held_sale_fully_refunded_by_its_provider_is_reported_as_refunded(harness, cards):
    periods = Periods(cards)
    cards.settle(line("refund", paid(cards), -100_00))
    asked = {"seller_id": "s-1", "from": periods.start.isoformat(), "to": periods.now().isoformat()}
    answer = send_query(harness, query_tools(harness), cards.id, "statement.requested", **asked).data
    assert [movement["kind"] for movement in answer["neutral_movements"]] == ["refunded"]
    assert periods.close() == SALE | {"refunds": 100_00}


def journal(shop, start, end):
    with shop.harness.engine.connect() as connection:
        return [*report_journal(connection, shop.id, start, end).records]


def in_review(cards, settlement_line):
    """Pay a settlement of one line that matches no order, and return a function that resolves it."""
    settlement = cards.report(settlement_line)
    cards.entry(settlement_line["net"], f"PAYOUT {settlement}")
    named = {"name": cards.provider, "settlement": settlement, "line": settlement_line["line_id"], "why": "x"}
    return lambda order, **more: cards.command(ResolveLine(**named, order=order["order_id"], **more))


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("reported_as", ["no order", "other kind", "other order"])
@pytest.mark.parametrize(
    "steps", ["capture report release", "report capture release", "capture release report"]
)
def test_manually_resolved_capture_counts_in_the_period_of_its_resolution(cards, steps, reported_as):
    periods = Periods(cards)
    order = cards.order(100_00)
    refund(cards, order, 40_00)
    late = line("other" if reported_as == "other kind" else "payment", order, 40_00)
    if reported_as != "other kind":
        late["reference"] = cards.order(50_00)["provider_reference"] if reported_as == "other order" else "?"
    for step in steps.split():
        if step == "capture":
            cards.settle(line("payment", order, 60_00))
        elif step == "report":
            resolve = in_review(cards, late)
        else:
            cards.release(order)
    december = (periods.start, periods.now())
    filed = journal(cards, *december)
    assert periods.close() == {"orders": 1, "gross": 60_00, "fees": 6_00, "net": 54_00}
    resolve(order, **{"kind": "payment"} if reported_as == "other kind" else {})
    assert periods.close() == {"gross": 40_00, "refunds": 40_00}
    assert journal(cards, *december) == filed
    january = journal(cards, december[1], None)
    assert {line["order_id"] for line in january if line["kind"] == "line_claimed"} == {order["order_id"]}


def test_reassigning_a_report_entry_to_another_order_changes_no_closed_periods_journal(harness, cards):
    periods = Periods(cards)
    first = cards.order(100_00)
    second = cards.order(40_00)
    resolve = in_review(cards, line("payment", None, 40_00))
    filed = {}
    for order, options in ((first, {"partial": True}), (second, {}), (None, {})):
        filed[end] = journal(cards, periods.start, end := periods.now())
        if order:
            resolve(order, **options)
    assert {end: journal(cards, periods.start, end) for end in filed} == filed
    named = [
        {line["order_id"] for line in lines if line["kind"] == "line_suspended"} for lines in filed.values()
    ]
    assert named == [{None}, {first["order_id"]}, {second["order_id"]}]
    assert audit_findings(harness.engine) == {}


def test_capture_moved_to_another_order_stays_in_its_closed_period(cards):
    periods = Periods(cards)
    order = cards.order(100_00)
    other = cards.order(60_00)
    refund(cards, order, 40_00)
    capture = line("payment", order, 60_00)
    cards.settle(capture)
    resolve = in_review(cards, capture)
    cards.release(order)
    assert periods.close()["net"] == 54_00
    resolve(other)
    assert periods.close() == {}


def test_a_card_order_that_is_refunded_before_its_settlement_is_a_sale(cards):
    periods = Periods(cards)
    order = cards.order(100_00)
    refund(cards, order, 100_00)
    assert periods.close() == {}
    cards.settle(line("payment", order, fee=1_00), line("refund", order, -100_00))
    assert periods.close() == SALE | {"refunds": 100_00}


def test_refund_deducted_from_the_buyers_transfer_is_excluded_from_gross_sales(transfers):
    periods = Periods(transfers)
    order = transfers.order(120_00)
    refund(transfers, order, 20_00)
    transfers.entry(100_00, order["bank_reference"])
    transfers.release(order)
    assert periods.close() == SALE | {"fees": 10_00, "net": 90_00}


@pytest.mark.parametrize("parts", [[100_00], [60_00, 40_00]])
def test_order_refunded_before_payment_counts_once_even_if_recalled_and_paid_again(transfers, parts):
    periods = Periods(transfers)
    order = transfers.order(100_00)
    refund(transfers, order, 100_00)
    assert periods.close() == {}
    entries = [transfers.entry(part, order["bank_reference"] if len(parts) == 1 else "?") for part in parts]
    if len(parts) > 1:
        named = {"shop": transfers.id, "order": order["order_id"], "why": "x"}
        transfers.command(CombineCredits(bank="sim", lines=entries, **named))
    assert periods.close() == SALE | {"refunds": 100_00}
    for part, entry in zip(parts, entries, strict=True):
        transfers.entry(-part, order["bank_reference"], takes_back=entry)
    assert transfers.credited(order) == [0]
    assert periods.close() == {}
    transfers.entry(100_00, order["bank_reference"])
    assert transfers.credited(order) == [100_00]
    assert periods.close() == {}


def test_an_undone_match_changes_no_earlier_period(transfers):
    periods = Periods(transfers)
    before = transfers.order(100_00)
    after = transfers.order(50_00)
    entries = [transfers.entry(order["amount"], order["bank_reference"]) for order in (before, after)]
    transfers.command(PausePayouts(shop=transfers.id, why="x"))
    refund(transfers, before, 100_00)
    assert periods.close() == SALE | {"refunds": 100_00}
    for entry in entries:
        transfers.command(UndoMatch(bank="sim", line=entry, why="x"))
    refund(transfers, after, 50_00)
    assert periods.close() == {}


def test_seller_credit_is_reported_separately_from_sales(cards):
    periods = Periods(cards)
    cards.release(paid(cards))
    named = {"shop": cards.id, "seller": "s-1", "currency": cards.currency, "why": "voucher"}
    cards.command(CreditSeller(**named, credit="c-1", amount=20_00))
    assert periods.close() == SALE | {"fees": 10_00, "net": 90_00, "credits": 20_00}


def test_carried_over_balance_is_reported_separately_in_its_own_period(transfers):
    periods = Periods(transfers)
    entry = transfers.entry(30_00)
    assert periods.close() == {}
    file = RawFile("balances.csv", "seller_id,amount,currency\ns-1,20,CNY\ns-2,10,CNY\n")
    transfers.command(CarryOverBalances(shop=transfers.id, bank="sim", line=entry, file=file, why="x"))
    assert periods.close() == {"carried_over": 20_00}
    transfers.command(AddClawback(shop=transfers.id, seller="s-1", amount="5.00 CNY", why="x"))
    assert periods.close() == {"clawbacks": 5_00, "net": -5_00}


def test_commission_of_100_percent_is_returned_on_chargeback_and_restored_on_reversal(harness):
    shop = CardShop(harness, fee_bps=10_000)
    periods = Periods(shop)
    order = paid(shop)
    shop.settle(line("chargeback", order, -30_00))
    shop.release(order)
    shop.settle(line("chargeback", order, -20_00))
    assert periods.close() == SALE | {"clawbacks": 50_00, "fees": 50_00}
    named = {"shop": shop.id, "seller": "s-1", "currency": shop.currency, "why": "x"}
    shop.command(AddClawback(**named, name="c-1", amount=7_00))
    assert periods.close() == {"clawbacks": 7_00, "net": -7_00}
    shop.settle(line("chargeback_reversal", order, 50_00))
    assert periods.close() == {"clawbacks": -50_00, "fees": 50_00}
    assert [event.data["owed"] for event in harness.emitted if event.type == "seller.debit_reversed"] == [
        7_00
    ] * 2


def test_refunded_orders_appear_once_on_the_pages_of_a_statement(transfers):
    periods = Periods(transfers)
    for amount in (100_00, 0, 0, 0, 0, 100_00, 100_00, 100_00, 100_00, 0, 100_00):
        order = transfers.order(100_00)
        transfers.entry(100_00, order["bank_reference"])
        if amount:
            refund(transfers, order, amount)
        transfers.release(order)
    assert periods.close() == {
        "orders": 11,
        "gross": 1100_00,
        "refunds": 600_00,
        "fees": 50_00,
        "net": 450_00,
    }


def test_a_seller_who_never_had_a_balance_has_a_statement(harness, cards):
    periods = Periods(cards)
    refund(cards, paid(cards), 100_00)
    asked = {"seller_id": "s-1", "from": periods.start.isoformat(), "to": periods.now().isoformat()}
    answer = send_query(harness, query_tools(harness), cards.id, "statement.requested", **asked).data
    [sale] = answer["neutral_movements"]
    assert (sale["kind"], sale["price"], sale["refunds"]) == ("refunded", 100_00, 100_00)
    assert (answer["movements"], answer["closing"]) == ([], 0)


def test_a_wrong_period_or_cursor_is_refused(transfers):
    periods = Periods(transfers)
    start = periods.start
    end = periods.now()
    for arguments in ((end, start), (start, end, "x"), (start, end, write_cursor(end, ("\0", "")))):
        with pytest.raises(Problem):
            periods.totals(*arguments)
