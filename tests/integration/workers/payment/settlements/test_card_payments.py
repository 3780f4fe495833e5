"""Card payments: a provider's settlement and one bank entry fund many orders, at the shop's own cost."""

import itertools
from datetime import timedelta

import pytest
from sqlalchemy import event, text

from accounting.audit.inbox_signatures import prove_inbox
from accounting.audit.invariants import settlements as audit
from accounting.errors import CommandFailed
from accounting.journal.platform_balance import find_platform_balance
from accounting.safeguarding.store import read_requirement
from holdfast.office.cards.commands import BookDeposit, MatchSettlement, ResolveLine
from holdfast.office.history.order_history import trace_order
from holdfast.office.refunds.commands import SettleRefund
from holdfast.office.suspense.commands import AssignCredit, ResolveDebit, ReturnCredit
from holdfast.office.suspense.lists import SuspenseFilter, find_suspense
from holdfast.office.suspense.return_commands import MatchReturn
from infra.postgres.roles import grant_roles, role_name
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.integration.workers.payment.settlements.card_support import emitted, payable, read
from tests.workflow_support.cards import CardShop, audit_findings, line, parts_of, provider_settled
from tests.workflow_support.days import today, yesterday
from tests.workflow_support.events import (
    an_event,
    bank_credited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    register_signers,
)
from tests.workflow_support.harness import Harness, database_engine
from workers.payment.settlements import store as settlement_store
from workers.query.receipts.settlements import find_open_lines, find_settlements
from workers.relay.reconciler import sweep

PAYER = "DE02120300000000202051"


def states(shop):
    return sorted(row.state for row in read(shop, find_settlements))


def test_new_shops_orders_are_funded_only_when_their_fees_are_covered(new_shop):
    shop = new_shop(fee_bps=1_000)
    orders = [shop.order() for _ in range(3)]
    shop.settle(*(line("payment", order, fee=200) for order in orders))
    assert shop.credited(*orders) == [0, 0, 0]
    assert shop.balances()["clearing"] == 29_400
    assert shop.surplus() == 0
    assert {shop.why(order) for order in orders} == {"provider_fee"}

    shop.deposit(399)
    assert sorted(shop.credited(*orders)) == [0, 0, 10_000]
    shop.release(*(order for order in orders if shop.credited(order) == [10_000]))
    # The first order's commission then covers the other fees.
    assert sorted(shop.credited(*orders)) == [0, 0, 10_000]
    assert shop.balances()["fees"] == 1_199
    assert shop.surplus() == 0
    shop.scan()
    assert shop.credited(*orders) == [10_000] * 3
    shop.release(*orders)
    assert shop.balances() == {"bank_cash": -29_799, "available": 27_000, "fees": 2_799}
    assert len(emitted(shop, "order.funded")) == 3
    assert states(shop) == ["booked"]
    assert shop.surplus() == 0


def test_neither_another_shops_fees_nor_a_sellers_money_covers_a_fee(new_shop):
    rich = new_shop()
    rich.deposit(50_000)
    shop = new_shop(currency=rich.currency)
    first = shop.order()
    second = shop.order()
    shop.settle(line("payment", first))
    shop.release(first)
    shop.settle(line("payment", second, fee=1))
    assert shop.credited(second) == [0]
    assert shop.balances()["available"] == 10_000
    assert shop.surplus() == 0


@pytest.mark.parametrize("steps", list(itertools.permutations(["orders", "report", "credit"])), ids="-".join)
def test_order_is_funded_whichever_of_order_report_and_credit_arrives_first(shop, steps):
    orders = [shop.order_data() for _ in range(3)]
    settlement_id = fresh("po")
    parts = parts_of(
        shop.provider,
        settlement_id,
        [line("payment", o, fee=200) for o in orders],
        currency=shop.currency,
        per_part=1,
    )
    for step in steps:
        if step == "orders":
            shop.harness.send_orders(*(order_paid(shop.id, order) for order in orders))
        elif step == "credit":
            shop.entry(29_400, text=f"payout {settlement_id}")
        else:
            for part in (parts[2], parts[0], parts[0], parts[1], parts[1]):
                shop.harness.send_bank_events(provider_settled(part))
        assert shop.surplus() == 0
    assert shop.balances() == {"bank_cash": -30_400, "held": 30_000, "fees": 400}


