"""A shop's standing rules fund, return and cancel without operators, and leave doubtful cases to them."""

import itertools
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from accounting.errors import CommandFailed
from accounting.reconciliation.standing_rule_store import IS_CREDIT_FOR_OPERATORS
from banks.amounts import decimal_text
from banks.iso20022.transport.kept_files import write_durably
from banks.keys import make_signing_key
from holdfast.office.payouts.pause_commands import PausePayouts, ResumePayouts
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.suspense.commands import SplitCredit
from infra.rabbitmq.topology import PAYMENT_BANK, PAYMENT_INTAKE
from ledger.ids import derive_id
from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.integration.banks.iso20022.connector_process import START_SECONDS, environment, take_batch
from tests.workflow_support import iso_files as iso
from tests.workflow_support.banks import PENDING, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.cards import audit_findings
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    fresh,
    order_cancelled,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import DAY_SECONDS, Harness, database_engine
from tests.workflow_support.inbound import Inbound
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.plain_shops import create_plain_shop
from tests.workflow_support.stepped_clock import stepped_clock
from workers.escrow.disputes.expiry import expire_orders
from workers.messages import ExpireOrders, ReturnDueCredits
from workers.payout.refunds.return_rule import return_due_credits
from workers.query.records.order_details import read_order_details
from workers.query.service.payment_instructions import find_payment_instructions
from workers.relay.reconciler import sweep
from workers.shops.store import ensure_bank

__all__ = ["environment"]

# Statements count by currency, so each shop has its own.
_CURRENCIES = iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES))
RETURNS = {"return_after_days": 2, "return_limit": "20000"}
ALL_RULES = {"accept_overpayments": True, **RETURNS, "unpaid_days": 5}
TOLERANT = {"tolerance": "200", "fee_bps": 1_000, "protection_days": 3}
_NUMBERS = itertools.count(100_000)


@pytest.fixture(scope="module")
def clock(database_url):
    """Set years ahead, so that the audit, which uses the real time, finds nothing overdue."""
    with stepped_clock(database_url) as clock:
        clock.set(datetime.now(UTC).replace(hour=12, minute=0) + timedelta(days=3_000))
        yield clock


@pytest.fixture(scope="module")
def engine(database_url, clock):
    with database_engine(database_url) as engine:
        yield engine
        assert audit_findings(engine) == {}


