"""Support refunds orders and resolves disputes of an active shop, which may be deciding the same."""

import html
import re

import pytest
from sqlalchemy import text

from tests.integration.holdfast.console.chores import backdate_card_refunds
from tests.integration.holdfast.console.office import text_of
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import dispute_opened, dispute_resolved, refund_requested
from tests.workflow_support.shops import HandlerShop

CART = {"s-1": 60_00, "s-2": 40_00}


@pytest.fixture
def propose(sam):
    def propose(shop, order, button="Refund the buyer", **amounts):
        """Follow a button of the order's page, and return the page after the confirmation."""
        page = sam.get("/order", params={"shop": shop.id, "id": order["order_id"]})
        path = html.unescape(re.search(rf'href="([^"]+)">{button}<', page.text)[1])
        parts = {f"parts.{seller.replace('_', '-')}": amount for seller, amount in amounts.items()}
        return sam.run(path, why="ticket 4711", **parts)

    return propose


@pytest.fixture
def approve(office, ben):
    def approve(proposal):
        page = ben.approve(proposal.url.params["id"], office.ben.password)
        office.harness.relay()
        return text_of(page)

    return approve


def transfer_order(office, **terms):
    shop = HandlerShop(office.harness, currency="EUR", **terms)
    order = shop.order(splits=CART)
    shop.entry(100_00, order["bank_reference"])
    return shop, order


def card_order(office, **terms):
    shop = CardShop(office.harness, currency="EUR", **terms)
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    return shop, order


def emitted(office, order, type_):
    events = {event.event_id: event for event in office.harness.emitted if event.type == type_}
    return [event.data for event in events.values() if event.data.get("order_id") == order["order_id"]]


def sellers_get(shop, order):
    end_wait_after_failed_proposals(shop, order)
    shop.release(order)
    return [shop.has(seller) for seller in CART]


def end_wait_after_failed_proposals(shop, order):
    """A share waits for a day after a proposal to refund it has failed."""
    query = text("""
        UPDATE proposals SET carried_out_at = carried_out_at - interval '2 days'
        WHERE state = 'refused' AND effect #>> '{0,details,order}' = :order
    """)
    with begin_without_triggers(shop.harness.engine) as connection:
        connection.execute(query, {"order": order["order_id"]})


def test_support_proposes_a_refund_and_finance_approves(office, sam, propose, approve):
    shop, order = transfer_order(office)
    proposal = propose(shop, order, s_1="20.00")
    assert "Refund 20.00 EUR to the buyer; s-1 keeps 40.00 EUR; s-2 keeps 40.00 EUR" in text_of(proposal)
    assert "Earlier refunds none" in text_of(proposal)
    assert emitted(office, order, "hold.refunded") == []

    assert "approved and executed" in approve(proposal)
    [accepted] = emitted(office, order, "refund.accepted")
    assert accepted["refund_id"] == f"operators~{order['order_id']}~1"
    assert accepted["by_operators"] is True
    assert emitted(office, order, "hold.refunded")[0]["by_operators"] is True
    assert "by sam, approved by ben" in sam.read(f"/order?shop={shop.id}&id={order['order_id']}")
    assert sellers_get(shop, order) == [40_00, 40_00]
    assert "Refund the buyer" not in sam.read(f"/order?shop={shop.id}&id={order['order_id']}")


def test_resolution_can_start_a_new_period(office, sam, approve):
    shop, order = transfer_order(office)
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["s-1"]))
    proposal = sam.run(f"/actions/dispute-resolve?shop={shop.id}&dispute=d-1", new_period="on", why="it came")
    assert "Protection period starts again, in full" in text_of(proposal)
    approve(proposal)
    renewed = "SELECT seller_id FROM holds WHERE shop_id = :shop AND renewed_at IS NOT NULL"
    assert office.harness.value(renewed, shop=shop.id) == "s-1"


def test_support_cannot_approve_a_refund(office, propose):
    shop, order = transfer_order(office)
    proposal = propose(shop, order, s_1="20.00")
    sue = office.a_login("sue", roles=["support"])
    with office.logged_in(sue) as browser:
        assert browser.approve(proposal.url.params["id"], sue.password).status_code == 409
    assert emitted(office, order, "hold.refunded") == []
    # The proposal is still open.
    assert sellers_get(shop, order) == [0, 40_00]


def test_refund_needs_an_amount(office, propose):
    assert "an amount above 0" in text_of(propose(*transfer_order(office), s_1="0"))