def test_release_before_settlement_causes_a_shortfall_of_only_the_provider_fee(new_shop):
    shop = new_shop(funding="announced")
    orders = [shop.order() for _ in range(3)]
    shop.release(*orders)
    shop.settle(*(line("payment", order, fee=200) for order in orders))
    assert shop.surplus() == -600
    shop.deposit(600)
    assert shop.credited(*orders) == [10_000] * 3
    assert shop.surplus() == 0


def test_incomplete_inconsistent_or_unmatched_settlement_is_not_booked(shop):
    order = shop.order()
    lines = [line("payment", order), line("fee", gross=-100)]
    first, _ = parts_of(shop.provider, "incomplete", lines, currency=shop.currency, per_part=1)
    shop.harness.send_bank_events(provider_settled(first))
    shop.report(*lines, settlement_id="total", net=9_901)
    shop.report(*lines, settlement_id="format", format="stripe")
    shop.report(*lines, settlement_id="12")
    for amount, reference in ((9_900, "incomplete format 123"), (9_901, "total"), (9_899, "12")):
        shop.entry(amount, reference)
    assert states(shop) == ["incomplete", "unmatched", "wrong_format", "wrong_total"]
    assert shop.credited(order) == [0]
    assert shop.surplus() == 0


def test_corrected_report_replaces_an_earlier_one_only_until_booked(shop):
    first = shop.order()
    second = shop.order()
    shop.report(line("payment", first), settlement_id="po_1")
    shop.report(line("payment", first), line("payment", second), settlement_id="po_1")
    shop.entry(20_000, "po_1")
    shop.report(line("payment", second), settlement_id="po_1")
    shop.entry(10_000, "po_1")
    assert shop.credited(first, second) == [10_000, 10_000]
    assert states(shop) == ["booked", "replaced", "replaced"]


def test_credit_is_matched_by_providers_payer_account_unless_two_settlements_fit(new_shop):
    shop = new_shop(payer=PAYER)
    other = new_shop(payer=PAYER, currency=shop.currency)
    alone = shop.order(500)
    mine = shop.order()
    theirs = other.order()
    shop.report(line("payment", alone))
    shop.entry(500, counter_account=PAYER.lower())
    settlement_id = shop.report(line("payment", mine))
    other.report(line("payment", theirs))
    entry = shop.entry(10_000, counter_account=PAYER)
    assert shop.credited(alone, mine, theirs) == [500, 0, 0]

    by_transfer = order_data(currency=shop.currency)
    shop.harness.send_orders(order_paid(shop.id, by_transfer))
    for refused in (
        ReturnCredit(bank="sim", line=entry, why="x"),
        MatchReturn(bank="sim", line=entry, transfer="0cc175b9", why="x"),
        BookDeposit(bank="sim", line=entry, shop=shop.id),
        AssignCredit(bank="sim", line=entry, shop=shop.id, order=by_transfer["order_id"], why="x"),
    ):
        with pytest.raises(CommandFailed, match="is from provider"):
            shop.command(refused)
    shop.command(MatchSettlement(name=shop.provider, settlement=settlement_id, line=entry, why="x"))
    assert shop.credited(mine, theirs) == [10_000, 0]
    assert shop.surplus() == 0


