"""A shop advances refunds and credits sellers, only from its platform balance and within its limits."""

import itertools
from collections import Counter
from contextlib import closing
from datetime import timedelta
from functools import partial

import pytest
from msgspec import structs
from sqlalchemy import event

from accounting.amounts import money
from accounting.errors import CommandFailed
from holdfast.office.sellers.clawback_commands import AddClawback, UndoClawback
from holdfast.office.sellers.credit_commands import CreditSeller
from holdfast.office.sellers.erasure.commands import EraseSeller
from holdfast.office.suspense.commands import AcceptCredit
from infra.postgres.roles import grant_roles, role_name
from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    credit_requested,
    debit_data,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.races import while_paused
from tests.workflow_support.shop_costs import allow_costs
from workers.recovery.replay.store import find_due_holds

# Safeguarding is by currency, so each shop has its own.
_CURRENCIES = iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES))


class Shop(CardShop):
    """A shop with a commission of 10%, whose buyers pay by transfer."""

    def __init__(self, harness, currency=None):
        super().__init__(harness, currency=currency or next(_CURRENCIES), fee_bps=1_000, refund_days=14)

    def allow(self, **limits):
        allow_costs(self.harness, self.id, currency=self.currency, **limits)

    def credit(self, seller, amount, **more):
        return credit_requested(self.id, seller, amount, currency=self.currency, **more)

    def refund(self, order, **parts):
        return refund_requested(self.id, order, parts)

    def ask(self, *events):
        """Send one batch, and return each event's rejection reason; None if it is accepted."""
        emitted = self.harness.send_buyer_requests(*events)
        self.harness.fire_timers("check_refund")
        return [self.answer(event, emitted) for event in events]

    def answer(self, request, emitted=None):
        [reason] = {
            answer.data.get("reason")
            for answer in emitted or self.harness.emitted
            if answer.type.endswith((".accepted", ".rejected"))
            and answer.data.get("asked_again_by", answer.data["event_id"]) == request.envelope.id
        }
        return reason


@pytest.fixture
def shop(harness):
    shop = Shop(harness)
    shop.enrol("a", "b")
    yield shop
    assert audit_findings(harness.engine) == {}


def sold_and_paid_out(shop, seller="a", amount=10_000):
    order = shop.sell(**{seller: amount})
    shop.pay_out(seller, amount * 9 // 10)
    return order


# --- refund advances ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("limit", "deposit", "reason"),
    [
        (0, 9_000, "insufficient_funds"),
        (6_999, 9_000, "insufficient_funds"),
        (7_000, 6_999, "insufficient_funds"),
        (7_000, 7_000, None),
    ],
)
def test_shop_covers_sellers_refund_only_within_advance_limit_and_platform_balance(
    shop, limit, deposit, reason
):
    Shop(shop.harness, shop.currency).deposit(100_000)
    shop.allow(refund_advance=limit)
    shop.deposit(deposit)
    order = shop.sell(a=10_000)
    shop.pay_out("a", 7_000)
    assert shop.ask(shop.refund(order, a=10_000)) == [reason]
    assert shop.surplus() == 0
    paid = [transfer.amount_minor for transfer in shop.harness.bank.submitted]
    assert (paid, shop.has("a")) == (([7_000], 2_000) if reason else ([7_000, 10_000], -7_000))
    if not reason:
        shop.sell(a=10_000)
        assert shop.balances() == {"bank_cash": -10_000, "available": 2_000, "fees": 8_000}