class Shop:
    """A shop whose orders cost 10,000, with its buyers and its bank."""

    def __init__(self, harness, clock, **terms):
        self.harness = harness
        self.clock = clock
        self.id = fresh("shop")
        self.currency = next(_CURRENCIES)
        self.account = fresh("ACC")
        execute(harness, create_plain_shop(self.id, currency=self.currency, **terms))

    @property
    def now(self):
        return self.harness.value("SELECT clock_timestamp()").astimezone(UTC)

    def new_order(self, amount=10_000, **changes):
        return order_data(splits={"s-1": amount}, currency=self.currency, buyer_id=fresh("b")) | changes

    def report(self, order):
        self.harness.send_orders(order_paid(self.id, order))
        return order

    def order(self, amount=10_000, **changes):
        return self.report(self.new_order(amount, **changes))

    def credit(self, order, amount=None, *, days_ago=0, **changes):
        booked_at = (self.now - timedelta(days=days_ago)).isoformat()
        line = credit_data(order, amount=amount or order["amount"], booked_at=booked_at, **changes)
        self.harness.send_bank_events(bank_credited(line))
        self.harness.fire_timers("match_credits")
        return line["statement_line"]

    def statement(self, *, days_ago=1, opening=0, lines=(), **changes):
        day = (self.now - timedelta(days=days_ago)).date().isoformat()
        data = statement_data(self.account, day, opening, *lines, currency=self.currency) | changes
        self.harness.send_bank_events(statement_closed(data))

    def wait(self, days=0):
        self.clock.step(days * DAY_SECONDS)
        found = sweep(self.harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
        self.harness.run()
        assert not found["matchable_credits"]

    def pass_deadline(self):
        """Move past the deadline, and run every rule that then applies."""
        self.wait(6)
        self.statement()
        self.wait()
        self.wait(2)

    def earn_fees(self):
        self.credit(self.order())
        self.wait(4)

    def events(self, type_, order):
        emitted = (event for event in self.harness.emitted if event.type == type_)
        return [event.data for event in emitted if event.data["order_id"] == order["order_id"]]

    def state(self, order):
        return next(
            (state for state in ("closed", "funded") if self.events(f"order.{state}", order)), "unpaid"
        )

    @property
    def returned(self):
        """The amounts that the bank was asked to send back."""
        return sorted(
            transfer.amount_minor
            for transfer in self.harness.bank.submitted
            if transfer.currency == self.currency
        )

    @property
    def to_do(self):
        query = f"SELECT count(*) FROM bank_credits WHERE currency = :currency AND {IS_CREDIT_FOR_OPERATORS}"
        return self.harness.value(query, currency=self.currency)


@pytest.fixture
def shop(harness, clock):
    return Shop(harness, clock, **ALL_RULES)


@pytest.mark.parametrize(
    "amounts", [(10_001,), (10_000, 10_000), (6_000, 4_000), (6_000, 6_000), (1_000, 12_000)], ids=str
)
def test_the_buyer_pays_exactly_the_price_in_any_order_of_events(shop, amounts):
    execute(shop.harness, UpdateShop(shop=shop.id, return_limit="1000000", currency=shop.currency))
    histories = sorted(set(itertools.permutations((0, *amounts))))
    for history in histories:
        order = shop.new_order()
        for amount in history:
            shop.credit(order, amount) if amount else shop.report(order)
        assert len(shop.events("order.funded", order)) == 1, history
    assert shop.to_do == 0
    shop.wait(1)
    assert shop.returned == []
    shop.wait(1)
    assert sum(shop.returned) == len(histories) * (sum(amounts) - 10_000)


@pytest.mark.parametrize(("amounts", "extra"), [((10_000, 10_000), 10_000), ((10_500,), 500)])
@pytest.mark.parametrize("outcome", [SETTLED, REJECTED])
def test_an_order_shows_a_duplicate_or_surplus_and_its_return(make_harness, clock, amounts, extra, outcome):
    shop = Shop(make_harness(ScriptedBank(submit=[PENDING], find=[outcome])), clock, **ALL_RULES)
    order = shop.order()

    def unapplied():
        with shop.harness.engine.connect() as connection:
            [payment] = read_order_details(connection, shop.id, order["order_id"]).unapplied_payments
        return payment.in_suspense, payment.returning, payment.returned

    for amount in amounts:
        shop.credit(order, amount)
    assert unapplied() == (extra, 0, 0)
    shop.wait(2)
    assert unapplied() == (0, extra, 0)
    shop.harness.fire_timers("check_credit_return")
    assert unapplied() == ((0, 0, extra) if outcome is SETTLED else (extra, 0, 0))


def test_part_payments_and_a_refund_together_fund_an_order(shop):
    order = shop.order()
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 2_000}))
    shop.credit(order, 5_000)
    shop.credit(order, 2_999)
    assert shop.state(order) == "unpaid"
    assert shop.to_do == 2
    shop.credit(order, 1)
    shop.wait(2)
    assert shop.state(order) == "funded"
    assert shop.returned == []
    assert shop.to_do == 0
    assert shop.events("refund.settled", order)