def test_unmatched_report_entry_goes_to_suspense_without_blocking_the_other_entries(shop, new_shop):
    good = shop.order()
    short = shop.order()
    misnamed = shop.order()
    foreign = new_shop(currency=shop.currency).order()
    paid = line("payment", good, fee=100)
    odd = [line("payment", short, 9_999), line("payment", foreign), line("other", gross=70)]
    typo = line("payment", misnamed, fee=100, reference="typo")
    shop.settle(paid, typo, *odd)
    shop.settle(paid)
    assert shop.credited(good, short, foreign, misnamed) == [10_000, 0, 0, 0]
    with shop.harness.engine.connect() as connection:
        listed = find_suspense(connection, SuspenseFilter(shop_id=shop.id), limit=10)
    assert sorted(row.amount_minor for row in listed) == [70, 9_900, 9_900, 9_999, 10_000]
    assert "clearing" not in shop.balances()
    assert shop.surplus() == 0

    [settlement] = {row.settlement for row in read(shop, find_open_lines) if row.kind == "other"}
    named = {"name": shop.provider, "settlement": settlement, "why": "x"}
    shop.command(ResolveLine(**named, line=typo["line_id"], order=misnamed["order_id"]))
    shop.command(ResolveLine(**named, line=odd[2]["line_id"], to_shop=True))
    assert shop.credited(misnamed) == [10_000]
    assert shop.balances()["fees"] == 870
    assert shop.surplus() == 0
    with pytest.raises(CommandFailed, match="not in manual review"):
        shop.command(ResolveLine(**named, line=paid["line_id"], to_shop=True))


def test_card_order_needs_its_shops_provider_and_a_unique_reference(shop, new_shop):
    first = shop.order()
    shop.order(provider=new_shop().provider)
    shop.order(provider_reference=first["provider_reference"])
    shop.harness.send_orders(order_paid(shop.id, order_data(provider=shop.provider)))
    shop.harness.send_orders(order_paid(shop.id, first | {"provider_reference": "other"}))
    assert [event["detail"] for event in emitted(shop, "order.rejected")] == [
        "provider: the shop has no provider of this name",
        "bank_reference or provider_reference: already used by another order of the shop",
        "provider, provider_reference: give both or neither",
        f"order_id {first['order_id']} was already received with different provider_reference",
    ]
    shop.harness.send_bank_events(bank_credited(credit_data(first)))
    assert shop.credited(first) == [0]


def test_an_order_can_be_cancelled_only_before_its_provider_has_paid(shop):
    unpaid = shop.order()
    waiting = shop.order()
    shop.settle(line("payment", waiting, fee=1_001))
    for order in (unpaid, waiting):
        cancelled = an_event(f"/shops/{shop.id}", "order.cancelled", {"order_id": order["order_id"]})
        shop.harness.send_buyer_requests(cancelled)
    assert [event["order_id"] for event in emitted(shop, "order.closed")] == [unpaid["order_id"]]
    shop.settle(line("payment", unpaid))
    assert shop.credited(unpaid) == [0]
    assert shop.balances()["suspense"] == 10_000
    assert shop.surplus() == 0


def test_card_refund_is_settled_by_its_report_entry_without_a_bank_transfer(shop):
    order = shop.order(splits={"s-1": 6_000, "s-2": 4_000})
    later = shop.order()
    shop.settle(line("payment", order, fee=200))
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 1_500, "s-2": 500}))
    sweep(shop.harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)
    shop.harness.run()
    assert shop.balances()["refundable"] == 2_000
    assert emitted(shop, "refund.settled") == []
    assert shop.surplus() == 0
    shop.settle(line("refund", order, -2_000, fee=-40), line("payment", later))
    assert shop.balances() == {"bank_cash": -18_840, "held": 18_000, "fees": 840}
    assert len(emitted(shop, "refund.settled")) == 1
    assert shop.harness.bank.submitted == []
    assert shop.surplus() == 0


def refund_by_hand(shop, order, amount):
    """Request a refund, and return the command that records it as paid by the shop."""
    refund_id = fresh("r")
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": amount}, refund_id=refund_id))
    return SettleRefund(shop=shop.id, refund=refund_id, why="the card is closed")


def test_manually_paid_refund_reimburses_the_shop_and_charges_the_seller_once(shop):
    order = shop.order()
    other = shop.order()
    shop.settle(line("payment", order))
    shop.command(settle := refund_by_hand(shop, order, 3_000))
    assert shop.balances() == {"bank_cash": -11_000, "held": 17_000, "fees": 4_000, "incoming": -10_000}
    assert shop.surplus() == 0
    assert len(emitted(shop, "refund.settled")) == 1
    with pytest.raises(CommandFailed, match="already settled"):
        shop.command(settle)

    # The shop makes it at the provider after all.
    settlement_id = shop.report(late := line("refund", order, -3_000), line("payment", other))
    shop.entry(7_000, settlement_id)
    assert shop.credited(order) == [10_000]
    named = {"name": shop.provider, "settlement": settlement_id, "line": late["line_id"]}
    with pytest.raises(CommandFailed, match="already names order"):
        shop.command(ResolveLine(**named, order=order["order_id"], why="x"))
    shop.command(ResolveLine(**named, to_shop=True, why="x"))
    assert shop.balances() == {"bank_cash": -18_000, "held": 17_000, "fees": 1_000}
    assert shop.surplus() == 0