def test_only_refund_advances_that_sellers_still_owe_count_against_the_advance_limit(shop):
    shop.allow(refund_advance=9_000)
    shop.deposit(100_000)
    first = sold_and_paid_out(shop)
    lost = sold_and_paid_out(shop)
    other = sold_and_paid_out(shop, "b")
    assert shop.ask(shop.refund(first, a=10_000), shop.refund(other, b=10)) == [None, "insufficient_funds"]
    shop.sell(a=1_000)
    assert shop.ask(shop.refund(other, b=1_010), shop.refund(other, b=1_000)) == ["insufficient_funds", None]
    shop.sell(a=9_000)
    shop.harness.send_bank_events(bank_debited(debit_data(lost)))
    assert shop.ask(shop.refund(other, b=9_000)) == [None]
    assert shop.has("a") == -9_000
    assert shop.has("b") == -9_000


def test_refunds_in_one_batch_cannot_together_overdraw_the_seller_and_platform_balances(shop):
    shop.allow(refund_advance=100_000)
    shop.deposit(3_000)
    orders = [shop.sell(a=10_000) for _ in range(3)]
    shop.pay_out("a", 15_000)
    answers = shop.ask(
        *(shop.refund(order, a=amount) for order, amount in zip(orders, (10_000, 8_000, 10), strict=True))
    )
    assert answers == [None, None, "insufficient_funds"]
    assert shop.has("a") == -4_200
    assert shop.surplus() == 0


def test_card_refund_advanced_by_shop_counts_providers_earlier_deduction_only_once(shop):
    shop.allow(refund_advance=10_000)
    shop.deposit(10_000)
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    shop.settle(line("payment", order))
    shop.release(order)
    shop.pay_out("a", 5_400)
    shop.settle(line("refund", order, -2_000))
    assert shop.ask(shop.refund(order, a=6_000)) == [None]
    shop.settle(line("refund", order, -4_000))
    assert shop.has("a") == -5_400
    assert shop.has("b") == 3_600
    assert shop.surplus() == 0


@pytest.mark.parametrize(
    ("kinds", "bound"),
    [
        *(((first, second), "balance") for first in ("refund", "credit") for second in ("refund", "credit")),
        (("refund", "refund"), "limit"),
        (("credit", "credit"), "limit"),
    ],
    ids=str,
)
def test_concurrent_refunds_and_seller_credits_cannot_exceed_platform_balance_or_limits(shop, kinds, bound):
    limit = 9_000 if bound == "limit" else 100_000
    shop.allow(refund_advance=limit, credit_limit=limit)
    shop.deposit(100_000 if bound == "limit" else 9_000)
    requests = []
    for kind, seller in zip(kinds, "ab", strict=True):
        order = sold_and_paid_out(shop, seller)
        if kind == "refund":
            requests.append(shop.refund(order, **{seller: 10_000}))
        else:
            requests.append(shop.credit(seller, 9_000))
    acts = [partial(shop.harness.receive_escrow_events, request) for request in requests]
    while_paused(shop.harness.engine, "accounting.journal.unit_of_work.write_events", *acts)
    shop.harness.run()
    assert [shop.answer(request) is None for request in requests] == [True, False]
    assert shop.has("b") == 0
    assert shop.surplus() == 0


# --- credits --------------------------------------------------------------------------------------


def test_rejected_seller_credit_retried_under_its_id_is_paid_once(shop):
    shop.sell(b=10_000)
    first, second, third, fourth = (shop.credit("a", 1_500, credit_id="c-1") for _ in range(4))
    assert shop.ask(first) == ["insufficient_funds"]
    shop.deposit(10_000)
    assert shop.ask(second) == ["over_limit"]
    shop.allow(credit_limit=100_000)
    assert shop.ask(first, third, third, fourth) == ["insufficient_funds", None, None, None]
    assert shop.ask(shop.credit("b", 1_500, credit_id="c-1")) == ["conflicting_duplicate"]
    shop.pay_out("a", 1_500)
    assert shop.balances() == {"bank_cash": -18_500, "available": 9_000, "fees": 9_500}