def test_standing_rules_apply_to_waiting_orders_only_once_enabled(harness, clock):
    shop = Shop(harness, clock)
    overpaid = shop.order()
    unpaid = shop.order()
    shop.credit(overpaid, 10_500)
    shop.wait(30)
    shop.statement()
    shop.wait()
    assert shop.state(overpaid) == "unpaid"
    assert shop.state(unpaid) == "unpaid"
    assert shop.to_do == 1
    with pytest.raises(CommandFailed, match="--return-limit"):
        execute(harness, UpdateShop(shop=shop.id, return_after_days=2))
    execute(harness, UpdateShop(shop=shop.id, currency=shop.currency, **ALL_RULES))
    shop.wait()
    shop.wait(2)
    assert shop.state(overpaid) == "funded"
    assert shop.state(unpaid) == "closed"
    assert shop.returned == [500]


def test_automatic_returns_over_the_daily_limit_wait_for_tomorrow_or_for_operators(shop):
    order = shop.order()
    for amount in (10_000, 9_000, 9_000, 9_000, 20_001):
        shop.credit(order, amount)
    shop.wait(2)
    every = shop.harness.execute("SELECT credit_id FROM bank_credits WHERE currency = :c", c=shop.currency)
    return_due_credits(shop.harness.transactions, [ReturnDueCredits(credit_ids=[id_ for (id_,) in every])])
    shop.wait()
    assert (shop.returned, shop.to_do) == ([9_000] * 2, 1)
    shop.wait(1)
    assert shop.returned == [9_000] * 3


def test_only_a_buyers_credit_for_a_funded_or_cancelled_order_is_returned(shop):
    funded, cancelled, unpaid, recalled = (shop.order() for _ in range(4))
    shop.harness.send_buyer_requests(order_cancelled(shop.id, cancelled))
    shop.credit(funded)
    shop.credit(recalled)
    shop.harness.send_bank_events(bank_debited(debit_data(recalled)))
    shop.harness.send_buyer_requests(order_cancelled(shop.id, recalled))
    shop.credit(cancelled, 700)
    shop.credit(recalled, 701)
    shop.credit(unpaid, 702)
    shop.credit(funded, 703, bank_reference="Deposit")
    shop.credit(funded, 704, kind="other")
    # One payment, reported by a notification and by a statement.
    shop.credit(funded, 705)
    shop.credit(funded, 705, statement_id="st-1")
    shop.wait(2)
    assert (shop.returned, shop.to_do) == ([700], 6)


def test_automatic_return_waits_for_a_possible_reversal_and_during_a_pause(shop):
    debited = shop.order()
    other = shop.order()
    shop.credit(debited, 10_500)
    shop.credit(other, 10_600)
    shop.harness.send_bank_events(bank_debited(debit_data(debited, amount=300)))
    with shop.harness.backlog(PAYMENT_BANK):
        shop.wait(2)
        assert shop.returned == []
        # Only deferred work makes the relay advance a queue's watermark.
        deferred = "SELECT awaits FROM deferred_commands WHERE command = :name"
        assert PAYMENT_BANK in shop.harness.value(deferred, name=ReturnDueCredits.NAME)
    assert shop.returned == [600]
    shop.credit(other, 700)
    execute(shop.harness, PausePayouts(shop=shop.id, why="x"))
    shop.wait(2)
    assert shop.returned == [600]


def test_pause_stops_an_automatic_return_that_was_already_created(shop):
    line = shop.credit(shop.order(), 10_500)
    credit_id = shop.harness.value("SELECT credit_id FROM bank_credits WHERE statement_line = :l", l=line)
    shop.clock.step(2 * DAY_SECONDS)
    return_due_credits(shop.harness.transactions, [ReturnDueCredits(credit_ids=[credit_id])])
    execute(shop.harness, PausePayouts(shop=shop.id, why="x"))
    shop.wait(1)
    assert shop.returned == []
    gate = shop.harness.execute("SELECT reason FROM transfer_gate WHERE shop_id = :shop", shop=shop.id)
    assert gate == [("paused",)]
    execute(shop.harness, ResumePayouts(shop=shop.id, why="x"))
    shop.wait(1)
    assert shop.returned == [500]


