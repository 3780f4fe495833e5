"""A refund can name its commission: the seller gets the kept items' price, less their commission."""

import itertools
import random
from datetime import UTC, datetime

import pytest
from sqlalchemy import text

from accounting.audit.run import run_audit
from accounting.errors import BadUsage
from holdfast.office.cards.loss_commands import DismissLoss
from holdfast.office.refunds.card_commands import CancelRefund
from holdfast.office.refunds.decision_commands import LostRefund, RequestRefund, ResolveDispute, adopt_refund
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.shops.commands import CloseShop
from tests.integration.workers.escrow.disputes.fee_support import (
    assert_all_agree,
    move,
    new_shop,
    play,
    refund,
    sell,
)
from tests.integration.workers.payment.settlements.card_support import (
    emitted,
    payable,
    scan,
    sellers_of,
)
from tests.workflow_support.cards import line
from tests.workflow_support.events import (
    dispute_opened,
    dispute_resolved,
    order_paid,
    refund_requested,
)
from workers.query.sellers.seller_profile import read_statement_page

# Items, as (price, commission).
GOODS = (100_00, 10_00)
POSTAGE = (8_00, 8_00)
CHEAP = (50_00, 2_50)
DEAR = (50_00, 10_00)
PARCEL = (GOODS, POSTAGE)
PAIR = (CHEAP, DEAR)
BACK = ("chargeback", 20_00)
WON = ("chargeback_reversal", 20_00)
RELEASE = ("release",)
# An order's items and what happens to it; then what the seller and the shop end with.
STORIES = {
    "goods": (PARCEL, [("request", GOODS)], 0, 8_00),
    "postage": (PARCEL, [("request", POSTAGE)], 90_00, 10_00),
    "the dear item": (PAIR, [("request", DEAR)], 47_50, 2_50),
    "the cheap item": (PAIR, [("request", CHEAP)], 40_00, 10_00),
    "everything": (PARCEL, [("request", GOODS), ("request", POSTAGE)], 0, 0),
    "two of three": ((*PARCEL, CHEAP), [("request", GOODS), ("request", POSTAGE)], 47_50, 2_50),
    "postage and a rebate": (PARCEL, [("request", POSTAGE), ("request", 30_00)], 63_00, 7_00),
    "postage and a chargeback": (PARCEL, [("request", POSTAGE), ("chargeback", 50_00)], 45_00, 5_00),
    "the cheap item and a chargeback": (PAIR, [("request", CHEAP), BACK], 24_00, 6_00),
    "postage and a won chargeback": (PARCEL, [("request", POSTAGE), BACK, WON], 90_00, 10_00),
    "the cheap item and a won chargeback": (PAIR, [("request", CHEAP), BACK, WON], 40_00, 10_00),
}


def sequences(facts, *, by_card):
    """Return the facts and the release in each order. A provider reports each refund too."""
    asked = [part[0] if isinstance(part, tuple) else part for kind, part in facts if kind == "request"]
    lines = [("refund", minor) for minor in asked if by_card]
    return [
        sequence
        for sequence in itertools.permutations([*facts, *lines, RELEASE])
        if WON not in sequence or sequence.index(BACK) < sequence.index(WON)
    ]


def statement(shop, seller_id):
    """Return the sums of a seller's statement lines and of their commission. Each line must add up."""
    ever = {"start": datetime(2000, 1, 1, tzinfo=UTC), "end": datetime(2200, 1, 1, tzinfo=UTC)}
    with shop.harness.engine.connect() as connection:
        page = read_statement_page(connection, shop.id, seller_id, shop.currency, **ever, after=None, size=50)
    lines = [provider_line for provider_line, _ in page.lines]
    assert [provider_line.figures.net for provider_line in lines] == [
        provider_line.amount_minor for provider_line in lines
    ]
    return sum(provider_line.amount_minor for provider_line in lines), sum(
        provider_line.figures.fees for provider_line in lines
    )