def test_seller_credit_requested_twice_concurrently_is_paid_once(shop):
    shop.allow(credit_limit=10_000)
    shop.deposit(10_000)
    requests = [shop.credit("a", 1_000, credit_id="c-1") for _ in range(2)]
    acts = [partial(shop.harness.receive_escrow_events, request) for request in requests]
    while_paused(shop.harness.engine, "accounting.journal.unit_of_work.write_events", *acts)
    assert [shop.answer(request) for request in requests] == [None, None]
    assert shop.has("a") == 1_000


def test_seller_credit_limit_is_daily_and_does_not_apply_to_operators(shop):
    shop.allow(credit_limit=1_000)
    shop.deposit(10_000)
    given = {"shop": shop.id, "seller": "a", "credit": "c-1", "currency": shop.currency, "why": "x"}
    assert [shop.command(CreditSeller(**given, amount=5_000)).data["again"] for _ in range(2)] == [
        False,
        True,
    ]
    with pytest.raises(CommandFailed, match="already exists with different details"):
        shop.command(CreditSeller(**given, amount=1))
    with pytest.raises(CommandFailed, match="the platform balance does not cover it"):
        shop.command(CreditSeller(**given | {"credit": "c-2"}, amount=5_001))
    answers = shop.ask(shop.credit("a", 600), shop.credit("b", 401), shop.credit("b", 400))
    assert answers == [None, "over_limit", None]
    shop.harness.execute(
        "UPDATE seller_credits SET counted_on = counted_on - 1 WHERE shop_id = :s", s=shop.id
    )
    assert shop.ask(shop.credit("b", 1_000)) == [None]
    assert shop.has("a") == 5_600
    assert shop.has("b") == 1_400


def test_replayed_seller_credits_count_against_their_original_days_limit(shop):
    harness = shop.harness
    shop.allow(credit_limit=1_000)
    shop.deposit(10_000)
    now = harness.value("SELECT clock_timestamp()")
    harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (:at, :at, 'ada', 'x')",
        at=now - timedelta(days=2),
    )
    new = shop.credit("b", 1_000)
    try:
        assert harness.send_buyer_requests(new) == []
        for expected in ([None, "over_limit"], [None, "over_limit"]):
            assert (
                shop.ask(*(structs.replace(shop.credit("a", 1_000), is_replayed=True) for _ in range(2)))
                == expected
            )
            harness.execute("UPDATE replays SET reached_at = reached_at + interval '1 day'")
    finally:
        harness.execute("DELETE FROM replays")
    assert shop.ask(new) == [None]
    assert shop.has("a") == 2_000
    assert shop.has("b") == 1_000


def test_replay_awaits_other_sellers_due_holds_only_if_seller_credits_are_allowed(shop):
    harness = shop.harness
    order = shop.order(splits={"b": 10_000})
    shop.settle(line("payment", order))
    harness.pass_protection(shop.id, order["order_id"])
    harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (now(), now(), 'ada', 'x')"
    )
    try:
        for limit, expected in ((0, 0), (1, 1)):
            shop.allow(credit_limit=limit)
            with harness.engine.connect() as connection:
                due = find_due_holds(connection, sellers=[(shop.id, "a")], spending_shops=[shop.id])
            assert len(due) == expected
    finally:
        harness.execute("DELETE FROM replays")
    shop.release(order)


def test_seller_credit_needs_an_active_shop_and_a_known_unerased_seller(shop):
    shop.allow(credit_limit=10_000)
    shop.deposit(10_000)
    shop.order(splits={"unenrolled": 100})
    shop.command(EraseSeller(shop=shop.id, seller="b", why="requested"))
    answers = shop.ask(
        *(shop.credit(seller, 1) for seller in ("nobody", "b", "unenrolled")),
        shop.credit("a", 1, active=False),
        shop.credit("a", 0),
    )
    assert answers == ["unknown_seller", "seller_erased", None, "shop_suspended", "invalid_data"]