@pytest.mark.parametrize("button", ["Refund the buyer", "Resolve"])
def test_approval_fails_if_the_shop_has_refunded_since(office, propose, approve, button):
    shop, order = transfer_order(office)
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    proposal = propose(shop, order, button, s_1="20.00")
    office.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 20_00}, refund_id="r-1"))
    assert "refunded since this was proposed (refund r-1, 20.00 EUR)" in approve(proposal)
    assert [data["amount"] for data in emitted(office, order, "hold.refunded")] == [20_00]

    again = propose(shop, order, button, s_1="20.00")
    assert "Earlier refunds refund r-1: 20.00 EUR" in text_of(again)
    assert "s-1 keeps 20.00 EUR" in text_of(again)
    assert "approved and executed" in approve(again)


def test_approval_fails_if_the_provider_has_refunded_since(office, propose, approve):
    shop, order = card_order(office)
    proposal = propose(shop, order, s_1="20.00")
    shop.notify(order, "re_1", "refund refunded", 20_00)
    assert "(made at the provider, 20.00 EUR)" in approve(proposal)
    assert emitted(office, order, "hold.refunded") == []


@pytest.mark.parametrize("button", ["Refund the buyer", "Resolve"])
def test_approval_fails_if_the_bank_has_recalled_a_part_since(office, propose, approve, button):
    shop = HandlerShop(office.harness, currency="EUR")
    order = shop.order(100_00)
    credit = shop.entry(100_00, order["bank_reference"])
    if button == "Resolve":
        office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    proposal = propose(shop, order, button, s_1="40.00")
    assert "s-1 keeps 60.00 EUR" in text_of(proposal)
    shop.entry(-40_00, order["bank_reference"], takes_back=credit)

    assert "s-1 would keep 20.00 EUR, not 60.00 EUR" in approve(proposal)
    office.harness.send_buyer_requests(dispute_resolved(shop.id, "d-1"))
    end_wait_after_failed_proposals(shop, order)
    shop.release(order)
    assert shop.has("s-1") == 60_00


@pytest.mark.parametrize("order_of_approval", [list, reversed])
def test_proposals_for_two_sellers_of_a_cart_are_both_executed(office, propose, approve, order_of_approval):
    shop, order = transfer_order(office)
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["s-2"]))
    proposals = [propose(shop, order, s_1="20.00"), propose(shop, order, "Resolve", s_2="5.00")]
    for proposal in order_of_approval(proposals):
        assert "approved and executed" in approve(proposal)
    assert sellers_get(shop, order) == [40_00, 35_00]


@pytest.mark.parametrize(("seller_id", "outcome"), [("s-1", "refunded since"), ("s-2", "and executed")])
def test_providers_refund_fails_only_the_proposal_of_its_seller(office, propose, approve, seller_id, outcome):
    shop, order = card_order(office)
    proposal = propose(shop, order, s_1="20.00")
    shop.notify(order, "re_1", "refund refunded", 20_00, shares={seller_id: 20_00})
    assert outcome in approve(proposal)


@pytest.mark.parametrize("opens", ["before the proposal", "before the approval"])
@pytest.mark.parametrize("is_shop_first", [True, False])
def test_refund_during_a_dispute_must_be_its_resolution(office, propose, approve, opens, is_shop_first):
    shop, order = transfer_order(office)
    opening = dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["s-1"])
    if opens == "before the proposal":
        office.harness.send_buyer_requests(opening)
        refusal = text_of(propose(shop, order, s_1="20.00"))
    else:
        proposal = propose(shop, order, s_1="20.00")
        office.harness.send_buyer_requests(opening)
        refusal = approve(proposal)
    assert "Resolve the dispute with this refund instead" in refusal
    assert f"holdfast dispute resolve {shop.id} d-1" in refusal

    proposal = propose(shop, order, "Resolve", s_1="20.00")
    resolution = dispute_resolved(shop.id, "d-1", {"s-1": 20_00})
    if is_shop_first:
        office.harness.send_buyer_requests(resolution)
    approve(proposal)
    office.harness.send_buyer_requests(resolution)
    assert sellers_get(shop, order) == [40_00, 40_00]


def test_dispute_of_a_cart_refuses_a_refund_once_it_covers_no_other_seller(office, propose, approve):
    shop, order = transfer_order(office)
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    assert "Resolve the dispute" in text_of(propose(shop, order, s_1="20.00", s_2="5.00"))
    assert "approved and executed" in approve(propose(shop, order, s_2="40.00"))
    assert "Resolve the dispute" in text_of(propose(shop, order, s_1="20.00"))


def test_two_proposals_for_one_complaint_refund_once(office, propose, approve):
    shop, order = transfer_order(office)
    first = propose(shop, order, s_1="20.00")
    second = propose(shop, order, s_1="25.00")
    approve(first)
    assert "refunded since this was proposed" in approve(second)
    assert "approved and executed" in approve(propose(shop, order, s_2="5.00"))
    assert sellers_get(shop, order) == [40_00, 35_00]