@pytest.mark.timeout(900)
@pytest.mark.parametrize("most", [4, pytest.param(120, marks=pytest.mark.release)])
@pytest.mark.parametrize("by_card", [False, True])
def test_refunds_chargebacks_and_release_give_same_final_balances_in_any_sequence(harness, by_card, most):
    deposit = 1_000_000 if by_card else 0
    chance = random.Random(1)  # noqa: S311
    shop = new_shop(harness, by_card=by_card, deposit=deposit)
    runs = []
    for story, (_, facts, *_) in STORIES.items():
        found = sequences(facts, by_card=by_card)
        runs += [(story, sequence) for sequence in chance.sample(found, min(most, len(found)))]
    orders = sell(shop, *(STORIES[story][0] for story, _ in runs))
    play(shop, [(order, facts) for order, (_, facts) in zip(orders, runs, strict=True)])

    assert emitted(shop, "refund.rejected") == []
    found = sellers_of(shop)
    for order, (story, facts) in zip(orders, runs, strict=True):
        has = [found[order["order_id"]][account] for account in ("available", "held", "receivable")]
        assert has == [STORIES[story][2], 0, 0], (story, facts)
    for order, (story, facts) in zip(orders, runs, strict=True):
        assert statement(shop, order["order_id"]) == STORIES[story][2:], (story, facts)
    assert shop.balances()["fees"] == deposit + sum(STORIES[story][3] for story, _ in runs)
    assert_all_agree(shop)


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("released_at", range(4))
def test_cancelling_a_refund_restores_the_commission_on_its_unpaid_part(harness, released_at):
    """
    Each order has a 27.00 refund and an 8.00 postage refund that comes entirely from the
    commission. The provider pays the first refund, and none or half of the second before it is
    cancelled.
    """
    shop = new_shop(harness, by_card=True, deposit=100_00)
    unpaid, half_paid = orders = sell(shop, PARCEL, PARCEL)

    def request_postage():
        harness.send_buyer_requests(
            *(refund(shop, order, POSTAGE, refund_id=order["order_id"]) for order in orders)
        )
        move(shop, [("refund", unpaid, 27_00), ("refund", half_paid, 31_00)])

    steps = [
        lambda: harness.send_buyer_requests(*(refund(shop, order, 27_00) for order in orders)),
        request_postage,
        lambda: [
            shop.command(CancelRefund(shop=shop.id, refund=order["order_id"], why="unpaid"))
            for order in orders
        ],
    ]
    steps.insert(released_at, lambda: shop.release(*orders))
    for step in steps:
        step()
    # 81.00 of 108.00 with 18.00, and 77.00 of 104.00 with 14.00.
    assert [shop.has(order["order_id"]) for order in orders] == [81_00 - 13_50, 77_00 - 10_37]
    assert shop.surplus() == 0
    assert_all_agree(shop)


@pytest.mark.parametrize("by_card", [False, True])
def test_dispute_resolution_refunds_exactly_the_commission_that_it_specifies(harness, by_card):
    shop = new_shop(harness, by_card=by_card)
    [order] = sell(shop, PARCEL)
    harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    harness.send_buyer_requests(dispute_resolved(shop.id, "d-1", {order["order_id"]: GOODS}))
    shop.release(order)
    assert shop.has(order["order_id"]) == 0
    assert shop.balances()["fees"] == 8_00
    assert_all_agree(shop)


@pytest.mark.parametrize("by_card", [False, True])
def test_audit_hashes_a_resolutions_new_period_with_its_fee(harness, by_card):
    shop = new_shop(harness, by_card=by_card)
    [order] = sell(shop, PARCEL)
    harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    resolution = dispute_resolved(shop.id, "d-1", {order["order_id"]: GOODS}, new_period=True)
    harness.send_buyer_requests(resolution)
    assert len(emitted(shop, "hold.refunded")) == 1
    assert_all_agree(shop)


def test_card_resolution_with_a_fee_beyond_the_remaining_hold_passes_the_audit(harness):
    shop = new_shop(harness, by_card=True)
    orders = sell(shop, PAIR, PAIR)
    for order, refunded in zip(orders, (30_00, 100_00), strict=True):
        id_ = order["order_id"]
        harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id=id_))
        harness.send_buyer_requests(refund(shop, order, refunded))
        harness.send_buyer_requests(dispute_resolved(shop.id, id_, {id_: (100_00, 12_50)}))
    assert emitted(shop, "dispute.rejected") == []
    assert_all_agree(shop)