def test_seller_credit_waits_for_queued_chargeback_and_is_rejected_if_uncovered(shop):
    shop.allow(credit_limit=10_000)
    order = sold_and_paid_out(shop)
    request = shop.credit("b", 1_000)
    with shop.harness.backlog("payment.bank"):
        assert shop.harness.send_buyer_requests(request) == []
    shop.harness.send_bank_events(bank_debited(debit_data(order)))
    assert shop.ask(request) == ["insufficient_funds"]


def test_shop_without_funds_can_forgive_exactly_the_sellers_debt(shop):
    shop.allow(credit_limit=100_000)
    order = sold_and_paid_out(shop)
    shop.harness.send_bank_events(bank_debited(debit_data(order)))
    answers = shop.ask(*(shop.credit("a", amount) for amount in (9_001, 5_000, 4_001, 4_000)))
    assert answers == ["insufficient_funds", None, "insufficient_funds", None]
    assert shop.has("a") == 0
    assert shop.surplus() == -9_000
    # The buyer pays after all, and the seller has both the price and the gift.
    shop.harness.send_bank_events(bank_credited(credit_data(order)))
    shop.deposit(8_000)
    assert shop.balances() == {"bank_cash": -9_000, "available": 9_000}
    assert shop.surplus() == 0


def test_forgiven_clawback_leaves_no_balance_and_cannot_be_undone(shop):
    named = {"shop": shop.id, "seller": "a", "currency": shop.currency, "amount": 700, "why": "x"}
    shop.command(AddClawback(**named, name="k-1"))
    shop.command(CreditSeller(**named, credit="c-1"))
    assert shop.balances() == {}
    with pytest.raises(CommandFailed, match="cannot reverse"):
        shop.command(UndoClawback(shop=shop.id, claim="k-1", why="x"))


def test_spent_clawback_cannot_be_undone_but_a_seller_credit_repays_it(shop):
    shop.sell(a=10_000)
    named = {"shop": shop.id, "currency": shop.currency, "why": "x"}
    shop.command(AddClawback(**named, seller="a", amount=700, name="k-1"))
    # The clawback's money pays 700 of it, and the commission the rest.
    shop.command(CreditSeller(**named, seller="b", amount=1_100, credit="c-1"))
    shop.deposit(100)
    with pytest.raises(CommandFailed, match="`holdfast seller credit`"):
        shop.command(UndoClawback(shop=shop.id, claim="k-1", why="x"))
    shop.command(CreditSeller(**named, seller="a", amount=700, credit="c-2"))
    assert shop.has("a") == 9_000
    assert shop.has("b") == 1_100
    assert shop.surplus() == 0


def test_refusal_to_accept_an_underpayment_states_the_shops_required_deposit(shop, harness):
    # A chargeback leaves the platform balance 9,000 short, so a shortage of 1 needs more than 1.
    harness.send_bank_events(bank_debited(debit_data(sold_and_paid_out(shop))))
    order = order_data(splits={"a": 5_000}, currency=shop.currency)
    harness.send_orders(order_paid(shop.id, order))
    credit = credit_data(order, amount=4_999)
    harness.send_bank_events(bank_credited(credit))
    named = {"bank": "sim", "line": credit["statement_line"], "shop": shop.id, "order": order["order_id"]}
    for needed, deposit in ((9_001, 9_000), (1, 1)):
        with pytest.raises(CommandFailed, match=f"needs a deposit of {money(needed, shop.currency)}"):
            shop.command(AcceptCredit(**named, why="x"))
        shop.deposit(deposit)
    shop.command(AcceptCredit(**named, why="x"))