def test_a_return_that_bounced_is_left_to_operators(engine, clock):
    harness = Harness(engine, bank=ScriptedBank(submit=[REJECTED], find=[REJECTED]))
    shop = Shop(harness, clock, **ALL_RULES)
    shop.credit(shop.order(), 10_500)
    for _ in range(3):
        shop.wait(2)
        harness.fire_timers("check_credit_return")
    states = harness.execute("SELECT state FROM credit_returns WHERE rule_shop_id = :shop", shop=shop.id)
    assert (states, shop.to_do) == ([("failed",)], 1)
    harness.close()


def test_id_of_an_automatic_return_does_not_depend_on_earlier_refunds(shop):
    order = shop.order()
    shop.credit(order, 7_000)
    line = shop.credit(order, 8_000)
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 10_000}))
    shop.wait(2)
    credit_id = shop.harness.value("SELECT credit_id FROM bank_credits WHERE statement_line = :l", l=line)
    assert sum(shop.returned) == 15_000
    assert shop.harness.bank.submitted[-1].end_to_end_id == derive_id("credit_return:0", credit_id).hex


def test_duplicate_booked_or_matched_during_a_replay_is_not_returned(shop):
    before = shop.order()
    matched = shop.new_order()
    booked = shop.order()
    for order, amount in ((before, 10_300), (matched, 10_000), (matched, 10_000), (booked, 10_000)):
        shop.credit(order, amount)
    shop.wait(1)
    shop.harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why)"
        " SELECT since, since, 'ada', 'x' FROM (SELECT clock_timestamp() - interval '1 hour' AS since) AS one"
    )
    shop.report(matched)
    shop.credit(booked)
    shop.wait(2)
    assert shop.returned == []
    shop.harness.execute("UPDATE replays SET state = 'finished', finished_at = clock_timestamp()")
    shop.wait(2)
    assert (shop.returned, shop.to_do) == ([300], 2)


@pytest.mark.parametrize("others", [(2_500,), (1_000, 1_500)], ids=str)
def test_one_transfer_for_several_orders_of_a_buyer_needs_operators(shop, others):
    orders = [shop.order(amount, buyer_id="b-1") for amount in (10_000, *others)]
    strangers = shop.order(2_500)
    line = shop.credit(orders[0], 12_500)
    shop.wait(6)
    shop.statement()
    shop.wait()
    assert {shop.state(order) for order in orders} == {"unpaid"}
    assert shop.state(strangers) == "closed"
    assert shop.returned == []
    assert shop.to_do == 1
    named = [order["order_id"] for order in orders]
    execute(shop.harness, SplitCredit(bank="sim", line=line, shop=shop.id, order=named, why="x"))
    assert {shop.state(order) for order in orders} == {"funded"}


def in_every_order(shop, prices, pay, *, is_one_buyer=False):
    """Report orders and pay in every sequence, each with a new buyer; return the orders by sequence."""
    found = {}
    for history in itertools.permutations((*range(len(prices)), "pay")):
        buyer = {"buyer_id": fresh("b")} if is_one_buyer else {}
        orders = found[history] = [
            shop.new_order(price, bank_reference=f"ACME-{next(_NUMBERS)}", **buyer) for price in prices
        ]
        for step in history:
            pay(*orders) if step == "pay" else shop.report(orders[step])
    return found


@pytest.mark.parametrize("names_first", [False, True])
def test_standing_rules_leave_a_transfer_that_quotes_two_orders_to_operators(shop, names_first):
    def pay(first, second):
        text = f"Orders {first['bank_reference']},{second['bank_reference'].replace('-', ' ').lower()}thanks"
        shop.credit(first, 10_300, text=text, **({} if names_first else {"bank_reference": ""}))

    found = in_every_order(shop, (6_100, 4_200), pay)
    shop.pass_deadline()
    for history, orders in found.items():
        # Until the second order is reported, the credit is unambiguous.
        first = "funded" if names_first and history[-1] == 1 else "unpaid"
        assert [*map(shop.state, orders)] == [first, "unpaid"], history
    assert (shop.returned, shop.to_do) == ([], len(found))