@pytest.mark.parametrize("line_first", [False, True])
def test_refund_from_the_commission_is_rejected_until_the_shops_balance_covers_it(harness, line_first):
    """
    The provider's fee leaves 5.00 of the 18.00 commission, too little for the 8.00 postage refund.
    In one variant, an earlier refund in the provider's report uses another 3.33.
    """
    shop = new_shop(harness, by_card=True)
    [order] = sell(shop, PARCEL)
    shop.release(order)
    shop.settle(line("fee", gross=0, fee=13_00))
    if line_first:
        move(shop, [("refund", order, 20_00)])
    [answer] = harness.send_buyer_requests(refund(shop, order, POSTAGE))
    assert (answer.type, answer.data["reason"]) == ("refund.rejected", "insufficient_funds")
    shop.deposit(4_20 if line_first else 3_00)
    harness.send_buyer_requests(refund(shop, order, POSTAGE))
    assert shop.has(order["order_id"]) == (79_20 if line_first else 90_00)
    assert payable(shop) == 0
    assert shop.surplus() == 0
    assert_all_agree(shop)


def test_refund_is_rejected_if_reallocating_provider_refund_would_overdraw_the_shop(harness):
    """
    Seller A pays 20 % commission and seller B none. They share a refund of 100.00, and the shop
    now assigns 80.00 of it to A. That costs the shop 6.00 more in commission, and the shared
    remainder another 0.67, but the shop's balance is only 6.00.
    """
    shop = new_shop(harness, by_card=True)
    order = shop.order_data(splits={"a": 100_00, "b": 100_00})
    order["splits"][0]["fee"] = 20_00
    order["splits"][1]["fee"] = 0
    harness.send_orders(order_paid(shop.id, order))
    move(shop, [("payment", order, 200_00)])
    shop.release(order)
    shop.settle(line("fee", gross=0, fee=4_00))
    move(shop, [("refund", order, 100_00)])
    shop.command(DismissLoss(shop=shop.id, order=order["order_id"], why="both items were faulty"))
    assert payable(shop) == 6_00
    answers = harness.send_buyer_requests(refund_requested(shop.id, order, {"a": 80_00}))
    assert shop.surplus() == 0
    assert [answer.data.get("reason") for answer in answers] == ["insufficient_funds"]
    shop.deposit(67)
    harness.send_buyer_requests(refund_requested(shop.id, order, {"a": 80_00}))
    assert shop.has("a") == 13_34
    assert shop.has("b") == 83_33
    assert payable(shop) == 0
    assert shop.surplus() == 0
    assert_all_agree(shop)


def test_postage_refund_from_the_fee_does_not_debit_the_seller(harness):
    shop = new_shop(harness, by_card=False)
    [order] = sell(shop, PARCEL)
    seller = order["order_id"]
    shop.release(order)
    shop.enrol(seller)
    shop.pay_out(seller, 90_00)
    harness.send_buyer_requests(refund(shop, order, POSTAGE))
    harness.send_buyer_requests(refund(shop, order, (50_00, 5_00)))
    [debit] = emitted(shop, "seller.debited")
    [rejection] = emitted(shop, "refund.rejected")
    assert (debit["amount"], debit["fee_returned"], rejection["reason"]) == (0, 8_00, "insufficient_funds")
    assert shop.has(seller) == 0
    assert payable(shop) == 10_00
    assert_all_agree(shop)