def books_from_events(shop):
    """Return seller a's available balance and debt as a shop computes them."""
    books = Counter()
    for emitted in {
        emitted.event_id: emitted for emitted in shop.harness.emitted if emitted.data.get("seller_id") == "a"
    }.values():
        data = emitted.data
        if emitted.type in {"hold.released", "credit.accepted"}:
            books["available"] += data["amount"]
        elif emitted.type == "withdrawal.accepted":
            books["available"] -= data["amount"]
        elif emitted.type == "seller.debited":
            books.update(available=-data["taken"], owed=data["amount"] - data["taken"])
        elif emitted.type == "seller.debt_paid":
            books.update(available=0 if "order_id" in data else -data["amount"], owed=-data["amount"])
    return books["available"], books["owed"]


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("steps", list(itertools.permutations(["refund", "credit", "sale"])), ids="-".join)
def test_refund_advance_seller_credit_and_sale_give_the_same_balances_in_any_order(shop, steps):
    shop.allow(refund_advance=9_000, credit_limit=5_000)
    shop.deposit(14_000)
    order = sold_and_paid_out(shop)
    acts = {
        "refund": lambda: shop.ask(shop.refund(order, a=10_000)),
        "credit": lambda: shop.ask(shop.credit("a", 5_000)),
        "sale": lambda: shop.sell(a=6_000),
    }
    for step in steps:
        acts[step]()
        assert (books_from_events(shop), shop.surplus()) == (
            (max(0, shop.has("a")), max(0, -shop.has("a"))),
            0,
        )
    assert shop.balances() == {"bank_cash": -11_000, "available": 1_400, "fees": 9_600}


def test_seller_credit_is_added_in_full_to_partly_refunded_sales_proceeds(shop):
    shop.allow(credit_limit=10_000)
    shop.deposit(2_000)
    data = {"splits": [{"seller_id": "a", "amount": 7_000, "fee": 0}], "amount": 7_000}
    order = shop.order_data(7_000) | data
    shop.harness.send_orders(order_paid(shop.id, order))
    shop.settle(line("payment", order))
    shop.ask(shop.refund(order, a=3_500))
    shop.release(order)
    assert shop.ask(shop.credit("a", 1_000)) == [None]
    assert shop.has("a") == 4_500
    assert shop.balances()["fees"] == 1_000


@pytest.mark.parametrize(
    ("before", "after", "kept", "fee"),
    [
        (0, 0, 8_600, 1_400),
        (5_000, 0, 4_300, 700),
        (0, 5_000, 4_300, 700),
        (10_000, 0, 0, 0),
        (0, 10_000, 0, 0),
    ],
)
def test_refund_reduces_a_splits_fee_equally_before_or_after_release(shop, before, after, kept, fee):
    """
    The amounts come from the shipping label example in the guide: a sale of 100.00 with a fee of
    14.00.
    """
    order = shop.order_data(10_000) | {"splits": [{"seller_id": "a", "amount": 10_000, "fee": 1_400}]}
    shop.harness.send_orders(order_paid(shop.id, order))
    shop.settle(line("payment", order))
    if before:
        assert shop.ask(shop.refund(order, a=before)) == [None]
    shop.release(order)
    if after:
        assert shop.ask(shop.refund(order, a=after)) == [None]
    own = [event for event in shop.harness.emitted if event.data.get("order_id") == order["order_id"]]
    taken = sum(event.data["fee"] for event in own if event.type == "hold.released")
    returned = sum(event.data["fee_returned"] for event in own if event.type == "seller.debited")
    assert shop.has("a") == kept
    assert shop.balances().get("fees", 0) == fee
    assert taken - returned == fee


def test_escrow_role_has_the_grants_for_refund_advances_and_seller_credits(shop, database_url):
    shop.allow(refund_advance=10_000, credit_limit=10_000)
    shop.deposit(20_000)
    order = sold_and_paid_out(shop)
    with shop.harness.engine.begin() as connection:
        grant_roles(connection)
    with database_engine(database_url) as engine, closing(Harness(engine)) as restricted:
        event.listen(
            engine,
            "begin",
            lambda connection: connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('escrow')}"),
        )
        restricted.receive_escrow_events(shop.refund(order, a=10_000))
        restricted.receive_escrow_events(shop.credit("a", 10_000), shop.credit("a", 1))
    assert shop.has("a") == 1_000