def test_order_still_expires_if_its_reference_is_quoted_partially_or_late(shop):
    shorter, late, inside, named = (
        shop.order(bank_reference=reference) for reference in ("QQ-100", "QQ-200", "QQ-300", "QQ-300-2")
    )
    shop.credit(shorter, 700, bank_reference="QQ-1001 QQ-1002")
    shop.credit(named, 10_500, text="for QQ-300-2")
    shop.wait(6)
    shop.credit(late, 701, bank_reference="QQ-200 QQ-201")
    shop.pass_deadline()
    assert [*map(shop.state, (shorter, late, inside, named))] == [*["closed"] * 3, "funded"]


def test_common_word_as_another_shops_reference_does_not_block_automatic_funding(shop, harness):
    other = fresh("shop")
    execute(harness, create_plain_shop(other))
    for reference in ("INVOICE", "2035", "OTHER-123"):
        harness.send_orders(order_paid(other, shop.new_order(bank_reference=reference)))
    plain = shop.order()
    shared = shop.order()
    shop.credit(plain, 10_500, text="Invoice of May 2035")
    shop.credit(shared, 20_000, text="and OTHER-123")
    assert shop.state(plain) == "funded"
    assert shop.state(shared) == "unpaid"


def test_a_payment_under_an_abandoned_orders_reference_is_left_to_operators(shop):
    found = in_every_order(shop, (5_000, 8_000), lambda old, _: shop.credit(old, 8_000), is_one_buyer=True)
    shop.pass_deadline()
    for history, orders in found.items():
        assert [*map(shop.state, orders)] == ["funded" if history[-1] == 1 else "unpaid", "unpaid"], history
    assert (shop.returned, shop.to_do) == ([], len(found))


def test_standing_rule_waits_for_queued_orders_before_it_funds_an_order(shop):
    old = shop.order(5_000)
    overpaid = shop.order()
    with shop.harness.backlog(PAYMENT_INTAKE):
        shop.credit(old, 8_000)
        shop.credit(overpaid, 10_500)
        shop.wait()
        assert (
            shop.harness.value("SELECT count(*) FROM deferred_commands WHERE command = 'match_credits'") == 2
        )
        shop.order(8_000, buyer_id=old["buyer_id"])
    assert shop.state(old) == "unpaid"
    assert shop.state(overpaid) == "funded"
    assert [len(shop.events("order.payment_differs", order)) for order in (old, overpaid)] == [1, 0]


def test_abandoned_order_stays_unfunded_when_its_replacement_is_paid_or_cancelled(shop):
    for end in (shop.credit, lambda real: shop.harness.send_buyer_requests(order_cancelled(shop.id, real))):
        old = shop.order(5_000)
        real = shop.order(8_000, buyer_id=old["buyer_id"])
        shop.credit(old, 8_000)
        end(real)
        shop.wait(2)
        assert shop.state(old) == "unpaid"
    assert (shop.returned, shop.to_do) == ([], 2)


def test_operators_decide_if_the_buyers_other_order_matches_the_amount_better(harness, clock):
    shop = Shop(harness, clock, **ALL_RULES, **TOLERANT)
    shop.earn_fees()
    # The named order costs 5,000. By the other orders' prices and the credits: whether operators decide.
    cases = {
        ((8_000,), (7_950,)): True,
        ((8_000,), (8_100,)): True,
        ((8_000,), (4_000, 4_000)): True,
        ((4_900,), (4_900,)): True,
        ((1_000, 1_500, 30_000), (7_500,)): True,
        ((8_000,), (5_100,)): False,
        ((5_000,), (4_900,)): False,
        ((5_000,), (3_000, 2_000)): False,
    }
    found = {}
    for prices, amounts in cases:
        named = shop.order(5_000)
        found[prices, amounts] = [named, *(shop.order(price, buyer_id=named["buyer_id"]) for price in prices)]
        for amount in amounts:
            shop.credit(named, amount)
    shop.pass_deadline()
    for case, orders in found.items():
        assert [*map(shop.state, orders[:2])] == (["unpaid"] * 2 if cases[case] else ["funded", "closed"]), (
            case
        )
    assert shop.returned == [100]