def test_won_chargeback_returns_all_its_debits_to_seller_repaying_debt_first(harness):
    shop = new_shop(harness, by_card=False)
    [order] = sell(shop, PARCEL)
    seller = order["order_id"]
    shop.release(order)
    shop.enrol(seller)
    shop.pay_out(seller, 40_00)
    move(shop, [("chargeback", order, 50_00)])
    harness.send_buyer_requests(refund(shop, order, POSTAGE))
    shop.command(
        AddClawback(
            shop=shop.id, seller=seller, amount="1500", currency=shop.currency, order=seller, why="fine"
        )
    )
    move(shop, [("chargeback_reversal", order, 50_00)])
    debits = [(event["amount"], event.get("fee_returned")) for event in emitted(shop, "seller.debited")]
    assert debits == [(41_67, 8_33), (3_33, 4_67), (15_00, None)]
    [back] = emitted(shop, "seller.debit_reversed")
    assert (back["amount"], back["fee_restored"], back["debt_paid"]) == (45_00, 5_00, 10_00)
    assert shop.has(seller) == 90_00 - 40_00 - 15_00
    assert shop.surplus() == 0
    assert_all_agree(shop)


def test_capture_without_the_postage_pays_the_seller_for_the_goods(harness):
    shop = new_shop(harness, by_card=True)
    order = shop.order_data(108_00)
    order["splits"][0]["fee"] = 18_00
    harness.send_orders(order_paid(shop.id, order))
    shop.settle(line("payment", order, 100_00, fee=3_00))
    harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": POSTAGE}))
    scan(shop)
    shop.scan()
    shop.release(order)
    scan(shop)
    assert statement(shop, "s-1") == (90_00, 10_00)
    assert payable(shop) == 7_00
    assert_all_agree(shop)


def test_the_audit_notices_a_changed_fee(harness):
    shop = new_shop(harness, by_card=False)
    [order] = sell(shop, PARCEL)
    shop.release(order)
    harness.send_buyer_requests(refund(shop, order, POSTAGE))

    def noticed(*changes):
        with harness.engine.connect() as connection:
            for change in changes:
                connection.execute(text(f"UPDATE {change} WHERE seller_id = :id"), {"id": order["order_id"]})
            return {
                finding.check.name
                for finding in run_audit(connection)
                if not finding.ok and "named" in finding.check.name
            }

    assert noticed() == set()
    assert noticed("claims SET fee_minor = 798, amount_minor = 2") == {"named_fees_add_up"}
    assert noticed("holds SET named_fee_minor = 799") == {"named_fees_add_up"}
    assert noticed("holds SET named_fee_minor = 799", "refund_parts SET named_fee_minor = 799") == {
        "named_fees_were_signed"
    }


def test_operators_can_name_the_fee_for_a_closed_shop(harness):
    shop = new_shop(harness, by_card=False)
    [order] = sell(shop, (*PARCEL, DEAR))
    id_ = order["order_id"]
    shop.command(CloseShop(shop=shop.id))
    asked = {"shop": shop.id, "refund": "r-1", "order": id_, "parts": [f"{id_}=800"]}
    with pytest.raises(BadUsage, match="--fee: seller other has no --part"):
        shop.command(RequestRefund(**asked, fees=["other=0"]))
    with pytest.raises(BadUsage, match="fee: it exceeds the refunded amount"):
        shop.command(RequestRefund(**asked, fees=[f"{id_}=801"]))
    shop.command(RequestRefund(**asked, fees=[f"{id_}=800"]))
    harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    shop.command(ResolveDispute(shop=shop.id, dispute="d-1", parts=[f"{id_}=5000"], fees=[f"{id_}=1000"]))
    shop.release(order)
    assert shop.has(id_) == 90_00


def test_repeating_imported_refund_with_fee_is_not_rejected_or_charged_twice(harness):
    shop = new_shop(harness, by_card=False)
    [order] = sell(shop, PARCEL)
    id_ = order["order_id"]
    lost = LostRefund(
        shop_id=shop.id,
        refund_id="r-1",
        order_id=id_,
        parts={id_: 8_00},
        amount_minor=8_00,
        currency=shop.currency,
        fees={id_: 8_00},
    )
    with harness.transactions.begin("import") as work:
        assert adopt_refund(work, lost)
    answers = harness.send_buyer_requests(refund(shop, order, POSTAGE, refund_id="r-1"))
    assert "refund.rejected" not in {answer.type for answer in answers}
    shop.release(order)
    assert shop.has(id_) == 90_00