@pytest.mark.parametrize("days", [13, 15])
def test_manually_settled_refund_is_not_payable_while_the_provider_may_deduct(shop, days):
    order = shop.order()
    other = shop.order()
    shop.settle(line("payment", order))
    shop.command(refund_by_hand(shop, order, 3_000))
    shop.harness.execute(
        "UPDATE refunds SET ended_at = ended_at - make_interval(days => :days) WHERE shop_id = :shop",
        days=days,
        shop=shop.id,
    )
    assert payable(shop) == (1_000 if days < 14 else 4_000)
    settlement_id = shop.report(late := line("refund", order, -3_000), line("payment", other))
    assert payable(shop) == 1_000
    shop.entry(7_000, settlement_id)
    assert payable(shop) == 1_000
    assert shop.credited(other) == [10_000]
    named = {"name": shop.provider, "settlement": settlement_id, "line": late["line_id"]}
    shop.command(ResolveLine(**named, to_shop=True, why="x"))
    assert payable(shop) == 1_000
    assert shop.credited(other) == [10_000]


def test_deduction_in_manual_review_reduces_the_payable_balance_once(shop):
    shop.settle(line("other", gross=-300))
    assert payable(shop) == 700
    shop.settle(line("other", gross=-100), line("payment", shop.order()))
    assert payable(shop) == 600


def test_larger_dashboard_refund_is_charged_in_addition_to_a_manual_refund(shop):
    order = shop.order()
    other = shop.order()
    shop.settle(line("payment", order))
    shop.command(refund_by_hand(shop, order, 3_000))
    shop.settle(line("refund", order, -7_000), line("payment", other))
    assert shop.credited(order, other) == [3_000, 10_000]
    assert shop.surplus() == 0


def test_manual_settlement_is_refused_for_an_unfunded_or_already_reported_refund(shop):
    order = shop.order()
    settle = refund_by_hand(shop, order, 3_000)
    with pytest.raises(CommandFailed, match="not funded"):
        shop.command(settle)
    shop.settle(line("payment", order))
    shop.report(line("refund", order, -3_000))
    with pytest.raises(CommandFailed, match="has reported a refund"):
        shop.command(settle)
    assert shop.balances()["refundable"] == 3_000


def test_a_refund_from_the_providers_dashboard_is_a_partial_reversal(shop):
    order = shop.order()
    shop.settle(line("payment", order))
    shop.settle(line("refund", order, -3_000))
    [unfunded] = emitted(shop, "order.unfunded")
    assert (unfunded["amount"], unfunded["remaining"], unfunded["reason"]) == (3_000, 7_000, "refund")
    shop.release(order)
    assert shop.balances()["available"] == 7_000
    assert shop.surplus() == 0


def test_reported_refund_entry_waits_for_the_shops_earlier_queued_refund_request(shop):
    order = shop.order()
    harness = shop.harness
    shop.settle(line("payment", order))
    with harness.backlog(ESCROW_DISPUTE):
        shop.settle(line("refund", order, -3_000))
        shop.scan()
        assert harness.value("SELECT count(*) FROM deferred_commands") == 1
        harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 3_000}))
    assert emitted(shop, "order.unfunded") == []
    assert shop.balances() == {"bank_cash": -8_000, "held": 7_000, "fees": 1_000}