def test_part_payments_fund_an_order_once_shop_fees_cover_their_tolerated_shortage(harness, clock):
    shop = Shop(harness, clock, **ALL_RULES, **TOLERANT)
    uncovered = shop.order()
    too_short = shop.order()
    for order, amount in ((uncovered, 6_000), (uncovered, 3_950), (too_short, 6_000), (too_short, 3_799)):
        shop.credit(order, amount)
    shop.wait()
    assert len(shop.events("order.payment_differs", uncovered)) == 2
    assert shop.to_do == 4
    shop.earn_fees()
    shop.wait()
    assert shop.state(uncovered) == "funded"
    assert shop.state(too_short) == "unpaid"
    for history in itertools.permutations((0, 6_000, 3_950)):
        order = shop.new_order()
        for amount in history:
            shop.credit(order, amount) if amount else shop.report(order)
        assert [event["credited"] for event in shop.events("order.funded", order)] == [9_950], history
    borne = "SELECT sum(amount_minor) FROM postings WHERE shop_id = :shop AND kind = 'shortage_borne'"
    assert harness.value(borne, shop=shop.id) == 7 * 50
    assert shop.to_do == 2
    harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 10_000}))
    assert sum(shop.returned) == 9_950


@pytest.mark.release
def test_doubtful_transfers_read_by_a_running_connector_are_left_to_operators(
    shop, environment, broker_url, tmp_path
):
    prices = (6_100, 4_200, 6_100, 4_200, 5_000, 8_000)
    orders = [
        shop.order(price, bank_reference=f"RUN-{at}", buyer_id=f"b-{min(at, 4)}")
        for at, price in enumerate(prices)
    ]
    unpaid = shop.order()
    day = shop.now.date()
    currency = shop.currency
    entries = [
        iso.Entry(decimal_text(amount, currency), currency=currency, day=day, **quoted)
        for amount, quoted in (
            (10_300, {"text": ["RUN-0 and RUN-1"]}),
            (10_300, {"text": ["RUN-2"], "structured": "RUN-3"}),
            (8_000, {"text": ["RUN-4"]}),
        )
    ]
    content = iso.statement(entries, "0", decimal_text(28_600, currency), day=day)
    profile = f'{PROFILE}[statements]\nreferences = ["RUN-[0-9]"]'
    (tmp_path / "bank.toml").write_text(
        profile.replace("EUR", currency).replace("[payments]", '[payments]\nservice_level = "NURG"')
    )
    public_key = make_signing_key(tmp_path / "bank.key")
    with (
        closing(Inbound(broker_url)) as inbound,
        subprocess.Popen([sys.executable, "-m", "banks.iso20022"], env=environment) as process,
    ):
        try:
            wait_until((tmp_path / "ready").exists, what="the connector", timeout_s=START_SECONDS)
            write_durably(tmp_path / "in" / "day.xml", content.replace(b"EUR", currency.encode()))
            shop.harness.send_bank_events(*map(bank_credited, take_batch(inbound, public_key)))
        finally:
            process.terminate()
    shop.pass_deadline()
    assert [*map(shop.state, orders)] == ["unpaid"] * len(prices)
    assert shop.state(unpaid) == "closed"
    assert shop.returned == []
    assert shop.to_do == 3