def test_shop_cannot_take_an_id_of_operators(office, propose, approve):
    shop, order = transfer_order(office)
    request = refund_requested(shop.id, order, {"s-1": 1}, refund_id=f"operators~{order['order_id']}~1")
    [rejected] = office.harness.send_buyer_requests(request)
    assert rejected.data["reason"] == "invalid_data"
    assert "approved and executed" in approve(propose(shop, order, s_1="20.00"))


def test_released_money_is_refunded_within_the_refund_period(office, propose, approve):
    shop, order = card_order(office, refund_days=14)
    shop.release(order)
    proposal = propose(shop, order, s_1="20.00")
    assert "s-1 keeps 40.00 EUR; s-2 keeps 40.00 EUR, before commission" in text_of(proposal)
    approve(proposal)
    assert [shop.has(seller) for seller in CART] == [40_00, 40_00]


@pytest.mark.parametrize(("is_shop_first", "kept_minor"), [(True, 30_00), (False, 40_00)])
def test_first_decision_of_a_dispute_counts(office, propose, approve, is_shop_first, kept_minor):
    shop, order = transfer_order(office)
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    proposal = propose(shop, order, "Resolve", s_1="20.00")
    resolution = dispute_resolved(shop.id, "d-1", {"s-1": 30_00})
    if is_shop_first:
        office.harness.send_buyer_requests(resolution)
        assert "refunded since this was proposed" in approve(proposal)
    else:
        approve(proposal)
        [rejected] = office.harness.send_buyer_requests(resolution)
        assert rejected.data["reason"] == "conflicting_duplicate"
    [resolved] = [data for data in emitted(office, order, "dispute.accepted") if data["change"] == "resolved"]
    assert resolved.get("by_operators", False) is not is_shop_first
    assert sellers_get(shop, order) == [kept_minor, 40_00]


@pytest.mark.parametrize("button", ["Refund the buyer", "Resolve"])
def test_card_order_is_not_refunded_while_a_card_dispute_is_open(office, propose, approve, button):
    shop, order = card_order(office)
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    proposal = propose(shop, order, button, s_1="20.00")
    shop.notify(order, "dp_1", "dispute open", 40_00, shares={"s-2": 40_00})
    assert "ard dispute dp_1 of this order is open" in approve(proposal)
    assert "ard dispute dp_1 of this order is open" in text_of(propose(shop, order, button, s_1="20.00"))

    shop.notify(order, "dp_1", "dispute won", 40_00, minute=1)
    assert "approved and executed" in approve(propose(shop, order, button, s_1="20.00"))


def test_card_order_is_not_refunded_after_a_chargeback(office, propose):
    shop, order = card_order(office)
    shop.settle(line("chargeback", order, -40_00))
    assert "chargeback has repaid this order's buyer" in text_of(propose(shop, order, s_1="20.00"))


@pytest.fixture
def is_listed(office, sam):
    def is_listed(order, *, after="25 hours"):
        backdate_card_refunds(office.harness, order, after)
        return order["order_id"] in sam.read("/todo?kind=unmade_refunds")

    return is_listed


@pytest.fixture
def refunded(office, propose, approve):
    """A card order of which the shop has refunded 10.00 at the provider, and support has decided 20.00."""
    shop, order = card_order(office)
    office.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-2": 10_00}))
    shop.notify(order, "re_0", "refund refunded", 10_00)
    approve(propose(shop, order, s_1="20.00"))
    return shop, order


def test_card_refund_is_listed_from_a_day_until_its_notice(refunded, is_listed):
    shop, order = refunded
    assert not is_listed(order, after="23 hours")
    assert is_listed(order)
    shop.notify(order, "re_1", "refund refunded", 20_00)
    assert not is_listed(order)
    shop.notify(order, "re_1", "refund failed", 20_00, minute=1)
    assert is_listed(order)


def test_card_refund_is_listed_until_its_line(refunded, is_listed):
    shop, order = refunded
    shop.settle(line("refund", order, -10_00))
    assert is_listed(order)
    shop.settle(line("refund", order, -20_00))
    assert not is_listed(order)
    assert sellers_get(shop, order) == [40_00, 30_00]


def test_card_refund_stays_listed_after_a_chargeback_until_it_is_dismissed(sam, refunded, is_listed):
    shop, order = refunded
    shop.settle(line("chargeback", order, -100_00))
    assert is_listed(order)
    sam.run(f"/actions/refund-dismiss?shop={shop.id}&refund=operators~{order['order_id']}~1", why="repaid")
    assert not is_listed(order)


def test_transfer_refund_is_never_listed(office, propose, approve, is_listed):
    shop, order = transfer_order(office)
    approve(propose(shop, order, s_1="20.00"))
    assert not is_listed(order)