@pytest.mark.parametrize("count", [1, 2])
def test_refund_requests_after_release_and_their_report_entries_do_not_deadlock(shop, count):
    harness = shop.harness
    harness.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :id", id=shop.id)
    orders = [shop.order() for _ in range(count)]
    shop.settle(*(line("payment", order) for order in orders))
    shop.release(*orders)
    requests = [refund_requested(shop.id, order, {"s-1": 3_000}) for order in orders]
    with harness.backlog(ESCROW_DISPUTE):
        shop.settle(*(line("refund", order, -3_000) for order in orders))
        assert harness.send_buyer_requests(*requests) == [], "each is deferred, and so holds back its line"
        harness.send_buyer_requests(*requests)
    assert len(emitted(shop, "refund.settled")) == count
    assert emitted(shop, "order.unfunded") == []
    assert shop.balances()["available"] == 7_000 * count


def test_chargeback_in_the_same_report_prevents_a_due_orders_release(shop):
    order = shop.order()
    other = shop.order()
    shop.release(order)
    shop.settle(line("chargeback", order, -10_000), line("payment", order, fee=200), line("payment", other))
    assert shop.credited(order, other) == [0, 10_000]
    assert shop.why(order) is None
    assert shop.surplus() == 0
    assert emitted(shop, "hold.released") == []
    assert shop.balances()["held"] == 10_000


def test_chargeback_is_booked_before_its_fee_and_undone_by_its_reversal(shop):
    order = shop.order()
    others = [shop.order(), shop.order()]
    shop.settle(line("payment", order))
    shop.release(order)
    shop.settle(line("chargeback", order, -10_000, fee=1_500), *(line("payment", other) for other in others))
    assert [event["taken"] for event in emitted(shop, "seller.debited")] == [10_000]
    # The fee is above the shop's balance, so the second order's money is not all there.
    assert sorted(shop.credited(*others)) == [0, 10_000]
    assert shop.surplus() == 0
    shop.deposit(500)
    assert shop.credited(*others) == [10_000, 10_000]
    assert "fees" not in shop.balances()
    assert shop.surplus() == 0
    shop.settle(line("chargeback_reversal", order, fee=-1_500))
    assert shop.balances() == {"bank_cash": -31_500, "available": 10_000, "held": 20_000, "fees": 1_500}
    with shop.harness.engine.connect() as connection:
        history = trace_order(connection, shop.id, order["order_id"], outbox=False)
    seen = [event.what for event in history.timeline()]
    assert {"order unfunded", "booked provider_fee", "emitted order.unfunded"} <= set(seen)
    assert seen.count("booked card_funded") == 2


@pytest.mark.parametrize("kind", ["chargeback", "refund"])
def test_fee_on_refund_or_chargeback_entry_does_not_block_order_funding(harness, kind):
    shop = CardShop(harness)
    shop.deposit(100)
    order = shop.order(62)
    shop.settle(line("payment", order, fee=5), line(kind, order, -37, fee=4))
    assert shop.credited(order) == [25]
    assert shop.balances()["fees"] == 91
    assert states(shop) == ["booked"]


def test_released_reserve_is_booked_and_its_fee_charged_to_platform_balance(harness):
    shop = CardShop(harness)
    shop.deposit(100)
    shop.settle(line("reserve", gross=-30))
    shop.settle(line("reserve", gross=30, fee=2))
    assert shop.balances() == {"bank_cash": -98, "fees": 98}


def test_a_reported_chargeback_blocks_the_release_until_it_is_booked(shop):
    unpaid = shop.order()
    too_much = shop.order()
    shop.settle(line("payment", unpaid), line("payment", too_much), line("refund", too_much, -3_000))
    shop.settle(line("chargeback", too_much, -10_000))
    shop.report(line("chargeback", unpaid, -500))
    shop.release(unpaid, too_much)
    assert [shop.why(unpaid), shop.why(too_much)] == ["bank_debit"] * 2
    assert emitted(shop, "hold.released") == []


def test_a_providers_credit_never_funds_an_order_paid_by_transfer(new_shop):
    shop = new_shop(payer=PAYER)
    order = order_data(currency=shop.currency)
    shop.harness.send_orders(order_paid(shop.id, order))
    shop.entry(10_000, order["bank_reference"], counter_account=PAYER)
    assert shop.credited(order) == [0]