def test_second_payment_matching_the_buyers_next_order_is_left_to_operators(shop):
    first = shop.order(buyer_id="b-1")
    second = shop.order(buyer_id="b-1")
    shop.credit(first)
    shop.credit(first)
    shop.wait(6)
    shop.statement()
    shop.wait()
    assert shop.state(second) == "unpaid"
    assert shop.returned == []
    assert shop.to_do == 1


def test_unpaid_order_expires_only_once_statements_are_complete_up_to_its_deadline(shop):
    order = shop.order()
    timely = shop.order()
    unnamed = shop.order(7_000)
    shop.credit(unnamed, 7_000, bank_reference="My order")
    payment_id = shop.harness.value("SELECT payment_id FROM payments WHERE order_id = :order_id", **order)

    def is_still_open():
        shop.wait()
        expire_orders(shop.harness.transactions, [ExpireOrders(payment_ids=[payment_id])])
        return shop.state(order) == "unpaid"

    shop.wait(5)
    shop.statement(days_ago=0, sequence=1)
    shop.wait(1)
    assert is_still_open(), "more may have been booked on the last day"
    shop.statement(opening=10_000, sequence=3)
    assert is_still_open(), "a statement is missing"
    shop.statement(lines=[10_000], sequence=2, statement_id="st-2")
    assert is_still_open(), "an entry is missing"
    shop.credit(timely, days_ago=1, account=shop.account, statement_id="st-2")
    assert not is_still_open()
    [closed] = shop.events("order.closed", order)
    assert closed["expired"] is True
    assert closed["holds"][0]["amount"] == 10_000
    assert shop.state(timely) == "funded"
    assert shop.state(unnamed) == "unpaid"


def test_order_does_not_expire_while_a_zero_sum_statement_is_missing(shop):
    order = shop.order()
    shop.wait(6)
    shop.statement(days_ago=6, sequence=1)
    shop.statement(sequence=3)
    shop.wait()
    assert shop.state(order) == "unpaid"
    shop.statement(days_ago=3, sequence=2)
    shop.wait()
    assert shop.state(order) == "closed"


@pytest.mark.parametrize("amount", [10_000, 10_500])
@pytest.mark.parametrize("first", ["credit", "statement"])
def test_late_payment_is_returned_whether_or_not_the_order_has_expired(shop, first, amount):
    order = shop.order()
    shop.wait(6)
    steps = [lambda: shop.credit(order, amount), shop.statement]
    for step in steps if first == "credit" else reversed(steps):
        step()
        shop.clock.step(1)
        shop.wait()
    shop.wait(2)
    assert shop.state(order) == "closed"
    assert shop.returned == [amount]


def test_buyers_are_not_asked_to_pay_after_the_deadline(harness, clock):
    shop = Shop(harness, clock, unpaid_days=5)
    order = (shop.id, shop.report(shop.new_order(currency="EUR"))["order_id"])
    with harness.engine.begin() as connection:
        ensure_bank(connection, "sim")
    for days, is_asked in ((5, True), (1, False)):
        clock.step(days * DAY_SECONDS)
        with harness.engine.connect() as connection:
            assert bool(find_payment_instructions(connection, [order])) is is_asked


def test_order_that_was_ever_paid_or_released_never_expires(harness, clock):
    shop = Shop(harness, clock, **ALL_RULES)
    part = shop.order()
    recalled = shop.order()
    shop.credit(part, 6_000)
    shop.credit(recalled)
    harness.send_bank_events(bank_debited(debit_data(recalled)))
    trusting = Shop(harness, clock, funding="announced", exposure="10000", protection_days=3, unpaid_days=5)
    released = trusting.order()
    shop.wait(6)
    shop.statement()
    trusting.statement()
    shop.wait()
    shop.credit(part, 4_000)
    shop.credit(recalled)
    trusting.credit(released)
    assert [len(shop.events("order.funded", order)) for order in (part, recalled, released)] == [1, 2, 1]