def test_negative_settlement_is_offset_against_several_later_settlements(shop):
    lost = shop.order()
    small = shop.order(6_000)
    large = shop.order(20_000)
    shop.settle(line("payment", lost))
    shop.report(line("chargeback", lost, -10_000))
    shop.report(line("payment", small))
    shop.entry(16_000, shop.report(line("payment", large)))
    assert shop.credited(lost, small, large) == [0, 6_000, 20_000]
    assert shop.surplus() == 0


def test_operators_can_match_settlements_that_offset_each_other(shop):
    lost = shop.order()
    paid = shop.order()
    shop.settle(line("payment", lost))
    negative = shop.report(line("chargeback", lost, -10_000))
    positive = shop.report(line("payment", paid))
    # The bank may still book a debit and a credit for them.
    assert states(shop) == ["booked", "unmatched", "unmatched"]
    with pytest.raises(CommandFailed, match="do not offset"):
        shop.command(MatchSettlement(name=shop.provider, settlement=negative, why="x"))
    shop.command(MatchSettlement(name=shop.provider, settlement=positive, why="x"))
    assert shop.credited(lost, paid) == [0, 10_000]
    assert states(shop) == ["booked"] * 3
    assert shop.surplus() == 0


def test_reversed_settlement_with_a_refund_keeps_safeguarding_balanced(shop):
    order = shop.order()
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 3_000}))
    settlement_id = shop.report(line("payment", order), line("refund", order, -3_000))
    shop.entry(-7_000, takes_back=shop.entry(7_000, settlement_id))
    assert shop.credited(order) == [0]
    assert shop.surplus() == 0
    shop.entry(7_000, settlement_id)
    assert shop.balances() == {"bank_cash": -8_000, "held": 7_000, "fees": 1_000}
    assert shop.surplus() == 0


def test_unmatched_payment_assigned_to_shop_is_credited_net_of_provider_fee(shop):
    stray = line("payment", gross=10_000, fee=200, reference="unknown")
    settlement_id = shop.report(stray)
    shop.entry(9_800, settlement_id)
    named = {"name": shop.provider, "settlement": settlement_id, "line": stray["line_id"]}
    shop.command(ResolveLine(**named, to_shop=True, why="x"))
    assert shop.balances() == {"bank_cash": -10_800, "fees": 10_800}


def test_provider_reserve_reduces_the_shops_payable_balance(shop):
    order = shop.order()
    shop.settle(line("payment", order), line("reserve", gross=-1_500))
    assert shop.why(order) == "provider_deduction"
    assert shop.surplus() == 0
    shop.deposit(600)
    assert shop.credited(order) == [10_000]
    assert shop.balances()["provider_reserve"] == -1_500
    assert shop.surplus() == 0
    assert payable(shop) == 100
    shop.settle(line("reserve", gross=1_500))
    assert payable(shop) == 1_600
    assert shop.surplus() == 0


def test_negative_settlement_is_offset_against_the_next_settlement(shop):
    first = shop.order()
    second = shop.order()
    shop.settle(line("payment", first))
    shop.report(line("chargeback", first, -4_000))
    shop.entry(6_000, shop.report(line("payment", second)))
    assert shop.credited(first, second) == [6_000, 10_000]
    assert states(shop) == ["booked"] * 3
    assert shop.surplus() == 0


def test_debited_fee_that_the_shop_does_not_cover_is_a_shortfall(shop):
    shop.settle(line("fee", gross=-1_200))
    assert shop.balances()["clearing"] == -1_200
    assert shop.surplus() == -200
    with shop.harness.engine.connect() as connection:
        assert find_platform_balance(connection, shop.id, shop.currency).payable_minor("fees") == 0
    shop.deposit(200)
    assert shop.balances() == {}
    assert shop.surplus() == 0


def test_reversed_settlement_credit_unfunds_all_its_orders_until_paid_again(shop):
    held = shop.order()
    released = shop.order()
    disputed = shop.order()
    lines = [line("payment", order, fee=100) for order in (held, released, disputed)]
    lines += [line("other", gross=50), line("reserve", gross=-150), line("fee", gross=-100)]
    settlement_id = shop.report(*lines)
    entry = shop.entry(29_500, settlement_id)
    shop.release(released, disputed)
    shop.settle(line("chargeback", disputed, -3_000), line("payment", shop.order()))
    before = shop.balances()

    shop.entry(-29_500, takes_back=entry)
    assert shop.credited(held, released, disputed) == [0, 0, 0]
    assert states(shop) == ["open", "reversed"]
    assert shop.balances()["fees"] == 1_000
    assert "available" not in shop.balances()
    # The provider has both kept the chargeback and taken the payment back.
    assert shop.surplus() == -2_000
    shop.entry(29_500, settlement_id)
    assert shop.credited(held, released, disputed) == [10_000, 10_000, 7_000]
    assert shop.surplus() == 0
    assert shop.balances() == before


def test_a_debit_that_may_reverse_a_settlements_credit_blocks_its_orders(shop):
    order = shop.order()
    entry = shop.settle(line("payment", order))
    part = shop.entry(-500, takes_back=entry)
    shop.release(order)
    assert shop.why(order) == "bank_debit"
    with pytest.raises(CommandFailed, match="only be reversed in full"):
        shop.command(ResolveDebit(bank="sim", line=part, takes_back=entry, why="x"))
    shop.command(BookDeposit(bank="sim", line=part, shop=shop.id))
    shop.release(order)
    assert shop.balances()["available"] == 10_000
    assert shop.balances()["fees"] == 500
    assert shop.surplus() == 0
    shop.command(ResolveDebit(bank="sim", line=shop.entry(-10_000), takes_back=entry, why="x"))
    assert shop.credited(order) == [0]
    assert shop.surplus() == 0


def test_safeguarding_counts_a_settlement_on_the_banks_date_not_processing_date(shop):
    def requirement(day):
        with shop.harness.engine.connect() as connection:
            return read_requirement(connection, shop.currency, day).minor

    early = shop.order()
    late = shop.order(500)
    shop.entry(9_800, shop.report(line("payment", early, fee=200)), booked_at=f"{yesterday()}T12:00:00Z")
    tomorrow = today() + timedelta(days=1)
    shop.entry(490, shop.report(line("payment", late, fee=10)), booked_at=f"{tomorrow}T00:30:00Z")
    assert shop.credited(early, late) == [10_000, 500]
    assert [requirement(day) for day in (yesterday(), today(), tomorrow)] == [9_800, 10_800, 11_290]


def test_booking_300_entries_takes_as_many_sql_statements_as_booking_3(shop):
    def statements(count):
        orders = [shop.order_data(100) for _ in range(count)]
        shop.harness.send_orders(*(order_paid(shop.id, order) for order in orders))
        settlement_id = shop.report(*(line("payment", order, fee=1) for order in orders))
        seen = []

        def note(*call):
            seen.append(call[2])

        event.listen(shop.harness.engine, "before_cursor_execute", note)
        shop.entry(99 * count, settlement_id)
        event.remove(shop.harness.engine, "before_cursor_execute", note)
        assert shop.credited(orders[-1]) == [100]
        return len(seen)

    assert statements(300) == statements(3)


def test_bank_events_database_role_can_book_and_reverse_a_mixed_settlement(harness, database_url, new_shop):
    shop = new_shop()
    shop.deposit(1_000)
    refunded = shop.order()
    lost = shop.order()
    harness.send_buyer_requests(refund_requested(shop.id, refunded, {"s-1": 100}))
    with harness.engine.begin() as connection:
        grant_roles(connection)
    with database_engine(database_url) as engine:
        event.listen(
            engine,
            "begin",
            lambda connection: connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('bank_events')}"),
        )
        shop.harness = restricted = Harness(engine)
        for name in ("settle_claims", "submit_refund", "release_hold"):
            restricted._handlers[name] = harness._handlers[name]
        lines = [
            line("payment", refunded, fee=10),
            line("refund", refunded, -100, fee=-1),
            line("payment", lost),
        ]
        lines += [line("refund", lost, -500), line("reserve", gross=-20), line("other", gross=5)]
        entry = shop.settle(*lines)
        assert shop.credited(refunded, lost) == [10_000, 9_500]
        shop.entry(-sum(provider_line["net"] for provider_line in lines), takes_back=entry)
        assert shop.credited(refunded, lost) == [0, 0]
        restricted.close()


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE settlements SET digest = 'other'",
        "UPDATE settlements SET entry_id = gen_random_uuid()",
        "DELETE FROM settlements",
        "UPDATE settlement_lines SET gross_minor = gross_minor + 1",
        "UPDATE settlement_lines SET is_fee_open = true",
        "UPDATE settlement_lines SET order_reference = 'other'",
        "DELETE FROM settlement_lines",
        "UPDATE card_movements SET amount_minor = 1",
        "DELETE FROM card_movements",
        "UPDATE payments SET funded_at = now(), charged_back_at = NULL WHERE cancelled_at IS NULL",
    ],
)
def test_audit_finds_tampering_with_settlement_card_movement_or_payment_rows(harness, statement):
    shop = CardShop(harness)
    shop.deposit(10)
    shop.order()
    shop.settle(line("payment", shop.order(), fee=10))
    with harness.engine.connect() as connection:
        connection.execute(text(statement))
        queries = [
            f"SELECT FROM ({check.statement}) AS c WHERE broken IS NOT FALSE" for check in audit.CHECKS
        ]
        assert connection.execute(text(f"SELECT EXISTS ({' UNION ALL '.join(queries)})")).scalar_one()


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(
    ("change", "fault"),
    [
        ("gross_minor = gross_minor + 1, fee_minor = fee_minor + 1", "differs from its signed event"),
        ("kind = 'other'", "differs from its signed event"),
        ("order_reference = 'other'", "differs from its signed event"),
        ("is_for_shop = true", "differs from its signed event"),
        ("line_key = gen_random_uuid()", "is missing"),
    ],
)
def test_audit_finds_a_report_entry_that_differs_from_its_signed_event(harness, change, fault):
    shop = CardShop(harness)
    changed = line("payment", shop.order_data(), fee=10)
    settlement_id = shop.report(changed, line("fee", gross=-5))
    with harness.engine.connect() as connection:
        register_signers(connection)
        assert prove_inbox(connection).broken == ()
        statement = f"UPDATE settlement_lines SET {change} WHERE line_id = :line"
        connection.execute(text(statement), {"line": changed["line_id"]})
        assert prove_inbox(connection).broken == (
            f"settlement line {shop.provider}/{settlement_id}/{changed['line_id']} {fault}",
        )


def test_audit_passes_after_the_modules_other_tests(harness):
    shop = CardShop(harness)
    shop.settle(line("payment", shop.order()))
    assert audit_findings(harness.engine) == {}
    with harness.engine.connect() as connection:
        register_signers(connection)
        assert prove_inbox(connection).broken == ()


def test_order_arriving_after_settlement_is_funded_only_if_shop_covers_fee(new_shop):
    shop = new_shop(funding="announced")
    shop.deposit(1_000)
    late = [shop.order_data() for _ in range(3)]
    shop.settle(*(line("payment", order, fee=fee) for order, fee in zip(late, (300, 400, 1), strict=True)))
    shop.release(shop.order(300))
    for order in late:
        shop.harness.send_orders(order_paid(shop.id, order))
        shop.order()
    assert shop.credited(*late) == [10_000, 10_000, 0]


def test_order_arriving_after_its_settlement_loads_only_its_own_report_entries(new_shop, monkeypatch):
    shop = new_shop()
    orders = [shop.order_data() for _ in range(50)]
    uncovered = [shop.order() for _ in range(5)]
    shop.settle(
        *(line("payment", order) for order in orders), *(line("payment", order, fee=1) for order in uncovered)
    )
    loaded = []
    find = settlement_store.find_open_lines

    def count(*arguments, **named):
        lines = find(*arguments, **named)
        loaded.extend(lines)
        return lines

    monkeypatch.setattr(settlement_store, "find_open_lines", count)
    for order in orders[:3]:
        shop.harness.send_orders(order_paid(shop.id, order))
    assert shop.credited(*orders[:3]) == [10_000] * 3
    assert shop.surplus() == 0
    # Each is read once to leave suspense, and once to fund its order.
    assert len(loaded) == 6
